//! Gives names and literals their meaning: from the session, or from the resolutions of a stored text.
//!
//! Everything in a text that depends on the search path, the settings, the time or the names of objects is resolved here.
//! For a new definition the results are recorded, and for a stored one they are read.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use super::binder::{Binder, Typed};
use super::coerce::cast_to;
use super::names::Names;
use super::types::{self, built_in, built_in_rules, rules_in};
use crate::catalog::lookup::extension_of;
use crate::catalog::objects::{TypeRules, TypeShape};
use crate::catalog::routine::RoutineDescriptor;
use crate::catalog::stored::{Mention, Resolutions, StoredSql, type_key};
use shardforge_base::budget;
use shardforge_base::codec::Reader;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_parser::ast::{Name, ObjectName, TypeName};
use shardforge_parser::{TextPart, respelled};
use shardforge_value::codec::{decode_field, encode_field};
use shardforge_value::datum::Datum;
use shardforge_value::expr::{Expr, is_identical};
use shardforge_value::search::configuration::object_value;
use shardforge_value::types::record::RowType;
use shardforge_value::types::type_table::oid;
use shardforge_value::types::{CastContext, DataType};

/// Converts the literals of a new definition.
pub trait LiteralReader {
    /// Returns the value of the cast of a string. With `None` the string is converted at each use.
    fn read(&self, cast: &Expr) -> Result<Option<Datum>, SqlError>;
}

/// The environment in which a new definition is resolved.
#[derive(Clone, Copy)]
pub struct Definer<'a> {
    pub names: &'a dyn Names,
    pub literals: &'a dyn LiteralReader,
    /// If set, only these user-defined routines are visible.
    pub routines: Option<&'a [u32]>,
}

impl<'a> Definer<'a> {
    pub fn new(names: &'a dyn Names, literals: &'a dyn LiteralReader) -> Self {
        Self { names, literals, routines: None }
    }
}

/// The kind of text that is being bound.
pub(super) enum NameResolver<'a> {
    /// A statement.
    Session,
    /// A stored text.
    Stored(Box<Resolutions>),
    /// A text that will be stored.
    New {
        resolved: Box<Resolutions>,
        definer: Definer<'a>,
        /// The columns of the outermost level are those of the table to which the text belongs.
        has_table: bool,
    },
}

impl NameResolver<'_> {
    /// Returns the resolver for a stored text.
    pub(super) fn of(stored: &StoredSql) -> Self {
        Self::Stored(stored.resolved.clone())
    }

    /// Returns the resolver for a statement. It counts as a stored text if `names` has resolutions for it.
    pub(super) fn of_statement(names: &dyn Names) -> Self {
        names
            .resolutions()
            .map_or(Self::Session, |resolutions| Self::Stored(Box::new(resolutions.clone())))
    }

    pub(super) fn is_stored(&self) -> bool {
        matches!(self, Self::Stored(_))
    }

    /// Returns what is resolved so far. A statement has no resolutions.
    pub(super) fn resolved(&self) -> Option<&Resolutions> {
        match self {
            Self::Session => None,
            Self::Stored(resolved) | Self::New { resolved, .. } => Some(&**resolved),
        }
    }

    /// Stores the recorded resolutions with their text.
    pub(super) fn finish(self, stored: &mut StoredSql) {
        let Self::New { mut resolved, .. } = self else { return };
        if !resolved.literals.is_empty() {
            place_literals(&stored.text, &mut resolved);
        }
        stored.resolved = resolved;
    }
}

/// Corrects the positions of literals that were converted as a part of a row or of a set operation. They get the
/// positions of all equal strings that no other literal has.
fn place_literals(text: &str, resolved: &mut Resolutions) {
    let mut strings: BTreeMap<String, BTreeSet<u32>> = BTreeMap::new();
    respelled(text, &BTreeMap::new(), |part| {
        if let TextPart::Literal(position, value) = part {
            strings.entry(value.to_owned()).or_default().insert(position);
        }
        None
    });
    let taken: BTreeSet<u32> =
        resolved.literals.values().flat_map(|literal| &literal.positions).copied().collect();
    for ((text, ..), literal) in &mut resolved.literals {
        let Some(equal) = strings.get(text) else { continue };
        if !literal.positions.is_subset(equal) {
            literal.positions.retain(|position| equal.contains(position));
            literal.positions.extend(equal.difference(&taken));
        }
    }
}

/// Whether values of a type contain labels, which can be renamed.
fn has_labels(ty: &DataType) -> bool {
    match ty {
        DataType::Enum(_) => true,
        DataType::Range(range) => has_labels(&range.bound),
        DataType::Array(element) => has_labels(element),
        DataType::Row(row) => row.types().any(has_labels),
        _ => false, // has no user-defined parts
    }
}

fn missing(kind: &str, oid: u32) -> SqlError {
    SqlError::new(sqlstate::UNDEFINED_OBJECT, format!("{kind} with OID {oid} does not exist"))
}

impl<'a> Binder<'a> {
    /// Resolves the name of a type.
    pub(super) fn data_type(&mut self, name: &TypeName) -> Result<DataType, SqlError> {
        if let NameResolver::Stored(resolved) = &self.resolver {
            let Some(&(oid, is_array)) = resolved.types.get(&type_key(&name.name)) else {
                return built_in(name);
            };
            let ty = self.names.scope().and_then(|scope| scope.catalog.data_type(oid, -1));
            let ty = ty.ok_or_else(|| missing("type", oid))?;
            return Ok(if is_array || name.array { DataType::array_of(ty) } else { ty });
        }
        let ty = types::resolve(name, self.names)?;
        if let NameResolver::New { resolved, .. } = &mut self.resolver {
            // Record the OID, and whether the name means an array of that type even without `[]`. A built-in type needs no entry.
            let found = match (
                rules_in(&TypeName { array: false, ..name.clone() }, self.names).domain,
                &ty,
            ) {
                (Some(domain), _) => Some((domain, false)),
                _ if built_in(name).is_ok_and(|built_in_type| built_in_type == ty) => None,
                (None, DataType::Array(element)) => Some((element.oid(), !name.array)),
                (None, ty) => Some((ty.oid(), false)),
            };
            resolved.types.extend(found.map(|found| (type_key(&name.name), found)));
        }
        Ok(ty)
    }

    /// Returns the precision or the domain that the name of a type specifies.
    pub(super) fn type_rules(&self, name: &TypeName) -> TypeRules {
        let NameResolver::Stored(resolved) = &self.resolver else {
            return rules_in(name, self.names);
        };
        let Some(&(oid, _)) = resolved.types.get(&type_key(&name.name)) else {
            return built_in_rules(name).unwrap_or_default();
        };
        let known = self.names.scope().and_then(|scope| scope.catalog.type_by_oid(oid));
        let is_domain = known
            .is_some_and(|user_type| matches!(user_type.descriptor.shape, TypeShape::Domain(_)));
        let oid = known
            .filter(|_| name.array)
            .map_or(oid, |user_type| user_type.descriptor.definition.array_oid);
        TypeRules::of_domain(is_domain.then_some(oid))
    }

    /// Whether the text can use a built-in function. A stored text was checked at its definition.
    /// Only a member of an extension can be unavailable. `schema` is the qualifier of the name, if it has one.
    pub(super) fn sees(&self, oid: u32, schema: Option<&str>) -> bool {
        extension_of(oid).is_none()
            || self.resolver.is_stored()
            || self.names.scope().is_none_or(|scope| scope.has_built_in(oid, schema))
    }

    /// Returns the OID of the routine to which a call was resolved.
    pub(super) fn resolved_routine(&self, name: &ObjectName) -> Option<u32> {
        self.resolver.resolved()?.object(&Mention::call(name))
    }

    /// Returns the user-defined routines that a call may refer to.
    pub(super) fn routines_named(
        &self,
        name: &ObjectName,
    ) -> Result<Vec<&'a Rc<RoutineDescriptor>>, SqlError> {
        let Some(scope) = self.names.scope() else { return Ok(Vec::new()) };
        if let Some(oid) = self.resolved_routine(name) {
            return Ok(vec![scope.catalog.routine(oid).ok_or_else(|| missing("function", oid))?]);
        }
        Ok(match &self.resolver {
            NameResolver::Stored(_) => Vec::new(),
            NameResolver::New { definer: Definer { routines: Some(visible), .. }, .. } => scope
                .callable(name)
                .into_iter()
                .filter(|routine| visible.contains(&routine.oid))
                .collect(),
            NameResolver::New { .. } | NameResolver::Session => scope.callable(name),
        })
    }

    /// Records the routine that was chosen for a call.
    pub(super) fn record_routine(&mut self, name: &ObjectName, oid: u32) {
        if let NameResolver::New { resolved, .. } = &mut self.resolver {
            resolved.objects.insert(Mention::call(name), oid);
        }
    }

    /// Records the object of another mention.
    pub(super) fn record_object(&mut self, mention: Mention, oid: u32) {
        if let NameResolver::New { resolved, .. } = &mut self.resolver {
            resolved.objects.insert(mention, oid);
        }
    }

    /// Records a name that refers to level `depth`: a column by its number from 1, or else the whole row.
    /// It does so only in a new definition, for the table to which the text belongs. That is the outermost level with columns.
    pub(super) fn record_column(&mut self, names: &[Name], depth: usize, number: Option<i16>) {
        if let NameResolver::New { resolved, has_table: true, .. } = &mut self.resolver
            && self.levels[..depth].iter().all(|level| level.scope.columns.is_empty())
            && let Some(first) = names.first()
        {
            let id = number.map(|number| (number - 1).cast_unsigned());
            resolved.columns.insert(first.position, id);
        }
    }

    /// Binds a column in a stored expression. Returns `None` in other texts. The tables of a view keep their former
    /// columns, so their names are valid.
    pub(super) fn stored_column(&mut self, names: &[Name], position: u32) -> Option<Typed> {
        let (NameResolver::Stored(resolved), None) = (&self.resolver, &self.views.within) else {
            return None;
        };
        let Some(&id) = resolved.columns.get(&names.first()?.position) else {
            names.last().filter(|name| name.text == "tableoid")?;
            // A table may have another name by now. The rows of a trigger keep theirs.
            let is_row =
                self.levels.first()?.scope.has_table(None, &names[0].text) && names.len() == 2;
            let names = if is_row { names } else { &names[names.len() - 1..] };
            return self.system_column(0, names, position).ok().flatten();
        };
        // The condition of a trigger has two rows, `old` and `new`.
        let scope = &self.levels.first()?.scope;
        let first_table = &scope.columns.first()?.table;
        let is_pair = scope.columns.last().is_some_and(|last| last.table != *first_table);
        let row = if is_pair { names[0].text.clone() } else { first_table.clone()? };
        let Some(id) = id else { return self.whole_row(&[Name { text: row, position }], position) };
        let column =
            scope.of_table(None, &row).find(|column| column.attnum - 1 == id.cast_signed())?;
        let index = column.index;
        let ty = column.ty.clone();
        let rules = column.rules;
        let collation = column.collation.clone();
        Some(self.found(0, index, ty, position).collated(collation).ruled(rules))
    }

    /// Returns the position of the field in `(row).name`.
    pub(super) fn field_position(&mut self, row: &RowType, name: &str) -> Option<usize> {
        let table = self.names.scope().and_then(|scope| scope.catalog.table_by_oid(row.oid));
        if let NameResolver::Stored(resolved) = &self.resolver
            && let Some(id) = resolved.fields.get(&(row.oid, name.to_owned()))
        {
            return self
                .field_ids(row)
                .iter()
                .take(row.fields.len())
                .position(|field_id| field_id == id);
        }
        if let (NameResolver::New { resolved, .. }, Some(table)) = (&mut self.resolver, table)
            && let Some(at) = table.ordinal(name)
        {
            resolved.fields.insert((row.oid, name.to_owned()), table.columns[at].id);
            self.views.note_field(row.oid, table.columns[at].id);
        }
        row.fields.iter().position(|(field_name, _)| field_name == name)
    }

    /// Returns the type of a table's rows with the names that its columns had when the text was stored. A later column
    /// has an empty name, if the text has recorded all columns.
    pub(super) fn with_former_names(&mut self, row: &RowType) -> RowType {
        let mut former = row.clone();
        let ids = self.field_ids(row);
        let table = self.names.scope().and_then(|scope| scope.catalog.table_by_oid(row.oid));
        match (&mut self.resolver, table) {
            (NameResolver::New { resolved, .. }, Some(_)) => self
                .names
                .scope()
                .iter()
                .for_each(|scope| resolved.record_columns(row.oid, scope.catalog)),
            (NameResolver::Stored(resolved), _) => {
                let names = resolved.field_names(row.oid);
                let is_complete = resolved.former_columns(row.oid).is_some();
                for ((name, _), id) in former.fields.iter_mut().zip(ids) {
                    match names.get(&id) {
                        Some(then) => name.clone_from(then),
                        None if is_complete => name.clear(),
                        None => {}
                    }
                }
                for id in Vec::from_iter(names.into_keys()) {
                    self.trace_column(row.oid, id.wrapping_add(1).cast_signed());
                }
            }
            _ => {} // the names are the present ones
        }
        former
    }

    /// Casts a value. In a definition a string is converted once, when the definition is made.
    pub(super) fn converted(
        &mut self,
        mut value: Typed,
        to: &DataType,
        context: CastContext,
    ) -> Result<Typed, SqlError> {
        // A statement of a session stores nothing.
        if matches!(self.resolver, NameResolver::Session) {
            if to.names_search_objects()
                && let Some(known) = self.search_object(&value, to)?
            {
                return Ok(known);
            }
            let cast = cast_to(value, to, context)?;
            return self.check_literal(&cast).map(|()| self.with_read_literal(cast));
        }
        self.convert_fields(&mut value, to, context)?;
        let (Expr::Const(Datum::Text(text), _), DataType::Unknown) = (&value.expr, &value.ty)
        else {
            return cast_to(value, to, context);
        };

        // A stored definition uses the value that was recorded for the literal.
        let key = (text.to_string(), to.oid(), to.typmod());
        let position = value.position;
        let constant = |datum| Typed::new(Expr::Const(datum, to.clone()), to.clone(), position);
        if let NameResolver::Stored(resolved) = &self.resolver
            && let Some(literal) = resolved.literals.get(&key)
        {
            let datum = decode_field(&mut Reader::new(&literal.value), to).map_err(|_| {
                let message = format!("the stored value '{}' does not fit type {to}", key.0);
                SqlError::new(sqlstate::DATATYPE_MISMATCH, message)
            })?;
            budget::build(datum.size_bytes());
            return Ok(constant(datum));
        }

        // A new definition reads the literal now, and records its value and position.
        let cast = cast_to(value, to, context)?;
        let NameResolver::New { resolved, definer, .. } = &mut self.resolver else {
            return Ok(cast);
        };
        let datum = match &cast.expr {
            // The dictionary of an extension is shown with its schema.
            Expr::Const(datum, _) => {
                (has_labels(to) || to.oid() == oid::REGDICTIONARY).then(|| datum.clone())
            }
            unread => definer.literals.read(unread).map_err(|error| match position {
                0 => error,
                _ => error.at(position),
            })?,
        };
        // The catalog contains no padding, so a literal with it is read at each use.
        let datum = datum
            .filter(|datum| !to.stores_padding() || is_identical(datum, &datum.without_padding()));
        let mut bytes = Vec::new();
        let Some(datum) = datum.filter(|datum| encode_field(&mut bytes, to, datum)) else {
            return Ok(cast);
        };
        let literal = resolved.literals.entry(key).or_default();
        literal.value = bytes;
        literal.positions.insert(position);
        Ok(constant(datum))
    }

    /// Returns the constant for the name of a user's configuration or dictionary. An index has the same constant.
    fn search_object(&self, value: &Typed, to: &DataType) -> Result<Option<Typed>, SqlError> {
        let (Expr::Const(Datum::Text(text), _), Some(scope)) = (&value.expr, self.names.scope())
        else {
            return Ok(None);
        };
        let found = scope.find_search_object(to.oid(), &super::deparse::object_name(text));
        let Some(object) = found.and_then(|oid| scope.catalog.summary(oid)) else {
            return Ok(None);
        };
        self.names.use_schema(object.schema)?;
        Ok(Some(Typed::new(
            Expr::Const(object_value(to.oid(), object.address.oid()), to.clone()),
            to.clone(),
            value.position,
        )))
    }

    /// Returns the place of each column of a table in a stored `ROW(…)` with `count` values. A later column has none.
    /// A new text records the columns for that.
    /// Returns `None` if `row` is no row of a table, or unless exactly `count` columns are recorded.
    pub(super) fn former_places(
        &mut self,
        row: &RowType,
        count: usize,
    ) -> Option<Vec<Option<usize>>> {
        let catalog = self.names.scope()?.catalog;
        let table = catalog.table_by_oid(row.oid)?;
        if let NameResolver::New { resolved, .. } = &mut self.resolver {
            resolved.record_columns(row.oid, catalog);
        }
        let former = Vec::from_iter(self.resolver.resolved()?.former_columns(row.oid)?.into_keys());
        let places = table.columns.iter().map(|column| former.binary_search(&column.id).ok());
        (former.len() == count).then(|| places.collect())
    }

    /// Whether a stored `ROW(…)` has the columns that a table had when the text was checked.
    pub(super) fn is_former_row(&mut self, value: &Typed, to: &DataType) -> bool {
        let (Expr::Row { ty, items, is_whole: false }, DataType::Row(to)) = (&value.expr, to)
        else {
            return false;
        };
        self.resolver.is_stored() && ty.oid == 0 && self.former_places(to, items.len()).is_some()
    }

    /// Gives the strings in `ROW(…)` the types of the fields of `to`. The cast of the row would read them at each use.
    fn convert_fields(
        &mut self,
        value: &mut Typed,
        to: &DataType,
        context: CastContext,
    ) -> Result<(), SqlError> {
        let (Expr::Row { ty, items, is_whole: false }, DataType::Row(to)) = (&mut value.expr, to)
        else {
            return Ok(());
        };
        let mut fields = ty.fields.clone();
        if ty.oid == 0
            && let Some(places) = self.former_places(to, items.len())
        {
            let moved = places.into_iter().zip(&to.fields).map(|(at, field)| {
                at.and_then(|at| items.get(at).cloned().zip(fields.get(at).cloned()))
                    .unwrap_or_else(|| (Expr::Const(Datum::Null, field.1.clone()), field.clone()))
            });
            let moved: (Vec<_>, Vec<_>) = moved.unzip();
            (*items, fields) = moved;
        }
        for ((item, (_, from)), to) in items.iter_mut().zip(&mut fields).zip(to.types()) {
            if matches!(*from, DataType::Unknown | DataType::Row(_)) {
                let field = Typed::new(item.clone(), from.clone(), 0);
                (*item, *from) = (self.converted(field, to, context)?.expr, to.clone());
            }
        }
        *ty = RowType::new(fields).into();
        value.ty = DataType::Row(ty.clone());
        Ok(())
    }
}

//! Shows stored texts to a session: with the present names of their objects, and their literals in the session's styles.

use std::collections::BTreeMap;

use super::members::MemberUses;
use super::reserved::has_reserved_signature;
use super::stored::StoredKind;
use crate::catalog::lookup::{CatalogScope, extension_of, shown_schema};
use crate::catalog::operator::OperatorDescriptor;
use crate::catalog::routine::RoutineDescriptor;
use crate::catalog::stored::{Mention, MentionKind, StoredSql, type_key};
use shardforge_base::codec::Reader;
use shardforge_base::identifier::quote_ident;
use shardforge_parser::ast::{Name, ObjectName};
use shardforge_parser::regroup::{operator_mark, with_schemas};
use shardforge_parser::{TextPart, respelled};
use shardforge_value::codec::decode_field;
use shardforge_value::codec::text::RenderOptions;
use shardforge_value::datum::Datum;
use shardforge_value::functions;
use shardforge_value::types::DataType;

/// The names and styles of a session.
#[derive(Clone, Copy)]
pub struct Spelling<'a> {
    pub scope: CatalogScope<'a>,
    pub options: RenderOptions<'a>,
}

impl Spelling<'_> {
    /// Returns a stored text that has the same meaning in the session. `column` returns the new text of any name that is
    /// no function, type or field. [`respelled`] describes `tables`.
    pub fn shown(
        self,
        stored: &StoredSql,
        members: &MemberUses,
        tables: &BTreeMap<u32, (usize, String)>,
        column: impl Fn(&ObjectName) -> Option<String>,
    ) -> String {
        let resolved = &*stored.resolved;
        let catalog = self.scope.catalog;

        // Index the stored literals by their positions in the text.
        let mut literals = BTreeMap::new();
        for (key, literal) in &resolved.literals {
            literals.extend(literal.positions.iter().map(|at| (*at, (key, &literal.value))));
        }
        let object =
            |kind: MentionKind, name: &ObjectName| resolved.object(&kind.at(name.position()));
        let relation = |name: &ObjectName| {
            let oid = object(MentionKind::Relation, name)?;
            Some(Datum::Oid(oid).to_brief_text(&DataType::Regclass, &self.options))
        };

        // Replace each name with the present name of its object, and print each literal in the session's style.
        with_schemas(respelled(&stored.text, tables, |part| match part {
            TextPart::Function(name) | TextPart::Name(name) if relation(name).is_some() => {
                relation(name)
            }
            TextPart::Function(name) | TextPart::Name(name)
                if let Some(text) =
                    self.marked(stored, members, name.position(), &name.name().text) =>
            {
                Some(text)
            }
            TextPart::Function(name) => match resolved.object(&Mention::call(name)) {
                Some(oid) => Some(self.routine_name(oid)),
                None if functions::candidates(&name.name().text).is_empty() => {
                    Some(self.defined_type(resolved.types.get(&type_key(name))?.0))
                }
                None => {
                    let function = functions::candidates(&name.name().text).first()?;
                    let chosen = members.functions.get(&name.position());
                    self.scope.member_name(*chosen.unwrap_or(&function.oid), function.name)
                }
            },
            TextPart::Type(name) => match resolved.types.get(&type_key(name)) {
                Some((oid, false)) => Some(self.defined_type(*oid)),
                Some((oid, true)) => Some(self.defined_type(*oid) + "[]"),
                None => {
                    let name = &name.name().text;
                    self.scope.member_name(DataType::from_sql_name(name, &[]).ok()?.oid(), name)
                }
            },
            TextPart::Field(name) => {
                let mut fields = resolved.fields.iter();
                let ((table, _), id) =
                    fields.find(|((_, field_name), _)| *field_name == name.name().text)?;
                Some(quote_ident(&catalog.table_by_oid(*table)?.column_by_id(*id)?.name))
            }
            TextPart::Name(name) if let Some(oid) = object(MentionKind::Constraint, name) => {
                Some(quote_ident(catalog.relation_by_oid(oid)?.name()))
            }
            TextPart::Name(name) => match object(MentionKind::Collation, name) {
                Some(oid) => self.scope.shown_collation(oid),
                None => column(name),
            },
            TextPart::Symbol(position, text) => self.marked(stored, members, position, text),
            TextPart::Literal(position, written) => {
                let ((text, oid, typmod), bytes) = *literals.get(&position)?;
                let ty = catalog.data_type(*oid, *typmod).filter(|_| text == written)?;
                let value = decode_field(&mut Reader::new(bytes), &ty).ok()?;
                Some(quoted(&value.to_text(&ty, &self.options).ok()?))
            }
        }))
    }

    /// Returns a token with marks for its operators, or `None` if none of them needs its schema.
    /// A mark holds the schema and the symbol of an operator outside of the search path. `with_schemas` then rewrites the marked text.
    fn marked(
        self,
        stored: &StoredSql,
        members: &MemberUses,
        position: u32,
        token: &str,
    ) -> Option<String> {
        let has_schema = token.eq_ignore_ascii_case("operator");
        let built_in = members.operators.range((position, None)..=(position, Some(usize::MAX)));
        let built_in = built_in.filter_map(|((_, number), (oid, symbol))| {
            let schema = self.scope.hidden_extension(*oid).filter(|_| !has_schema)?;
            Some(operator_mark(*number, &quote_ident(schema), symbol))
        });
        let later = stored.resolved.objects.range(MentionKind::Relation.at(position)..);
        let here = later.take_while(|(mention, _)| mention.position == position);
        let marks = here.filter_map(|(mention, oid)| {
            let operator = self.scope.catalog.defined::<OperatorDescriptor>(*oid)?;
            let number = match &mention.kind {
                MentionKind::Comparison(number) => Some(*number),
                MentionKind::Operator(name) if *name == operator.name && !has_schema => None,
                _ => return None, // has its schema, or is not shown
            };
            (!self.scope.path.contains(&operator.schema))
                .then(|| operator_mark(number, &quote_ident(&operator.schema), &operator.name))
        });
        // Of two marks for one comparison the later one counts.
        let marks = String::from_iter(built_in.chain(marks));
        (!marks.is_empty()).then(|| marks + token)
    }

    /// Returns an expression that has no columns.
    pub fn value(self, stored: &StoredSql) -> String {
        let kind = StoredKind::Value(&DataType::Unknown);
        let members = MemberUses::of_expression(stored, kind, &self.scope);
        self.shown(stored, &members, &BTreeMap::new(), |_| None)
    }

    /// Returns the name of a type with its modifier.
    pub fn type_name(self, ty: &DataType) -> String {
        match ty {
            DataType::Array(element) => format!("{}[]", self.type_name(element)),
            DataType::Char(None) => "bpchar".to_owned(), // `character` means `character(1)`
            _ if extension_of(ty.oid()).is_some() && 0 <= ty.typmod() => {
                format!("{}({})", self.defined_type(ty.oid()), ty.typmod())
            }
            _ if ty.user_oid().is_some() || extension_of(ty.oid()).is_some() => {
                self.defined_type(ty.oid())
            }
            _ => ty.name(),
        }
    }

    /// Returns the name of a type that a user or an extension has defined.
    pub(super) fn defined_type(self, oid: u32) -> String {
        Datum::Oid(oid).to_brief_text(&DataType::Regtype, &self.options)
    }

    /// Returns the name of a routine, with its schema if the name alone could refer to another one.
    pub(super) fn routine_name(self, oid: u32) -> String {
        let Some(routine) = self.scope.catalog.routine(oid) else { return oid.to_string() };

        let is_visible = functions::candidates(&routine.name).is_empty()
            && self.scope.routines(&bare_name(&routine.name)).iter().any(|found| found.oid == oid);
        let path = if is_visible { self.scope.path } else { &[] };
        CatalogScope { path, ..self.scope }.qualified(&routine.schema, &routine.name)
    }

    /// Does the same for a call whose arguments have exactly the types of the parameters.
    pub(super) fn exact_routine_name(self, routine: &RoutineDescriptor) -> String {
        let types = Vec::from_iter(routine.declared_oids());
        let all = self.scope.routines(&bare_name(&routine.name));
        let first = all.iter().find(|other| other.declared_oids().eq(routine.declared_oids()));
        let is_visible = first.is_some_and(|first| first.oid == routine.oid)
            && !has_reserved_signature(&routine.name, &types)
            && functions::candidates(&routine.name).iter().all(|def| {
                def.args != types
                    && (!def.variadic || def.args.last() == Some(&DataType::Any.oid()))
            });
        let name = quote_ident(&routine.name);
        if is_visible { name } else { format!("{}.{name}", shown_schema(&routine.schema)) }
    }

    /// Whether the symbol of a user's operator refers to it, for operands with exactly its types.
    pub(super) fn finds_operator(self, operator: &OperatorDescriptor) -> bool {
        let types = Vec::from_iter(operator.declared_oids());
        self.scope
            .operators(&bare_name(&operator.name))
            .iter()
            .any(|found| found.oid == operator.oid)
            && !has_reserved_signature(&operator.name, &types)
            && functions::operators(&operator.name).iter().all(|def| def.function.args != types)
    }
}

fn bare_name(name: &str) -> ObjectName {
    ObjectName { parts: vec![Name::new(name, true, 0)] }
}

/// Splits a name at its dots. Outside of quotes, ASCII letters get lower case, and blanks around a dot are dropped.
pub fn split_name(text: &str) -> Vec<String> {
    let mut parts = Vec::new();
    let mut part = String::new();
    let mut quoted = false;
    let mut chars = text.trim().chars().peekable();
    while let Some(c) = chars.next() {
        match c {
            '"' if quoted && chars.peek() == Some(&'"') => {
                chars.next();
                part.push('"');
            }
            '"' => quoted = !quoted,
            c if quoted => part.push(c),
            '.' => parts.push(std::mem::take(&mut part)),
            c if c.is_ascii_whitespace() => {
                while chars.next_if(char::is_ascii_whitespace).is_some() {}
                if !part.is_empty() && chars.peek() != Some(&'.') {
                    part.push(c);
                }
            }
            c => part.push(c.to_ascii_lowercase()),
        }
    }
    parts.push(part);
    parts
}

/// Does the same, and returns the parts as a name.
pub fn object_name(text: &str) -> ObjectName {
    ObjectName { parts: split_name(text).iter().map(|part| Name::new(part, true, 0)).collect() }
}

/// Returns a string literal.
pub fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

/// Returns an identifier, with quotes if it needs them.
pub fn identifier(name: &str) -> String {
    quote_ident(name)
}

//! Builds the descriptor of a table from the definitions of its columns and constraints.

use std::rc::Rc;

use crate::common::definition_size::DefinitionSize;
use crate::common::{comment_rows, default, definition, names};
use crate::index::keys::{self, key_columns, key_options};
use crate::table::check::{self, CheckDraft};
use crate::table::foreign_key::{self, ReferenceDraft};
use crate::table::{merge_columns, partition_rules, sequence, statistics, storage_options};
use crate::types::collation;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::id::IndexId;
use shardforge_execute::planned;
use shardforge_parser::ast::{
    ColumnConstraint, ColumnConstraintKind, ColumnDefinition, Name, SequenceOptions, SourceExpr,
    TableConstraint, TableConstraintKind, TypeName,
};
use shardforge_pg_catalog as pg_catalog;
use shardforge_planner::bind::{StoredKind, rules_in};
use shardforge_planner::catalog::descriptor::{
    CheckDescriptor, ColumnDescriptor, Generated, IndexColumn, IndexDescriptor, SequenceDescriptor,
    TableDescriptor,
};
use shardforge_planner::catalog::domain_default::default_of;
use shardforge_planner::catalog::index::IndexOptions;
use shardforge_planner::catalog::snapshot::Catalog;
use shardforge_planner::catalog::stored::StoredSql;
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::context::temporary::{PG_TEMP, is_temporary};
use shardforge_sql::store::rows;
use shardforge_value::types::DataType;

/// A table that is being created, or gets new columns and constraints.
pub(crate) struct Draft<'a> {
    pub(crate) context: &'a ExecContext,
    pub(crate) catalog: &'a Catalog,
    pub(crate) table: TableDescriptor,
    /// The sequences of the new columns.
    pub(crate) sequences: Vec<SequenceDescriptor>,
    /// Unique constraints.
    pub(crate) keys: Vec<DeclaredKey>,
    checks: Vec<CheckDraft>,
    /// Ordinals and expressions of computed columns.
    computed: Vec<(usize, SourceExpr)>,
    /// Ordinals of copied identity columns, and the options of their sequences.
    pub(crate) identities: Vec<(usize, SequenceOptions)>,
    /// Copied CHECK constraints. Their numbers are replaced.
    pub(crate) copied_checks: Vec<CheckDescriptor>,
    /// Indexes of other tables to be copied. Their names and numbers are replaced.
    pub(crate) indexes: Vec<IndexDescriptor>,
    /// Comments on columns: the id of the column and the text.
    pub(crate) comments: Vec<(u16, String)>,
    /// Ordinals of the columns for which parents have different defaults.
    pub(crate) ambiguous: Vec<usize>,
    /// The OIDs of the tables whose comments it copies.
    pub(crate) commented: Vec<u32>,
    /// New foreign keys.
    pub(crate) references: Vec<ReferenceDraft>,
    /// The size of the new columns and of the copied parts.
    pub(crate) size: DefinitionSize,
}

impl<'a> Draft<'a> {
    pub(crate) async fn new(
        context: &'a ExecContext,
        catalog: &'a Catalog,
        schema: &str,
        name: &str,
    ) -> Result<Self, SqlError> {
        let oid = context.new_number().await?;
        let database = context.facts.database.oid;
        let owner = context.facts.user.oid;
        let table = TableDescriptor::new(oid, database, schema, name, owner);
        Ok(Self::extending(context, catalog, table))
    }

    /// Begins a change of a table.
    pub(crate) fn extending(
        context: &'a ExecContext,
        catalog: &'a Catalog,
        table: TableDescriptor,
    ) -> Self {
        let (sequences, keys, checks, computed) = Default::default();
        let (identities, copied_checks, indexes, comments) = Default::default();
        Self {
            context,
            catalog,
            table,
            sequences,
            keys,
            commented: Vec::new(),
            checks,
            computed,
            identities,
            copied_checks,
            indexes,
            comments,
            references: Vec::new(),
            ambiguous: Vec::new(),
            size: DefinitionSize::default(),
        }
    }

    /// Adds a column. Its sequences, keys and checks are only collected.
    pub(crate) async fn column(&mut self, column: &ColumnDefinition) -> Result<(), SqlError> {
        merge_columns::check_name(&column.name.text)?;
        let (at, id) = self.place_column(&column.name.text)?;
        let ordinal = at as u16;

        // Resolve the type, with the rules and the collation of its domain.
        let (ty, serial) = column_type(&column.ty, self.context).await?;
        if ty.is_transient() || ty == DataType::Unknown {
            let message = format!("column \"{}\" has pseudo-type {}", column.name, ty.name());
            return Err(SqlError::new(sqlstate::INVALID_TABLE_DEFINITION, message));
        }
        let mut described = ColumnDescriptor::new(id, &column.name.text, ty);
        if !serial {
            described.rules = rules_in(&column.ty, &pg_catalog::scope(self.context, self.catalog));
        }
        described.tuning.collation =
            self.context.open.catalog().await?.domain_collation(described.rules.domain);
        column.settings.iter().try_for_each(|setting| {
            storage_options::set_column(&mut described, setting, self.context)
        })?;

        // A SERIAL column is NOT NULL, and takes its default from a sequence of its own.
        if serial {
            described.nullable = false;
            described.default =
                Some(self.owned_sequence(&described, &SequenceOptions::default()).await?);
        }

        // Apply the constraints. NULL conflicts with NOT NULL and with an identity.
        let mut may_be_null = column.constraints.iter().map(|constraint| &constraint.kind);
        let may_be_null = may_be_null.any(|kind| *kind == ColumnConstraintKind::Null);
        for constraint in &column.constraints {
            self.column_constraint(&mut described, ordinal, constraint).await?;
            let is_not_null = matches!(
                constraint.kind,
                ColumnConstraintKind::NotNull | ColumnConstraintKind::Identity { .. }
            );
            if may_be_null && is_not_null {
                let what = "conflicting NULL/NOT NULL declarations";
                return Err(declared(what, &self.table.name, &column.name.text, constraint));
            }
        }

        // A column without a default takes that of its domain.
        let has_default = described.default.is_some()
            || column
                .constraints
                .iter()
                .any(|constraint| matches!(constraint.kind, ColumnConstraintKind::Default(_)));
        if has_default {
            described.keep_default(default_of(described.rules, self.catalog).as_ref());
        } else {
            described.reset_default(self.catalog);
        }
        self.put_column(at, described, has_default)
    }

    pub(crate) async fn column_constraint(
        &mut self,
        described: &mut ColumnDescriptor,
        ordinal: u16,
        constraint: &ColumnConstraint,
    ) -> Result<(), SqlError> {
        let name = constraint.name.as_ref().map(|name| name.text.clone());

        // A column can have only one default, identity or generation expression.
        let is_value = matches!(
            constraint.kind,
            ColumnConstraintKind::Default(_)
                | ColumnConstraintKind::Identity { .. }
                | ColumnConstraintKind::Computed(_)
        );
        if is_value && described.default.is_some() {
            return Err(second_value(&self.table.name, described, constraint));
        }
        match &constraint.kind {
            ColumnConstraintKind::Null => {}
            ColumnConstraintKind::NotNull => described.nullable = false,
            ColumnConstraintKind::Default(expr) => {
                // A default may name the sequence of an earlier column, which must be in the catalog then.
                let is_named =
                    |sequence: &mut SequenceDescriptor| expr.text.contains(&sequence.name);
                for named in Vec::from_iter(self.sequences.extract_if(.., is_named)) {
                    sequence::write(self.context, &named).await?;
                    self.context.open.catalog_changed();
                }
                let table = Some(&self.table);
                described.default =
                    default::of_column(expr, described, table, self.context).await?;
            }
            ColumnConstraintKind::PrimaryKey(key) => {
                self.key(name, ascending([ordinal]), true, key_options(&self.table, "btree", key)?)?
            }
            ColumnConstraintKind::Unique(key) => self.key(
                name,
                ascending([ordinal]),
                false,
                key_options(&self.table, "btree", key)?,
            )?,
            ColumnConstraintKind::Check(clause) => {
                self.checks.push(CheckDraft::new(name, clause, constraint.position));
            }
            ColumnConstraintKind::References(clause) => {
                let columns = vec![Name { text: described.name.clone(), position: 0 }];
                let name = constraint.name.clone();
                let clause = (**clause).clone();
                self.references.push(ReferenceDraft { name, columns, clause });
            }
            ColumnConstraintKind::Identity { always, options } => {
                described.nullable = false;
                described.generated =
                    Some(if *always { Generated::Always } else { Generated::ByDefault });
                described.default = Some(self.owned_sequence(described, options).await?);
            }
            ColumnConstraintKind::Computed(source) => {
                described.generated = Some(Generated::Stored);
                described.default = Some(source.text.as_str().into()); // `bind_expressions` resolves it
                self.computed.push((usize::from(ordinal), source.clone()));
            }
        }
        Ok(())
    }

    /// Creates the sequence of a SERIAL or identity column. Returns the default of the column.
    pub(crate) async fn owned_sequence(
        &mut self,
        column: &ColumnDescriptor,
        options: &SequenceOptions,
    ) -> Result<StoredSql, SqlError> {
        if !matches!(column.ty, DataType::Int2 | DataType::Int4 | DataType::Int8) {
            let message = "identity column type must be smallint, integer, or bigint";
            return Err(SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, message));
        }
        let taken: Vec<_> = self.sequences.iter().map(|s| s.name.clone()).collect();

        let schema = &self.table.schema;
        if let Some(given) = options.name.as_ref().and_then(|name| name.schema())
            && given.text != *schema
            && !(given.text == PG_TEMP && is_temporary(schema))
        {
            let message = "sequence must be in same schema as table it is linked to";
            return Err(SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
        }
        let name = match &options.name {
            Some(name) => name.name().text.clone(),
            None => names::choose(
                self.catalog,
                &self.table,
                &self.table.name,
                &column.name,
                "seq",
                &taken,
            ),
        };
        let oid = self.context.new_number().await?;
        let mut made = sequence::with_defaults(self.context, oid, schema, &name, &column.ty);
        made.is_unlogged = self.table.tuning.is_unlogged;
        sequence::apply(options, &mut made, true, self.context).await?;
        made.owner = self.table.owner;
        made.owned_by = Some((self.table.oid, column.id));
        self.sequences.push(made);
        Ok(StoredSql::next_value(oid))
    }

    /// Adds a constraint of the whole table.
    pub(crate) fn constraint(&mut self, constraint: &TableConstraint) -> Result<(), SqlError> {
        if let TableConstraintKind::ForeignKey(clause) = &constraint.kind {
            let name = constraint.name.clone();
            let columns = constraint.columns.clone();
            self.references.push(ReferenceDraft { name, columns, clause: (**clause).clone() });
            return Ok(());
        }
        if let TableConstraintKind::Check(clause) = &constraint.kind {
            let name = constraint.name.as_ref().map(|name| name.text.clone());
            self.checks.push(CheckDraft::new(name, clause, constraint.position));
            return Ok(());
        }
        let columns = key_columns(&self.table, &constraint.columns)?;
        let name = constraint.name.as_ref().map(|name| name.text.clone());
        if let TableConstraintKind::Exclude(index) = &constraint.kind {
            let (keys, options) =
                keys::describe(index, &Rc::new(self.table.clone()), self.context)?;
            return self.key(name, keys, false, options);
        }
        let primary = constraint.kind == TableConstraintKind::PrimaryKey;
        if columns.is_empty() {
            return Err(SqlError::unsupported("USING INDEX in CREATE TABLE"));
        }
        self.key(
            name,
            ascending(columns),
            primary,
            key_options(&self.table, "btree", &constraint.key)?,
        )
    }

    pub(crate) fn key(
        &mut self,
        name: Option<String>,
        columns: Vec<IndexColumn>,
        primary: bool,
        options: IndexOptions,
    ) -> Result<(), SqlError> {
        if primary && self.keys.iter().any(|key| key.primary) {
            let message =
                format!("multiple primary keys for table \"{}\" are not allowed", self.table.name);
            return Err(SqlError::new(sqlstate::INVALID_TABLE_DEFINITION, message));
        }
        self.keys.push(DeclaredKey { name, columns, primary, options });
        Ok(())
    }

    /// Binds the expressions of computed columns, which may refer to later columns, and adds the CHECK constraints.
    pub(crate) async fn bind_expressions(&mut self) -> Result<(), SqlError> {
        for (ordinal, options) in std::mem::take(&mut self.identities) {
            let column = self.table.columns[ordinal].clone();
            let default = self.owned_sequence(&column, &options).await?;
            self.table.columns[ordinal].default = Some(default);
        }
        for check in std::mem::take(&mut self.copied_checks) {
            let oid = self.context.new_number().await?;
            self.add_check(CheckDescriptor { oid, ..check }).await?;
        }
        self.context.open.catalog().await?;
        if !self.computed.is_empty() {
            let table = Rc::new(self.table.clone());
            for (ordinal, source) in std::mem::take(&mut self.computed) {
                let kind = StoredKind::Computed(&table, ordinal);
                let (stored, _) = definition::resolve(&source, kind, self.context)?;
                self.table.columns[ordinal].default = Some(stored);
            }
        }
        self.checks.sort_by_key(|check| check.position);
        let first = self.table.checks.len();
        for mut check in std::mem::take(&mut self.checks) {
            let name = check.name.as_deref().unwrap_or_default();
            if self.table.checks.iter().skip(first).any(|other| other.name == name) {
                let message = format!("check constraint \"{name}\" already exists");
                return Err(SqlError::new(sqlstate::DUPLICATE_OBJECT, message));
            }
            let oid = self.context.new_number().await?;
            let taken = check.name.take_if(|name| self.table.passes_check(name));
            let check = check.describe(oid, &self.table, self.context)?;
            self.add_check(CheckDescriptor { name: taken.unwrap_or(check.name), ..check }).await?;
        }
        Ok(())
    }

    /// Completes and stores the table. Returns its descriptor.
    pub(crate) async fn write(mut self) -> Result<TableDescriptor, SqlError> {
        if self.table.tuning.is_unlogged
            && shardforge_sql::context::temporary::is_temporary(&self.table.schema)
        {
            return Err(SqlError::new(
                sqlstate::INVALID_TABLE_DEFINITION,
                "only temporary relations may be created in temporary schemas",
            ));
        }

        // Complete the defaults, the computed columns and the checks.
        self.check_defaults()?;
        self.bind_expressions().await?;
        if self.table.inheritance.parents.is_empty() {
            // All columns of a partition belong to its table, so it needs no list of them.
            self.table.inheritance = Default::default();
        }
        // No rows exist, so NOT VALID has no effect.
        self.table.checks.iter_mut().for_each(|check| check.valid = true);
        self.keys.sort_by_key(|key| !key.primary);
        let mut taken: Vec<String> = vec![self.table.name.clone()];
        for DeclaredKey { name, columns, primary, options } in std::mem::take(&mut self.keys) {
            let oid = self.context.new_number().await?;
            let id = if primary && options.deferred.is_none() {
                IndexId(0)
            } else {
                next_index(&mut self.table)
            };
            let draft = KeyDraft { id, oid, name, columns, primary, options };
            taken.push(add_key(self.catalog, &mut self.table, draft, &taken)?);
        }
        self.copy_indexes(&taken).await?;
        self.table.indexes.iter_mut().for_each(|index| index.options.collation.renew());
        collation::set_index_collations(&mut self.table, self.context)?;
        super::shard_key::choose_for_new_storage(&mut self.table)?;
        statistics::name_copies(&mut self.table, self.context).await?;
        partition_rules::check_table(&self.table)?;

        // Add the foreign keys, which lock the referenced tables.
        let context = self.context;
        context.open.change_catalog()?;
        for reference in std::mem::take(&mut self.references) {
            foreign_key::add(context, &mut self.table, &reference).await?;
        }

        // Keep the schema and the types from being dropped, and claim the names.
        names::hold_schema(context, &self.table.schema).await?;
        for column in &self.table.columns {
            names::hold_type(context, column.user_type()).await?;
        }
        names::claim_with_type(context, &self.table.schema, &self.table.name, self.table.oid)
            .await?;
        if !shardforge_sql::context::temporary::is_temporary(&self.table.schema) {
            context.open.note_publications(&context.facts.database, context.facts.wait).await?;
        }
        for index in &self.table.indexes {
            names::claim(context, &self.table.schema, &index.name, index.oid).await?;
        }

        // Store the sequences, the comments and the descriptor.
        for sequence in &self.sequences {
            sequence::write(context, sequence).await?;
        }
        for (column, text) in &self.comments {
            comment_rows::on_column(context, self.table.oid, *column, text).await?;
        }
        rows::insert_described(&context.open.txn, &self.table).await?;
        context.open.made_table(self.table.id);
        context.open.catalog_changed();
        self.copy_comments().await?;
        Ok(self.table)
    }
}

fn ascending(columns: impl IntoIterator<Item = u16>) -> Vec<IndexColumn> {
    columns
        .into_iter()
        .map(|column| IndexColumn { column, descending: false, nulls_first: false })
        .collect()
}

/// A unique constraint that has no index yet.
pub(crate) struct DeclaredKey {
    /// Its name, if the statement has one.
    pub(crate) name: Option<String>,
    /// The columns of its index.
    pub(crate) columns: Vec<IndexColumn>,
    /// Whether it is the primary key.
    pub(crate) primary: bool,
    /// The options of its index.
    pub(crate) options: IndexOptions,
}

/// A key to be added to a table.
pub(crate) struct KeyDraft {
    pub(crate) id: IndexId,
    pub(crate) oid: u32,
    pub(crate) name: Option<String>,
    pub(crate) columns: Vec<IndexColumn>,
    pub(crate) primary: bool,
    pub(crate) options: IndexOptions,
}

/// Adds the index of a PRIMARY KEY or UNIQUE constraint to a descriptor. Returns the index's name.
pub(crate) fn add_key(
    catalog: &Catalog,
    table: &mut TableDescriptor,
    draft: KeyDraft,
    taken: &[String],
) -> Result<String, SqlError> {
    let KeyDraft { id, oid, name, columns: keys, primary, options } = draft;
    let columns = Vec::from_iter(keys.iter().map(|key| key.column));
    keys::check_count(columns.len())?;

    // A given name must be free. Otherwise, generate one as PostgreSQL does.
    let name = match name {
        Some(name) => {
            if names::is_used(catalog, table, &name) || taken.contains(&name) {
                return Err(names::exists_already(&name));
            }
            check::check_unused(table, &name)?;
            name
        }
        None => {
            let joined = keys::key_words(table, columns.iter().copied(), &options);
            let (first, second, label) = if primary {
                (table.name.as_str(), "", "pkey")
            } else {
                (
                    table.name.as_str(),
                    joined.as_str(),
                    if options.operators.is_empty() { "key" } else { "excl" },
                )
            };
            let constraint_names = table.constraint_names().map(str::to_owned);
            let taken: Vec<_> = constraint_names.chain(taken.iter().cloned()).collect();
            names::choose(catalog, table, first, second, label, &taken)
        }
    };
    let mut index = IndexDescriptor {
        id,
        oid,
        name: name.clone(),
        unique: !options.is_checked_later(),
        // Rows cannot be stored under a key that may have duplicates until the commit.
        primary: primary && options.deferred.is_none(),
        constraint: true,
        columns: if primary { ascending(columns.iter().copied()) } else { keys },
        options: IndexOptions { is_adopted_key: primary && options.deferred.is_some(), ..options },
    };
    keys::check_keys(table, &index)?;
    index.options.omits_weights = keys::omits_weights(table, &index)?;

    // The columns of a primary key are NOT NULL.
    if primary {
        for column in &columns {
            table.columns[usize::from(*column)].nullable = false;
        }
    }

    // The index that holds the rows comes first, and its first column is the default shard key.
    if index.primary {
        table.hidden_rowid = false;
        table.shard_key = columns.first().copied().into_iter().collect();
        table.indexes.insert(0, index);
    } else {
        table.indexes.push(index);
    }
    Ok(name)
}

/// Returns the next id for an index on a table that no other transaction can see yet. A rollback resets the counter,
/// but it also removes the table.
pub(crate) fn next_index(table: &mut TableDescriptor) -> IndexId {
    let id = IndexId(table.next_index);
    table.next_index += 1;
    id
}

/// Returns the error for a second DEFAULT or GENERATED of a column.
fn second_value(table: &str, column: &ColumnDescriptor, constraint: &ColumnConstraint) -> SqlError {
    use ColumnConstraintKind::{Computed, Default, Identity};
    use Generated::{Always, ByDefault, Stored};
    let what = match (&constraint.kind, column.generated) {
        (Identity { .. }, Some(Always | ByDefault)) => "multiple identity specifications",
        (Identity { .. }, None) | (Default(_), Some(Always | ByDefault)) => {
            "both default and identity specified"
        }
        (Default(_), None) => "multiple default values specified",
        (Computed(_), Some(Stored)) => "multiple generation clauses specified",
        (Default(_), Some(Stored)) | (Computed(_), None) => {
            "both default and generation expression specified"
        }
        _ => "both identity and generation expression specified",
    };
    declared(what, table, &column.name, constraint)
}

fn declared(what: &str, table: &str, column: &str, constraint: &ColumnConstraint) -> SqlError {
    let message = format!("{what} for column \"{column}\" of table \"{table}\"");
    SqlError::new(sqlstate::SYNTAX_ERROR, message).at(constraint.position)
}

async fn column_type(name: &TypeName, context: &ExecContext) -> Result<(DataType, bool), SqlError> {
    let is_bare = name.name.schema().is_none_or(|schema| schema.text == "pg_catalog");
    let serial = match if is_bare { name.name.name().text.as_str() } else { "" } {
        "serial" | "serial4" => DataType::Int4,
        "bigserial" | "serial8" => DataType::Int8,
        "smallserial" | "serial2" => DataType::Int2,
        _ => return Ok((planned::data_type(name, context).await?, false)), // not a serial type
    };
    if name.array {
        let message = "array of serial is not implemented";
        return Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message).at(name.position));
    }
    Ok((serial, true))
}

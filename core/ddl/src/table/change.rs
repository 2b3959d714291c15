//! The changes of one ALTER TABLE statement.
//!
//! The actions change a copy of the descriptor and record what has to be done with the rows. At the end the rows are read
//! at most once. A table is only rewritten if the stored values or keys of its rows change: a new column with a constant
//! default and a dropped column need no rewrite.
//!
//! # Source
//!
//! PostgreSQL 15, `ATRewriteTables`.

use std::collections::BTreeSet;
use std::rc::Rc;

use crate::common::{depend, drop, lock, names, object_locks};
use crate::index::keys;
use crate::routine::{routine_columns, trigger};
use crate::table::backfill::{self, Filling};
use crate::table::check::used_columns;
use crate::table::draft::{self, DeclaredKey, Draft, KeyDraft};
use crate::table::foreign_key::{self, ReferenceDraft};
use crate::table::inherit::{self, Recursion};
use crate::table::{inheritance, new_version, sequence, shard_key};
use crate::types::collation;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::id::{IndexId, TableId};
use shardforge_base::table_lock::TableLockMode;
use shardforge_execute::constraints;
use shardforge_execute::evaluator::Evaluator;
use shardforge_execute::foreign_key::settle_table;
use shardforge_execute::planned::PlanFacts;
use shardforge_parser::ast::Name;
use shardforge_planner::bind::{bind_column_default, restricted};
use shardforge_planner::catalog::address::ObjectAddress;
use shardforge_planner::catalog::descriptor::{
    DroppedColumn, IndexColumn, IndexDescriptor, SequenceDescriptor, TableDescriptor,
};
use shardforge_planner::catalog::index::{FIRST_EXPRESSION, IndexOptions};
use shardforge_planner::catalog::objects::{ViewDescriptor, ViewUse};
use shardforge_planner::catalog::snapshot::{Catalog, Reference};
use shardforge_planner::catalog::stored::StoredSql;
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::store::rows::Locked;
use shardforge_sql::store::table_access::TableAccess;
use shardforge_value::codec::encode_field;
use shardforge_value::datum::Datum;
use shardforge_value::expr::Expr;
use shardforge_value::types::DataType;

/// A changed table.
pub(crate) struct TableChange<'a> {
    pub(crate) context: &'a ExecContext,
    /// The table before the statement.
    pub(crate) old: Locked<TableDescriptor>,
    pub(crate) new: TableDescriptor,
    /// The value of each new column over a row with the old columns.
    pub(crate) values: Vec<Expr>,
    /// Whether stored values change. The table is rewritten then.
    pub(crate) converts: bool,
    /// Whether the keys of rows change. The table is rewritten then.
    moves: bool,
    /// Ids of columns in which no row may have NULL.
    pub(crate) not_null: BTreeSet<u16>,
    /// Numbers of CHECK constraints that all rows must satisfy.
    pub(crate) checks: BTreeSet<u32>,
    /// Numbers of new indexes.
    indexes: BTreeSet<u32>,
    /// Names of new indexes.
    taken: Vec<String>,
    /// New foreign keys. They are added after all other changes.
    references: Vec<ReferenceDraft>,
    /// Foreign keys that all rows must satisfy from now on.
    pub(crate) validated: Vec<Name>,
    /// The names of the columns whose new values may differ from the old ones.
    pub(crate) converted: Vec<String>,
    /// How the partitions follow.
    pub(crate) recursion: Recursion,
}

impl<'a> TableChange<'a> {
    pub(crate) fn new(context: &'a ExecContext, old: Locked<TableDescriptor>) -> Self {
        let new = (*old.value).clone();
        let values = (0..new.columns.len()).map(Expr::Column).collect();
        let (not_null, checks, indexes, taken) = Default::default();
        let converts = false;
        let moves = false;
        let (references, validated) = Default::default();
        Self {
            context,
            old,
            new,
            values,
            converts,
            moves,
            not_null,
            checks,
            indexes,
            taken,
            references,
            validated,
            converted: Vec::new(),
            recursion: Recursion::default(),
        }
    }

    /// Returns the ordinal of a column, or 42703 if it does not exist.
    pub(crate) fn ordinal(&self, name: &str) -> Result<usize, SqlError> {
        self.new.ordinal(name).ok_or_else(|| {
            let message =
                format!("column \"{name}\" of relation \"{}\" does not exist", self.new.name);
            SqlError::new(sqlstate::UNDEFINED_COLUMN, message)
        })
    }

    /// Takes over a table to which `draft` has added columns or constraints.
    pub(crate) async fn extend(&mut self, draft: Draft<'_>) -> Result<(), SqlError> {
        let Draft { table, sequences, keys, references, .. } = draft;
        self.references.extend(references);
        let columns = self.new.columns.len();
        let checks = self.new.checks.len();
        self.new = table;
        for sequence in &sequences {
            sequence::write(self.context, sequence).await?;
        }
        if !sequences.is_empty() {
            // The defaults of the new columns read the sequences.
            self.context.open.catalog_changed();
        }
        let new_checks = self.new.checks.iter().skip(checks).filter(|check| check.valid);
        self.checks.extend(new_checks.map(|check| check.oid));
        for ordinal in columns..self.new.columns.len() {
            let value = self.first_value(ordinal).await?;
            self.values.push(value);
        }
        for DeclaredKey { name, columns, primary, options } in keys {
            self.add_key(name, columns, primary, options).await?;
        }
        Ok(())
    }

    /// Returns the value of a new column in existing rows. Rows are only rewritten if each has another value.
    async fn first_value(&mut self, ordinal: usize) -> Result<Expr, SqlError> {
        let column = self.new.columns[ordinal].clone();
        let null = Expr::Const(Datum::Null, column.ty.clone());
        let value = match &column.default {
            Some(_) if column.is_computed() => {
                self.converts = true;
                null
            }
            None => null,
            Some(text) => {
                let facts = PlanFacts::of(self.context).await?;
                let value = bind_column_default(text, &self.new, &column, &facts)?;
                let value = restricted(value, &column.ty, column.rules);
                // The catalog contains no padding, so such a default is written into the rows.
                if value.is_volatile() || column.ty.stores_padding() {
                    self.converts = true;
                    value
                } else {
                    // The default and the checks of a domain are not a part of the statement.
                    let owner = (column.rules.domain.is_some() || column.ty.has_field_rules())
                        .then(|| Box::new(self.context.as_owner(&facts.catalog, self.new.owner)));
                    let context = owner.as_deref().unwrap_or(self.context);
                    let datum = Evaluator::of(context).value(&value, &[]).await?;
                    let mut bytes = Vec::new();
                    if !datum.is_null() && encode_field(&mut bytes, &column.ty, &datum) {
                        self.new.columns[ordinal].missing = Some(bytes);
                    }
                    Expr::Const(datum, column.ty.clone())
                }
            }
        };
        self.converts |= column.rules.domain.is_some();
        let is_present = matches!(&value, Expr::Const(datum, _) if !datum.is_null());
        if !column.nullable && !is_present {
            self.not_null.insert(column.id);
        }
        Ok(value)
    }

    /// Adds a PRIMARY KEY or UNIQUE constraint, and returns its OID.
    pub(crate) async fn add_key(
        &mut self,
        name: Option<String>,
        columns: Vec<IndexColumn>,
        primary: bool,
        options: IndexOptions,
    ) -> Result<u32, SqlError> {
        let context = self.context;
        let table = &mut self.new;
        if primary && table.declared_key().is_some() {
            return Err(second_primary_key(table));
        }
        let catalog = context.open.catalog().await?;
        let oid = context.new_number().await?;
        let stores_rows = primary && options.deferred.is_none();
        let id = if stores_rows { IndexId(0) } else { new_version::added_id(table, oid) };
        let ids =
            columns.iter().filter_map(|key| Some(table.columns.get(usize::from(key.column))?.id));
        let ids: Vec<u16> = ids.collect();
        let draft = KeyDraft { id, oid, name, columns, primary, options };
        let name = draft::add_key(&catalog, table, draft, &self.taken)?;
        names::claim(context, &table.schema, &name, oid).await?;
        self.taken.push(name);
        if primary {
            self.not_null.extend(ids);
        }
        if stores_rows {
            self.moves = true;
        } else {
            self.indexes.insert(oid);
        }
        Ok(oid)
    }

    /// Makes the unique index at a position deferrable. It gets new entries, which can have equal keys.
    pub(crate) async fn defer_index(
        &mut self,
        at: usize,
        is_deferred: bool,
    ) -> Result<(), SqlError> {
        if !self.references_to(None, Some(self.new.indexes[at].oid)).await?.is_empty() {
            return Err(SqlError::unsupported("DEFERRABLE for an index that a foreign key uses"));
        }
        let id = new_version::added_id(&self.new, self.context.new_number().await?);
        let index = &mut self.new.indexes[at];
        (index.id, index.unique, index.options.deferred) = (id, false, Some(is_deferred));
        self.indexes.insert(index.oid);
        Ok(())
    }

    /// Adds a result of [`super::partition_rules::index_in`] under a new name, and returns its OID.
    pub(crate) async fn copy_index(&mut self, index: &IndexDescriptor) -> Result<u32, SqlError> {
        let mut options = index.options.clone();
        options.collation.renew();
        if index.constraint {
            return self
                .add_key(None, index.columns.clone(), index.is_declared_key(), options)
                .await;
        }
        let context = self.context;
        let table = &mut self.new;
        let words = keys::key_words(table, index.columns.iter().map(|key| key.column), &options);
        let name = names::choose(
            &*context.open.catalog().await?,
            table,
            &table.name,
            &words,
            "idx",
            &self.taken,
        );
        let oid = context.new_number().await?;
        names::claim(context, &table.schema, &name, oid).await?;
        self.taken.push(name.clone());
        self.indexes.insert(oid);
        let id = new_version::added_id(table, oid);
        table.indexes.push(IndexDescriptor { id, oid, name, options, ..index.clone() });
        Ok(oid)
    }

    /// Fails with 42P16 if the partition key reads a column.
    pub(crate) fn check_no_partition_key(
        &self,
        ordinal: usize,
        verb: &str,
    ) -> Result<(), SqlError> {
        let table = &self.new;
        if !table
            .partitioning
            .iter()
            .flat_map(|partitioning| partitioning.key.ordinals(table))
            .any(|at| at == ordinal)
        {
            return Ok(());
        }
        Err(SqlError::new(
            sqlstate::INVALID_TABLE_DEFINITION,
            format!(
                "cannot {verb} column \"{}\" because it is part of the partition key of relation \"{}\"",
                table.columns[ordinal].name, table.name
            ),
        ))
    }

    /// Removes the index at this position. The columns of a primary key remain NOT NULL.
    pub(crate) async fn remove_index(&mut self, at: usize) -> Result<(), SqlError> {
        let index = self.new.indexes.remove(at);
        self.indexes.remove(&index.oid);
        if index.primary {
            self.new.hidden_rowid = true;
            self.new.shard_key.clear();
            self.moves = true;
        }
        let table = &self.new;
        names::release(self.context, table.database, &table.schema, &index.name).await
    }

    /// Returns the ordinals of the computed columns that read this column.
    pub(crate) async fn computed_from(&self, ordinal: usize) -> Result<Vec<usize>, SqlError> {
        self.context.open.catalog().await?;
        let access = TableAccess::new(Rc::new(self.new.clone()));
        let computed = &constraints::rules(&access, self.context)?.computed;
        let reads = computed.iter().filter(|(_, expr)| used_columns(expr).contains(&ordinal));
        Ok(reads.map(|(at, _)| *at).collect())
    }

    /// Returns the views that read a column.
    pub(crate) async fn views_of(
        &self,
        ordinal: usize,
    ) -> Result<Vec<Rc<ViewDescriptor>>, SqlError> {
        let column = ObjectAddress::Column(self.new.oid, self.new.columns[ordinal].id);
        let catalog = self.context.open.catalog().await?;
        let edges = catalog.dependents(self.new.database, column).into_iter();
        let views = edges.filter_map(|edge| match edge.dependent {
            ObjectAddress::Rule(oid) => catalog.query_of(oid),
            _ => None,
        });
        Ok(views.cloned().map(Rc::new).collect())
    }

    /// Returns the name for messages of a policy that uses a column. It can belong to another table.
    pub(crate) async fn policy_of(&self, ordinal: usize) -> Result<Option<String>, SqlError> {
        let column = ViewUse { oid: self.new.oid, column: Some(self.new.columns[ordinal].id) };
        let catalog = self.context.open.catalog().await?;
        for access_control in catalog.security.access_controls.values() {
            self.context.tick(1 + access_control.policies.len()).await;
            let mut policies = access_control.policies.iter();
            if let Some(policy) =
                policies.find(|policy| policy.views().any(|view| view.uses.contains(&column)))
            {
                let table = ObjectAddress::Relation(access_control.of.1);
                let table = depend::describe(self.context, &catalog, table);
                return Ok(Some(format!("policy {} on {table}", policy.name)));
            }
        }
        Ok(None)
    }

    /// Returns the routines whose bodies use a column: the OID, and the name for messages.
    pub(crate) async fn routines_of(&self, ordinal: usize) -> Result<Vec<(u32, String)>, SqlError> {
        let column = ViewUse { oid: self.new.oid, column: Some(self.new.columns[ordinal].id) };
        routine_columns::users(column, self.context).await
    }

    /// Returns the foreign keys that refer to a column, as its id, or to an index, as its number.
    pub(crate) async fn references_to(
        &self,
        column: Option<u16>,
        index: Option<u32>,
    ) -> Result<Vec<Reference>, SqlError> {
        let catalog = self.context.open.catalog().await?;
        let others = catalog.references_to(self.new.oid).iter();
        let needs = others.filter(|(table, at)| {
            let key = &table.foreign_keys[*at];
            // The statement may have removed a foreign key of the table itself.
            let exists = table.oid != self.new.oid
                || self.new.foreign_keys.iter().any(|new_key| new_key.oid == key.oid);
            let names = column.is_some_and(|column| key.referenced.contains(&column));
            exists && (names || index == Some(key.index))
        });
        Ok(needs.cloned().collect())
    }

    /// Removes foreign keys of this table and of others.
    pub(crate) async fn remove_references(&mut self, keys: &[Reference]) -> Result<(), SqlError> {
        for (table, at) in keys {
            let oid = table.foreign_keys[*at].oid;
            if table.oid == self.new.oid {
                self.new.foreign_keys.retain(|key| key.oid != oid);
            } else {
                foreign_key::remove(self.context, table.oid, oid).await?;
            }
        }
        Ok(())
    }

    /// Removes the sequences of a column. Fails with 2BP01 if something else uses one, unless `cascade` is set.
    pub(crate) async fn remove_sequences(
        &mut self,
        ordinal: usize,
        cascade: bool,
    ) -> Result<(), SqlError> {
        let context = self.context;
        let table = self.new.oid;
        let database = self.new.database;
        let id = self.new.columns[ordinal].id;
        let catalog = context.open.catalog().await?;
        let is_dropped_below =
            !self.recursion.only && self.new.columns[ordinal].generated.is_none();
        for sequence in owned_sequences(&catalog, table, id) {
            // Wait for the new definitions that name the sequence, so that all its users are visible.
            object_locks::exclude_references(context, &[sequence.oid]).await?;
            lock::see_dependents(context).await?;
            let name = self.new.columns[ordinal].name.clone();
            // Finds the users outside this table, except the defaults that children lose together with the column.
            let others = |catalog: &Catalog| {
                let mut copies = inheritance::lost_defaults(table, &name, catalog);
                copies.retain(|_| is_dropped_below);
                let mut users =
                    depend::users(catalog, database, ObjectAddress::Relation(sequence.oid));
                users.retain(|user| user.table() != Some(table) && !copies.contains(user));
                users
            };
            // Skip a sequence that the column no longer owns after the wait.
            let now = context.open.catalog().await?;
            if owned_sequences(&now, table, id)
                .into_iter()
                .all(|owned_sequence| owned_sequence.oid != sequence.oid)
            {
                continue;
            }
            // Without CASCADE, any user prevents the removal.
            let mut users = self.remove_uses(sequence.oid, id);
            users
                .extend(others(&now).into_iter().map(|user| depend::describe(context, &now, user)));
            if !users.is_empty() && !cascade {
                let what =
                    format!("column {} of table {}", self.new.columns[ordinal].name, self.new.name);
                let users =
                    users.into_iter().map(|user| (user, format!("sequence {}", sequence.name)));
                return Err(foreign_key::depended_on(&what, users));
            }
            // Drop the users, and then the sequence.
            for user in users {
                names::notice(context, format!("drop cascades to {user}"));
            }
            let locate = |catalog: &Catalog| Ok((others(catalog), Vec::new()));
            Box::pin(drop::drop_objects(&locate, true, context)).await?;
            drop::remove_sequences(context, &[sequence.oid]).await?;
            // Later actions of the statement must not find it.
            context.open.catalog_changed();
            context.open.catalog().await?;
        }
        Ok(())
    }

    /// Removes the defaults, checks and triggers that name an object, except for the default of one column.
    /// Returns their descriptions.
    fn remove_uses(&mut self, oid: u32, except: u16) -> Vec<String> {
        let new = &mut self.new;
        let names_it = |text: &StoredSql| text.uses().any(|used| used == oid);
        let table = &new.name;
        let mut removed = Vec::new();
        for column in
            new.columns.iter_mut().filter(|column| column.id != except && !column.is_computed())
        {
            if column.default.take_if(|default| names_it(default)).is_some() {
                removed.push(format!("default value for column {} of table {table}", column.name));
            }
        }
        let checks = new.checks.extract_if(.., |check| names_it(&check.expr));
        removed.extend(checks.map(|check| format!("constraint {} on table {table}", check.name)));
        let triggers =
            new.triggers.extract_if(.., |trigger| trigger.condition.iter().any(names_it));
        removed
            .extend(triggers.map(|trigger| format!("trigger {} on table {table}", trigger.name)));
        removed
    }

    /// Removes a column with its constraints and indexes.
    pub(crate) async fn remove_column(&mut self, ordinal: usize) -> Result<(), SqlError> {
        self.check_no_partition_key(ordinal, "drop")?;

        // Remove the indexes that use the column.
        while let Some(at) = self
            .new
            .indexes
            .iter()
            .position(|index| index.ordinals(&self.new).any(|at| at == ordinal))
        {
            self.remove_index(at).await?;
        }

        // Remove the column, and the statistics and constraints that use it.
        let column = self.new.columns.remove(ordinal);
        self.values.remove(ordinal);
        shard_key::follow_column(&mut self.new, &column.name, None);
        self.not_null.remove(&column.id);
        self.new.tuning.statistics.retain(|statistics| !statistics.reads(column.id));
        self.new.inheritance.columns.remove(&column.id);
        self.new.checks.retain(|check| !check.columns.contains(&column.id));
        self.new.foreign_keys.retain(|key| !key.columns.contains(&column.id));

        // The later columns move up by one position in all keys.
        let later = |at: &mut u16| *at -= u16::from(ordinal < usize::from(*at));
        self.new.shard_key.iter_mut().for_each(later);
        let keys = self
            .new
            .indexes
            .iter_mut()
            .chain(self.new.partitioning.iter_mut().map(|partitioning| &mut partitioning.key))
            .flat_map(|index| &mut index.columns);
        keys.filter(|key| key.column < FIRST_EXPRESSION).for_each(|key| later(&mut key.column));
        self.new.triggers.retain(|trigger| !trigger.uses.contains(&column.id));
        // A stored type that a user has defined is skipped like an enum, unless it is an array.
        let ty = if matches!(column.ty, DataType::Row(_) | DataType::Range(_)) {
            DataType::Bytea
        } else {
            column.ty
        };
        self.new.dropped.push(DroppedColumn { id: column.id, ty });
        self.new.dropped.sort_by_key(|column| column.id);
        Ok(())
    }

    /// Performs all changes, the new foreign keys last.
    pub(crate) async fn finish(mut self) -> Result<(), SqlError> {
        let context = self.context;
        let oid = self.new.oid;
        let references = std::mem::take(&mut self.references);
        let validated = std::mem::take(&mut self.validated);
        let converted = std::mem::take(&mut self.converted);
        self.write().await?;
        if !converted.is_empty() {
            Box::pin(foreign_key::validate_converted(oid, &converted, context)).await?;
        }
        let find = |catalog: &Catalog| Ok(catalog.table_by_oid(oid).cloned());
        for reference in references {
            if let Some(locked) =
                lock::bind_against(context, TableLockMode::ShareRowExclusive, find).await?
            {
                foreign_key::add_to(context, &locked, &reference).await?;
            }
        }
        for name in validated {
            if let Some(locked) =
                lock::bind_against(context, TableLockMode::ShareRowExclusive, find).await?
            {
                foreign_key::validate_constraint(context, &locked, &name).await?;
            }
        }
        Ok(())
    }

    /// Checks and converts the rows, and writes the new descriptor.
    async fn write(mut self) -> Result<(), SqlError> {
        // With ONLY or without children, no action is repeated for other tables.
        if self.recursion.only || self.context.open.catalog().await?.children(&self.new).is_empty()
        {
            self.recursion.altered.clear();
            self.recursion.switched.clear();
        }
        if self.recursion.only {
            inherit::await_copies(&self.old.value, &mut self.new);
        }
        if self.new == *self.old.value && !self.converts && self.recursion.repeats_nothing() {
            return Ok(());
        }
        let context = self.context;
        context.open.catalog().await?;
        collation::set_index_collations(&mut self.new, context)?;
        shard_key::choose(&mut self.new)?;
        self.moves |= shard_key::column_id(&self.new) != shard_key::column_id(&self.old.value);
        // Fails if a change has made the expression of a constraint invalid.
        constraints::rules(&TableAccess::new(Rc::new(self.new.clone())), context)?;
        for column in
            self.new.columns.iter().filter(|column| !self.old.value.columns.contains(column))
        {
            names::hold_type(context, column.user_type()).await?;
        }

        // Fence the writers with the old descriptor, unless they can continue safely.
        let rewrites = self.converts || self.moves;
        if rewrites {
            settle_table(self.new.oid, context).await?;
        }
        let mode = context.open.txn.table_modes(self.old.value.id).iter().last();
        let admits_writers = mode == Some(TableLockMode::ShareUpdateExclusive)
            || trigger::admits_old_writers(&self.old.value, &self.new, context);
        if rewrites || !admits_writers {
            lock::fence(context, &self.old).await?;
        }
        self.new.version += 1;

        // A rewritten table gets a new id, and so new storage.
        if rewrites {
            store_under_key(&mut self.new);
            shard_key::choose_for_new_storage(&mut self.new)?;
            self.new.indexes.iter_mut().for_each(|index| index.options.collation.renew());
            self.new.id = TableId(context.new_number().await?);
            context.open.made_table(self.new.id);
            context.moved_keys.borrow_mut().push((self.new.oid, None));
        }
        if self.converts {
            // All rows of the new storage have all columns.
            self.new.columns.iter_mut().for_each(|column| column.missing = None);
        }

        // Read the rows to convert them, to check the new constraints and to fill the new indexes.
        let table = &self.new;
        let columns = table.columns.iter().enumerate();
        let checks = table.checks.iter().enumerate();
        let indexes = table.indexes.iter().enumerate();
        let filling = Filling {
            values: self.converts.then(|| self.values.clone()),
            not_null: columns
                .filter(|(_, column)| !column.nullable && self.not_null.contains(&column.id))
                .map(|(at, _)| at)
                .collect(),
            checks: checks
                .filter(|(_, check)| self.checks.contains(&check.oid))
                .map(|(at, _)| at)
                .collect(),
            indexes: indexes
                .filter(|(_, index)| self.indexes.contains(&index.oid))
                .map(|(at, _)| at)
                .collect(),
        };
        if rewrites || filling.reads_rows() {
            backfill::table(context, &self.old.value, table, &filling).await?;
        }
        new_version::replace_with(context, &self.old, table, &self.recursion).await
    }
}

pub(crate) fn second_primary_key(table: &TableDescriptor) -> SqlError {
    let message = format!("multiple primary keys for table \"{}\" are not allowed", table.name);
    SqlError::new(sqlstate::INVALID_TABLE_DEFINITION, message)
}

/// Returns the sequences that belong to a column.
pub(crate) fn owned_sequences(
    catalog: &Catalog,
    table: u32,
    column: u16,
) -> Vec<Rc<SequenceDescriptor>> {
    catalog
        .sequences_of(table)
        .filter(|sequence| sequence.owned_by == Some((table, column)))
        .cloned()
        .collect()
}

/// Lets a table that is rewritten anyway store its rows under a primary key that is a secondary index so far.
fn store_under_key(table: &mut TableDescriptor) {
    let Some(at) = table.indexes.iter().position(|index| {
        index.options.is_adopted_key && index.unique && index.options.collation.rules.is_empty()
    }) else {
        return;
    };
    // REINDEX exchanges the entries of two secondary indexes.
    if table.indexes.iter().any(|index| index.options.build.is_some()) {
        return;
    }
    let mut key = IndexDescriptor { id: IndexId(0), primary: true, ..table.indexes.remove(at) };
    key.options.is_adopted_key = false;
    table.hidden_rowid = false;
    table.indexes.insert(0, key);
}

//! LIKE in CREATE TABLE.

use crate::common::{comment_rows, lock, names};
use crate::index::keys;
use crate::table::change::owned_sequences;
use crate::table::draft::{Draft, next_index};
use crate::table::{partition_rules, typed_table};
use shardforge_base::auth::privilege;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_execute::planned::PlanFacts;
use shardforge_parser::ast::{
    ColumnConstraintKind, CreateTable, LikePart, SequenceOptions, TableLike,
};
use shardforge_planner::bind::view_as_table;
use shardforge_planner::catalog::address::class;
use shardforge_planner::catalog::authorize::Operation;
use shardforge_planner::catalog::descriptor::{ColumnDescriptor, IndexDescriptor, TableDescriptor};
use shardforge_planner::catalog::snapshot::Relation;
use shardforge_value::types::DataType;

impl Draft<'_> {
    /// Adds the columns of another table or view.
    pub(crate) fn like(&mut self, like: &TableLike) -> Result<(), SqlError> {
        // The source can be a composite type, if no relation has the name.
        let known = names::find_type(self.context, self.catalog, &like.source)?;
        if names::find(self.context, self.catalog, &like.source)?.is_none()
            && let Some(descriptor) = known
            && let Some(DataType::Row(row)) = self.catalog.data_type(descriptor.definition.oid, -1)
        {
            self.context.authorize(self.catalog, Operation::Whole(privilege::USAGE), row.oid)?;
            let columns = typed_table::columns_of(&row, self.catalog)?;
            return columns.iter().try_for_each(|column| self.copy_column(column, like).map(drop));
        }
        let found = names::find(self.context, self.catalog, &like.source)?.ok_or_else(|| {
            let message = format!("relation \"{}\" does not exist", like.source);
            SqlError::new(sqlstate::UNDEFINED_TABLE, message).at(like.source.position())
        })?;
        match found {
            Relation::Table(table) => {
                // An altered descriptor lacks constraints.
                let newest = self.catalog.present().table_by_oid(table.oid);
                let table = newest.filter(|_| self.catalog.is_altered(table.oid)).unwrap_or(table);
                // Copy all columns first, because a generation expression may refer to a later one.
                let mut computed = Vec::new();
                for column in &table.columns {
                    let at = self.copy_column(column, like)?;
                    self.copy_identity(table, column, at, like);
                    computed.extend(
                        (column.is_computed() && like.including.contains(&LikePart::Generated))
                            .then_some(at),
                    );
                }
                for at in computed {
                    let mut expr = self.table.columns[at].default.take();
                    expr.iter_mut()
                        .for_each(|text| text.move_columns(|id| table.id_in(&self.table, id)));
                    self.table.columns[at].default = expr;
                }
                // The copied checks and keys refer to the column ids of the new table.
                if like.including.contains(&LikePart::Constraints) {
                    for check in &table.checks {
                        self.size.add_part(&check.name, [&check.expr])?;
                        self.copied_checks.push(table.check_in(&self.table, check));
                    }
                }
                self.copy_keys(table, like)
            }
            Relation::View(view) => {
                for column in &view_as_table(view, &PlanFacts::held(self.context)?)?.columns {
                    self.copy_column(column, like)?;
                }
                Ok(())
            }
            Relation::Index(..) | Relation::Sequence(_) => {
                let message = format!("relation \"{}\" is invalid in LIKE clause", found.name());
                let kind = match found {
                    Relation::Sequence(_) => "sequences",
                    _ => "indexes", // the other one
                };
                Err(SqlError::new(sqlstate::WRONG_OBJECT_TYPE, message)
                    .at(like.source.position())
                    .detail(format!("This operation is not supported for {kind}.")))
            }
        }
    }

    /// Adds a column like another one, and returns its ordinal.
    fn copy_column(
        &mut self,
        from: &ColumnDescriptor,
        like: &TableLike,
    ) -> Result<usize, SqlError> {
        let (at, id) = self.place_column(&from.name)?;
        let mut column = ColumnDescriptor { id, missing: None, ..from.without_identity() };
        column.tuning = from.tuning.inherited();
        column.tuning.storage.take_if(|_| !like.including.contains(&LikePart::Storage));
        column.tuning.compression.take_if(|_| !like.including.contains(&LikePart::Compression));
        let part = if from.is_computed() { LikePart::Generated } else { LikePart::Defaults };
        let has_default = like.including.contains(&part) && column.default.is_some();
        if !has_default {
            column.generated = None;
            column.reset_default(self.catalog);
        }
        self.put_column(at, column, has_default).map(|()| at)
    }

    /// Gives the column with an ordinal the identity of a column of another table.
    fn copy_identity(
        &mut self,
        table: &TableDescriptor,
        column: &ColumnDescriptor,
        ordinal: usize,
        like: &TableLike,
    ) {
        if column.generated.is_some()
            && !column.is_computed()
            && like.including.contains(&LikePart::Identity)
        {
            self.table.columns[ordinal].generated = column.generated;
            let owned = owned_sequences(self.catalog, table.oid, column.id);
            let options = owned.first().map(|sequence| SequenceOptions {
                increment: Some(sequence.increment),
                min: Some(Some(sequence.min)),
                max: Some(Some(sequence.max)),
                start: Some(sequence.start),
                cache: Some(sequence.cache),
                cycle: Some(sequence.cycle),
                ..SequenceOptions::default()
            });
            self.identities.push((ordinal, options.unwrap_or_default()));
        }
    }

    /// Copies keys, indexes and comments.
    fn copy_keys(&mut self, from: &TableDescriptor, like: &TableLike) -> Result<(), SqlError> {
        // The index of a constraint is added as a new key, with a generated name.
        if like.including.contains(&LikePart::Indexes) {
            for index in &from.indexes {
                self.size.add_part(&index.name, index.options.stored())?;
                let copied = partition_rules::index_in(&self.table, from, index);
                if index.constraint {
                    self.key(None, copied.columns, index.is_declared_key(), copied.options)?;
                } else {
                    self.indexes.push(copied);
                }
            }
        }

        // Copy the statistics objects, with the column ids of the new table.
        for mut statistics in from
            .tuning
            .statistics
            .iter()
            .filter(|_| like.including.contains(&LikePart::Statistics))
            .cloned()
        {
            self.size.add_part(&statistics.name, &statistics.expressions)?;
            statistics.columns.iter_mut().for_each(|id| *id = from.id_in(&self.table, *id));
            statistics
                .expressions
                .iter_mut()
                .for_each(|text| text.move_columns(|id| from.id_in(&self.table, id)));
            statistics.columns.sort_unstable();
            self.table.tuning.statistics.push(statistics);
        }

        // Copy the comments on columns. `copy_comments` handles those on constraints and indexes later.
        if like.including.contains(&LikePart::Comments) {
            self.commented.push(from.oid);
            for comment in self.catalog.comments_on(from.oid) {
                let is_it = |column: &ColumnDescriptor| u32::from(column.id) + 1 == comment.part;
                if let Some(at) = from.columns.iter().position(is_it) {
                    self.comments
                        .push((from.id_in(&self.table, from.columns[at].id), comment.text.clone()));
                }
            }
        }
        Ok(())
    }

    /// Gives the copies of checks and indexes the comments of their originals.
    pub(crate) async fn copy_comments(&self) -> Result<(), SqlError> {
        let table = &self.table;
        for from in self.commented.iter().filter_map(|oid| self.catalog.table_by_oid(*oid)) {
            let checks = from.checks.iter().filter_map(|old| {
                Some((
                    old.oid,
                    table.checks.iter().find(|check| check.name == old.name)?.oid,
                    false,
                ))
            });
            let mut free = Vec::from_iter(&table.indexes);
            let indexes = from.indexes.iter().filter_map(|old| {
                let copy = partition_rules::index_in(table, from, old);
                let at = free.iter().position(|index| {
                    (&index.columns, index.constraint, index.primary)
                        == (&copy.columns, old.constraint, old.primary)
                        && index.options.stored().eq(copy.options.stored())
                })?;
                Some((old.oid, free.remove(at).oid, true))
            });
            for (old, new, is_index) in checks.chain(indexes) {
                // As in PostgreSQL, the comment on the constraint of an index is not copied.
                let class = class::RELATION;
                for comment in self
                    .catalog
                    .comments_on(old)
                    .filter(|comment| is_index == (comment.class == class))
                {
                    comment_rows::set(comment.class, new, 0, comment.text.clone(), self.context)
                        .await?;
                }
            }
        }
        Ok(())
    }

    /// Adds the copied indexes to the table. `taken` are names that it uses already.
    pub(crate) async fn copy_indexes(&mut self, taken: &[String]) -> Result<(), SqlError> {
        let mut taken = taken.to_vec();
        for index in std::mem::take(&mut self.indexes) {
            let table = &mut self.table;
            let keys = index.columns.iter().map(|key| key.column);
            let joined = keys::key_words(table, keys, &index.options);
            let name = names::choose(self.catalog, table, &table.name, &joined, "idx", &taken);
            let oid = self.context.new_number().await?;
            let id = next_index(table);
            taken.push(name.clone());
            table.indexes.push(IndexDescriptor { id, oid, name, ..index });
        }
        Ok(())
    }
}

impl Draft<'_> {
    /// Locks a partitioned table, and takes its columns and CHECK constraints. Returns its OID.
    pub(crate) async fn partition_of(
        &mut self,
        clause: &shardforge_parser::ast::PartitionOf,
    ) -> Result<u32, SqlError> {
        let parent = lock::named_table(self.context, &clause.table).await?.value;
        partition_rules::check_persistence("create", &self.table, &parent)?;
        self.inherit(&parent).await.map(|()| parent.oid)
    }

    /// Adds the defaults and constraints of a partition or of a typed table to its columns.
    pub(crate) async fn column_options(&mut self, create: &CreateTable) -> Result<(), SqlError> {
        let refused = |what: &str| {
            let kind = if create.of_type.is_some() { "typed tables" } else { "partitions" };
            Err(SqlError::new(
                sqlstate::FEATURE_NOT_SUPPORTED,
                format!("{what} columns are not supported on {kind}"),
            ))
        };
        let mut seen = std::collections::BTreeSet::new();
        for (name, constraints) in &create.column_options {
            // The column must exist, and can be named only once.
            let at = match self.table.ordinal(&name.text) {
                Some(at) if seen.insert(at) => at as u16,
                Some(_) => {
                    return Err(SqlError::new(
                        sqlstate::DUPLICATE_COLUMN,
                        format!("column \"{name}\" specified more than once"),
                    ));
                }
                None => {
                    return Err(SqlError::new(
                        sqlstate::UNDEFINED_COLUMN,
                        format!("column \"{name}\" does not exist"),
                    ));
                }
            };
            let mut column = self.table.columns[usize::from(at)].clone();
            // A new default replaces the one that the column has from its table or type.
            for constraint in constraints {
                match constraint.kind {
                    ColumnConstraintKind::Identity { .. } => return refused("identity"),
                    ColumnConstraintKind::Computed(_) => return refused("generated"),
                    ColumnConstraintKind::Default(_) if !column.is_computed() => {
                        column.default = None
                    }
                    _ => {} // adds to the column
                }
                self.column_constraint(&mut column, at, constraint).await?;
            }
            self.table.columns[usize::from(at)] = column;
        }
        Ok(())
    }
}

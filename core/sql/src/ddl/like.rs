//! LIKE in CREATE TABLE.

use super::change::owned_sequences;
use super::create_table::{Draft, next_index};
use super::domain::default_of;
use super::names;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::limit;
use shardforge_parser::ast::ColumnConstraintKind;
use shardforge_parser::ast::{LikePart, SequenceOptions, TableLike};
use shardforge_planner::catalog::descriptor::{ColumnDescriptor, IndexDescriptor, TableDescriptor};
use shardforge_planner::catalog::index::FIRST_EXPRESSION;
use shardforge_planner::catalog::snapshot::Relation;

/// Returns the id that a column of `from` gets in a table whose copied columns begin at `first`.
fn copied_id(from: &TableDescriptor, first: usize, id: u16) -> u16 {
    let at = first + from.columns.partition_point(|column| column.id < id);
    u16::try_from(at).unwrap_or(u16::MAX)
}

impl Draft<'_> {
    /// Adds the columns of another table or view.
    pub(super) fn like(&mut self, like: &TableLike) -> Result<(), SqlError> {
        let found = names::find(self.context, self.catalog, &like.source)?.ok_or_else(|| {
            let message = format!("relation \"{}\" does not exist", like.source);
            SqlError::new(sqlstate::UNDEFINED_TABLE, message).at(like.source.position())
        })?;
        let first = self.table.columns.len();
        match found {
            Relation::Table(table) => {
                for column in &table.columns {
                    self.copy_column(column, like)?;
                    self.copy_generated(table, column, like);
                }
                let id = |id| copied_id(table, first, id);
                let defaults = self.table.columns[first..].iter_mut();
                defaults.flat_map(|own| &mut own.default).for_each(|own| own.move_columns(id));
                if like.including.contains(&LikePart::Constraints) {
                    for mut check in table.checks.iter().cloned() {
                        check.expr.move_columns(id);
                        check.columns.iter_mut().for_each(|own| *own = id(*own));
                        self.copied_checks.push(check);
                    }
                }
                self.copy_keys(table, first, like)
            }
            Relation::View(view) => {
                for field in &view.columns {
                    self.copy_column(
                        &ColumnDescriptor::new(0, &field.name, field.ty.clone()),
                        like,
                    )?;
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

    fn copy_column(&mut self, from: &ColumnDescriptor, like: &TableLike) -> Result<(), SqlError> {
        if self.table.ordinal(&from.name).is_some() {
            let message = format!("column \"{}\" specified more than once", from.name);
            return Err(SqlError::new(sqlstate::DUPLICATE_COLUMN, message));
        }
        if limit::COLUMNS_MAX <= self.table.columns.len() {
            let message = format!("tables can have at most {} columns", limit::COLUMNS_MAX);
            return Err(SqlError::new(sqlstate::TOO_MANY_COLUMNS, message));
        }
        let id = u16::try_from(self.table.columns.len()).unwrap_or(u16::MAX);
        let has_default = like.including.contains(&LikePart::Defaults);
        let mut column = ColumnDescriptor::new(id, &from.name, from.ty.clone());
        column.nullable = from.nullable;
        column.rules = from.rules;
        column.default = from.default.clone().filter(|_| has_default && from.generated.is_none());
        column.default = column.default.or_else(|| default_of(from.rules, self.catalog));
        self.table.columns.push(column);
        Ok(())
    }

    /// Copies GENERATED of the last column, which `column` of another table is.
    fn copy_generated(
        &mut self,
        table: &TableDescriptor,
        column: &ColumnDescriptor,
        like: &TableLike,
    ) {
        let ordinal = self.table.columns.len() - 1;
        let copied = &mut self.table.columns[ordinal];
        if column.is_computed() && like.including.contains(&LikePart::Generated) {
            (copied.generated, copied.default) = (column.generated, column.default.clone());
        } else if column.generated.is_some()
            && !column.is_computed()
            && like.including.contains(&LikePart::Identity)
        {
            copied.generated = column.generated;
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

    /// Copies keys, indexes and comments. The columns of the source begin at `first`.
    fn copy_keys(
        &mut self,
        from: &TableDescriptor,
        first: usize,
        like: &TableLike,
    ) -> Result<(), SqlError> {
        let first = u16::try_from(first).unwrap_or(u16::MAX);
        if like.including.contains(&LikePart::Indexes) {
            for index in &from.indexes {
                let mut copied = index.clone();
                copied
                    .columns
                    .iter_mut()
                    .filter(|key| key.column < FIRST_EXPRESSION)
                    .for_each(|key| key.column += first);
                let id = |id| copied_id(from, first.into(), id);
                for own in copied.options.uses.iter_mut().chain(&mut copied.options.include) {
                    *own = id(*own);
                }
                copied.options.stored_mut().for_each(|own| own.move_columns(id));
                if index.constraint {
                    let columns = copied.columns.iter().map(|key| key.column).collect();
                    self.key(None, columns, index.is_declared_key(), copied.options)?;
                } else {
                    self.indexes.push(copied);
                }
            }
        }
        if like.including.contains(&LikePart::Comments) {
            for comment in self.catalog.comments_on(from.oid) {
                let is_it = |column: &ColumnDescriptor| u32::from(column.id) + 1 == comment.part;
                let place = from.columns.iter().position(is_it);
                if let Some(at) = place.and_then(|at| u16::try_from(at).ok()) {
                    self.comments.push((first + at, comment.text.clone()));
                }
            }
        }
        Ok(())
    }

    /// Adds the copied indexes to the table. `taken` are names that it uses already.
    pub(super) async fn copy_indexes(&mut self, taken: &[String]) -> Result<(), SqlError> {
        let mut taken = taken.to_vec();
        for mut index in std::mem::take(&mut self.indexes) {
            index.options.build = None; // the new table is empty

            let table = &mut self.table;
            let name =
                |at: u16| table.columns.get(usize::from(at)).map_or("expr", |column| &column.name);
            let columns: Vec<&str> = index.columns.iter().map(|key| name(key.column)).collect();
            let joined = columns.join("_");
            let parts = (table.name.as_str(), joined.as_str(), "idx");
            let name = names::choose(self.catalog, table.database, &table.schema, parts, &taken);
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
    pub(super) async fn partition_of(
        &mut self,
        clause: &shardforge_parser::ast::PartitionOf,
    ) -> Result<u32, SqlError> {
        let parent = super::partition::lock_named(&clause.table, self.context).await?.value;
        let id = |id: u16| parent.columns.partition_point(|own| own.id < id) as u16;
        self.table.columns = parent
            .columns
            .iter()
            .map(|own| ColumnDescriptor { id: id(own.id), missing: None, ..own.without_identity() })
            .collect();
        self.table
            .columns
            .iter_mut()
            .flat_map(|own| &mut own.default)
            .for_each(|text| text.move_columns(id));
        self.copied_checks.clone_from(&parent.checks);
        for check in &mut self.copied_checks {
            check.expr.move_columns(id);
            check.columns.iter_mut().for_each(|own| *own = id(*own));
        }
        for (name, constraints) in &clause.columns {
            let at = super::create_table::key_columns(&self.table, std::slice::from_ref(name))?[0];
            let mut column = self.table.columns[usize::from(at)].clone();
            for constraint in constraints {
                if matches!(constraint.kind, ColumnConstraintKind::Default(_))
                    && !column.is_computed()
                {
                    column.default = None;
                }
                self.column_constraint(&mut column, at, constraint).await?;
            }
            self.table.columns[usize::from(at)] = column;
        }
        Ok(parent.oid)
    }
}

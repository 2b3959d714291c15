//! OPEN, FETCH, MOVE and CLOSE in PL/pgSQL. The query runs with the role and the variables of OPEN, as FETCH needs its rows.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

use super::frame::{CallFrame, ResultRows};
use super::open_query::RowDemand;
use super::query::row_type;
use shardforge_base::error::{SqlError, SqlState, sqlstate};
use shardforge_execute::run::bytes_of;
use shardforge_parser::ast::{FetchDirection, Scroll};
use shardforge_parser::plpgsql::program::{AssignTarget, CodeQuery, FetchStep};
use shardforge_sql::context::objects::{CursorLine, KeptMemory, PortalCursor};
use shardforge_sql::context::routine_state::{CursorRows, RoutineCursor, move_named};
use shardforge_value::datum::Datum;
use shardforge_value::types::DataType;

/// Maximum number of cursors of routines in one transaction.
const CURSORS_MAX: usize = 1_000;

impl CallFrame {
    /// Returns the name in a cursor variable. Fails with 22004 if it is null.
    pub(super) fn cursor_name(&self, variable: usize) -> Result<String, SqlError> {
        let slot = &self.slots[variable];
        let name = self.convert((slot.value.clone(), slot.ty.clone()), &DataType::Text)?;
        name.as_str().map(|name| name[..name.floor_char_boundary(63)].to_owned()).ok_or_else(|| {
            let message = format!(
                "cursor variable \"{}\" is null",
                self.compiled.code.variables[variable].name
            );
            SqlError::new(sqlstate::NULL_VALUE_NOT_ALLOWED, message)
        })
    }

    /// Returns the cursor of the session with a name, to move or close it. Fails with 34000 if there is none.
    fn use_portal(&self, name: &str) -> Result<(Rc<dyn PortalCursor>, Rc<CursorLine>), SqlError> {
        let objects = &self.context.facts.objects;
        objects.cursor_uses.update(|count| count + 1);
        self.context.open.volatile.forbid_repeat();
        self.context.facts.client_objects().and_then(|objects| objects.portal(name)).ok_or_else(
            || {
                SqlError::new(
                    sqlstate::INVALID_CURSOR_NAME,
                    format!("cursor \"{name}\" does not exist"),
                )
            },
        )
    }

    pub(super) async fn open(
        &mut self,
        variable: usize,
        query: &CodeQuery,
        scroll: Scroll,
    ) -> Result<RoutineCursor, SqlError> {
        let objects = Rc::clone(&self.context.facts.objects);
        let declaration = &self.compiled.code.variables[variable];
        if self.slots[variable].value.is_null() {
            if declaration.is_constant {
                return Err(SqlError::new(
                    sqlstate::ERROR_IN_ASSIGNMENT,
                    format!("variable \"{}\" is declared CONSTANT", declaration.name),
                ));
            }
            objects.unnamed_cursors.update(|count| count + 1);
            let name = Datum::text(&format!("<unnamed portal {}>", objects.unnamed_cursors.get()));
            self.assign(&AssignTarget::whole(variable), (name, DataType::Text)).await?;
        }
        let name = self.cursor_name(variable)?;
        let result = self.query(query, RowDemand::Cursor).await?;
        let text = match query {
            CodeQuery::Static(site) => &*self.compiled.code.sites[*site].source.text,
            CodeQuery::Dynamic(..) => "",
        };
        self.add_cursor(name, text, result, scroll)
    }

    /// Makes a result a cursor of the transaction. `pg_cursors` shows `text` as its statement.
    pub(super) fn add_cursor(
        &self,
        name: String,
        text: &str,
        result: ResultRows,
        scroll: Scroll,
    ) -> Result<RoutineCursor, SqlError> {
        let objects = &self.context.facts.objects;
        let Some(ty) = result.ty else {
            return Err(SqlError::new(
                SqlState::new("42P11"),
                "cannot open non-SELECT query as cursor",
            ));
        };
        let mut state = self.context.open.routines.borrow_mut();

        // The name must be unused, also among the portals of the session.
        if state.cursors(self.context.facts.compartment).contains_key(&name)
            || objects.portal(&name).is_some()
        {
            return Err(SqlError::new(
                sqlstate::DUPLICATE_CURSOR,
                format!("cursor \"{name}\" already in use"),
            ));
        }
        if CURSORS_MAX <= state.cursors(self.context.facts.compartment).len() {
            return Err(SqlError::new(
                sqlstate::CONFIGURATION_LIMIT_EXCEEDED,
                "too many open cursors",
            ));
        }

        // The cursor keeps all rows, so they count as memory of the session.
        let rows = Vec::from(result.rows);
        let mut memory = KeptMemory::new(objects);
        memory.add(bytes_of(&rows))?;
        let line = objects.add_cursor(CursorLine {
            name: name.clone(),
            statement: text.into(),
            is_holdable: false,
            is_binary: false,
            tracking: result.tracking.map(|tracking| *tracking).unwrap_or_default(),
            is_scrollable: scroll != Scroll::No,
            portal: Default::default(),
            is_closed: Default::default(),
            created: self.context.began,
        });
        let result = Rc::new(CursorRows {
            serial: state.next_serial(),
            ty,
            rows: RefCell::new(rows),
            rest: RefCell::new(result.rest),
            line,
            memory: RefCell::new(memory),
        });
        Ok(state
            .cursors(self.context.facts.compartment)
            .entry(name)
            .or_insert(RoutineCursor { result, position: 0, skipped: 0 })
            .clone())
    }

    /// Assigns the next row of a FOR loop, and returns whether there is one. The loop has a copy of its cursor, because COMMIT
    /// closes that of the transaction.
    pub(super) async fn next_of_loop(
        &mut self,
        fetch: &FetchStep,
        cursor: &mut RoutineCursor,
    ) -> Result<bool, SqlError> {
        let name = &cursor.result.line.name;
        let open = self.context.open.routines.borrow().cursor(self.context.facts.compartment, name);
        let places = if open.is_some_and(|open| Rc::ptr_eq(&open.result, &cursor.result))
            && let Some((moved, places)) = move_named(name, fetch.direction, &self.context).await?
        {
            *cursor = moved;
            places
        } else {
            cursor.read_for(fetch.direction, &self.context).await?;
            cursor.advance(fetch.direction, None)?
        };
        let Some(&at) = places.first() else { return Ok(false) };
        self.assign_row(&fetch.targets, &cursor.result.ty, Some(cursor.result.values(at)))
            .await
            .map(|()| true)
    }

    pub(super) async fn move_cursor(&mut self, fetch: &FetchStep) -> Result<(), SqlError> {
        use FetchDirection::{Absolute, Forward, Relative};
        let name = self.cursor_name(fetch.cursor)?;
        let mut direction = fetch.direction;
        if let Some(site) = fetch.count {
            let (Absolute(count) | Forward(count) | Relative(count)) = &mut direction;
            *count *= self.value_as(site, &DataType::Int4).await?.as_i64().ok_or_else(|| {
                SqlError::new(
                    sqlstate::NULL_VALUE_NOT_ALLOWED,
                    "relative or absolute cursor position is null",
                )
            })?;
        }
        let mut result = self.fetch_from(&name, direction, 1).await?;
        self.count(result.count);
        let Some(ty) = &result.ty else { return Ok(()) };
        self.assign_row(&fetch.targets, ty, result.rows.pop_front()).await
    }

    /// Moves a cursor of a routine or of the session, and keeps at most `keep` of the rows.
    pub(super) async fn fetch_from(
        &self,
        name: &str,
        direction: FetchDirection,
        keep: usize,
    ) -> Result<ResultRows, SqlError> {
        let (ty, (count, rows)) = match move_named(name, direction, &self.context).await? {
            Some((RoutineCursor { result, .. }, places)) => {
                let rows = places.iter().take(keep).map(|at| result.values(*at)).collect();
                (Arc::clone(&result.ty), (places.len() as u64, rows))
            }
            None => {
                let (portal, _) = self.use_portal(name)?;
                (row_type(portal.fields()), portal.fetch(direction, keep).await?)
            }
        };
        Ok(ResultRows {
            ty: Some(ty),
            count: Some(count),
            rows: rows.into(),
            ..ResultRows::default()
        })
    }

    /// Closes a cursor of a routine or of the session. Fails with 24000 if its own query has called this routine.
    pub(super) fn close(&self, name: &str) -> Result<(), SqlError> {
        if self
            .context
            .open
            .routines
            .borrow_mut()
            .cursors(self.context.facts.compartment)
            .remove(name)
            .is_some()
        {
            return Ok(());
        }
        let (portal, line) = self.use_portal(name)?;
        if portal.is_running() {
            return Err(SqlError::new(
                SqlState::new("24000"),
                format!("cannot drop active portal \"{name}\""),
            ));
        }
        line.is_closed.set(true);
        self.context.facts.objects.has_closed_cursors.set(true);
        Ok(())
    }
}

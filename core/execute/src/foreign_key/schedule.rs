//! Runs queued checks and actions of foreign keys in batches, with the result that the order of the queue would have.
//!
//! The events of one foreign key and one kind form a list. The list with the first event runs next. Two rules keep its
//! batches large:
//!
//! * One search finds the events of a list that have nothing to do: references whose rows exist, and removed keys without
//!   references. A later change cannot make that wrong, because it queues an event of its own.
//! * An action runs ahead of other lists if they cannot observe its changes. It never runs ahead of a trigger.

use std::collections::BTreeSet;
use std::rc::Rc;

use super::action::{self, RemovedKeys, action_for, event_for};
use super::check::{
    ReferenceLock, check_added, check_removed, defer, have_references, lack_rows,
    lock_free_references,
};
use super::link::{ForeignLink, await_for_nulls, find_key};
use crate::trigger::{EventPlace, RowStage};
use shardforge_base::error::SqlError;
use shardforge_base::table_lock::TableLockMode;
use shardforge_kv::replica::request::LockMode;
use shardforge_parser::ast::TriggerKind;
use shardforge_planner::catalog::foreign_key::ReferentialAction;
use shardforge_planner::catalog::snapshot::Catalog;
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::context::references::{
    ChangeOrder, ConstraintModes, ForeignKeyId, KeyValues, ReplacedRow, encoded,
};
use shardforge_value::datum::{Datum, Row};
use shardforge_value::expr::are_identical;

/// What the events of a list do.
#[derive(Clone, Copy, Eq, PartialEq)]
pub(super) enum KeyTask {
    /// Checks that the row of a new reference exists.
    Added,
    /// Checks that a removed key has no references, or exists again.
    NoAction,
    /// Checks that a removed key has no references.
    Restrict,
    /// Deletes or updates the rows that refer to a removed key.
    Change,
}

/// The events of one foreign key with one task, in their order.
struct EventList {
    link: Rc<ForeignLink>,
    task: KeyTask,
    orders: Vec<ChangeOrder>,
    /// The new references, or the removed keys.
    keys: Vec<Row>,
    /// For each event, whether it may have something to do. Empty until the first search.
    has_work: Vec<bool>,
    /// The position of the first event that has not run.
    next: usize,
    /// Whether no row has changed since the last search.
    is_searched: bool,
    actions: ListActions,
}

/// The further data of a list with [`KeyTask::Change`].
#[derive(Default)]
struct ListActions {
    /// For each event, the new key of an updated row.
    new: Vec<Option<Row>>,
    /// For each event, its number among all actions.
    causes: Vec<u32>,
    /// The events that remove the new key of an earlier one. Their referring rows exist only after that one has run.
    chained: BTreeSet<usize>,
    /// The events of the referring rows, as bits of [`TriggerKind`].
    events: u8,
    /// The kinds of the triggers that these events can fire.
    triggers: BTreeSet<u8>,
}

/// The checks and actions that were queued at one time.
pub(super) struct KeySchedule {
    /// That of the links.
    catalog: Rc<Catalog>,
    lists: Vec<EventList>,
    /// The foreign keys whose new references are all null.
    null_keys: Vec<ForeignKeyId>,
}

impl KeySchedule {
    pub(super) fn new(catalog: Rc<Catalog>) -> Self {
        Self { catalog, lists: Vec::new(), null_keys: Vec::new() }
    }

    /// Adds checks of one foreign key, unless it does not exist any more.
    pub(super) fn add_checks(
        &mut self,
        id: ForeignKeyId,
        task: KeyTask,
        values: KeyValues,
    ) -> Result<(), SqlError> {
        if values.is_empty() {
            self.null_keys.push(id);
        } else if let Some(link) = ForeignLink::find(&self.catalog, id)? {
            let (orders, keys) = values.into_sorted();
            self.lists.push(EventList { orders, keys, ..EventList::new(Rc::new(link), task) });
        }
        Ok(())
    }

    /// Adds the events for rows of a table that were deleted or updated, and locks their keys. Checks that `modes` defer go
    /// to the transaction, with `triggers` as for [`defer`].
    pub(super) async fn add_replaced(
        &mut self,
        table: u32,
        mut rows: Vec<ReplacedRow>,
        modes: &ConstraintModes,
        triggers: &[EventPlace],
        context: &ExecContext,
    ) -> Result<(), SqlError> {
        let catalog = Rc::clone(&self.catalog);
        rows.sort_unstable_by_key(|row| row.order);
        for (child, at) in catalog.references_to(table) {
            let id = (child.oid, child.foreign_keys[*at].oid);
            let Some(link) = ForeignLink::find(&catalog, id)?.map(Rc::new) else { continue };
            if context.is_replica(child.owner) {
                continue;
            }
            context.tick(rows.len()).await;
            for mut list in EventList::for_removed(&link, &rows) {
                if list.keys.is_empty() {
                    continue;
                }
                action::lock_removed(&link, &list.keys, context).await?;
                if list.task == KeyTask::NoAction && modes.is_deferred(&link.key) {
                    let checks = (list.orders, list.keys);
                    defer(id, &link.key, RowStage::RemovedKey, checks, triggers, context)?;
                    continue;
                }
                list.find_triggers(&catalog);
                self.lists.push(list);
            }
        }
        Ok(())
    }

    /// Numbers the actions in their order. The events that an action queues are ordered by its number.
    pub(super) fn number_actions(&mut self) {
        let mut all = Vec::new();
        for (number, list) in self.lists.iter().enumerate() {
            all.extend((0..list.actions.new.len()).map(|at| (list.place(at), number)));
        }
        all.sort_unstable();
        for (cause, (_, number)) in (1..).zip(all) {
            self.lists[number].actions.causes.push(cause);
        }
    }

    /// Runs the events before a place, or all of them. The caller may change rows afterwards.
    ///
    /// # Errors
    ///
    /// 23503 or 23001 for the first violation of a foreign key, and the errors of the changes that an action makes.
    pub(super) async fn run_until(
        &mut self,
        end: Option<EventPlace>,
        context: &Rc<ExecContext>,
    ) -> Result<(), SqlError> {
        while let Some(id) = self.null_keys.pop() {
            await_for_nulls(id, context).await?;
        }
        if end.is_none() && 1 < self.lists.len() && context.services.source.is_oracle_on_peer() {
            Box::pin(self.lock_new_references(context)).await?;
        }
        while !self.lists.is_empty() {
            context.tick(self.lists.len()).await;
            self.follow_catalog(context.open.catalog().await?)?;
            let heads = self.lists.iter().map(EventList::head).zip(0..);
            let Some((_, first)) = heads.min().filter(|head| end.is_none_or(|end| head.0 < end))
            else {
                break;
            };

            let list = &self.lists[first];
            let referring = match list.task {
                KeyTask::Added => None,
                KeyTask::NoAction | KeyTask::Restrict => Some(TableLockMode::RowShare),
                KeyTask::Change => Some(TableLockMode::RowExclusive),
            };
            if !list.link.lock_tables(referring, context).await? {
                continue;
            }

            // The batch ends at the first event that can observe it.
            let others = self.lists.iter().filter(|other| !std::ptr::eq(*other, list));
            let end =
                others.filter(|other| list.depends_on(other)).map(EventList::head).chain(end).min();
            // An earlier event of another list may fail, and then no later one waits.
            let lock =
                if self.lists.len() == 1 { ReferenceLock::Waiting } else { ReferenceLock::IfFree };
            let list = &mut self.lists[first];
            if list.task != KeyTask::Change {
                list.check(end, lock, context).await?;
            } else if Box::pin(list.change(end, context)).await? {
                self.lists.iter_mut().for_each(|list| list.is_searched = false);
            }
            self.lists.retain_mut(EventList::skip_idle);
        }
        self.lists.iter_mut().for_each(|list| list.is_searched = false);
        Ok(())
    }

    /// Locks the referenced rows of all lists at once, if no list has anything else to do.
    async fn lock_new_references(&mut self, context: &ExecContext) -> Result<(), SqlError> {
        self.follow_catalog(context.open.catalog().await?)?;
        if self.lists.iter().any(|list| list.task != KeyTask::Added) {
            return Ok(());
        }
        let mut lists = Vec::from_iter(&self.lists);
        lists.sort_by_key(|list| list.head());
        let references = lists.iter().map(|list| (&*list.link, &list.keys[list.next..]));
        lock_free_references(&Vec::from_iter(references), context).await
    }

    /// Finds the foreign keys again if a trigger has changed the catalog. The events of a dropped key end.
    fn follow_catalog(&mut self, catalog: Rc<Catalog>) -> Result<(), SqlError> {
        if Rc::ptr_eq(&catalog, &self.catalog) {
            return Ok(());
        }
        self.lists.retain(|list| find_key(&catalog, list.link.id()).is_some());
        for list in &mut self.lists {
            if let Some(link) = ForeignLink::find(&catalog, list.link.id())? {
                list.link = Rc::new(link);
                list.find_triggers(&catalog);
            }
        }
        self.catalog = catalog;
        Ok(())
    }
}

impl EventList {
    fn new(link: Rc<ForeignLink>, task: KeyTask) -> Self {
        let (orders, keys, has_work, actions) = Default::default();
        Self { link, task, orders, keys, has_work, next: 0, is_searched: false, actions }
    }

    /// Returns the lists for the keys that these rows have lost. Some are empty.
    fn for_removed(link: &Rc<ForeignLink>, rows: &[ReplacedRow]) -> [Self; 3] {
        let tasks = [KeyTask::NoAction, KeyTask::Restrict, KeyTask::Change];
        let mut lists = tasks.map(|task| Self::new(Rc::clone(link), task));
        let mut new_keys = BTreeSet::new();
        for row in rows {
            let old = link.parent_values(&row.old);
            let new = row.new.as_ref().map(|new| link.parent_values(new));
            // An equal key in another form, such as 1.00 for 1.0, is a new key.
            if old.iter().any(Datum::is_null)
                || new.as_ref().is_some_and(|new| are_identical(new, &old))
            {
                continue;
            }
            let list = match action_for(&link.key, &new) {
                ReferentialAction::NoAction => &mut lists[0],
                ReferentialAction::Restrict => &mut lists[1],
                ReferentialAction::Cascade
                | ReferentialAction::SetNull
                | ReferentialAction::SetDefault => {
                    let actions = &mut lists[2].actions;
                    if !new_keys.is_empty() && new_keys.contains(&encoded(&old)) {
                        actions.chained.insert(actions.new.len());
                    }
                    new_keys.extend(new.as_deref().map(encoded));
                    actions.events |= event_for(&link.key, &new);
                    actions.new.push(new);
                    &mut lists[2]
                }
            };
            list.orders.push(row.order);
            list.keys.push(old);
        }
        lists
    }

    /// Records which triggers the actions can fire.
    fn find_triggers(&mut self, catalog: &Catalog) {
        if self.task == KeyTask::Change {
            let all =
                catalog.partition_tree(&self.link.child.descriptor).flat_map(|part| &part.triggers);
            let fired =
                all.filter(|trigger| trigger.enabled && trigger.kind.has(self.actions.events));
            let kinds =
                fired.map(|trigger| trigger.kind.0 & (TriggerKind::BEFORE | TriggerKind::ROW));
            self.actions.triggers = kinds.collect();
        }
    }

    fn place(&self, at: usize) -> EventPlace {
        let is_added = self.task == KeyTask::Added;
        let stage = if is_added { RowStage::AddedReference } else { RowStage::RemovedKey };
        (self.orders[at], stage, self.link.key.oid)
    }

    /// Returns the place of the next event.
    fn head(&self) -> EventPlace {
        self.place(self.next)
    }

    /// Passes the events that have nothing to do. Returns whether another one follows.
    fn skip_idle(&mut self) -> bool {
        while self.has_work.get(self.next) == Some(&false) {
            self.next += 1;
        }
        self.next < self.keys.len()
    }

    /// Returns the position of the first later event that is not before `end`, or the length of the list.
    fn position_of(&self, end: Option<EventPlace>) -> usize {
        let (_, stage, oid) = self.head();
        let is_before = |order: &ChangeOrder| end.is_none_or(|end| (*order, stage, oid) < end);
        self.orders.partition_point(is_before).max(self.next + 1)
    }

    /// Whether the order of the events of two lists can change a result.
    fn depends_on(&self, other: &Self) -> bool {
        let both = [self, other];
        let runs_code =
            |list: &&Self| list.actions.triggers.iter().any(|kind| kind & TriggerKind::BEFORE != 0);
        if both.iter().any(runs_code) {
            return true;
        }
        // A key of a partition can concern the same rows as one of the table above it.
        let [table, other_table] = both.map(|list| &list.link.child.descriptor);
        let may_share_rows = table.oid == other_table.oid
            || table.has_parts() && other_table.parent.is_some()
            || table.parent.is_some() && other_table.has_parts();
        let changes = both.map(|list| list.task == KeyTask::Change);
        if !may_share_rows || changes == [false; 2] {
            return false;
        }
        if changes != [true; 2]
            || table.oid != other_table.oid
            || both.iter().any(|list| !list.actions.triggers.is_empty())
        {
            return true;
        }

        // Two actions change the same table. An update can violate a constraint only while its row exists.
        let updates = |list: &&Self| list.actions.events & TriggerKind::UPDATE != 0;
        let can_fail = |list: &&Self| {
            !table.checks.is_empty()
                || list.link.child_columns.iter().any(|at| !table.columns[*at].nullable)
        };
        let shares_column =
            self.link.child_columns.iter().any(|at| other.link.child_columns.contains(at));
        both.iter().any(updates) && shares_column
            || both.iter().any(|list| list.actions.events & TriggerKind::DELETE != 0)
                && both.iter().filter(|list| updates(list)).any(can_fail)
    }

    /// Finds out which events from the next one up to position `end` have nothing to do.
    async fn search(
        &mut self,
        end: usize,
        lock: ReferenceLock,
        context: &Rc<ExecContext>,
    ) -> Result<(), SqlError> {
        let keys = &self.keys[self.next..end];
        let may_return = self.task == KeyTask::NoAction;
        let found = match self.task == KeyTask::Added {
            true => lack_rows(&self.link, keys, lock, context).await?,
            false => have_references(&self.link, keys, may_return, LockMode::None, context).await?,
        };
        self.has_work.resize(self.keys.len(), true);
        for (at, has_work) in (self.next..).zip(found) {
            self.has_work[at] &= has_work || self.actions.chained.contains(&at);
        }
        self.is_searched = true;
        Ok(())
    }

    /// Searches for the checks that can fail, or performs the next one. The first search covers the whole list, and a later one
    /// the events before `end`.
    async fn check(
        &mut self,
        end: Option<EventPlace>,
        lock: ReferenceLock,
        context: &Rc<ExecContext>,
    ) -> Result<(), SqlError> {
        let end = self.position_of(end.filter(|_| !self.has_work.is_empty()));
        if self.next + 1 < end && !self.is_searched {
            return Box::pin(self.search(end, lock, context)).await;
        }
        let key = &self.keys[self.next];
        self.next += 1;
        match self.task == KeyTask::Added {
            true => {
                // The last search may have stopped at this key.
                self.is_searched &= self.has_work.get(self.next) != Some(&true);
                check_added(&self.link, key, context).await
            }
            false => check_removed(&self.link, key, self.task == KeyTask::Restrict, context).await,
        }
    }

    /// Performs the next actions before `end` as one batch. Returns false if it has only searched for the ones with rows.
    async fn change(
        &mut self,
        end: Option<EventPlace>,
        context: &Rc<ExecContext>,
    ) -> Result<bool, SqlError> {
        let ListActions { new, causes, chained, triggers, .. } = &self.actions;
        let start = self.next;
        // A BEFORE trigger of a row can change the rows of later keys.
        let end = match triggers.contains(&(TriggerKind::BEFORE | TriggerKind::ROW)) {
            true => start + 1,
            false => self.position_of(end),
        };
        let begins_batch =
            |at: &usize| chained.contains(at) || new[*at].is_some() != new[start].is_some();
        let end = (start + 1..end).find(begins_batch).unwrap_or(end);

        // A search pays if the list needs several batches. Statement triggers fire also for a key without rows.
        if end < self.keys.len()
            && self.has_work.is_empty()
            && triggers.iter().all(|kind| kind & TriggerKind::ROW != 0)
        {
            return self
                .search(self.keys.len(), ReferenceLock::None, context)
                .await
                .map(|()| false);
        }
        self.next = end;
        let removed = RemovedKeys {
            old: &self.keys[start..end],
            new: &new[start..end],
            causes: &causes[start..end],
        };
        action::perform(&self.link, &removed, context).await.map(|()| true)
    }
}

//! LISTEN and NOTIFY in a session: the commit of a transaction that uses them, and the messages to the client.
//!
//! Notifications are sent only between transactions: at once if the session is idle, otherwise before the next
//! ReadyForQuery.

use std::future::{Future, poll_fn};
use std::pin::pin;
use std::rc::Rc;
use std::task::Poll;

use crate::inbox::Signal;
use crate::session::{End, Session};
use crate::transaction::Block;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_kv::knob;
use shardforge_kv::replica::sequencer::ListenStart;
use shardforge_kv::txn::error::TxnError;
use shardforge_kv::txn::notify::Reservation;
use shardforge_parser::ast::Statement;
use shardforge_sql::context::notify::{
    ListenChange, NotificationMark, PendingNotifications, too_many,
};
use shardforge_sql::context::routine_state::RoutineMark;
use shardforge_sql::context::transaction::OpenTransaction;
use shardforge_sql::protocol::ClientRequest;

/// What a transaction needs before it can commit with notifications.
#[derive(Default)]
struct Preparation {
    start: Rc<ListenStart>,
    reservation: Option<Reservation>,
}

impl Session {
    /// Runs LISTEN, UNLISTEN or NOTIFY. They take effect at the commit.
    pub(crate) fn notify(
        &self,
        statement: &Statement,
        open: &OpenTransaction,
    ) -> Result<String, SqlError> {
        let mut pending = open.notifications().borrow_mut();
        match statement {
            Statement::Listen(channel) if self.listener.refuses(&channel.text) => {
                return Err(too_many("the session listens on too many channels"));
            }
            Statement::Listen(channel) => {
                pending.change(ListenChange::Listen(channel.text.clone()))?;
            }
            Statement::Unlisten(Some(channel)) => {
                pending.change(ListenChange::Unlisten(channel.text.clone()))?;
            }
            Statement::Unlisten(None) => pending.change(ListenChange::UnlistenAll)?,
            Statement::Notify { channel, payload } => pending.notify(&channel.text, payload)?,
            other => return Err(SqlError::unsupported(format!("{other:?}"))),
        }
        Ok(statement.properties().tag.to_owned())
    }

    /// Returns the state of the notifications, cursors and deferred triggers before a statement.
    pub(crate) fn mark_notifications(&self) -> (NotificationMark, RoutineMark) {
        let open = self.transactions.open.as_ref();
        open.map(|open| (open.notifications().borrow().mark(), open.routines.borrow().mark()))
            .unwrap_or_default()
    }

    /// Removes the notifications of a statement that is repeated.
    pub(crate) fn rewind_notifications(&self, mark: NotificationMark, routines: RoutineMark) {
        if let Some(open) = &self.transactions.open {
            open.notifications().borrow_mut().rewind(mark);
            open.routines.borrow_mut().rewind(routines);
        }
    }

    /// Returns the notifications of the open transaction. `None` if it has none.
    pub(crate) fn pending_notifications(&self) -> Option<PendingNotifications> {
        let pending = self.transactions.open.as_ref()?.notifications();
        if pending.borrow().is_empty() { None } else { Some(pending.take()) }
    }

    /// Commits the open transaction, which notifies or changes the channels of the session.
    pub(crate) async fn commit_and_notify(
        &mut self,
        pending: PendingNotifications,
    ) -> Result<(), SqlError> {
        let services = Rc::clone(&self.services);
        let (notifications, changes) = pending.into_parts();

        // Prepare the notifications and LISTEN before the commit, while a failure can still abort the transaction.
        let listens = changes.iter().any(|change| matches!(change, ListenChange::Listen(_)));
        let prepared = self.prepare_notifications(listens, !notifications.is_empty()).await;
        let Preparation { start, reservation } = match prepared {
            Ok(prepared) => prepared,
            Err(error) => {
                self.transactions.abort(&services, Block::Idle).await;
                self.leave_if_silent();
                return Err(error);
            }
        };

        // The channels of the session change only if the commit succeeds.
        let result = self.transactions.commit(&services).await;
        if result.is_ok() {
            self.change_channels(changes, &start);
        }
        self.leave_if_silent();
        result?;

        // Publish the notifications. A session that listens to them itself waits for their delivery.
        if let Some(reservation) = reservation {
            let at = reservation.at();
            let is_own = self.listener.wants(&notifications);
            if !services
                .notifier
                .publish(reservation, self.database.oid, self.process, notifications)
                .await
            {
                let message = "the notifications of the transaction may be lost";
                self.warn(sqlstate::WARNING, message);
            } else if is_own {
                services.notifier.delivered(at, knob::notify_own_wait()).await;
            }
        }
        Ok(())
    }

    async fn prepare_notifications(
        &self,
        listens: bool,
        notifies: bool,
    ) -> Result<Preparation, SqlError> {
        let notifier = &self.services.notifier;
        let mut prepared = Preparation::default();
        // First, so that the session receives the notifications of this transaction.
        if listens {
            let sessions = &self.services.common.sessions;
            if let Some(listed) = sessions.lock().by_process.get_mut(&self.process) {
                listed.queue_usage = Some(self.listener.usage.clone());
            }
            let database = self.database.oid;
            prepared.start = notifier.join(self.process, database, &self.listener).await?;
        }
        if notifies && let Some(open) = &self.transactions.open {
            let reserved = notifier.reserve(open.txn.id()).await;
            prepared.reservation = Some(reserved.map_err(|error| match error {
                TxnError::Limit(what) => too_many(&what),
                other => other.into(),
            })?);
        }
        Ok(prepared)
    }

    fn change_channels(&self, changes: Vec<ListenChange>, start: &Rc<ListenStart>) {
        for change in changes {
            match change {
                ListenChange::Listen(channel) => self.listener.listen(channel, start),
                ListenChange::Unlisten(channel) => self.listener.unlisten(Some(&channel)),
                ListenChange::UnlistenAll => self.listener.unlisten(None),
            }
        }
    }

    /// Stops listening on all channels.
    pub(crate) fn unlisten_all(&self) {
        self.listener.unlisten(None);
        self.leave_if_silent();
    }

    fn leave_if_silent(&self) {
        if !self.listener.is_listening() {
            self.services.notifier.leave(self.process);
        }
    }

    /// Sends waiting notifications, as many as the client accepts now. Call this only between transactions.
    pub(crate) fn send_notifications(&mut self) {
        while !self.replies.is_burst()
            && !self.replies.is_blocked()
            && let Some((process, notification)) = self.listener.take()
        {
            self.replies.notification(process, notification);
        }
    }

    /// Waits for the next message. Sends the notifications that arrive in the meantime, unless a transaction is open.
    pub(crate) async fn next_message(&mut self, in_batch: bool) -> Result<ClientRequest, End> {
        let inbox = Rc::clone(&self.inbox);
        let is_free = self.transactions.block == Block::Idle && self.transactions.open.is_none();
        if in_batch || !is_free || !self.listener.is_listening() {
            let clock = (is_free && !in_batch).then_some(&self.services.clock);
            let message =
                inbox.next_or_retire(clock).await.map_err(|signal| self.end_of(signal))?;
            // The queue may have become full during the wait.
            return if self.listener.is_full() { Err(End::Fatal(too_slow())) } else { Ok(message) };
        }
        let clock = self.services.clock.clone();
        let mut next = pin!(inbox.next_or_retire(Some(&clock)));
        loop {
            if self.listener.is_full() {
                return Err(End::Fatal(too_slow()));
            }
            self.send_notifications();
            self.replies.flush();
            let mut drained = self.replies.drained();
            let listener = Rc::clone(&self.listener);
            let message = poll_fn(|context| {
                if let Poll::Ready(message) = next.as_mut().poll(context) {
                    return Poll::Ready(Some(message));
                }
                let has_news = listener.poll_news(context).is_ready();
                let sends = has_news && drained.as_mut().poll(context).is_ready();
                if sends || listener.is_full() { Poll::Ready(None) } else { Poll::Pending }
            });
            if let Some(message) = message.await {
                return message.map_err(|signal| self.end_of(signal));
            }
        }
    }

    pub(crate) fn end_of(&self, signal: Signal) -> End {
        match signal {
            Signal::Disconnected | Signal::Cancelled => End::Quietly,
            Signal::Stopped => End::Fatal(SqlError::new(
                sqlstate::ADMIN_SHUTDOWN,
                match self.advisory.is_lost() {
                    true => "terminating connection because its advisory locks were lost",
                    false => "terminating connection due to administrator command",
                },
            )),
        }
    }
}

/// The error for a client that does not read its notifications.
pub(crate) fn too_slow() -> SqlError {
    too_many("terminating connection because too many notifications wait for the client")
}

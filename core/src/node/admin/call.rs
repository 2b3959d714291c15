//! The list of all operator calls, and the types that transport any of them.

use std::marker::PhantomData;
use std::rc::Rc;

use super::super::effect::Effect;
use super::super::outbox::Outbox;
use super::super::shared::Shared;
use super::compact::Compact;
use super::drain::{Drain, DrainProgress};
use super::hand_over::HandOver;
use super::home::SetHome;
use super::init::{Init, InitProgress, Initialised};
use super::layout::{ClusterLayout, GetLayout, GetPulse, Pulse};
use super::lead::LeadShard;
use super::merge::MergeShards;
use super::salvage::{Salvage, TakeInventory};
use super::split::SplitShard;
use super::status::{ClusterStatus, GetStatus};
use super::superuser::RestoreSuperuser;
use super::{CancelRemoval, Finalize, RemovalProgress, RemoveNode, ReserveNumber, SetFactor};
use crate::api::message::Clearance;
use crate::node::salvage::Inventory;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::format::ClusterVersion;
use shardforge_base::id::{NodeId, Token};
use shardforge_kv::shard::merge::Merge;
use shardforge_kv::shard::split::Split;

/// What a call returns: any number of progress reports, then one answer.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum CallEvent<P, A> {
    /// The call is still running.
    Progress(P),
    /// The call has ended. No event follows.
    Answer(Result<A, SqlError>),
}

/// The type of the progress reports of a call that has none.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum NoProgress {}

/// A request of an operator. Its type determines the types of the progress reports and of the answer.
pub trait OperatorCall: Into<OperatorRequest> {
    /// A progress report.
    type Progress;
    /// The result of a successful call.
    type Answer;

    /// Converts an event of this call to the common type.
    fn pack(event: CallEvent<Self::Progress, Self::Answer>) -> OperatorEvent;

    /// Converts an event from the common type. Returns `None` if it belongs to another call.
    fn unpack(event: OperatorEvent) -> Option<CallEvent<Self::Progress, Self::Answer>>;
}

/// Declares the calls: `Request => Progress, Answer;`.
macro_rules! operator_calls {
    ($($(#[$meta:meta])* $call:ident => $progress:ty, $answer:ty;)+) => {
        /// The request of any call. Those that `admin.proto` has may arrive over the network.
        #[derive(Clone, Debug, Eq, PartialEq)]
        pub enum OperatorRequest {
            $($(#[$meta])* $call($call),)+
        }

        /// An event of any call.
        #[derive(Clone, Debug, Eq, PartialEq)]
        pub enum OperatorEvent {
            $($(#[$meta])* $call(CallEvent<$progress, $answer>),)+
        }

        impl OperatorRequest {
            /// Returns the name of the call, without its arguments.
            pub fn name(&self) -> &'static str {
                match self {
                    $(Self::$call(_) => stringify!($call),)+
                }
            }
        }

        impl OperatorEvent {
            /// Whether this is the answer, so that no event follows.
            pub fn is_answer(&self) -> bool {
                match self {
                    $(Self::$call(event) => matches!(event, CallEvent::Answer(_)),)+
                }
            }
        }

        $(
            impl From<$call> for OperatorRequest {
                fn from(call: $call) -> Self {
                    Self::$call(call)
                }
            }

            impl OperatorCall for $call {
                type Progress = $progress;
                type Answer = $answer;

                fn pack(event: CallEvent<$progress, $answer>) -> OperatorEvent {
                    OperatorEvent::$call(event)
                }

                fn unpack(event: OperatorEvent) -> Option<CallEvent<$progress, $answer>> {
                    match event {
                        OperatorEvent::$call(event) => Some(event),
                        _ => None, // an event of another call
                    }
                }
            }
        )+

        /// Starts a call. Its events follow as [`Effect::AnswerOperator`] with the same token.
        pub(in super::super) fn handle(
            shared: &Rc<Shared>,
            token: Token,
            request: OperatorRequest,
        ) {
            match request {
                $(OperatorRequest::$call(call) => {
                    let outbox = shared.outbox.clone();
                    call.handle(shared, Reply { outbox, token, call: PhantomData });
                })+
            }
        }
    };
}

operator_calls! {
    /// `shardforge init`: creates a cluster.
    Init => InitProgress, Initialised;
    /// `shardforge status`: returns the state of the cluster.
    GetStatus => NoProgress, ClusterStatus;
    /// `shardforge node remove`: moves all replicas off a node and stops it.
    RemoveNode => RemovalProgress, NodeId;
    /// `shardforge node keep`: cancels a removal.
    CancelRemoval => NoProgress, NodeId;
    /// `shardforge cluster finalize`: raises the version of the cluster.
    Finalize => NoProgress, ClusterVersion;
    /// `shardforge cluster set-factor`: changes the replication factor.
    SetFactor => NoProgress, ();
    /// `shardforge cluster set-home`: chooses the region of the leaders.
    SetHome => NoProgress, ();
    /// `shardforge start --join` without a number: returns an unused one.
    ReserveNumber => NoProgress, u32;
    /// `shardforge shard split`: replaces a shard by two.
    SplitShard => NoProgress, Split;
    /// `shardforge shard merge`: replaces two shards by one.
    MergeShards => NoProgress, Merge;
    /// `shardforge shard lead`: moves the leadership of a shard.
    LeadShard => NoProgress, ();
    /// `shardforge restore-superuser`: lets the role `postgres` log in again. Not available on the API port.
    RestoreSuperuser => NoProgress, Vec<String>;
    /// The heartbeat of the API. Not available on the peer port.
    GetPulse => NoProgress, Pulse;
    /// The topology and the shard map of the API. Not available on the peer port.
    GetLayout => NoProgress, Box<ClusterLayout>;
    /// Stops the node after SIGTERM. Not available over the network.
    Drain => DrainProgress, ();
    /// Flushes a shard's store and purges its log, for simulations and tests. Not available over the network.
    Compact => NoProgress, ();
    /// Transfers the leadership of a shard, for simulations and tests. Not available over the network.
    HandOver => NoProgress, ();
    /// `shardforge recover`: lists the replicas of an offline node. Not available over the network.
    TakeInventory => NoProgress, Box<Inventory>;
    /// `shardforge recover apply`: changes its data directory. Not available over the network.
    Salvage => NoProgress, ();
}

impl OperatorRequest {
    /// Returns what a caller of the API needs for this call. `None` if it needs no login.
    pub fn clearance(&self) -> Option<Clearance> {
        match self {
            Self::GetPulse(_) => None,
            Self::GetLayout(_) => Some(Clearance::Any),
            Self::GetStatus(_) => Some(Clearance::Monitor),
            _ => Some(Clearance::Superuser), // the others change the cluster
        }
    }
}

/// Returns the events of one call to its caller.
pub(super) struct Reply<C> {
    outbox: Outbox,
    token: Token,
    call: PhantomData<C>,
}

impl<C: OperatorCall> Reply<C> {
    pub(super) fn progress(&self, progress: C::Progress) {
        self.send(CallEvent::Progress(progress));
    }

    pub(super) fn answer(self, answer: Result<C::Answer, SqlError>) {
        self.send(CallEvent::Answer(answer));
    }

    /// Answers with the result of a task.
    pub(super) fn answer_later(
        self,
        shared: &Rc<Shared>,
        task: impl AsyncFnOnce(&Rc<Shared>, &Self) -> Result<C::Answer, SqlError> + 'static,
    ) where
        C: 'static,
    {
        let shared = Rc::clone(shared);
        shared.step.clone().spawn_detached(async move {
            let answer = task(&shared, &self).await;
            self.answer(answer);
        });
    }

    fn send(&self, event: CallEvent<C::Progress, C::Answer>) {
        self.outbox.push(Effect::AnswerOperator { token: self.token, event: C::pack(event) });
    }
}

/// Creates the error of a call that the state of the node or cluster does not allow.
pub(in super::super) fn refused(message: impl Into<String>) -> SqlError {
    SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
}

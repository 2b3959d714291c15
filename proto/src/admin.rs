//! Converts the calls of operators, their progress reports and their answers to messages, and back.
//!
//! The peer port and `DatabaseService` use the same messages and these conversions. A failed call has no event on the
//! wire: its error is the status of the call.

use std::time::Duration;

use shardforge_core::auth::scram;
use shardforge_core::base::error::{SqlError, sqlstate};
use shardforge_core::base::id::ShardId;
use shardforge_core::base::key::HashRange;
use shardforge_core::node::admin::{
    CallEvent, CancelRemoval, Finalize, GetStatus, Init, InitProgress, Initialised, MergeShards,
    OperatorEvent, OperatorRequest, RemovalProgress, RemoveNode, ReserveNumber, RestoreSuperuser,
    SetFactor, SplitShard,
};
use shardforge_core::shard::merge::Merge;
use shardforge_core::shard::split::Split;

use crate::api::error::invalid;
use crate::api::status::{self, cluster_id, node_id, version};
use crate::v1::admin_command_request::{self as wire, Command};
use crate::v1::admin_event::Event;
use crate::v1::admin_request::{self, Call};
use crate::v1::{self, AdminCommandResponse};

/// How long a removal is watched if the request has no time.
const LEAVE_SECONDS: u32 = 3_600;

fn local_only() -> SqlError {
    SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, "this call is not available over the network")
}

/// Encodes a request. The time of a removal is rounded up to whole seconds.
///
/// # Errors
///
/// 0A000 if the call is not available over the network.
pub fn request_to_wire(request: &OperatorRequest) -> Result<Call, SqlError> {
    let command = |command| Call::Command(v1::AdminCommandRequest { command: Some(command) });
    Ok(match request {
        OperatorRequest::Init(init) => Call::Init(v1::InitRequest {
            timeout_ms: init.timeout.as_millis().try_into().unwrap_or(u64::MAX),
            cluster_id: init.cluster_id.to_string(),
        }),
        OperatorRequest::GetStatus(GetStatus) => {
            Call::Status(v1::ClusterStatusRequest { include_settings: true })
        }
        OperatorRequest::ReserveNumber(ReserveNumber) => {
            Call::ReserveNumber(admin_request::ReserveNumber {})
        }
        OperatorRequest::RestoreSuperuser(RestoreSuperuser(verifier)) => {
            Call::RestoreSuperuser(v1::RestoreSuperuserRequest {
                verifier: scram::to_text(verifier),
            })
        }
        OperatorRequest::RemoveNode(RemoveNode { machine, timeout }) => {
            let seconds = timeout.as_millis().div_ceil(1_000).max(1);
            let wait_seconds = seconds.try_into().unwrap_or(u32::MAX);
            Call::Leave(v1::LeaveClusterRequest { node_id: *machine, wait_seconds })
        }
        OperatorRequest::CancelRemoval(CancelRemoval(node_id)) => {
            command(Command::CancelRemoval(wire::CancelRemoval { node_id: *node_id }))
        }
        OperatorRequest::Finalize(Finalize { without }) => {
            command(Command::FinalizeUpgrade(wire::FinalizeUpgrade { without: without.clone() }))
        }
        OperatorRequest::SetFactor(SetFactor(factor)) => {
            let factor = (*factor).into();
            command(Command::SetReplicationFactor(wire::SetReplicationFactor { factor }))
        }
        OperatorRequest::SplitShard(SplitShard { shard, border }) => {
            let border = border.map(u32::from);
            command(Command::SplitShard(wire::SplitShard { shard_id: shard.0, border }))
        }
        OperatorRequest::MergeShards(MergeShards([first, second])) => {
            let (first_shard_id, second_shard_id) = (first.0, second.0);
            command(Command::MergeShards(wire::MergeShards { first_shard_id, second_shard_id }))
        }
        _ => return Err(local_only()), // only the node's own process may send the others
    })
}

/// Decodes a request.
///
/// # Errors
///
/// 08P01 for a number outside of its range, and for a command that is missing or needs a role.
pub fn request_from_wire(call: Call) -> Result<OperatorRequest, SqlError> {
    let command = match call {
        Call::Init(it) => {
            let timeout = Duration::from_millis(it.timeout_ms);
            let cluster_id = if it.cluster_id.is_empty() {
                Default::default()
            } else {
                cluster_id(&it.cluster_id)?
            };
            return Ok(Init { timeout, cluster_id, superuser: None }.into());
        }
        Call::Status(_) => return Ok(GetStatus.into()),
        Call::ReserveNumber(_) => return Ok(ReserveNumber.into()),
        Call::RestoreSuperuser(request) => {
            let verifier =
                scram::parse(&request.verifier).ok_or_else(|| invalid("invalid verifier"))?;
            return Ok(RestoreSuperuser(verifier).into());
        }
        Call::Leave(it) => {
            let seconds = if it.wait_seconds == 0 { LEAVE_SECONDS } else { it.wait_seconds };
            let timeout = Duration::from_secs(seconds.into());
            return Ok(RemoveNode { machine: it.node_id, timeout }.into());
        }
        Call::Command(it) => it.command.ok_or_else(|| invalid("the request has no command"))?,
    };
    Ok(match command {
        Command::Login(_) | Command::CancelQuery(_) => {
            return Err(invalid("this command needs a role: use the API port"));
        }
        Command::SplitShard(it) => {
            SplitShard { shard: ShardId(it.shard_id), border: it.border.map(hash).transpose()? }
                .into()
        }
        Command::MergeShards(it) => {
            MergeShards([it.first_shard_id, it.second_shard_id].map(ShardId)).into()
        }
        // The core names the range of factors.
        Command::SetReplicationFactor(it) => {
            SetFactor(it.factor.try_into().unwrap_or(u8::MAX)).into()
        }
        Command::CancelRemoval(it) => CancelRemoval(it.node_id).into(),
        Command::FinalizeUpgrade(it) => Finalize { without: it.without }.into(),
    })
}

fn hash(number: u32) -> Result<u16, SqlError> {
    number.try_into().map_err(|_| invalid("a hash is at most 65535"))
}

/// Encodes an event of a call.
///
/// # Errors
///
/// The error that the event contains. 0A000 if the call is not available over the network.
pub fn event_to_wire(call: &Call, event: OperatorEvent) -> Result<Event, SqlError> {
    use CallEvent::{Answer, Progress};
    let none = AdminCommandResponse::default;
    Ok(match event {
        OperatorEvent::Init(Progress(progress)) => Event::InitProgress(match progress {
            InitProgress::Waiting(waiting_for) => v1::InitProgress { waiting_for, created: false },
            InitProgress::Created => v1::InitProgress { waiting_for: Vec::new(), created: true },
        }),
        OperatorEvent::Init(Answer(answer)) => {
            let Initialised { cluster_id, password_file, sql_addr: sql_address } = answer?;
            let cluster_id = cluster_id.to_string();
            Event::Init(v1::InitResponse { cluster_id, password_file, sql_address })
        }
        OperatorEvent::GetStatus(Answer(answer)) => {
            let with_settings = matches!(call, Call::Status(it) if it.include_settings);
            Event::Status(status::to_wire(answer?, with_settings))
        }
        OperatorEvent::ReserveNumber(Answer(answer)) => Event::ReservedNumber(answer?),
        OperatorEvent::RestoreSuperuser(Answer(answer)) => {
            Event::RestoreSuperuser(v1::RestoreSuperuserResponse { changes: answer? })
        }
        OperatorEvent::RemoveNode(Progress(RemovalProgress { total, left, obstacle })) => {
            let (total, left) = (total as u64, left as u64);
            Event::LeaveProgress(v1::LeaveProgress { total, left, obstacle })
        }
        OperatorEvent::RemoveNode(Answer(answer)) => {
            let (node_id, generation) = answer.map(status::numbers)?;
            Event::Leave(v1::LeaveClusterResponse { node_id, generation })
        }
        OperatorEvent::CancelRemoval(Answer(answer)) => {
            let (node_id, generation) = answer.map(status::numbers)?;
            Event::Command(AdminCommandResponse { node_id, generation, ..none() })
        }
        OperatorEvent::Finalize(Answer(answer)) => {
            Event::Command(AdminCommandResponse { cluster_version: answer?.0.into(), ..none() })
        }
        OperatorEvent::SetFactor(Answer(answer)) => answer.map(|()| Event::Command(none()))?,
        OperatorEvent::SplitShard(Answer(answer)) => {
            let Split { parent, children } = answer?;
            resized(children.map(|(id, _)| id.0).into(), parent, children)
        }
        OperatorEvent::MergeShards(Answer(answer)) => {
            let Merge { parents, child } = answer?;
            resized(vec![child.0], child, parents)
        }
        _ => return Err(local_only()), // as in `request_to_wire`
    })
}

fn resized(new_shards: Vec<u32>, whole: ShardId, parts: [(ShardId, HashRange); 2]) -> Event {
    let parts = parts.map(|(id, hashes)| v1::admin_command_response::Part {
        shard_id: id.0,
        first_hash: hashes.first.into(),
        last_hash: hashes.last.into(),
    });
    let (whole_shard, parts) = (whole.0, parts.into());
    Event::Command(AdminCommandResponse { new_shards, whole_shard, parts, ..Default::default() })
}

/// Decodes an event of a request.
///
/// # Errors
///
/// 08P01 if the event belongs to another call, or has a value outside of its range.
pub fn event_from_wire(request: &OperatorRequest, event: Event) -> Result<OperatorEvent, SqlError> {
    use CallEvent::{Answer, Progress};
    use {OperatorEvent as To, OperatorRequest as Of};
    Ok(match (request, event) {
        (Of::Init(_), Event::InitProgress(it)) => To::Init(Progress(match it.created {
            true => InitProgress::Created,
            false => InitProgress::Waiting(it.waiting_for),
        })),
        (Of::Init(_), Event::Init(it)) => To::Init(Answer(Ok(Initialised {
            cluster_id: cluster_id(&it.cluster_id)?,
            password_file: it.password_file,
            sql_addr: it.sql_address,
        }))),
        (Of::GetStatus(_), Event::Status(it)) => To::GetStatus(Answer(Ok(status::from_wire(it)?))),
        (Of::ReserveNumber(_), Event::ReservedNumber(it)) => To::ReserveNumber(Answer(Ok(it))),
        (Of::RestoreSuperuser(_), Event::RestoreSuperuser(response)) => {
            To::RestoreSuperuser(Answer(Ok(response.changes)))
        }
        (Of::RemoveNode(_), Event::LeaveProgress(it)) => {
            let count = |count: u64| u32::try_from(count).map(|it| it as usize).map_err(invalid);
            let (total, left) = (count(it.total)?, count(it.left)?);
            To::RemoveNode(Progress(RemovalProgress { total, left, obstacle: it.obstacle }))
        }
        (Of::RemoveNode(_), Event::Leave(it)) => {
            To::RemoveNode(Answer(Ok(node_id(it.node_id, it.generation)?)))
        }
        (Of::CancelRemoval(_), Event::Command(it)) => {
            To::CancelRemoval(Answer(Ok(node_id(it.node_id, it.generation)?)))
        }
        (Of::Finalize(_), Event::Command(it)) => {
            To::Finalize(Answer(Ok(version(it.cluster_version)?)))
        }
        (Of::SetFactor(_), Event::Command(_)) => To::SetFactor(Answer(Ok(()))),
        (Of::SplitShard(_), Event::Command(it)) => {
            let split = Split { parent: ShardId(it.whole_shard), children: parts(&it)? };
            To::SplitShard(Answer(Ok(split)))
        }
        (Of::MergeShards(_), Event::Command(it)) => {
            let merge = Merge { parents: parts(&it)?, child: ShardId(it.whole_shard) };
            To::MergeShards(Answer(Ok(merge)))
        }
        _ => return Err(invalid("the answer belongs to another call")), // any other pair
    })
}

fn parts(response: &AdminCommandResponse) -> Result<[(ShardId, HashRange); 2], SqlError> {
    let part = |it: &v1::admin_command_response::Part| -> Result<_, SqlError> {
        let hashes = HashRange { first: hash(it.first_hash)?, last: hash(it.last_hash)? };
        Ok((ShardId(it.shard_id), hashes))
    };
    match &response.parts[..] {
        [low, high] => Ok([part(low)?, part(high)?]),
        _ => Err(invalid("a split or merge has two parts")), // any other length
    }
}

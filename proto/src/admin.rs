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
    CallEvent, CancelRemoval, Finalize, GetStatus, Init, InitProgress, Initialised, LeadShard,
    MergeShards, OperatorEvent, OperatorRequest, RemovalProgress, RemoveNode, ReserveNumber,
    RestoreSuperuser, SetFactor, SetHome, SplitShard,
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
        OperatorRequest::SetHome(SetHome(home)) => {
            let (region, survives_region) = status::home_to_wire(home.clone());
            command(Command::SetHome(wire::SetHome { region, survives_region }))
        }
        OperatorRequest::SplitShard(SplitShard { shard, border }) => {
            let border = border.map(u32::from);
            command(Command::SplitShard(wire::SplitShard { shard_id: shard.0, border }))
        }
        OperatorRequest::LeadShard(LeadShard { shard, machine }) => {
            command(Command::LeadShard(wire::LeadShard { shard_id: shard.0, node_id: *machine }))
        }
        OperatorRequest::MergeShards(MergeShards([first, second])) => {
            let first_shard_id = first.0;
            let second_shard_id = second.0;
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
    // Some calls have a message of their own. The others are variants of one command message.
    let command = match call {
        Call::Init(request) => {
            let timeout = Duration::from_millis(request.timeout_ms);
            let cluster_id = if request.cluster_id.is_empty() {
                Default::default()
            } else {
                cluster_id(&request.cluster_id)?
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
        Call::Leave(request) => {
            let seconds =
                if request.wait_seconds == 0 { LEAVE_SECONDS } else { request.wait_seconds };
            let timeout = Duration::from_secs(seconds.into());
            return Ok(RemoveNode { machine: request.node_id, timeout }.into());
        }
        Call::Command(request) => {
            request.command.ok_or_else(|| invalid("the request has no command"))?
        }
    };
    Ok(match command {
        Command::Login(_) | Command::CancelQuery(_) => {
            return Err(invalid("this command needs a role: use the API port"));
        }
        Command::SplitShard(split) => SplitShard {
            shard: ShardId(split.shard_id),
            border: split.border.map(hash).transpose()?,
        }
        .into(),
        Command::MergeShards(merge) => {
            MergeShards([merge.first_shard_id, merge.second_shard_id].map(ShardId)).into()
        }
        Command::LeadShard(lead) => {
            LeadShard { shard: ShardId(lead.shard_id), machine: lead.node_id }.into()
        }
        // The core names the range of factors.
        Command::SetReplicationFactor(request) => {
            SetFactor(request.factor.try_into().unwrap_or(u8::MAX)).into()
        }
        Command::SetHome(wire::SetHome { region, survives_region }) => {
            SetHome(status::home_from_wire(region, survives_region)).into()
        }
        Command::CancelRemoval(request) => CancelRemoval(request.node_id).into(),
        Command::FinalizeUpgrade(request) => Finalize { without: request.without }.into(),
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
            let with_settings = matches!(call, Call::Status(request) if request.include_settings);
            Event::Status(status::to_wire(answer?, with_settings))
        }
        OperatorEvent::ReserveNumber(Answer(answer)) => Event::ReservedNumber(answer?),
        OperatorEvent::RestoreSuperuser(Answer(answer)) => {
            Event::RestoreSuperuser(v1::RestoreSuperuserResponse { changes: answer? })
        }
        OperatorEvent::RemoveNode(Progress(RemovalProgress { total, left, obstacle })) => {
            let total = total as u64;
            let left = left as u64;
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
        OperatorEvent::SetFactor(Answer(answer))
        | OperatorEvent::SetHome(Answer(answer))
        | OperatorEvent::LeadShard(Answer(answer)) => answer.map(|()| Event::Command(none()))?,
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
    let whole_shard = whole.0;
    let parts = parts.into();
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
        (Of::Init(_), Event::InitProgress(progress)) => {
            To::Init(Progress(match progress.created {
                true => InitProgress::Created,
                false => InitProgress::Waiting(progress.waiting_for),
            }))
        }
        (Of::Init(_), Event::Init(response)) => To::Init(Answer(Ok(Initialised {
            cluster_id: cluster_id(&response.cluster_id)?,
            password_file: response.password_file,
            sql_addr: response.sql_address,
        }))),
        (Of::GetStatus(_), Event::Status(response)) => {
            To::GetStatus(Answer(Ok(status::from_wire(response)?)))
        }
        (Of::ReserveNumber(_), Event::ReservedNumber(number)) => {
            To::ReserveNumber(Answer(Ok(number)))
        }
        (Of::RestoreSuperuser(_), Event::RestoreSuperuser(response)) => {
            To::RestoreSuperuser(Answer(Ok(response.changes)))
        }
        (Of::RemoveNode(_), Event::LeaveProgress(progress)) => {
            let count =
                |count: u64| u32::try_from(count).map(|count| count as usize).map_err(invalid);
            let total = count(progress.total)?;
            let left = count(progress.left)?;
            To::RemoveNode(Progress(RemovalProgress { total, left, obstacle: progress.obstacle }))
        }
        (Of::RemoveNode(_), Event::Leave(response)) => {
            To::RemoveNode(Answer(Ok(node_id(response.node_id, response.generation)?)))
        }
        (Of::CancelRemoval(_), Event::Command(response)) => {
            To::CancelRemoval(Answer(Ok(node_id(response.node_id, response.generation)?)))
        }
        (Of::Finalize(_), Event::Command(response)) => {
            To::Finalize(Answer(Ok(version(response.cluster_version)?)))
        }
        (Of::SetFactor(_), Event::Command(_)) => To::SetFactor(Answer(Ok(()))),
        (Of::SetHome(_), Event::Command(_)) => To::SetHome(Answer(Ok(()))),
        (Of::LeadShard(_), Event::Command(_)) => To::LeadShard(Answer(Ok(()))),
        (Of::SplitShard(_), Event::Command(response)) => {
            let split =
                Split { parent: ShardId(response.whole_shard), children: parts(&response)? };
            To::SplitShard(Answer(Ok(split)))
        }
        (Of::MergeShards(_), Event::Command(response)) => {
            let merge = Merge { parents: parts(&response)?, child: ShardId(response.whole_shard) };
            To::MergeShards(Answer(Ok(merge)))
        }
        _ => return Err(invalid("the answer belongs to another call")), // any other pair
    })
}

fn parts(response: &AdminCommandResponse) -> Result<[(ShardId, HashRange); 2], SqlError> {
    let part = |part: &v1::admin_command_response::Part| -> Result<_, SqlError> {
        let hashes = HashRange { first: hash(part.first_hash)?, last: hash(part.last_hash)? };
        Ok((ShardId(part.shard_id), hashes))
    };
    match &response.parts[..] {
        [low, high] => Ok([part(low)?, part(high)?]),
        _ => Err(invalid("a split or merge has two parts")), // any other length
    }
}

//! A node with an empty directory joins a running cluster.
//!
//! The node asks any member. That member adds it to the topology and returns its id. The request may be repeated,
//! because it contains the random id of the directory.
//!
//! The node may have the name of a member that is silent. It then replaces that member, but with a new
//! id: it has none of the votes and entries that the member has promised to keep.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use super::admin::refused;
use super::boot::{self, meta};
use super::effect::{HaltReason, LogLevel};
use super::identity::{KEY_CLUSTER, KEY_NODE, KEY_VERSION};
use super::message::{Admission, Applicant, PeerMessage};
use super::shared::Shared;
use super::{bootstrap, moves, topology};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::id::NodeId;
use shardforge_kv::shard::placement::NodeReports;
use shardforge_kv::shard::topology::{NODES_MAX, NodeRecord, NodeState, RECORDS_MAX, Topology};
use shardforge_kv::storage::log::NODE;
use shardforge_session::instance::MACHINE_BITS;

/// A node stops if it has been refused for so long. A member that has just lost its disk counts as live for a moment.
const REFUSED_MAX: Duration = Duration::from_secs(6);
/// Length of an address, a region or a zone, in bytes.
const TEXT_BYTES_MAX: usize = 300;

/// Asks a member to admit this node, if it has no cluster and has found one.
pub(super) fn apply(shared: &Shared) {
    let membership = shared.membership.borrow();
    if membership.cluster.is_some() || membership.accepting.is_some() {
        return;
    }
    let serving = membership.peers.iter().filter_map(|(id, peer)| {
        peer.hello.as_ref().filter(|hello| hello.has_served).map(|_| (peer.heard, *id))
    });
    let Some((_, member)) = serving.max() else { return };
    let record = NodeRecord {
        member: membership.my_member.clone(),
        region: shared.config.region.clone(),
        zone: shared.config.zone.clone(),
        state: NodeState::Joining,
        directory: membership.directory,
    };
    let applicant = Applicant { record, version_max: shared.config.version_max };
    shared.send(member, &PeerMessage::JoinWanted(Box::new(applicant)));
}

/// Handles the request of an applicant. The applicant repeats it if there is no answer.
pub(super) fn handle_wanted(shared: &Rc<Shared>, from: NodeId, applicant: Applicant) {
    let Some(cluster) = shared.membership.borrow().cluster.clone() else { return };
    if !shared.serving.get() || shared.replicas.is_admitting.replace(true) {
        return;
    }
    let shared = Rc::clone(shared);
    shared.step.clone().spawn_detached(async move {
        let admitted = topology::edit(&shared, |topology| {
            // A single node may have got its address for peers only now.
            topology::describe(&shared, topology);
            admit(topology, &moves::reports(&shared), from.machine_number(), &applicant)
        });
        let admitted = admitted.await;
        shardforge_kv::mark!(JoinAnswered);
        shared.replicas.is_admitting.set(false);
        let answer = match admitted {
            Ok(id) => Ok(Box::new(Admission {
                id,
                cluster,
                topology: Topology::clone(&shared.topology()),
            })),
            Err(error) if error.state == sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE => {
                Err(error.into_fields().message)
            }
            Err(error) => {
                return shared.log(LogLevel::Warn, format!("{from} cannot join now: {error}"));
            }
        };
        let NodeRecord { member, directory, .. } = applicant.record;
        shared.probe(&member.peer_addr, &PeerMessage::JoinAnswered(directory, answer));
    });
}

/// Adds an applicant to a topology and returns its id.
fn admit(
    topology: &mut Topology,
    reports: &NodeReports,
    machine: u32,
    Applicant { record, version_max }: &Applicant,
) -> Result<NodeId, SqlError> {
    // A repeated request from the same data directory gets the same id.
    let is_same = |(id, known): &(&NodeId, &NodeRecord)| {
        (id.machine_number(), known.directory) == (machine, record.directory)
    };
    if let Some((id, _)) = topology.nodes.iter().find(is_same) {
        return Ok(*id);
    }

    // Check the version and the record of the applicant, and the size of the cluster.
    if *version_max < topology.version {
        let version = topology.version;
        let why =
            format!("it has version {version}, and this program supports only up to {version_max}");
        return Err(refused(why));
    }
    let texts = [&record.member.peer_addr, &record.member.sql_addr, &record.region, &record.zone];
    if machine == 0 || texts[0].is_empty() || texts.iter().any(|text| TEXT_BYTES_MAX < text.len()) {
        return Err(refused("this node has no valid number, addresses, region or zone"));
    }
    let replaced = replaced_by(topology, reports, machine, record)?;
    if NODES_MAX <= topology.members().count() - replaced.len()
        || RECORDS_MAX <= topology.nodes.len()
    {
        let why = format!("a cluster has at most {NODES_MAX} nodes, and {RECORDS_MAX} in its life");
        return Err(refused(why));
    }

    // A number that was used before gets the successor of its last id.
    let id = match topology.named(machine) {
        Some(last) => last.successor(),
        None => Some(NodeId::machine(machine)),
    };
    let id = id.ok_or_else(|| refused(format!("the number {machine} was used too often")))?;

    // The replaced members begin to leave. An applicant without a region or a zone takes over theirs.
    let mut record = NodeRecord { state: NodeState::Joining, ..record.clone() };
    for node in replaced {
        if record.region.is_empty() {
            record.region.clone_from(&topology.nodes[&node].region);
        }
        if record.zone.is_empty() {
            record.zone.clone_from(&topology.nodes[&node].zone);
        }
        let state = topology.state(node).unwrap_or_default();
        topology.set_state(node, state.max(NodeState::Leaving));
    }
    topology.nodes.insert(id, record);
    Ok(id)
}

/// Returns the members whose name or address an applicant takes over.
fn replaced_by(
    topology: &Topology,
    reports: &NodeReports,
    machine: u32,
    applicant: &NodeRecord,
) -> Result<Vec<NodeId>, SqlError> {
    let mut replaced = Vec::new();
    for (id, member) in topology.members() {
        let address = &member.member.peer_addr;
        if id.machine_number() == machine || *address == applicant.member.peer_addr {
            if !reports.silence.contains_key(&id) || reports.is_live(id) {
                let why =
                    format!("the running node {id} at {address} has the same number or address");
                return Err(refused(why));
            }
            if id.machine_number() != machine && member.state < NodeState::Leaving {
                let number = id.machine_number();
                return Err(refused(format!(
                    "{address} is the address of {id}: replace it with --node-id {number}, or remove it first"
                )));
            }
            replaced.push(id);
        } else if id.machine_number().abs_diff(machine).is_multiple_of(1 << MACHINE_BITS) {
            return Err(refused(format!(
                "{id} would have the same process numbers: choose another number"
            )));
        }
    }
    Ok(replaced)
}

/// Handles the answer to this node's request.
pub(super) fn handle_answer(
    shared: &Rc<Shared>,
    directory: u64,
    answer: Result<Box<Admission>, String>,
) {
    let now = shared.step.now().mono;
    let mut membership = shared.membership.borrow_mut();
    let has_cluster = membership.cluster.is_some() || membership.accepting.is_some();
    if has_cluster || directory != membership.directory {
        return;
    }
    match answer {
        Ok(admission) => {
            membership.accepting = Some(admission.cluster.id);
            shared.step.spawn_detached(enter(Rc::clone(shared), *admission));
        }
        Err(reason) => {
            let reason = format!("the cluster refuses this node: {reason}");
            let since = *membership.refused_since.get_or_insert_with(|| {
                shared.log(LogLevel::Warn, reason.clone());
                now
            });
            if REFUSED_MAX <= now.since(since) {
                shared.halt(HaltReason::Excluded(reason));
            }
        }
    }
}

async fn enter(shared: Rc<Shared>, Admission { id, cluster, topology }: Admission) {
    let version = meta(KEY_VERSION, &topology.version);
    shared.persist(NODE, vec![meta(KEY_NODE, &id), meta(KEY_CLUSTER, &cluster), version]).await;
    shardforge_kv::mark!(JoinStored);
    shared.id.set(id);
    shared.log(LogLevel::Info, format!("joined cluster {} as {id}", cluster.id));
    {
        let mut membership = shared.membership.borrow_mut();
        (membership.me, membership.version) = (id, topology.version);
        membership.cluster = Some(cluster);
        // The frames so far were numbered for the node that this one replaces.
        membership.peers.clear();
    }
    boot::open_shards(&shared, BTreeMap::new()).await;
    topology::adopt(&shared, Rc::new(topology));
    shared.publish_addresses();
    bootstrap::serve(&shared).await;
}

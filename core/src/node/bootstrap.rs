//! Creates a cluster and starts to accept SQL.
//!
//! The founder is the node that creates the cluster record. It sends the record to all members and initialises the
//! Raft groups. After that all nodes start in the same way.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use super::cells::publish;
use super::effect::HaltReason;
use super::effect::LogLevel;
use super::identity::{self, ClusterRecord};
use super::input::PeerFrame;
use super::message::PeerMessage;
use super::shared::Shared;
use super::{boot, topology};
use shardforge_base::error::SqlError;
use shardforge_base::id::{ClusterId, NodeId};
use shardforge_sql::store::bootstrap::bootstrap;

use shardforge_kv::knob;
use shardforge_kv::storage::log::NODE;
use shardforge_session::instance::Instance;

const RETRY: Duration = Duration::from_millis(50);
/// How long the only node of a cluster waits for an answer from the addresses of `--join`.
const JOIN_WAIT: Duration = Duration::from_secs(2);

/// Creates a cluster of only this node and starts it.
pub(super) async fn create_single_node(shared: &Rc<Shared>) {
    let id = {
        let mut rng = shared.rng.borrow_mut();
        ClusterId(u128::from(rng.next_u64()) << 64 | u128::from(rng.next_u64()))
    };
    let superuser = shared.config.superuser.clone();
    let record = shared.membership.borrow().decide_found(id, superuser, &shared.config);
    match record {
        Ok(record) => {
            persist(shared, record).await;
            start_cluster(shared).await;
        }
        Err(error) => {
            let reason = error.map_or_else(String::new, |error| error.into_fields().message);
            shared.log(LogLevel::Error, format!("cannot create a cluster: {reason}"));
        }
    }
}

/// Gives the nodes of `--join` the time to answer, if this node is alone in its cluster. They may belong to another one.
pub(super) async fn check_join(shared: &Shared) {
    let is_alone = shared.membership.borrow().peers.is_empty();
    if is_alone && !shared.membership.borrow().unknown_addresses().is_empty() {
        shared.step.sleep(JOIN_WAIT).await;
    }
}

/// Handles a frame of another cluster than this node's. Halts a node that was started with the wrong data directory,
/// or that is about to create a second cluster or a second member at the address of a member.
pub(super) fn handle_stranger(shared: &Shared, frame: &PeerFrame) {
    let PeerFrame { from, to, cluster, .. } = frame;
    let membership = shared.membership.borrow();
    if membership.cluster.is_none() {
        if *to != NodeId::default() && membership.accepting.is_none() {
            let number = to.machine_number();
            shared.halt(HaltReason::Excluded(format!(
                "this address belongs to {to} of cluster {cluster}: to replace it, empty the data directory and start with --node-id {number} and --join"
            )));
        }
        return;
    }
    shared.log(LogLevel::Warn, format!("{from} belongs to another cluster: {cluster}"));
    let hello = frame
        .messages
        .first()
        .filter(|_| *to == NodeId::default())
        .map(|bytes| PeerMessage::decode(bytes));
    let Some(Ok(PeerMessage::Hello(hello))) = hello else { return };
    let ours = membership.cluster_id();
    let has_asked = !membership.unknown_addresses().is_empty();
    let answer = PeerMessage::Hello(membership.hello(false, false));
    drop(membership);
    if hello.answer_wanted {
        shared.probe(&hello.member.peer_addr, &answer);
    } else if has_asked && !shared.serving.get() {
        let address = hello.member.peer_addr;
        shared.halt(HaltReason::Excluded(format!("the data directory belongs to cluster {ours}, but {address} of --join to cluster {cluster}: join with an empty directory")));
    }
}

/// Starts a new cluster on its founder, after the cluster record is durable. Returns when this node accepts SQL.
pub(super) async fn start_cluster(shared: &Rc<Shared>) {
    boot::open_shards(shared, BTreeMap::new()).await;
    finish(shared).await;
    serve(shared).await;
}

/// Stores the cluster record durably. After that this node belongs to the cluster.
pub(super) async fn persist(shared: &Rc<Shared>, record: ClusterRecord) {
    shared.membership.borrow_mut().accepting = Some(record.id);
    shared.persist(NODE, vec![boot::meta(identity::KEY_CLUSTER, &record)]).await;
    shared.membership.borrow_mut().cluster = Some(record);
}

/// Processes a cluster record from its founder: stores it and starts the shards, if this node belongs to no cluster.
pub(super) fn handle_found(shared: &Rc<Shared>, from: NodeId, record: ClusterRecord) {
    let ours = shared.membership.borrow().cluster.as_ref().map(|cluster| cluster.id);
    if ours.is_none() && shared.membership.borrow().accepting.is_some() {
        return; // the record is not durable yet; the founder repeats the message
    }
    match ours {
        Some(id) if id == record.id => shared.send(from, &PeerMessage::Founded(id)),
        Some(id) => {
            let theirs = record.id;
            let message =
                format!("{from} invites to cluster {theirs}, but this node belongs to {id}");
            shared.log(LogLevel::Warn, message);
        }
        None if record.members.contains_key(&shared.me()) && record.founder == from => {
            // Set before the record is durable, so that a repeated message does not open the shards again.
            shared.membership.borrow_mut().accepting = Some(record.id);
            let shared = Rc::clone(shared);
            let step = shared.step.clone();
            step.spawn_detached(async move {
                let id = record.id;
                persist(&shared, record).await;
                shared.send(from, &PeerMessage::Founded(id));
                boot::open_shards(&shared, BTreeMap::new()).await;
                serve(&shared).await;
            });
        }
        None => {
            shared.log(LogLevel::Warn, format!("{from} invites to a cluster without this node"))
        }
    }
}

/// Completes the creation of a cluster on its founder: sends the record to all members, then initialises the Raft
/// groups. Runs after each restart of the founder and does nothing if the groups exist.
pub(super) async fn finish(shared: &Rc<Shared>) {
    let Some(record) = shared.membership.borrow().cluster.clone() else { return };

    // Find the groups that have neither a log nor a vote.
    let fresh: Vec<_> = shared
        .all_hosts()
        .into_iter()
        .filter(|host| {
            let status = host.group.status();
            status.last_log.is_none() && status.applied.is_none() && status.vote.is_none()
        })
        .collect();
    if fresh.is_empty() {
        return;
    }

    // Send the record until every other member has confirmed it.
    loop {
        let missing: Vec<NodeId> = {
            let membership = shared.membership.borrow();
            let lacks = |id: &&NodeId| **id != shared.me() && !membership.founded.contains(*id);
            record.members.keys().filter(lacks).copied().collect()
        };
        if missing.is_empty() {
            break;
        }
        for node in missing {
            shared.send(node, &PeerMessage::Found(Box::new(record.clone())));
        }
        shared.step.sleep(RETRY).await;
    }

    // Initialise the groups.
    let members = record.raft_members();
    for host in fresh {
        if let Err(error) = host.group.initialize(members.clone()).await {
            let shard = host.shard;
            shared
                .log(LogLevel::Warn, format!("{shard}: cannot initialise the Raft group: {error}"));
        }
    }
}

/// Starts to accept SQL after the system catalog exists. The first node that can write creates it.
pub(super) async fn serve(shared: &Rc<Shared>) {
    let Some(record) = shared.membership.borrow().cluster.clone() else { return };
    let Some(txns) = shared.txns.borrow().clone() else { return };
    let source = txns;

    // Create the SQL server. It accepts no sessions yet.
    topology::activate(shared).await;
    let instance = publish::start_sql(shared, Rc::clone(&source), &record);
    *shared.instance.borrow_mut() = Some(Rc::clone(&instance));

    // Create or upgrade the catalog, and retry until that succeeds. A repeated reason is logged only once.
    let mut logged = None;
    loop {
        // The stored topology may name voters that are gone. The node would then count itself as a minority.
        let topology = topology::read(shared).await;
        let is_replaced = shared.topology().is_replaced(shared.me());
        if shared.halted.get() || shared.draining.get() || is_replaced {
            return;
        }
        let prepared = async {
            topology?;
            source.set_lacks_majority(false);
            let isolation = shared.config.tuning.sql.default_isolation.as_deref();
            Ok::<_, SqlError>(bootstrap(&source, record.superuser.clone(), isolation).await?)
        };
        match prepared.await {
            Ok(()) => break,
            Err(error) => {
                let reason = error.into_fields().message;
                if logged.as_ref() != Some(&reason) {
                    shared.log(LogLevel::Info, format!("SQL is not available yet: {reason}"));
                }
                logged = Some(reason);
                shared.step.sleep(RETRY).await;
            }
        }
    }

    // Start the background tasks, and accept sessions.
    shared.step.spawn_detached(instance.background_task());
    shared.step.spawn_detached(Rc::clone(&instance).resume_index_jobs());
    shared.step.spawn_detached(drop_abandoned_schemas(Rc::clone(shared), Rc::clone(&instance)));
    instance.accept();
    shared.serving.set(true);
    publish::service(shared, true);
}

/// Runs until the node halts. The first attempt may meet shards without a leader, so the next one follows soon.
async fn drop_abandoned_schemas(shared: Rc<Shared>, instance: Rc<Instance>) {
    let mut backoff = knob::dropped_every_min();
    loop {
        let mut others = Vec::from_iter(shared.topology().members().map(|member| member.0));
        others.retain(|node| *node != shared.me());
        if instance.drop_abandoned_schemas(&others).await {
            shared.step.sleep(backoff).await;
            backoff = (backoff * 2).min(knob::dropped_every_max());
        } else {
            shared.step.sleep(knob::dropped_every_max()).await;
            backoff = knob::dropped_every_min();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::config::{CoreConfig, Seed};
    use crate::node::effect::Effect;
    use crate::node::input::{DiskImage, Input, PeerFrame};
    use crate::node::node::Node;
    use shardforge_base::format::PEER_MESSAGE;
    use shardforge_base::id::Incarnation;
    use shardforge_base::time::Now;
    use shardforge_kv::shard::topology::Member;
    use shardforge_kv::storage::port::StorageEffect;

    /// Passes an input to the node. Collects the tickets of log appends and returns the number of opened stores.
    fn handle(node: &mut Node, input: Input, tickets: &mut Vec<u64>) -> usize {
        let mut opened = 0;
        for effect in node.handle(Now::default(), input) {
            match effect {
                Effect::AppendLog { ticket, .. } => tickets.push(ticket),
                Effect::Storage(StorageEffect::Open(..)) => opened += 1,
                _ => {} // the test does not need other effects
            }
        }
        opened
    }

    #[test]
    fn a_repeated_cluster_record_opens_the_shards_once() {
        let founder = NodeId::machine(1);
        let me = NodeId::machine(2);
        let mut node = Node::new(me, CoreConfig::default(), Seed(1), Now::default());
        let mut tickets = Vec::new();
        handle(&mut node, Input::Booted(DiskImage::default()), &mut tickets);
        for ticket in std::mem::take(&mut tickets) {
            handle(&mut node, Input::LogPersisted { ticket }, &mut Vec::new());
        }
        let members = [founder, me].map(|id| (id, Member::default()));
        let record = ClusterRecord {
            id: ClusterId(7),
            founder,
            members: members.into(),
            voters: vec![founder, me],
            data_shards: 1,
            superuser: None,
            secret: shardforge_base::auth::secret::ClusterSecret::new(&[0; 32], ClusterId(1)),
            version: shardforge_base::format::ClusterVersion::NEWEST,
            factor: 3,
        };
        let found = || {
            Input::PeerMessageReceived(PeerFrame {
                protocol: PEER_MESSAGE.version.into(),
                cluster: ClusterId::default(),
                from: founder,
                incarnation: Incarnation(1),
                to: me,
                number: 0,
                messages: vec![PeerMessage::Found(Box::new(record.clone())).encode()],
            })
        };
        assert_eq!(handle(&mut node, found(), &mut tickets), 0, "the record is not durable yet");
        assert_eq!(handle(&mut node, found(), &mut tickets), 0);
        let mut opened = 0;
        for ticket in tickets {
            opened += handle(&mut node, Input::LogPersisted { ticket }, &mut Vec::new());
        }
        assert_eq!(opened, 1, "openings of the first shard");
    }
}

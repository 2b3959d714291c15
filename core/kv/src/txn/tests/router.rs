//! Tests of the router with nodes that do not answer, and with leaders that are not ready.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;

use super::world::World;
use crate::replica::error::ReplicaError;
use crate::replica::request::{RequestBody, ShardRequest, ShardResponse};
use crate::replica::testing::Sim;
use crate::shard::cache::ShardCache;
use crate::shard::map::ShardMap;
use crate::txn::ports::{CallError, ShardCalls};
use crate::txn::router::{Repeat, Router};
use shardforge_base::id::{Epoch, NodeId, ShardId};
use shardforge_base::time::Mono;

const SHARD: ShardId = ShardId(1);
/// Far longer than all waits on the way of a request.
const DEADLINE: Duration = Duration::from_secs(60);
const YES: ShardResponse = ShardResponse::Refreshed(true);

/// How a node reacts to a request.
#[derive(Clone)]
enum Reaction {
    Answers(Result<ShardResponse, CallError>),
    Silent,
}

struct Nodes {
    reactions: Vec<(NodeId, Reaction)>,
    asked: RefCell<Vec<NodeId>>,
}

impl ShardCalls for Nodes {
    fn call(
        &self,
        to: NodeId,
        _: Rc<ShardRequest>,
    ) -> LocalBoxFuture<'static, Result<ShardResponse, CallError>> {
        self.asked.borrow_mut().push(to);
        match self.reactions.iter().find(|(node, _)| *node == to) {
            Some((_, Reaction::Answers(answer))) => Box::pin(std::future::ready(answer.clone())),
            Some((_, Reaction::Silent)) | None => Box::pin(std::future::pending()),
        }
    }

    fn nodes(&self) -> Vec<NodeId> {
        self.reactions.iter().map(|(node, _)| *node).collect()
    }
}

fn refuses(error: ReplicaError) -> Reaction {
    Reaction::Answers(Err(CallError::Refused(error)))
}

/// Sends a request from node 9, which has cached `leader`. Returns the time it took and the nodes that were asked.
fn ask(
    leader: Option<u32>,
    reactions: &[(u32, Reaction)],
    repeat: Repeat,
) -> (Duration, Vec<NodeId>) {
    let sim = Sim::new(1);
    let reactions: Vec<_> =
        reactions.iter().map(|(n, reaction)| (NodeId::machine(*n), reaction.clone())).collect();
    let replicas: Vec<NodeId> = reactions.iter().map(|(node, _)| *node).collect();
    let cache = Rc::new(ShardCache::new(ShardMap::initial(1, &replicas)));
    if let Some(leader) = leader {
        cache.set_leader(SHARD, NodeId::machine(leader));
    }
    let nodes = Rc::new(Nodes { reactions, asked: RefCell::default() });
    let router = Router::new(NodeId::machine(9), nodes.clone(), sim.clock(), cache);
    let began: Mono = sim.clock().now().mono;
    let body = RequestBody::Keep { txns: Vec::new() };
    let deadline = began + DEADLINE;
    let answer = sim.block_on(async move { router.send(SHARD, body, repeat, deadline).await });
    assert_eq!(answer, Ok(YES));
    let asked = nodes.asked.borrow().clone();
    (sim.clock().now().mono.since(began), asked)
}

#[test]
fn an_unanswered_guess_is_soon_followed_by_another() {
    let reactions = [(1, Reaction::Silent), (2, Reaction::Silent), (3, Reaction::Answers(Ok(YES)))];
    let (took, asked) = ask(None, &reactions, Repeat::Freely);
    assert_eq!(asked, [1, 2, 3].map(NodeId::machine));
    assert!(took < Duration::from_millis(600), "{took:?}");
    // A cached leader gets more time, because it may only be slow.
    let (took, _) = ask(Some(1), &reactions, Repeat::Freely);
    assert!(Duration::from_millis(1_500) < took, "{took:?}");
}

#[test]
fn a_leader_that_stays_not_ready_is_replaced() {
    let hint = || refuses(ReplicaError::NotLeader { hint: Some(NodeId::machine(2)) });
    let reactions =
        [(1, hint()), (2, refuses(ReplicaError::NotReady)), (3, Reaction::Answers(Ok(YES)))];
    for repeat in [Repeat::Freely, Repeat::AfterRefusal] {
        let (took, asked) = ask(Some(2), &reactions, repeat);
        assert_eq!(asked[..8], [NodeId::machine(2); 8], "the leader gets time to become ready");
        assert!(took < Duration::from_secs(3), "{took:?}: {asked:?}");
    }
}

#[test]
fn a_newly_elected_leader_answers_not_ready() {
    let world = World::new(1, 1);
    let host = &world.hosts[1];
    host.group.elect();
    let body = RequestBody::Keep { txns: Vec::new() };
    let request = Rc::new(ShardRequest { shard: SHARD, epoch: Epoch(1), body });
    let answer = world.sim.block_on(host.replica.clone().serve(request));
    assert_eq!(answer, Err(ReplicaError::NotReady));
}

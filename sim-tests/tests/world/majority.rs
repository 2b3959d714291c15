//! Tests of a node that cannot reach a majority of the replicas.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use shardforge_core::base::error::sqlstate;
use shardforge_core::base::id::NodeId;
use shardforge_core::base::time::Mono;
use shardforge_core::node::admin::{CallEvent, ClusterStatus, GetStatus, OperatorCall};
use shardforge_core::sql::protocol::{ClientReply, ClientRequest};
use shardforge_io_sim::trace::Trace;
use shardforge_io_sim::{ClientScript, Cluster, Fault, FaultPlan, Next, Outcome, World};

use crate::filler::{execute, inject};

const REPORTED_AFTER: Duration = Duration::from_secs(2);

/// A client that only logs in, and keeps the replies.
#[derive(Clone, Default)]
struct Login(Rc<RefCell<Vec<ClientReply>>>);

impl ClientScript for Login {
    fn next(&mut self, _: Mono, _: Outcome) -> Next {
        Next::Done
    }

    fn received(&mut self, reply: &ClientReply) -> Vec<ClientRequest> {
        self.0.borrow_mut().push(reply.clone());
        Vec::new()
    }
}

impl Login {
    fn of(world: &mut World) -> Self {
        let login = Self::default();
        world.add_client(Box::new(login.clone()));
        login
    }

    fn is_refused(&self) -> bool {
        matches!(self.0.borrow().first(), Some(ClientReply::Fatal(error)) if error.state == sqlstate::CANNOT_CONNECT_NOW)
    }
}

fn status(world: &mut World, node: NodeId) -> ClusterStatus {
    let token = world.operate(node, GetStatus);
    world.run_for(Duration::from_secs(1));
    match GetStatus::unpack(world.hosts()[&node].answers[&token].clone()) {
        Some(CallEvent::Answer(Ok(status))) => status,
        _ => panic!("{node} has no status"),
    }
}

/// Returns a cluster in which these machines have just crashed.
fn without(nodes: u32, machines: &[u32]) -> World {
    let cluster = Cluster { real_times: true, ..Cluster::of(nodes) };
    let mut world = World::new(1, &cluster, &FaultPlan::none(), Trace::default());
    world.init();
    for machine in machines {
        inject(&mut world, Fault::Crash(NodeId::machine(*machine), Duration::from_secs(60)));
    }
    world
}

/// The remaining node is the leader, a follower, or a node without replicas.
#[test]
fn a_node_without_a_majority_reports_it_and_refuses_logins_until_it_is_back() {
    for (nodes, crashed, left) in [(3, &[2, 3][..], 1), (3, &[1, 2], 3), (4, &[1, 2, 3], 4)] {
        let mut world = without(nodes, crashed);
        let left = NodeId::machine(left);
        let early = Login::of(&mut world);
        world.run_for(REPORTED_AFTER);
        assert!(!world.hosts()[&left].serving, "{left} still serves");
        assert!(!early.0.borrow().is_empty(), "{left}: a login still waits");
        let late = Login::of(&mut world);
        // It first tries the crashed nodes.
        world.run_for(Duration::from_millis(200));
        assert!(late.is_refused(), "{left}: {:?}", late.0.borrow());
        let shards = status(&mut world, left).shards;
        assert_eq!(shards.iter().map(|shard| shard.leader).collect::<Vec<_>>(), [None, None]);
        world.heal();
        world.run_for(REPORTED_AFTER);
        assert!(world.hosts().values().all(|host| host.serving));
        execute(&mut world, &["CREATE TABLE t (id int)"]);
        assert!(status(&mut world, left).shards.iter().all(|shard| shard.leader.is_some()));
    }
}

#[test]
fn the_loss_of_the_leader_alone_does_not_end_the_service() {
    let mut world = without(3, &[1]);
    for _ in 0..60 {
        world.run_for(Duration::from_millis(50));
        assert!([2, 3].iter().all(|machine| world.hosts()[&NodeId::machine(*machine)].serving));
    }
}

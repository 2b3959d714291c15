//! Tests of placement. Each move is completed at once.

use proptest::prelude::*;

use super::*;
use crate::shard::topology::NodeRecord;

const DEAD: Duration = Duration::from_hours(1);

struct Cluster {
    topology: Topology,
    reports: NodeReports,
}

fn nodes(machines: &[u32]) -> BTreeSet<NodeId> {
    machines.iter().copied().map(NodeId::machine).collect()
}

impl Cluster {
    /// All shards are on the first three nodes, or on all if there are fewer.
    fn new(count: u32, data_shards: u32) -> Self {
        let voters = (1..=count.min(3)).map(NodeId::machine).collect();
        let settled = Replicas { voters, ..Replicas::default() };
        let record = ShardRecord { settled, moving: None };
        let shards = (0..=data_shards).map(|id| (ShardId(id), record.clone())).collect();
        let bytes = (0..=data_shards).map(|id| (ShardId(id), 0)).collect();
        let topology = Topology { factor: 3, shards, ..Topology::default() };
        let mut cluster =
            Self { topology, reports: NodeReports { bytes, ..NodeReports::default() } };
        (1..=count).for_each(|machine| cluster.join(machine, ""));
        cluster
    }

    fn join(&mut self, machine: u32, zone: &str) {
        let record = NodeRecord { zone: zone.to_owned(), ..NodeRecord::default() };
        self.topology.nodes.insert(NodeId::machine(machine), record);
        self.silence(machine, Duration::ZERO);
    }

    fn silence(&mut self, machine: u32, time: Duration) {
        self.reports.silence.insert(NodeId::machine(machine), time);
    }

    /// Returns the number of moves until nothing changes.
    fn run(&mut self) -> usize {
        let mut moves = 0;
        for _ in 0..10_000 {
            let before = self.topology.clone();
            decide(&mut self.topology, &self.reports, &Policy::default());
            if self.topology == before {
                return moves;
            }
            self.topology.revision += 1;
            for (id, record) in self.topology.shards.clone() {
                moves += usize::from(record.moving.is_some());
                self.topology.mark_placed(id, self.topology.revision);
            }
        }
        panic!("the moves do not end");
    }

    fn replicas(&self, shard: u32) -> &Replicas {
        &self.topology.shards[&ShardId(shard)].settled
    }

    fn counts(&self) -> Vec<usize> {
        let active = self.topology.in_state(NodeState::Active);
        active.map(|node| self.topology.shards_on(node).len() - 1).collect()
    }
}

#[test]
fn a_second_node_only_learns_and_a_third_makes_three_voters() {
    let mut cluster = Cluster::new(1, 1);
    cluster.join(2, "");
    cluster.run();
    assert_eq!(*cluster.replicas(1), Replicas { voters: nodes(&[1]), learners: nodes(&[2]) });
    cluster.join(3, "");
    cluster.run();
    assert_eq!(*cluster.replicas(1), Replicas { voters: nodes(&[1, 2, 3]), learners: nodes(&[]) });
}

#[test]
fn the_system_shard_is_on_all_nodes() {
    for (count, voters) in [(3, 3), (4, 3), (5, 5), (7, 5)] {
        let mut cluster = Cluster::new(count, 1);
        cluster.run();
        let replicas = cluster.replicas(0);
        assert_eq!((replicas.voters.len(), replicas.all().len()), (voters, count as usize));
    }
}

#[test]
fn a_dead_voter_stays_until_it_can_be_replaced() {
    let mut cluster = Cluster::new(3, 4);
    cluster.silence(3, DEAD);
    assert_eq!(cluster.run(), 0);
    cluster.join(4, "");
    cluster.run();
    assert!((0..=4).all(|shard| cluster.replicas(shard).voters == nodes(&[1, 2, 4])));
}

#[test]
fn a_short_silence_moves_nothing() {
    let mut cluster = Cluster::new(4, 8);
    cluster.run();
    cluster.silence(2, Duration::from_mins(4));
    assert_eq!(cluster.run(), 0);
}

/// cockroachdb/cockroach#64649
#[test]
fn a_lower_factor_drops_the_silent_voters() {
    let mut cluster = Cluster::new(5, 1);
    cluster.topology.factor = 5;
    cluster.run();
    [1, 4].into_iter().for_each(|machine| cluster.silence(machine, Duration::from_secs(5)));
    cluster.topology.factor = 3;
    cluster.run();
    assert_eq!(cluster.replicas(1).voters, nodes(&[2, 3, 5]));
}

/// apple/foundationdb#3774
#[test]
fn shards_without_a_majority_do_not_stop_other_moves() {
    let mut cluster = Cluster::new(5, 3);
    let of = |machines| Replicas { voters: nodes(machines), ..Replicas::default() };
    for shard in [1, 2].map(ShardId) {
        cluster.topology.shards.get_mut(&shard).unwrap().settled = of(&[3, 4, 2]);
        cluster.topology.begin_move(shard, of(&[3, 4, 5]), MoveReason::Members);
    }
    [3, 4].into_iter().for_each(|machine| cluster.silence(machine, DEAD));
    decide(&mut cluster.topology, &cluster.reports, &Policy::default());
    assert_eq!(*cluster.topology.shards[&ShardId(3)].target(), of(&[1, 2, 5]));
}

#[test]
fn a_leaving_node_is_emptied_and_then_removed() {
    let mut cluster = Cluster::new(4, 6);
    cluster.run();
    let leaving = NodeId::machine(1);
    cluster.topology.set_state(leaving, NodeState::Leaving);
    cluster.run();
    assert_eq!(cluster.topology.state(leaving), Some(NodeState::Stopping));
    assert_eq!(cluster.counts(), [6, 6, 6]);
    cluster.silence(1, knob::live_silence_max());
    cluster.run();
    assert_eq!(cluster.topology.state(leaving), Some(NodeState::Removed));
}

#[test]
fn each_shard_gets_a_voter_in_each_zone() {
    let mut cluster = Cluster::new(6, 12);
    (1..=6).zip(["a", "a", "b", "b", "c", "c"]).for_each(|(node, zone)| cluster.join(node, zone));
    cluster.run();
    for (_, record) in cluster.topology.data_shards() {
        let zones = record.settled.voters.iter().map(|node| &cluster.topology.nodes[node].zone);
        assert_eq!(zones.collect::<BTreeSet<_>>().len(), 3);
    }
    assert_eq!(cluster.counts(), [6; 6]);
}

#[test]
fn a_node_receives_two_replicas_at_a_time_and_none_if_it_is_full() {
    let mut cluster = Cluster::new(5, 16);
    cluster.reports.full.insert(NodeId::machine(5));
    decide(&mut cluster.topology, &cluster.reports, &Policy::default());
    assert_eq!(cluster.counts()[3..], [2, 0]);
}

#[test]
fn a_thousand_shards_are_levelled_with_few_moves() {
    let mut cluster = Cluster::new(20, 1_000);
    cluster.run();
    (21..=30).for_each(|machine| cluster.join(machine, ""));
    let moves = cluster.run();
    let counts = cluster.counts();
    assert!(counts.iter().max().unwrap() - counts.iter().min().unwrap() <= 10, "{counts:?}");
    assert!(moves <= 1_000, "{moves}");
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    /// Moves end with the right number of voters. A change of all sizes by a few percent causes few further ones.
    #[test]
    fn moves_end(
        zones in prop::collection::vec(0..3, 3..9),
        sizes in prop::collection::vec(0..1_u64 << 30, 1..24),
        factor in 1..6_u8,
    ) {
        let mut cluster = Cluster::new(3, sizes.len() as u32);
        (1..).zip(&zones).for_each(|(machine, zone): (u32, &i32)| cluster.join(machine, &zone.to_string()));
        cluster.reports.bytes.extend((1..).map(ShardId).zip(sizes));
        cluster.topology.factor = factor.min(zones.len() as u8);
        cluster.run();
        for (_, record) in cluster.topology.data_shards() {
            prop_assert_eq!(record.settled.voters.len(), usize::from(cluster.topology.factor));
        }
        let resize = |cluster: &mut Cluster, turn: u32| {
            for (shard, bytes) in &mut cluster.reports.bytes {
                let step = *bytes / 100;
                *bytes = if shard.0 % 2 == turn % 2 { *bytes + step } else { *bytes - step };
            }
            cluster.run()
        };
        let moves: Vec<usize> = (0..8).map(|turn| resize(&mut cluster, turn)).collect();
        prop_assert_eq!(moves[6] + moves[7], 0, "{:?}", moves);
    }
}

//! Creates a cluster from all nodes that were started with the same `--join`.

use std::fmt;
use std::rc::Rc;
use std::time::Duration;

use super::super::bootstrap;
use super::super::shared::Shared;
use super::call::{Reply, refused};
use shardforge_base::error::SqlError;
use shardforge_base::id::ClusterId;
use shardforge_sql::protocol::ScramVerifier;

/// Interval at which the conditions that `init` waits for are checked.
const CHECK_EVERY: Duration = Duration::from_millis(50);

/// Creates a cluster. The shell of the called node adds the verifier, and the id if that is zero.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Init {
    /// How long to wait for the other nodes, and for the cluster to accept SQL.
    pub timeout: Duration,
    /// The new cluster's id: random bits. If the node has this cluster already, the call only waits for it.
    pub cluster_id: ClusterId,
    /// The verifier of the superuser's password. `None` with `--insecure`.
    pub superuser: Option<ScramVerifier>,
}

/// What has happened so far.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum InitProgress {
    /// The nodes at these addresses have not answered yet.
    Waiting(Vec<String>),
    /// The cluster exists, but does not accept SQL yet. It keeps the superuser's verifier even if the call fails now.
    Created,
}

impl fmt::Display for InitProgress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Waiting(addresses) => write!(f, "waiting for {}", addresses.join(", ")),
            Self::Created => write!(f, "cluster created, waiting until it accepts SQL"),
        }
    }
}

/// The new cluster, which accepts SQL.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Initialised {
    /// The cluster's id.
    pub cluster_id: ClusterId,
    /// Path of the superuser's password on the called node. The node's shell adds it. `None` with `--insecure`.
    pub password_file: Option<String>,
    /// The SQL address of the called node. The node's shell adds it.
    pub sql_addr: String,
}

impl Init {
    pub(super) fn handle(self, shared: &Rc<Shared>, reply: Reply<Self>) {
        reply.answer_later(shared, async |shared, reply| create(shared, self, reply).await);
    }
}

async fn create(
    shared: &Rc<Shared>,
    init: Init,
    reply: &Reply<Init>,
) -> Result<Initialised, SqlError> {
    let Init { timeout, cluster_id, superuser } = init;
    let until = shared.step.now().mono + timeout;
    let mut reported = Vec::new();

    // Wait until all nodes have answered. A repeated request finds that the cluster already exists.
    let record = loop {
        if shared.membership.borrow().has_cluster(cluster_id) {
            break None;
        }
        let decided =
            shared.membership.borrow().decide_found(cluster_id, superuser.clone(), &shared.config);
        match decided {
            Ok(record) => break Some(record),
            Err(Some(error)) => return Err(error),
            Err(None) => {} // some nodes have not answered yet
        }
        let missing = shared.membership.borrow().unknown_addresses();
        if until <= shared.step.now().mono {
            let missing = missing.join(", ");
            return Err(refused(format!("not all nodes of --join answered in time: {missing}")));
        }
        if missing != reported {
            reply.progress(InitProgress::Waiting(missing.clone()));
            reported = missing;
        }
        shared.step.sleep(CHECK_EVERY).await;
    };

    // Store the record of the new cluster, and start it.
    if let Some(record) = record {
        bootstrap::persist(shared, record).await;
        reply.progress(InitProgress::Created);
        // A task of its own, because the cluster must become complete after a timeout, too.
        let starting = Rc::clone(shared);
        shared.step.spawn_detached(async move { bootstrap::start_cluster(&starting).await });
    }

    // Wait until the node accepts SQL.
    while !shared.serving.get() {
        if until <= shared.step.now().mono {
            return Err(refused(
                "the cluster was created but does not accept SQL yet; see the nodes' logs",
            ));
        }
        shared.step.sleep(CHECK_EVERY).await;
    }
    Ok(Initialised { cluster_id, ..Initialised::default() })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::admin::{CallEvent, OperatorCall};
    use crate::node::effect::Effect;
    use crate::node::input::{DiskImage, Input};
    use crate::node::{CoreConfig, Node, Seed};
    use shardforge_base::id::{NodeId, Token};
    use shardforge_base::time::Now;

    /// Passes an input to the node and returns the events of `init`.
    fn handle(
        node: &mut Node,
        now: Now,
        input: Input,
    ) -> Vec<CallEvent<InitProgress, Initialised>> {
        let effects = node.handle(now, input);
        let events = effects.filter_map(|effect| match effect {
            Effect::AnswerOperator { event, .. } => Init::unpack(event),
            _ => None, // the test does not need other effects
        });
        events.collect()
    }

    #[test]
    fn only_a_call_with_another_id_is_refused() {
        let address = "n1:7432".to_owned();
        let config =
            CoreConfig { peer_addr: address.clone(), join: vec![address], ..CoreConfig::default() };
        let now = Now::default();
        let mut node = Node::new(NodeId::machine(1), config, Seed(1), now);
        handle(&mut node, now, Input::Booted(DiskImage::default()));
        for (token, id, refusals) in [(1, 7, 0), (2, 7, 0), (3, 8, 1)] {
            let init = Init {
                timeout: Duration::from_secs(2),
                cluster_id: ClusterId(id),
                superuser: None,
            };
            let request = Input::OperatorRequested { token: Token(token), request: init.into() };
            assert_eq!(handle(&mut node, now, request).len(), refusals);
        }
    }

    #[test]
    fn missing_nodes_are_reported_until_the_timeout() {
        let join = ["n1:7432", "n2:7432"].map(String::from);
        let config =
            CoreConfig { peer_addr: join[0].clone(), join: join.to_vec(), ..CoreConfig::default() };
        let start = Now::default();
        let mut node = Node::new(NodeId::machine(1), config, Seed(1), start);
        handle(&mut node, start, Input::Booted(DiskImage::default()));
        let init = Init { timeout: Duration::from_secs(2), ..Init::default() };
        let request = Input::OperatorRequested { token: Token(1), request: init.into() };
        let missing = InitProgress::Waiting(vec![join[1].clone()]);
        assert_eq!(handle(&mut node, start, request), [CallEvent::Progress(missing)]);
        let after = |ms| Now { mono: start.mono + Duration::from_millis(ms), ..start };
        assert_eq!(handle(&mut node, after(1_900), Input::DeadlineReached), []);
        let events = handle(&mut node, after(2_000), Input::DeadlineReached);
        let [CallEvent::Answer(Err(error))] = &events[..] else { panic!("{events:?}") };
        assert_eq!(error.message, "not all nodes of --join answered in time: n2:7432");
    }
}

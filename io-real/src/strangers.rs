//! One budget for the connections without a login, on all ports.
//!
//! A new connection is never refused for this budget. The host that holds the most loses its largest connection instead, and among
//! equal ones the oldest. So a flood ends its own connections.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use shardforge_core::base::sync::ShortLock;
use tokio::task::AbortHandle;

use crate::machine::descriptors::Descriptors;
use crate::repeated;

/// The budget of a node with much memory.
const BYTES_MAX: usize = 64 << 20;
/// A connection counts in steps of this size. The first step covers an ordinary login. So that ranks as a silent connection does.
const STEP_BYTES: usize = 32 << 10;

/// A port of the node.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) enum Port {
    Sql,
    Api,
    Peer,
    Metrics,
}

impl Port {
    const ALL: [Self; 4] = [Self::Sql, Self::Api, Self::Peer, Self::Metrics];

    /// Returns the limit of its connections without a login. The ports for clients limit their file descriptors themselves.
    fn strangers_max(self, descriptors: &Descriptors) -> usize {
        match self {
            Self::Sql | Self::Api => usize::MAX,
            Self::Peer => 4 * descriptors.strangers_max(),
            Self::Metrics => descriptors.strangers_max(),
        }
    }
}

/// An address of IPv4, or a network of IPv6 with 64 bits. `None` if a connection has no address.
type Host = Option<IpAddr>;

fn host_of(address: &str) -> Host {
    Some(match address.parse::<SocketAddr>().ok()?.ip().to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        address @ IpAddr::V4(_) => address,
    })
}

/// The connections of a node that have not logged in.
#[derive(Clone)]
pub struct Strangers(Arc<ShortLock<Ledger>>);

impl Default for Strangers {
    fn default() -> Self {
        Self::new(BYTES_MAX, Arc::default())
    }
}

impl Strangers {
    /// Creates a budget within the buffers and the file descriptors of a node.
    pub fn new(buffer_bytes: usize, descriptors: Arc<Descriptors>) -> Self {
        let bytes_max = buffer_bytes.min(BYTES_MAX);
        Self(Arc::new(ShortLock::new(Ledger { bytes_max, descriptors, ..Ledger::default() })))
    }

    /// Counts a new connection until its login, or until the result is dropped.
    pub(crate) fn enter(&self, port: Port, address: &str) -> Arc<Visit> {
        let mut ledger = self.0.lock();
        let is_full =
            port.strangers_max(&ledger.descriptors) <= ledger.ports[port as usize].connections;
        let victim = is_full.then(|| ledger.evict(&[port])).flatten();
        ledger.last_number += 1;
        let number = ledger.last_number;
        ledger.insert(number, Entry { port, host: host_of(address), bytes: 0, task: None });
        drop(ledger);
        victim.into_iter().for_each(Entry::close);
        self.enforce();
        let [is_over, is_surplus] = Default::default();
        Arc::new(Visit { strangers: self.clone(), number, is_over, is_surplus })
    }

    /// Returns the number of a port's connections without a login.
    pub(crate) fn count(&self, port: Port) -> usize {
        self.0.lock().ports[port as usize].connections
    }

    /// Closes a connection of a full port. Returns `false` if all of them have logged in.
    pub(crate) fn displace(&self, port: Port) -> bool {
        let victim = self.0.lock().evict(&[port]);
        victim.map(Entry::close).is_some()
    }

    /// Closes connections until the others fit the budget.
    fn enforce(&self) {
        let next_victim = || {
            let mut ledger = self.0.lock();
            (ledger.bytes_max < ledger.steps * STEP_BYTES)
                .then(|| ledger.evict(&Port::ALL))
                .flatten()
        };
        std::iter::from_fn(next_victim).for_each(Entry::close);
    }
}

/// The share of one connection.
pub struct Visit {
    strangers: Strangers,
    number: u64,
    is_over: AtomicBool,
    /// The port was full when the connection arrived, so its login is refused.
    pub(crate) is_surplus: AtomicBool,
}

impl Visit {
    /// Names the task whose end closes the connection.
    pub(crate) fn runs_in(&self, task: AbortHandle) {
        if let Some(entry) = self.strangers.0.lock().entries.get_mut(&self.number) {
            entry.task = Some(task);
            return;
        }
        if !self.is_over() {
            task.abort();
        }
    }

    /// Stops counting the connection, because it has logged in or is closed.
    pub(crate) fn end(&self) {
        if !self.is_over.swap(true, Ordering::Relaxed) {
            let entry = self.strangers.0.lock().remove(self.number);
            drop(entry);
        }
    }

    /// Whether [`Self::end`] was called.
    pub(crate) fn is_over(&self) -> bool {
        self.is_over.load(Ordering::Relaxed)
    }

    /// Counts memory that the connection holds. This may close it, or another one.
    pub(crate) fn charge(&self, bytes: usize) {
        self.adjust(bytes.cast_signed());
    }

    /// Reverts a call of [`Self::charge`].
    pub(crate) fn refund(&self, bytes: usize) {
        self.adjust(-bytes.cast_signed());
    }

    fn adjust(&self, bytes: isize) {
        if self.is_over() || bytes == 0 {
            return;
        }
        let mut ledger = self.strangers.0.lock();
        if let Some(mut entry) = ledger.remove(self.number) {
            entry.bytes = entry.bytes.saturating_add_signed(bytes);
            ledger.insert(self.number, entry);
        }
        drop(ledger);
        self.strangers.enforce();
    }
}

impl Drop for Visit {
    fn drop(&mut self) {
        self.end();
    }
}

struct Entry {
    port: Port,
    host: Host,
    bytes: usize,
    task: Option<AbortHandle>,
}

impl Entry {
    fn steps(&self) -> usize {
        1 + self.bytes / STEP_BYTES
    }

    fn close(self) {
        let host = self.host.map(|host| host.to_string()).unwrap_or_default();
        repeated::warn("client disconnected", &host, "too many connections without a login");
        self.task.iter().for_each(AbortHandle::abort);
    }
}

/// Each change takes logarithmic time, because the node's thread accepts the connections of a flood.
#[derive(Default)]
struct Ledger {
    bytes_max: usize,
    descriptors: Arc<Descriptors>,
    entries: BTreeMap<u64, Entry>,
    ports: [PortShare; Port::ALL.len()],
    steps: usize,
    last_number: u64,
}

#[derive(Default)]
struct PortShare {
    connections: usize,
    hosts: BTreeMap<Host, HostShare>,
    /// The result of [`HostShare::rank`] for each host.
    ranks: BTreeSet<Rank>,
}

/// Steps, and the number of a connection. The highest rank is closed first.
type Rank = (usize, Reverse<u64>);

#[derive(Default)]
struct HostShare {
    steps: usize,
    connections: BTreeSet<Rank>,
}

impl HostShare {
    /// Returns the steps of the host, with the connection that it loses first.
    fn rank(&self) -> Option<Rank> {
        self.connections.last().map(|(_, number)| (self.steps, *number))
    }
}

impl PortShare {
    fn change(&mut self, host: Host, change: impl FnOnce(&mut HostShare)) {
        let mut share = self.hosts.remove(&host).unwrap_or_default();
        if let Some(rank) = share.rank() {
            self.ranks.remove(&rank);
        }
        self.connections -= share.connections.len();
        change(&mut share);
        self.connections += share.connections.len();
        if let Some(rank) = share.rank() {
            self.ranks.insert(rank);
            self.hosts.insert(host, share);
        }
    }
}

impl Ledger {
    fn insert(&mut self, number: u64, entry: Entry) {
        self.steps += entry.steps();
        self.ports[entry.port as usize].change(entry.host, |share| {
            share.steps += entry.steps();
            share.connections.insert((entry.steps(), Reverse(number)));
        });
        self.entries.insert(number, entry);
    }

    fn remove(&mut self, number: u64) -> Option<Entry> {
        let entry = self.entries.remove(&number)?;
        self.steps -= entry.steps();
        self.ports[entry.port as usize].change(entry.host, |share| {
            share.steps -= entry.steps();
            share.connections.remove(&(entry.steps(), Reverse(number)));
        });
        Some(entry)
    }

    /// Removes the connection with the highest rank on these ports.
    fn evict(&mut self, ports: &[Port]) -> Option<Entry> {
        let ranks = ports.iter().filter_map(|port| self.ports[*port as usize].ranks.last());
        let (_, Reverse(number)) = *ranks.max()?;
        self.remove(number)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_counted(visit: &Visit) -> bool {
        visit.strangers.0.lock().entries.contains_key(&visit.number)
    }

    #[test]
    fn a_flood_from_one_network_closes_only_its_own_oldest_connections() {
        let strangers = Strangers::default();
        let client = strangers.enter(Port::Sql, "192.0.2.1:1");
        let enter = |number| strangers.enter(Port::Sql, &format!("[2001:db8::{number:x}]:1"));
        let flood = Vec::from_iter((0..BYTES_MAX / STEP_BYTES).map(enter));
        assert!(is_counted(&client) && !is_counted(&flood[0]) && is_counted(&flood[1]));
        drop((client, flood));
        let ledger = strangers.0.lock();
        assert!(ledger.steps == 0 && ledger.ports.iter().all(|port| port.hosts.is_empty()));
    }

    #[test]
    fn a_host_loses_its_largest_connection_and_none_with_a_login() {
        let strangers = Strangers::default();
        let [known, small, large] = [(); 3].map(|()| strangers.enter(Port::Api, "192.0.2.1:1"));
        known.end();
        known.charge(BYTES_MAX);
        large.charge(BYTES_MAX - 2 * STEP_BYTES);
        assert!(is_counted(&large));
        small.charge(STEP_BYTES);
        assert!(is_counted(&small) && !is_counted(&large));
        assert_eq!(
            [Port::Sql, Port::Api, Port::Api].map(|port| strangers.displace(port)),
            [false, true, false]
        );
    }
}

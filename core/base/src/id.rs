//! Identifiers. Their text forms are short and must not change, because recorded test results contain them.
//!
//! In formats for people, such as JSON, a node is its machine number (`3`, or `"3.1"` for a later generation) and a cluster the text that `init` prints.

use std::fmt;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

macro_rules! id {
    ($(#[$doc:meta])* $name:ident($inner:ty), $prefix:literal) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Ord, PartialOrd, Hash, Serialize, Deserialize)]
        pub struct $name(pub $inner);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, concat!($prefix, "{}"), self.0)
            }
        }
    };
}

id!(
    /// A shard and its Raft group. `s0` is the system shard.
    ShardId(u32),
    "s"
);
id!(
    /// A field of requests and commands that is always 1, because the interval of a shard never changes.
    Epoch(u64),
    "e"
);
id!(
    /// Counts the starts of a node. It is raised and stored durably at every start, and every message to another node
    /// contains it.
    Incarnation(u64),
    "i"
);
id!(
    /// A client connection, unique within an incarnation of a node.
    SessionId(u64),
    "c"
);
id!(
    /// A table. Identifiers are never used twice, and those below 100 belong to system tables.
    TableId(u32),
    "tab"
);
id!(
    /// An index of a table. 0 is the table's own rows, in the order of the primary key.
    IndexId(u32),
    "ix"
);
id!(
    /// Connects a request with its response when core and shell exchange effects and inputs.
    Token(u64),
    "k"
);
id!(
    /// A part of a node with a thread of its own. The cells of a node are numbered from 0.
    CellId(usize),
    "cell-"
);

/// The cell with the replicas, the log and the links to other nodes. All other cells only run sessions.
pub const STORAGE_CELL: CellId = CellId(0);

/// The system shard. It runs the timestamp oracle and the failure detector, and stores the catalog.
pub const SYSTEM_SHARD: ShardId = ShardId(0);

/// A node: `machine << 8 | generation`. The machine number is the node's name in flags and certificates. The
/// generation counts the nodes that have had this name before, so an id is never used again. The first generation is
/// displayed as `n3`, the next one as `n3.1`.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Ord, PartialOrd, Hash)]
pub struct NodeId(pub u32);

/// All machine numbers are below this one.
pub const MACHINES: u32 = 1 << 24;

impl NodeId {
    /// Returns the first node of a machine. Operators use the machine number, from 1 to 16,777,215.
    ///
    /// # Panics
    ///
    /// If `machine` needs more than 24 bits. The shell checks user input first.
    pub const fn machine(machine: u32) -> Self {
        assert!(machine < MACHINES, "machine number over 24 bits");
        Self(machine << 8)
    }

    /// Returns the machine number.
    pub const fn machine_number(self) -> u32 {
        self.0 >> 8
    }

    /// Returns the number of earlier nodes with the same machine number.
    pub const fn generation(self) -> u32 {
        self.0 & 0xff
    }

    /// Returns the node that takes over the name of this one. Returns `None` after 255 replacements.
    pub fn successor(self) -> Option<Self> {
        (self.generation() < 0xff).then(|| Self(self.0 + 1))
    }
}

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.generation() {
            0 => write!(f, "n{}", self.machine_number()),
            generation => write!(f, "n{}.{generation}", self.machine_number()),
        }
    }
}

impl Serialize for NodeId {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match (serializer.is_human_readable(), self.generation()) {
            (false, _) => serializer.serialize_u32(self.0),
            (true, 0) => serializer.serialize_u32(self.machine_number()),
            (true, later) => {
                serializer.collect_str(&format_args!("{}.{later}", self.machine_number()))
            }
        }
    }
}

impl<'de> Deserialize<'de> for NodeId {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        #[derive(Deserialize)]
        #[serde(untagged)]
        enum Readable {
            First(u32),
            Later(String),
        }
        if !deserializer.is_human_readable() {
            return u32::deserialize(deserializer).map(Self);
        }
        let parts = match Readable::deserialize(deserializer)? {
            Readable::First(machine) => Some((machine, 0)),
            // The key of a JSON object is a text also in the first generation.
            Readable::Later(text) => {
                let (machine, generation) = text.split_once('.').unwrap_or((&text, "0"));
                machine.parse().ok().zip(generation.parse::<u8>().ok())
            }
        };
        match parts {
            Some((machine, later)) if machine < MACHINES => {
                Ok(Self(machine << 8 | u32::from(later)))
            }
            _ => Err(D::Error::custom("not a node, or a machine number over 24 bits")),
        }
    }
}

/// A transaction: its coordinator, the coordinator's incarnation and a counter. So it is unique for ever without
/// communication between nodes.
#[derive(
    Clone, Copy, Debug, Default, Eq, PartialEq, Ord, PartialOrd, Hash, Serialize, Deserialize,
)]
pub struct TxnId {
    /// The coordinating node.
    pub node: NodeId,
    /// The incarnation of that node in which the transaction began.
    pub incarnation: Incarnation,
    /// A counter of transactions within the incarnation.
    pub number: u64,
}

impl fmt::Display for TxnId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "t{}.{}.{}", self.node.machine_number(), self.incarnation.0, self.number)
    }
}

/// A cluster: 128 random bits, drawn by `init`. Nodes of different clusters reject each other's messages.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Ord, PartialOrd, Hash)]
pub struct ClusterId(pub u128);

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl Serialize for ClusterId {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match serializer.is_human_readable() {
            true => serializer.collect_str(self),
            false => serializer.serialize_u128(self.0),
        }
    }
}

impl<'de> Deserialize<'de> for ClusterId {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if !deserializer.is_human_readable() {
            return u128::deserialize(deserializer).map(Self);
        }
        let text = String::deserialize(deserializer)?;
        u128::from_str_radix(&text, 16).map(Self).map_err(D::Error::custom)
    }
}

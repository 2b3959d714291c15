//! Limits of sizes and numbers. Every queue, loop, retry and message must have a limit.

/// Length of a statement's text, in bytes.
pub const STATEMENT_BYTES_MAX: usize = 15 << 20;
/// The most tokens of a statement, with its spaces. Also the length up to which its bytes add to the work of planning.
pub const STATEMENT_TOKENS_MAX: usize = 2 << 20;
/// Memory that parsing takes for one token, in bytes.
pub const TOKEN_MEMORY_BYTES: usize = 256;
/// Nesting depth of brackets in a text.
pub const NESTING_MAX: usize = 128;
/// Operators in a chain such as `1+1+…`. It becomes a tree of this depth, which is processed recursively.
pub const OPERATOR_CHAIN_MAX: usize = 4_096;
/// Steps (see `base::budget`) that parsing or planning a statement may take: about 50 ms.
pub const PLAN_STEPS_MAX: u64 = 2_000_000;
/// Further steps for each byte of its text.
pub const PLAN_STEPS_PER_BYTE: u64 = 32;
/// Units of work (see `base::work`) after which planning leaves constants to the execution: about 1 ms.
pub const FOLD_UNITS_MAX: u64 = 10_000;
/// Parameters of a prepared statement.
pub const PARAMETERS_MAX: usize = 65_535;
/// Columns of a table or a result.
pub const COLUMNS_MAX: usize = 1_600;
/// Length of a message from a PostgreSQL client, in bytes.
pub const CLIENT_MESSAGE_BYTES_MAX: usize = 16 << 20;
/// Length of a client's startup packet, in bytes.
pub const STARTUP_BYTES_MAX: usize = 8 << 10;
/// Length of a message between nodes, in bytes.
pub const PEER_FRAME_BYTES_MAX: usize = 32 << 20;
/// Content of a Raft log entry, in bytes.
pub const ENTRY_BYTES_MAX: usize = 16 << 20;
/// Entries in one AppendEntries message.
pub const APPEND_ENTRIES_MAX: usize = 256;
/// Bytes of entries in one AppendEntries message. It contains at least one entry.
pub const APPEND_BYTES_MAX: usize = 4 << 20;
/// Length of a key, in bytes.
pub const KEY_BYTES_MAX: usize = 8 << 10;
/// Length of an encoded row, in bytes.
pub const ROW_BYTES_MAX: usize = 8 << 20;
/// Length of the text of a value within an expression, in bytes. Enough for the longest `bytea` as hexadecimal digits.
pub const TEXT_BYTES_MAX: usize = 17 << 20;
/// Memory of an array during the evaluation of an expression, in bytes. Enough for two million integers.
pub const ARRAY_BYTES_MAX: usize = 64 << 20;
/// Size from which on a transaction sends its buffered rows to their shards before the commit, in bytes.
pub const SPILL_BYTES: usize = 2 << 20;
/// Size of one batch of these rows, in bytes.
pub const SPILL_BATCH_BYTES: usize = 512 << 10;
/// Batches whose state a shard stores. With batches of full size this is 500 GiB.
pub const SPILL_BATCHES_MAX: usize = 1_000_000;
/// Buffered writes of a transaction, in bytes. Only changes of the catalog can reach this limit.
pub const TXN_BYTES_MAX: usize = 256 << 20;
/// Writes in one request of a commit, in bytes. More writes are divided into several requests, each with one log entry.
pub const COMMIT_PIECE_BYTES: usize = 4 << 20;
/// Number of buffered writes of a transaction.
pub const TXN_WRITES_MAX: usize = 2_000_000;
/// Rows in one response to a scan.
pub const SCAN_ROWS_MAX: usize = 4_096;
/// Bytes of rows in one response to a scan.
pub const SCAN_BYTES_MAX: usize = 4 << 20;
/// Average size of rows above which a column block has fewer rows, in bytes.
pub const BLOCK_ROW_BYTES: usize = 256;
/// Versions that a store examines for one request. This takes about one slice of the node's thread.
pub const VERSIONS_READ_MAX: usize = 1_000;
/// Versions after which a store pauses the removal of old ones. Other work of its thread runs in between.
pub const VERSIONS_COLLECTED_MAX: usize = 10_000;
/// Keys in one request to a store. Reading them takes about one slice of the node's thread.
pub const KEYS_READ_MAX: usize = 128;
/// Changed keys of the catalog that a node reads one by one. If there are more, it reads the whole catalog.
pub const CATALOG_KEYS_MAX: usize = 256;
/// Length of a chunk of a snapshot, in bytes.
pub const SNAPSHOT_CHUNK_BYTES: usize = 1 << 20;
/// Size from which on a batch of a bulk load is sent, in bytes.
pub const BULK_BATCH_BYTES: usize = 2 << 20;
/// Polls of tasks in one call of `Node::handle`.
pub const STEP_POLLS_MAX: usize = 100_000;
/// Length of a log segment, in bytes.
pub const SEGMENT_BYTES: u64 = 64 << 20;
/// Size of a group's log in memory, in bytes. Above it, no flushed entries are kept for followers that lag behind.
pub const LOG_MEMORY_BYTES_MAX: usize = 64 << 20;
/// Flushed log entries that a group keeps in memory for such followers, in bytes.
pub const LOG_KEEP_BYTES_MAX: usize = 16 << 20;
/// Log entries that all groups of a node keep in memory for followers that receive a snapshot, in bytes.
pub const LOG_TRANSFER_BYTES_MAX: usize = 512 << 20;
/// Client sessions of a node.
pub const SESSIONS_MAX: usize = 20_000;
/// Connections of one node, with those that have not logged in.
pub const CONNECTIONS_MAX: usize = SESSIONS_MAX + 4_000;
/// Prepared statements of a session. Also the limit of its portals.
pub const PREPARED_MAX: usize = 4_096;
/// Savepoints of a transaction.
pub const SAVEPOINTS_MAX: usize = 100_000;
/// Memory of the operators of a query that cannot spill, in bytes. A query that needs more fails with SQLSTATE 53200.
pub const QUERY_MEMORY_MAX: usize = 256 << 20;
/// Memory that the allocator may count for a statement, in bytes. The configured sizes of the caches and of the operators
/// that can spill are added.
pub const STATEMENT_HEAP_MAX: usize = 512 << 20;
/// Memory that the allocator may count for a statement even if the node has none left, in bytes. It is one sample of that count.
pub const STATEMENT_HEAP_MIN: usize = 256 << 10;
/// Memory that a session, and the buffers of its connection, may keep even if the node has none left, in bytes.
pub const HELD_BYTES_MIN: usize = 32 << 10;
/// While a node is short of memory, one holder gets one of so many parts of the rest.
pub const FREE_MEMORY_PARTS: usize = 16;
/// The sessions of one role together keep at most one of so many parts of a node's memory.
pub const KEPT_MEMORY_PARTS: usize = 4;
/// Memory of the parsed and planned routines that a catalog keeps, in bytes.
pub const COMPILED_BYTES_MAX: usize = 128 << 20;
/// Channels of a session from which on it cannot run LISTEN.
pub const CHANNELS_MAX: usize = 10_000;
/// Memory that a session keeps between its statements, in bytes.
pub const SESSION_MEMORY_MAX: usize = 256 << 20;
/// Memory of the arguments that an expression holds at the same time, in bytes.
pub const EXPRESSION_MEMORY_MAX: usize = 128 << 20;
/// Units of work (see `base::work`) of one function call, if its cost depends on the values of its arguments. About
/// 0.1 s.
pub const CALL_UNITS_MAX: u64 = 1_000_000;
/// The cost of a bcrypt hash, as a logarithm. Applications often use this one. It takes about 0.25 s on a worker.
pub const BCRYPT_COST_MAX: u32 = 12;
/// Units of work that one row may take on a worker, or in another place that cannot pause. About 2 s.
pub const ROW_UNITS_MAX: u64 = 20_000_000;
/// Length of one row of a result, in bytes.
pub const REPLY_ROW_BYTES_MAX: usize = 64 << 20;
/// Different denials of a session in five seconds. The session then waits for the end of that time.
pub const AUDITED_DENIALS_MAX: usize = 256;
/// Records of changes of the catalog that a session of an ordinary role writes in five seconds.
pub const AUDITED_CHANGES_MAX: usize = 10_000;
/// Transactions that wait for one lock.
pub const LOCK_WAITERS_MAX: usize = 10_000;
/// Automatic replays of a transaction.
pub const REPLAYS_MAX: usize = 3;
/// Timestamps of one grant. A transaction needs one for each recorded change. So many advance the oracle by 4 seconds.
pub const GRANT_COUNT_MAX: u32 = 1 << 30;
/// Replication slots of a cluster.
pub const SLOTS_MAX: usize = 64;
/// Subscriptions of a database.
pub const SUBSCRIPTIONS_MAX: usize = 32;
/// Bytes of a publisher's message, and of its answer to a query.
pub const UPSTREAM_BYTES_MAX: usize = 64 << 20;
/// Publications of a database.
pub const PUBLICATIONS_MAX: usize = 1_000;

// An AppendEntries message with one entry of maximum length must fit into a frame. Otherwise a follower could never
// catch up.
const _: () = assert!(APPEND_BYTES_MAX + ENTRY_BYTES_MAX < PEER_FRAME_BYTES_MAX);
const _: () =
    assert!(COMMIT_PIECE_BYTES + ROW_BYTES_MAX + KEY_BYTES_MAX < ENTRY_BYTES_MAX - (1 << 20));
const _: () = assert!(2 * LOG_KEEP_BYTES_MAX < LOG_MEMORY_BYTES_MAX);

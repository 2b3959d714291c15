//! All knobs. Each has a type, its value in production, and the range from which simulations draw it.
//!
//! Durations are in milliseconds. A timeout with `rounds` grows by so many times the measured time of a request.

use std::time::Duration;

use super::value::{Knob, KnobValue, current, knobs};
use shardforge_base::limit;

knobs! {
    // Limits of Raft, of the log and of the stores.

    /// A member that lacks more committed entries is not up to date.
    member_lag_max: u64 = 64, 16..=1_000;
    /// Appends with more bytes than this are sent to a silent peer only after it has replied to a probe.
    append_large_bytes: usize = 64 << 10, 1..=4_000;
    /// A lease lasts at least so many times as long as a quorum takes. The election timeout grows in proportion.
    lease_rounds: u32 = 5, 5..=8;
    /// The wait for the reply of a replica grows by so many times the measured time of an append to it.
    reply_rounds: u32 = 3, 3..=6;
    /// After each append without a reply, the time for its bytes doubles. It does so at most this often.
    travel_doublings_max: u32 = 5, 0..=5;
    /// Pause between two pre-votes of a replica that is to become the leader.
    campaign_every: Duration = 15, 5..=200, rounds 2;
    /// Polling interval for durable entries. These waits are rare and long.
    durable_poll_every: Duration = 10, 2..=300;
    /// A group becomes quiet after so long without a request.
    quiet_after: Duration = 1_000, 5..=1_000;
    /// A quiet leader wakes up if no quorum has replied for so long. Its node closes a timestamp every second, which takes a round.
    quiet_confirmation_age_max: Duration = 2_000, 200..=5_000, rounds 6;
    /// A leader has lost its quorum after so many leases without a reply. The followers wait about as long for its messages.
    pause_after_leases: u32 = 2, 1..=2;
    /// A leader without a quorum pauses for so many leases, and then sends for as long.
    pause_leases: u32 = 3, 3..=6;
    /// A transfer fails after this time without a reply. The follower gets a new snapshot later.
    transfer_silence_max: Duration = 10_000, 3_000..=10_000, rounds 10;
    /// Timeout of the first request of a transfer. Until the follower replies, no snapshot is opened.
    transfer_first_timeout: Duration = 1_000, 100..=3_000, rounds 4;
    /// Longest time between two copies of a request of a transfer.
    transfer_pause_max: Duration = 2_000, 100..=2_000, rounds 4;
    /// The first and smallest window of the transfers to a peer, in bytes.
    transfer_window_min: usize = 16 << 10, 16_000..=64 << 10;
    /// The largest window of the transfers to a peer, in bytes.
    transfer_window_max: usize = 16 << 20, 64 << 10..=1 << 20;
    /// The window of the transfers to a peer shrinks if a chunk waits longer in a queue.
    transfer_queue_delay: Duration = 100, 5..=500;
    /// Entries in one AppendEntries message.
    append_entries_max: usize = limit::APPEND_ENTRIES_MAX, 2..=64;
    /// Bytes of entries in one AppendEntries message. It contains at least one entry.
    append_bytes_max: usize = limit::APPEND_BYTES_MAX, 1_000..=64_000;
    /// Largest length of the chunks of a snapshot that a node sends.
    snapshot_chunk_bytes: usize = limit::SNAPSHOT_CHUNK_BYTES, 2_000..=100_000;
    /// Idle time after which the log is sealed.
    log_seal_after: Duration = 5, 1..=2_000;
    /// Size of a batch of the log. More records are written in several batches.
    log_batch_bytes_max: usize = 32 << 20, 4_096..=20_000;
    /// Number of segments above which the oldest one should be freed.
    log_segments_max: u64 = 8, 2..=8;
    /// Versions above the threshold that are passed one by one. Then a seek skips the others of the key.
    collect_steps_before_seek: usize = 16, 1..=8;
    /// Versions of a key that are deleted one by one. The others are deleted as a range. RocksDB passes deleted keys one by
    /// one, but a deleted range at once.
    collect_deletions_max: usize = 32, 1..=8;
    /// Versions after which a store pauses the removal of old ones. Other work of its thread runs in between.
    versions_collected_max: usize = limit::VERSIONS_COLLECTED_MAX, 20..=1_000;
    /// Steps tried before a seek. A seek costs about as much as this many steps.
    read_steps_before_seek: usize = 12, 1..=6;
    /// Number of keys for which only one step is tried, after a key for which the steps were not enough. Rows that
    /// are updated often are neighbours, and each would cost all steps and a seek.
    single_step_keys: u32 = 16, 0..=4;
    /// Versions that a store examines for one request. This takes about one slice of the node's thread.
    versions_read_max: usize = limit::VERSIONS_READ_MAX, 8..=200;
    /// Rows in one response to a scan.
    scan_rows_max: usize = limit::SCAN_ROWS_MAX, 3..=200;
    /// Bytes of rows in one response to a scan.
    scan_bytes_max: usize = limit::SCAN_BYTES_MAX, 200..=20_000;

    // Limits of the replicas of a shard, and of its leader.

    /// Keys in one request to a store. Reading them takes about one slice of the node's thread.
    keys_read_max: usize = limit::KEYS_READ_MAX, 2..=32;
    /// How long a new leader waits until all nodes have reported their advisory locks.
    advisory_grace: Duration = 2_000, 1_000..=4_000, rounds 8;
    /// How long a request that must not wait for locks waits for the reports. It is then repeated.
    advisory_report_wait: Duration = 1_000, 20..=1_000;
    /// Written keys of the catalog that a leader keeps.
    catalog_writes_max: usize = 4_096, 1..=64;
    /// Changed keys of the catalog that a node reads one by one. If there are more, it reads the whole catalog.
    catalog_keys_max: usize = limit::CATALOG_KEYS_MAX, 0..=16;
    /// A span with fewer tombstones is extended by its next neighbour, and is dropped first.
    dead_range_tombstones_min: usize = 64, 1..=8;
    /// The last neighbours of a series stay apart, so that a slightly older reader can still skip the others.
    dead_ranges_recent_max: usize = 8, 0..=4;
    /// Spans of deleted keys that a leader keeps.
    dead_ranges_max: usize = 512, 2..=16;
    /// Tables and indexes whose last keys a leader keeps. Further ones replace the others.
    last_keys_max: usize = 16_384, 1..=16;
    /// A table is cleaned if one part in so many of its versions is old.
    gc_dead_share: u64 = 5, 2..=200;
    /// Tables and indexes that are counted. Further ones replace the counts of the others.
    gc_places_max: usize = 65_536, 1..=32;
    /// Parts of a table whose writes are recorded separately.
    gc_parts_max: usize = 8_192, 1..=8;
    /// The first key of a part is cut to this length.
    gc_part_key_bytes: usize = 128, 9..=20;
    /// How long a leader waits for its proposals before a transfer. After that its locks are lost.
    handover_wait: Duration = 200, 1..=400, rounds 4;
    /// Size of the locks that are handed over, in bytes. Larger tables are lost, as after a failure of the leader.
    handover_bytes_max: usize = 4 << 20, 1..=1_000;
    /// Rows of a leaf. Inserting a row moves the entries of all later rows, so the number is small.
    leaf_rows_max: usize = 256, 2..=32;
    /// Bytes of a leaf's rows. Compacting copies them all.
    leaf_bytes_max: usize = 128 << 10, 100..=4_000;
    /// Least free space in a block that has grown.
    leaf_slack_bytes: usize = 256, 0..=64;
    /// A range with a longer value is not cached.
    range_value_bytes_max: usize = 4 << 10, 10..=200;
    /// Rows of one result of the range cache. Even the longest ones fit into `limit::SCAN_BYTES_MAX`.
    range_result_rows_max: usize = 1_024, 3..=64;
    /// The result of a longer scan is not cached, because such scans are seldom repeated.
    range_rows_max: usize = 256, 1..=64;
    /// Leaves that an eviction skips because they were read recently. Then it evicts one all the same.
    range_spared_max: usize = 16, 0..=4;
    /// Size of a cache that is turned off for reads, so that commits find the rows that they have locked.
    commit_cache_bytes: usize = 4 << 20, 1_000..=100_000;
    /// A smaller limit evicts so many parts at a time, because that frees many small blocks.
    cache_shrunk_parts_max: usize = 8, 1..=64;
    /// The row cache has only the timestamp of a longer value.
    cache_value_bytes_max: usize = 4 << 10, 10..=200;
    /// The groups of one claim whose response has the neighbours of their new entries. Each may need two reads of the store.
    claim_neighbourhoods_max: usize = 16, 0..=3;
    /// The results of reads with more keys are not cached, because such reads are seldom repeated.
    cache_keys_max: usize = 1_024, 0..=8;
    /// The memory of all keys of a replica, in bytes. Above it keys are dropped, and their readers fetch all rows once.
    recent_writes_bytes_max: usize = 2 << 20, 200..=10_000;
    /// How often the leader of the system shard looks for silent nodes.
    liveness_check_every: Duration = 250, 50..=1_000;
    /// A node is declared dead if no heartbeat arrived for this time.
    node_silence_max: Duration = 1_000, 400..=4_000, rounds 4;
    /// If the coordinator of a transaction has not reported it for this time, its locks may be released when other
    /// transactions wait for them.
    lock_keep: Duration = 5_000, 100..=5_000, rounds 10;
    /// Ended transactions that are kept, to refuse their late requests. Also the limit of `victims`.
    lock_ended_max: usize = 4_096, 1..=64;
    /// Requests for a row that may pass a conflicting waiter. Later ones wait behind it.
    lock_passes_max: u32 = 16, 0..=4;
    /// Versions of one key that are searched for the end of a row. After more changes, its lock fails with 40001.
    identity_versions_max: usize = 16_384, 8..=64;
    /// How far the replicated limit is ahead of the clock, in milliseconds.
    oracle_ahead_ms: u64 = 500, 20..=2_000;
    /// How far the time may pass the limit before a request waits for a new limit, in milliseconds.
    oracle_stale_ms: u64 = 500, 1..=500;
    /// How long a transaction that changes the catalog may delay the timestamps of others.
    oracle_hold: Duration = 50, 10..=300, rounds 4;
    /// Wall clocks received longer ago than this are ignored.
    oracle_wall_fresh: Duration = 5_000, 1_000..=5_000;
    /// Entries that a leader has proposed and not applied.
    entries_in_flight_max: usize = 2, 1..=16;
    /// Parts of one entry.
    entry_parts_max: usize = 1_024, 1..=8;
    /// Bytes of an entry with several parts. A replica applies an entry without a pause.
    entry_shared_bytes_max: usize = 512 << 10, 500..=20_000;
    /// How long a part that no client waits for may wait for the entry of another part.
    entry_sharing_wait: Duration = 20, 1..=500;
    /// How often a leader looks for transactions without a reported outcome.
    outcome_check_every: Duration = 100, 2..=500;
    /// How long a leader waits for a report. A coordinator reports its running transactions every second.
    outcome_report_timeout: Duration = 1_500, 1..=3_000, rounds 4;
    /// Pause before a failed attempt to find out an outcome is repeated.
    outcome_retry_after: Duration = 500, 20..=1_000;
    /// How often a leader asks other shards which transactions are settled.
    outcome_clean_every: Duration = 1_000, 20..=3_000;
    /// Records of committed transactions that one log entry removes.
    outcome_clean_max: usize = 65_536, 64..=1_000;
    /// Waits for the store in one refresh, so that it ends within the time limit of a request.
    refresh_reads_max: usize = 160, 1..=8;
    /// Spans that a refresh searches at the same time.
    refresh_spans_max: usize = 32, 1..=4;
    /// How long a request waits for a new leader to become ready.
    leader_ready_wait: Duration = 500, 1..=500, rounds 4;
    /// The longest delay of a batch. It is shorter than the time limit of a request.
    throttle_max: Duration = 500, 1..=500;
    /// A batch of this size gets the longest delay, and a smaller one its share. With many savepoints, a batch has single rows.
    throttle_full_bytes: usize = 32 << 10, 16_000..=64_000;
    /// Pause after a failed attempt to become ready, and between two checks of the backlog.
    leader_retry_pause: Duration = 20, 5..=300;
    /// How long a position stays reserved without a renewal. After this time, the notifications of the transaction count
    /// as lost.
    notify_reserved: Duration = 2_000, 100..=4_000, rounds 10;
    /// Interval at which a node renews a position while the commit runs.
    notify_renew_every: Duration = 400, 10..=400;
    /// How long a new leader releases no notifications, so that positions are renewed in time.
    notify_grace: Duration = 1_000, 100..=2_000;
    /// How long released notifications are kept for nodes that ask late, or publish again.
    notify_kept: Duration = 10_000, 200..=10_000;
    /// Maximum size of the released notifications in bytes. The oldest ones are dropped first.
    notify_kept_bytes_max: usize = 32 << 20, 100..=10_000;
    /// Size of the notifications in one response, in bytes. It contains those of at least one transaction.
    notify_response_bytes_max: usize = 1 << 20, 1..=1_000;
    /// The longest time until the response to a node that follows.
    notify_follow_slice: Duration = 1_000, 50..=1_000;
    /// How often a waiting request checks whether a spilled transaction has ended.
    spill_poll_every: Duration = 10, 2..=100;
    /// Pause between two rounds if there is no batch to remove.
    spill_check_every: Duration = 50, 10..=2_000;
    /// An open transaction without a report for this time is aborted, also if no other one waits for it.
    spill_silence_max: Duration = 15_000, 300..=8_000, rounds 10;
    /// How long a commit delays readers at most.
    reservation_time_max: Duration = 2_000, 5..=2_000, rounds 10;
    /// How long a pushed commit may delay readers, unless its attempts are slow.
    reservation_time_min: Duration = 200, 1..=200, rounds 4;
    /// Maximum number of transactions with reservations in a shard.
    reservations_max: usize = 1_024, 4..=16;
    /// A shard with this number of reserved keys reserves no further ones.
    reserved_keys_max: usize = 1 << 18, 100..=10_000;
    /// Single keys of a generation. There are two generations.
    tscache_points_max: usize = 1 << 15, 8..=1_000;
    /// Transactions whose large requests are counted.
    tscache_bulk_readers_max: usize = 1_024, 1..=8;
    /// Spans of a table or index. If there are more, they are joined.
    tscache_spans_max: usize = 64, 2..=16;
    /// Tables and indexes with spans. If there are more, the spans of the least recently read one are removed.
    tscache_places_max: usize = 1_024, 2..=32;

    // Limits of the coordinator of a transaction, and of the sessions above it.

    /// How long a request for a read, a lock or a timestamp is repeated before it fails.
    request_timeout: Duration = 10_000, 500..=10_000, rounds 40;
    /// How long a commit waits for the next answer.
    commit_timeout: Duration = 10_000, 200..=10_000, rounds 40;
    /// How often the open transactions are reported to the shards, which would otherwise release their locks.
    lock_renew_every: Duration = 1_000, 50..=3_000;
    /// How long a statement waits until the leader has released its locks.
    advisory_release_wait: Duration = 1_000, 1..=1_000, rounds 4;
    /// How often a release is attempted. Each attempt takes up to the timeout of a transaction's requests.
    advisory_releases_max: usize = 30, 1..=4;
    /// If a node had no contact with the leader for this time, and another leader was possible since then, that one may have
    /// granted the node's locks to others. Shorter than the time for which a new leader waits for reports, because clocks
    /// differ.
    advisory_gap_max: Duration = 1_200, 500..=1_200;
    /// Number of terms whose last contact is stored.
    advisory_terms_max: usize = 8, 1..=4;
    /// Writes in one request of a commit, in bytes. More writes are divided into several requests, each with one log entry.
    commit_piece_bytes: usize = limit::COMMIT_PIECE_BYTES, 100..=10_000;
    /// Size of one batch of spilled rows.
    spill_batch_bytes: usize = limit::SPILL_BATCH_BYTES, 150..=10_000;
    /// Size from which on a batch of a bulk load is sent, in bytes.
    bulk_batch_bytes: usize = limit::BULK_BATCH_BYTES, 200..=10_000;
    /// The rows of several shards may take so many bytes. A larger batch is left to `merged_scan`.
    gathered_bytes_max: usize = 1 << 20, 1..=2_000;
    /// Maximum number of attempts for one commit.
    commit_tries_max: usize = 64, 3..=8;
    /// Minimum time to find out whether a failed commit has really not happened.
    commit_resolve_time_min: Duration = 1_000, 1..=1_000, rounds 8;
    /// A transaction with more locks checks them before its commit, in requests of this size.
    commit_locks_max: usize = 1_024, 1..=16;
    /// Parts that are sent at the same time. Other commits are replicated between them.
    commit_parts_at_once: usize = 8, 1..=4;
    /// A commit or a batch of rows with at least so many bytes needs a permit of its node.
    write_large_bytes: usize = 16 << 10, 1..=2_000;
    /// Bytes of a node's permits for commits. Those for batches have the same limit.
    write_window_bytes: usize = 16 << 20, 500..=20_000;
    /// Bytes of entries that the system shard applies while the stores are congested.
    congested_system_bytes: usize = 8 << 20, 1..=2_000;
    /// How long a permit counts.
    write_permit_time: Duration = 2_000, 10..=500, rounds 4;
    /// How long a commit waits for a permit.
    write_wait_max: Duration = 10_000, 1_000..=10_000, rounds 20;
    /// A block ends with the row that reaches this size.
    export_block_bytes: usize = 1 << 20, 100..=10_000;
    /// How long `VACUUM` waits for the reports of all nodes. If an older transaction is running, it waits in vain.
    vacuum_reports_wait: Duration = 1_000, 1..=2_000, rounds 4;
    /// Unfinished scans whose cursors a transaction keeps.
    scan_cursors_max: usize = 4, 1..=2;
    /// A cursor with more bytes of rows is dropped, and its rows are read again.
    scan_cursor_bytes_max: usize = 4 << 20, 1..=4_000;
    /// Pause after a failed request to the leader.
    notify_retry_pause: Duration = 100, 10..=1_000;
    /// Interval at which the leader is compared with the one that has acknowledged the notifications.
    republish_check_every: Duration = 300, 20..=1_000;
    /// How long acknowledged notifications are kept. All nodes that can reach the leader have them long before.
    republish_kept: Duration = 1_500, 50..=5_000;
    /// Maximum size of the kept notifications in bytes. The oldest ones are dropped first.
    republish_kept_bytes_max: usize = 8 << 20, 1..=2_000;
    /// Maximum number of timestamps in one request.
    timestamp_batch_max: usize = 4_096, 1..=4;
    /// Time limit for a request to the oracle, and for that of a leader to another shard.
    timestamp_timeout: Duration = 5_000, 400..=5_000, rounds 20;
    /// Time limit for the first timestamp of a new leader.
    timestamp_first_timeout: Duration = 400, 50..=2_000, rounds 4;
    /// Requests to the oracle overlap from this round trip on. A nearer one serves more transactions if they share fewer requests.
    oracle_far: Duration = 2, 0..=2;
    /// The requests of a cell to the oracle that may overlap.
    oracle_requests_max: u32 = 8, 1..=8;
    /// A statement that is always outdated begins early once in so many runs.
    early_pause_max: u32 = 64, 0..=4;
    /// An early statement with more requests begins again with its own timestamp.
    early_requests_max: usize = 128, 1..=8;
    /// A leader gives a read lease for rows that were not written for so long.
    lease_calm_time: Duration = 2_000, 0..=20;
    /// The tables and indexes with a read lease at a leader, and those whose reads a cell counts.
    leases_max: usize = 1_024, 2..=16;
    /// A cell copies a table or index after so many reads at other nodes.
    copy_reads_min: usize = 64, 1..=8;
    /// That number doubles after each useless attempt, at most so often.
    copy_doublings_max: u32 = 10, 0..=3;
    /// The memory of the copies in a cell. One of them may take a quarter.
    copies_bytes_max: usize = 16 << 20, (16 << 10)..=(1 << 20);
    /// How long a catalog lease lasts, from the time of its request. A holder that does not answer delays schema changes and new leaders so long.
    catalog_lease: Duration = 100, 10..=200;
    /// How long a cell renews its catalog lease after its last statement.
    catalog_lease_idle: Duration = 1_000, 0..=1_000;
    /// Spans of a read set. If there are more, those of each table or index are joined.
    read_pieces_max: usize = 8_192, 1..=16;
    /// Time limit for one attempt to send a request to a shard.
    attempt_timeout: Duration = 1_500, 150..=3_000, rounds 12;
    /// Time limit for one attempt if no leader is cached. The chosen node may be down.
    attempt_guess_timeout: Duration = 200, 30..=1_000, rounds 4;
    /// After so many failures, a leader that is still not ready is removed from the cache. It may be cut off from a majority.
    attempts_unready_max: u32 = 8, 1..=8;
    /// The pause between two attempts, before it is doubled.
    backoff_min: Duration = 2, 1..=4;
    /// How often that pause is doubled.
    backoff_doublings_max: u32 = 6, 4..=7;
    /// How long one request waits for a lock. The request is then sent again.
    lock_slice: Duration = 1_000, 20..=1_000;
    /// How long a request waits if the transaction may be part of a deadlock over several shards.
    deadlock_report_every: Duration = 100, 10..=300;
    /// The waits of a cell that are reported in that time. With more waits, each is reported less often.
    deadlock_reports_max: u32 = 32, 8..=32;
    /// How long to wait for a shard that releases locks. If it does not answer, they are kept until the transaction ends.
    savepoint_release_time: Duration = 1_000, 1..=1_000, rounds 4;
    /// The time between two closed timestamps.
    close_every: Duration = 1_000, 100..=2_000;
    /// A timestamp is closed at this age. An older transaction must move to a new timestamp for its commit.
    close_after: Duration = 3_000, 1..=3_000, rounds 8;
    /// The report of another node counts for this time.
    stale_report_ttl: Duration = 2_500, 200..=10_000, rounds 4;
    /// A replica of this node is preferred unless it lags behind another one by more milliseconds.
    stale_own_lag_max_ms: u64 = 2_500, 0..=2_500;
    /// For this time after a transaction with `bounded_staleness`, the versions for a stale one are kept, also by VACUUM.
    stale_keep_for: Duration = 600_000, 10..=5_000;
    /// While no closed timestamp is new enough, the leaders serve a timestamp of this node up to this age.
    stale_unclosed_age_max: Duration = 8_000, 10..=8_000;
    /// Timestamps that a node keeps for stale transactions.
    stale_grants_max: usize = 32, 2..=32;
    /// Maximum number of closed tables. Uses of older ones are not delayed; only the fences at the shards protect them.
    closed_tables_max: usize = 10_000, 1..=3;
    /// How long the reservation of a block of numbers waits for a lock.
    numbers_lock_wait: Duration = 10_000, 20..=3_000, rounds 20;
    /// How long a node waits for the lock of a descriptor that it publishes again.
    publish_lock_wait: Duration = 1_000, 1..=1_000, rounds 8;
    /// Number of fences that are requested or removed together. They share the writes of the log.
    fences_at_once: usize = 64, 1..=4;
    /// Number of tables that are locked or fenced before other sessions can run.
    tables_at_once: usize = 128, 1..=2;
    /// How many object numbers a node reserves at once.
    object_block: u64 = 32, 1..=8;
    /// Object numbers are below this one. The higher bits mark the OIDs of array types.
    objects_end: u64 = 1 << 30, 1 << 29..=1 << 30;
    /// So many consecutive values of a serial key have one hash.
    serial_group_size: u16 = 64, 1..=8;
    /// So many of the first such groups of a table have neighbouring hashes.
    serial_groups_near: u16 = 1_024, 0..=16;
    /// How many sequence values a node reserves at once, in addition to the sequence's own CACHE.
    sequence_block: i64 = 64, 1..=16;
    /// A block that is used up within this time is followed by one of twice its size, up to a limit.
    sequence_growth_time: Duration = 100, 1..=5_000;
    /// A node keeps its block of a sequence after so many draws with less than `sequence_growth_time` between them.
    sequence_busy_draws: u32 = 32, 1..=64;
    /// It gives the block up again when it has not drawn for this time.
    sequence_idle_time: Duration = 1_000, 1..=2_000;
    /// How long a node waits for the others to return the rest of their blocks.
    sequence_return_wait: Duration = 50, 1..=50, rounds 2;
    /// The largest block of a sequence.
    sequence_block_max: i64 = 4_096, 1..=128;
    /// For how many sequences a node keeps a block.
    sequences_max: usize = 10_000, 1..=2;
    /// Number of new values from which on they are checked before the end of the statement, if that is possible.
    references_checked_early: usize = 10_000, 1..=8;
    /// A graph that was not searched for this time gives its memory to others. One that did not fit is tried again after it.
    vector_idle_after: Duration = 300_000, 10..=5_000;
    /// A graph is built again if it has twice as many points as rows, and so many more.
    vector_spare_points: usize = 64, 0..=8;
    /// Numbers that a transaction can draw and still be repeated.
    replay_draws_max: usize = 4_096, 0..=4;
    /// Texts and parameters of a block that can be repeated, in bytes.
    replay_bytes_max: usize = 256 << 10, 1..=1_000;
    /// How long a repeated statement waits for a lock. The client does not expect that it waits.
    replay_lock_wait: Duration = 1_000, 1..=1_000;
    /// How often a statement at READ COMMITTED is repeated within its transaction.
    statement_replays_max: usize = 100, 1..=8;
    /// Pause before a refused statement is repeated.
    schema_retry_pause: Duration = 20, 5..=200;
    /// How often a statement is repeated that a schema change has refused. In production that outlasts the failure of the change's node.
    schema_refusals_max: usize = 500, 1..=50;
    /// How often a statement is planned while other sessions change its tables.
    statement_plans_max: usize = 64, 2..=8;
    /// A statement with a larger plan is not cached.
    plan_bytes_max: usize = 256 << 10, 1_000..=20_000;
    /// How long COMMIT waits for notifications that the session sends to itself. They then arrive before ReadyForQuery.
    notify_own_wait: Duration = 500, 1..=500, rounds 4;
    /// Size at which buffered replies are sent, in bytes.
    reply_burst_bytes: usize = 64 << 10, 200..=10_000;
    /// How often a step of an online build is repeated after a conflict.
    build_attempts_max: u32 = 500, 2..=50;
    /// The pause before each of these attempts.
    build_retry_pause: Duration = 20, 2..=200;
    /// The longest pause between two batches on a busy node.
    build_yield_max: Duration = 100, 1..=100;
    /// How long a session that was cancelled tries to record the end of its builds.
    build_cancel_wait: Duration = 5_000, 1..=5_000, rounds 10;
    /// The interval at which a node looks for builds without a session.
    build_check_every: Duration = 3_000, 200..=3_000;
    /// The bytes of recorded changes in one row of the change log.
    change_chunk_bytes: usize = 64 << 10, 64..=4_096;
    /// The transactions or chunks of one read of the change log.
    change_page_rows: usize = 128, 1..=16;
    /// The pause of a replication stream that has sent all changes. An idle one pauses ten times as long.
    change_poll_every: Duration = 10, 5..=100;
    /// The interval at which a replication stream reports its position, and stores that of its consumer.
    slot_report_every: Duration = 250, 20..=1_000;
    /// How long a new slot delays the writers of a table at first, and the pause before another attempt.
    slot_wait: Duration = 100, 20..=500, rounds 4;
    /// The attempts to change a slot.
    slot_attempts_max: u32 = 10, 2..=10;
    /// How long the session of a temporary slot must be missing before the slot is dropped.
    slot_orphan_time: Duration = 30_000, 1_000..=10_000;
    /// The interval at which a subscription stores its position, and at which missing workers are started.
    subscription_report_every: Duration = 500, 100..=1_000;
    /// The pause of a subscription after an error.
    subscription_retry_pause: Duration = 2_000, 100..=2_000;
    /// How long the publisher of a stream may send nothing.
    subscription_silence_max: Duration = 60_000, 5_000..=10_000;
    /// The changes after which a subscription commits at the end of the publisher's transaction.
    apply_batch_changes: usize = 4_000, 1..=50;
    /// The bytes of changes or rows that a subscription sends to its session before it waits for the answers.
    apply_window_bytes: usize = 256 << 10, 100..=10_000;
    /// The bytes of changes that it collects to combine them.
    apply_held_bytes: usize = 4 << 20, 2_000..=100_000;
    /// The values of the inserts that share a statement. A row counts as at least eight.
    apply_insert_values: usize = 256, 8..=32;
    /// The prepared statements of that session.
    apply_statements_max: usize = 400, 1..=8;
    /// The tables that a subscription copies at the same time.
    subscription_copies_max: usize = 4, 1..=4;
    /// The changed rows in the first batch of an online build. Their writers wait for its commit.
    build_first_rows: usize = 8, 1..=4;
    /// The rows of its largest batch.
    build_rows_max: usize = 1_000, 2..=16;
    /// The validation of a foreign key keeps the keys that it has found, up to this size.
    validated_keys_bytes: usize = 32 << 20, 100..=2_000;
    /// How often a node looks for tables to analyze.
    analyze_check_every: Duration = 1_000, 200..=5_000;
    /// The stored statistics are read at every so many checks.
    analyze_checks_per_load: u64 = 5, 1..=5;
    /// Number of bytes at which the collected writes are passed to the transaction.
    statement_flush_bytes: usize = 512 << 10, 50..=5_000;
    /// Number of writes at which they are passed to the transaction.
    statement_flush_writes: usize = 1_024, 1..=32;

    // Limits of a node's own tasks: health, repairs, placement, splits and merges.

    /// The longest delay that timeouts follow.
    round_max: Duration = 2_000, 500..=2_000;
    /// The period in which the longest sample of a delay is taken.
    delay_period: Duration = 900, 400..=900;
    /// A link is given up if no ping was answered for so long.
    link_silence_max: Duration = 1_500, 1_500..=3_000, rounds 4;
    /// Until then, frames of up to so many bytes also take the route through a third node.
    standby_bytes_max: usize = 16 << 10, 100..=16 << 10;
    /// Repeated losses and stalls of a link count in full for the lease, up to this time.
    link_jitter_max: Duration = 120, 10..=120;
    /// A longer round trip raises an alarm.
    link_slow_above: Duration = 500, 100..=500;
    /// A longer sync or read raises an alarm.
    disk_slow_above: Duration = 250, 50..=250;
    /// The time within which repeated elections raise an alarm.
    election_window: Duration = 10_000, 1_000..=10_000, rounds 60;
    /// A node is not ready if the leader of the system shard has not answered for so long.
    ready_silence_max: Duration = 2_000, 1_000..=3_000, rounds 8;
    /// Consecutive failures that open the breaker.
    breaker_failures_max: u32 = 3, 1..=8;
    /// An open breaker lets one call pass in this time.
    breaker_probe_every: Duration = 1_000, 50..=2_000;
    /// The first pause between two attempts to recover from an error. It doubles.
    recovery_pause_min: Duration = 250, 10..=1_000;
    /// The longest such pause.
    recovery_pause_max: Duration = 2_000, 100..=3_000;
    /// A node with shorter delays is not slow.
    slow_delay_min: Duration = 50, 10..=200;
    /// The delays of a slow node are so many times those of another one.
    slow_factor: u32 = 5, 2..=10;
    /// A slow node gets no leadership back for so long. An overload counts as the same one after a shorter pause.
    slow_penalty: Duration = 30_000, 100..=10_000;
    /// Checks of the health without a completed sync after which the disk counts as failed: 20 s in production.
    stall_ticks: u32 = 80, 4..=40;
    /// How long another node's report of its health counts.
    health_report_ttl: Duration = 1_000, 600..=3_000, rounds 4;
    /// A node that has been silent for longer gets no replica.
    live_silence_max: Duration = 2_000, 600..=2_000, rounds 4;
    /// A move to a node that has been silent for so long is given up.
    move_abandon_after: Duration = 10_000, 600..=5_000, rounds 10;
    /// Replicas of data shards that one node receives at the same time.
    move_arrivals_max: usize = 2, 1..=8;
    /// The most bytes of two shards that merge. Each replica copies their rows while their clients wait.
    merge_bytes_max: u64 = 64 << 20, 5_000..=1_000_000;
    /// Each child must get at least one part in so many of the bytes or commits.
    split_smaller_share: u64 = 10, 3..=100;
    /// At most one in so many commits may write on both sides of the border. Such a commit needs two logs afterwards.
    split_crossing_share: usize = 4, 1..=4;
    /// One in so many commits is sampled.
    split_sample_every: u64 = 8, 1..=4;
    /// Sampled commits that a leader keeps.
    split_samples_max: usize = 512, 4..=64;
    /// How long a drain waits for the end of open transactions.
    drain_sessions_wait: Duration = 10_000, 10..=3_000;
    /// Time for other nodes to take over the leaderships.
    drain_transfer_wait: Duration = 500, 1..=1_000, rounds 8;
    /// How long the call waits for the sizes of new shards.
    merge_measure_wait: Duration = 5_000, 100..=5_000;
    /// How long an operator's call waits for the end of a merge.
    merge_call_wait: Duration = 25_000, 200..=10_000;
    /// How long an operator's call waits for the end of a split.
    split_call_wait: Duration = 25_000, 50..=10_000;
    /// How long to wait for the other nodes.
    broadcast_wait: Duration = 500, 50..=1_000, rounds 4;
    /// How often a node divides its memory among its replicas, and looks for stores to flush.
    budget_check_every: Duration = 200, 20..=1_000;
    /// All logs of a node together may be as large as those of so many groups at their limits.
    budget_full_logs_max: usize = 4, 1..=4;
    /// A replica may grow by this factor between two checks.
    budget_growth: usize = 4, 1..=4;
    /// What an empty cache or log needs, in bytes.
    budget_need_bytes_min: usize = 256 << 10, 100..=64_000;
    /// Longest interval between two searches for the rows of dropped tables.
    dropped_every_max: Duration = 60_000, 200..=5_000;
    /// The shortest such interval.
    dropped_every_min: Duration = 1_000, 200..=1_000;
    /// Pause between two steps, so that flushes and snapshots do not wait.
    gc_pause: Duration = 5, 1..=50;
    /// VACUUM writes a store anew if the removed versions are larger than this part of the others.
    gc_garbage_share: u64 = 4, 1..=1_000;
    /// Leaders move to a node that has been the right one for so long.
    leader_move_after: Duration = 3_000, 500..=3_000;
    /// An overloaded node gives shards to idle ones after this time, and then rests for as long.
    leader_spread_after: Duration = 10_000, 500..=5_000;
    /// The time over which a node counts its transactions.
    leader_rate_window: Duration = 1_000, 500..=2_000;
    /// Pause between two steps of a merge.
    merge_poll_every: Duration = 10, 5..=100;
    /// The pause after a failure.
    merge_retry_after: Duration = 500, 50..=1_000;
    /// How long a merge may wait for its preconditions. Its shards serve meanwhile.
    merge_preparation_max: Duration = 15_000, 200..=8_000, rounds 20;
    /// How long a shard may be frozen without a decision. Other nodes than the leader wait so much longer for the preconditions.
    merge_freeze_max: Duration = 1_000, 10..=3_000, rounds 10;
    /// A follower that lacks more committed entries does not get the leadership.
    successor_lag_max: u64 = 64, 4..=1_000;
    /// For so long after a disk was full, space is freed at once until all disks are below the first watermark.
    space_recovery: Duration = 60_000, 100..=10_000;
    /// Time limit of one change of the members. The leader may have lost its majority.
    move_change_timeout: Duration = 5_000, 20..=5_000, rounds 10;
    /// Steps without a wait. A move has at most seven.
    move_steps_max: usize = 16, 2..=8;
    /// Election timeouts for which only the leader of the parent tries to lead a child, because it has the locks.
    child_head_start: u32 = 5, 0..=5;
    /// How long the leader waits for a minority that has not created the children yet.
    child_minority_wait: Duration = 3_000, 1..=3_000, rounds 4;
    /// How often a leader checks the size and the load of its shard.
    split_check_every: Duration = 2_000, 200..=2_000;
    /// The commits of so many checks decide.
    split_load_checks: u64 = 5, 1..=5;
    /// The time between two heartbeats of a node. With each it checks its health, and continues moves, splits and merges.
    health_every: Duration = 250, 100..=250;
    /// How often a node greets the nodes that have not answered.
    hello_every: Duration = 200, 50..=500;
    /// The time after which a repair asks again for a chunk.
    repair_ask_again: Duration = 300, 30..=500, rounds 4;
    /// How often the first attempt of a repair asks for a chunk.
    repair_asks_first: u32 = 10, 1..=10;
    /// Time for which a source keeps an unused snapshot, and in which the own log must reach the copy.
    repair_wait_max: Duration = 10_000, 1_000..=10_000, rounds 10;
    /// The log entries that a repair applies in one step.
    repair_replay_bytes: usize = 64 << 10, 100..=10_000;
    /// A node reads one chunk in each pause of a scrub, for all shards together: 2.5 MB/s in production.
    scrub_chunk_bytes: usize = 64 << 10, 8_000..=64_000;
    /// The pause between two chunks of a scrub.
    scrub_pause: Duration = 25, 1..=25;
    /// The first scrub after a start, so that a node that restarts daily has one too.
    scrub_first_after: Duration = 3_600_000, 500..=15_000;
    /// A leader that was cut off never gets an answer if the others have split the shard and removed their replicas.
    split_retire_timeout: Duration = 2_000, 5..=2_000, rounds 4;
    /// The time between two rounds in which a node compares its replicas with the topology.
    topology_round_every: Duration = 500, 100..=500;
    /// The stores that have changed are measured once in so many rounds.
    topology_measure_rounds: u64 = 4, 1..=4;
    /// A node that serves so many requests refuses those of statements as "not ready". Each higher rank has as many more.
    served_max: usize = 10_000, 16..=200;
    /// Timeout of a heartbeat to the leader of the system shard.
    heartbeat_timeout: Duration = 500, 50..=500, rounds 4;
    /// The bytes of so much time may be sent at once after a pause.
    snapshot_burst: Duration = 250, 1..=250;
    /// Polls of tasks in one call of `Node::handle`.
    step_polls_max: usize = limit::STEP_POLLS_MAX, 2..=50;
    /// Work units of the tasks of clients between two background turns: about 1 ms.
    round_units: u64 = 10_000, 200..=5_000;
    /// After so many rounds, one belongs to new transactions, even if the running ones could use all time.
    start_rounds_max: u32 = 16, 1..=16;
    /// The most units with which a transaction delays the next one of its session. So one long query costs little time later.
    start_cost_max: u64 = 20_000, 0..=20_000;
    /// The size of a fragment with its constants and the tables of its joins. Later stages stay with the statement.
    fragment_plan_bytes: usize = 1 << 20, 100..=5_000;
    /// The size of a fragment's output after which its page ends.
    fragment_page_bytes: usize = 256 << 10, 1..=500;
    /// The time after which a page ends.
    fragment_page_time: Duration = 200, 0..=5;
    /// The pages of one shard that are fetched before the statement uses them.
    fragment_pages_max: usize = 1_024, 1..=4;
    /// A fragment must read so many rows for each one that travels.
    fragment_reduction: usize = 8, 1..=8;
    /// After so many scans of a table that fits into its column cache, a node sends only aggregates and top rows as fragments.
    fragment_scans_max: u64 = 2, 10..=1_000;
    /// The shards whose pages one scan requests at the same time.
    fragments_sent_max: usize = 32, 1..=3;
    /// The pages that a node computes at the same time. It declines further ones.
    fragments_served_max: usize = 64, 1..=4;
}

//! RocksDB options. All stores of a node share one memory limit.

use rocksdb::{
    BlockBasedOptions, Cache, DBCompressionType, Env, LruCacheOptions, Options, SliceTransform,
};
use shardforge_core::storage::port::Family;
use std::path::PathBuf;
use std::sync::Arc;

use super::memtables::Memtables;
use super::open_files::OpenFiles;
use crate::machine::descriptors::Descriptors;
use crate::security::encryption::DataKeys;

/// Sizes for all stores of a node together.
#[derive(Clone, Debug)]
pub struct RocksConfig {
    /// Size of the block cache. Memtables count towards it.
    pub block_cache_bytes: usize,
    /// Size of all memtables together.
    pub write_buffer_bytes: usize,
    /// Limits the open files.
    pub descriptors: Arc<Descriptors>,
    /// Number of threads for flushes and compactions.
    pub background_jobs: i32,
    /// Memtables of one column family.
    pub write_buffers_max: i32,
    /// Compress blocks with LZ4.
    pub compression: bool,
    /// Use universal instead of level compaction.
    pub universal_compaction: bool,
    /// Collect statistics, and write them to each store's `LOG` file after so many seconds.
    pub statistics_every_s: Option<u32>,
    /// Encrypt the files.
    pub keys: Option<Arc<DataKeys>>,
    /// Threads for analytic queries.
    pub workers: usize,
    /// The directory for their temporary files. The default is that of the stores.
    pub temporary: Option<PathBuf>,
}

impl Default for RocksConfig {
    fn default() -> Self {
        Self {
            block_cache_bytes: 256 << 20,
            write_buffer_bytes: 128 << 20,
            descriptors: Arc::default(),
            background_jobs: 2,
            workers: 1,
            temporary: None,
            write_buffers_max: 4,
            compression: true,
            universal_compaction: false,
            statistics_every_s: None,
            keys: None,
        }
    }
}

/// The block cache has two to the power of this many shards.
const CACHE_SHARD_BITS: i32 = 1;
/// The largest memtable of a column family.
const MEMTABLE_BYTES: usize = 32 << 20;
/// A memtable grows in steps of this size. With RocksDB's 1 MiB, a few rows in each store would use up the limit.
const MEMTABLE_BLOCK_BYTES: usize = 16 << 10;

/// What all stores of a node share.
pub(super) struct Shared {
    config: RocksConfig,
    cache: Cache,
    /// The options of a database. All databases that are opened with them share one limit for the rate of writes.
    database: Options,
    pub(super) memtables: Arc<Memtables>,
    pub(super) open_files: OpenFiles,
    pub(super) environment: Env,
}

/// The name of the column family. RocksDB requires one with the name `default`.
pub(super) fn family_name(family: Family) -> &'static str {
    match family {
        Family::Data => "data",
        Family::Index => "index",
        Family::Lock => "lock",
        Family::Meta => "default",
    }
}

/// Size of the timestamp at the end of a versioned key.
const SUFFIX_BYTES: usize = 8;

fn without_timestamp(key: &[u8]) -> &[u8] {
    &key[..key.len().saturating_sub(SUFFIX_BYTES)]
}

fn has_timestamp(key: &[u8]) -> bool {
    SUFFIX_BYTES <= key.len()
}

impl Shared {
    pub(super) fn new(config: RocksConfig) -> Self {
        // Few cache shards, because one thread does most reads. Each shard must hold large blocks: the filter block of a
        // table with a million rows takes more than a megabyte.
        let mut lru = LruCacheOptions::default();
        lru.set_capacity(config.block_cache_bytes);
        lru.set_num_shard_bits(CACHE_SHARD_BITS);
        let cache = Cache::new_lru_cache_opts(&lru);
        let memtables = Arc::new(Memtables::new(config.write_buffer_bytes, &cache));
        let environment = super::environment::environment(config.keys.clone());
        let database = Self::database_options(&config, &environment, &memtables);
        let open_files = OpenFiles::new(Arc::clone(&config.descriptors));
        Self { environment, config, cache, database, memtables, open_files }
    }

    /// Returns the keys of the files, if these are encrypted.
    pub(super) fn keys(&self) -> Option<&DataKeys> {
        self.config.keys.as_deref()
    }

    pub(super) fn is_encrypted(&self) -> bool {
        self.config.keys.is_some()
    }

    /// Returns the options of a database.
    pub(super) fn database(&self) -> Options {
        let mut options = self.database.clone();
        options.set_max_open_files(self.open_files.files_max() as i32);
        options
    }

    fn database_options(config: &RocksConfig, environment: &Env, memtables: &Memtables) -> Options {
        let mut options = options_in(environment);
        options.create_if_missing(true);
        options.create_missing_column_families(true);
        options.set_atomic_flush(true);
        options.set_write_buffer_manager(&memtables.manager);
        // The end of a read must not free memtables or remove files on the node's thread.
        options.set_avoid_unnecessary_blocking_io(true);
        // Writes to the same store rarely overlap, so concurrent memtable writes would only add synchronisation.
        options.set_allow_concurrent_memtable_write(false);
        options.set_max_background_jobs(config.background_jobs);
        options.set_bytes_per_sync(1 << 20);
        // A fixed rate. An auto-tuned one falls to a twentieth in an idle store and needs minutes to rise again. Flushes
        // then lag behind a load, and RocksDB stops the writes.
        options.set_ratelimiter(256 << 20, 100_000, 10);
        options.set_paranoid_checks(true);
        // Each shard of the cache of open files holds at least one.
        options.set_table_cache_num_shard_bits(1);
        options.set_max_log_file_size(4 << 20);
        options.set_keep_log_file_num(2);
        // With RocksDB's 4 MiB, the manifest would be nearly all of an empty store.
        options.set_manifest_preallocation_size(64 << 10);
        options.set_stats_dump_period_sec(config.statistics_every_s.unwrap_or(0));
        if config.statistics_every_s.is_some() {
            options.enable_statistics();
        }
        options.set_skip_stats_update_on_db_open(true);
        options
    }

    /// Returns the options of a table file with versions that is written outside of its store.
    pub(super) fn table_file(&self) -> Options {
        let mut options = self.family(Family::Data);
        options.set_env(&self.environment);
        options
    }

    /// Returns the options of a column family.
    pub(super) fn family(&self, family: Family) -> Options {
        let versioned = matches!(family, Family::Data | Family::Index);
        let mut table = BlockBasedOptions::default();
        table.set_block_cache(&self.cache);
        table.set_block_size(8 << 10);
        table.set_format_version(6); // the first with a checksum of the footer
        table.set_cache_index_and_filter_blocks(true);
        table.set_pin_l0_filter_and_index_blocks_in_cache(true);
        table.set_bloom_filter(10.0, false);
        // A point read has the key, but not the timestamp of the version it will find.
        table.set_whole_key_filtering(!versioned);
        let mut options = Options::default();
        options.set_block_based_table_factory(&table);
        options.set_compression_type(if self.config.compression {
            DBCompressionType::Lz4
        } else {
            DBCompressionType::None
        });
        if self.config.universal_compaction {
            options.set_compaction_style(rocksdb::DBCompactionStyle::Universal);
        }
        options.set_write_buffer_size(MEMTABLE_BYTES);
        options.set_arena_block_size(MEMTABLE_BLOCK_BYTES);
        options.set_max_write_buffer_number(self.config.write_buffers_max);
        options.set_level_compaction_dynamic_level_bytes(true);
        // Allow many files before writes are slowed down. Slow writes delay reads and commits.
        options.set_level_zero_slowdown_writes_trigger(40);
        options.set_level_zero_stop_writes_trigger(80);
        if versioned {
            super::cursor::record_newest(&mut options);
            // Compact files that consist of deletions of old row versions.
            options.add_compact_on_deletion_collector_factory(1_000, 500, 0.3);
            options.set_prefix_extractor(SliceTransform::create(
                "shardforge.key",
                without_timestamp,
                Some(has_timestamp),
            ));
            let ratio = self.memtables.next_filter_bytes() as f64 / MEMTABLE_BYTES as f64;
            options.set_memtable_prefix_bloom_ratio(ratio.min(0.05));
        }
        options
    }
}

/// The default options of a database.
pub(super) fn options_in(environment: &Env) -> Options {
    let mut options = Options::default();
    options.set_env(environment);
    options
}

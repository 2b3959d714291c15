//! The memory that a node may use, and the memory that it uses.
//!
//! # Source
//!
//! The files are described in Linux's `proc(5)`, `cgroup-v1/memory.rst` and `cgroup-v2.rst`.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use std::{fs, io, thread};

use prometheus_client::metrics::gauge::Gauge;
use shardforge_core::base::heap::{FreeMemory, RoleLedger};
use shardforge_core::base::limit;

/// The size of a machine whose files cannot be read.
const UNKNOWN_BYTES: usize = 4 << 30;
/// The next measurement comes before statements can take the free memory at this rate.
const GROWTH_BYTES_PER_MS: usize = 4 << 20;
const PAUSE_MS_MIN: usize = 10;
const PAUSE_MS_MAX: usize = 1_000;

/// Returns the memory of the machine, or the lowest limit of the process's cgroup and its parents if that is less.
pub fn available_bytes() -> usize {
    available_in(&|path| fs::read_to_string(path).ok())
}

/// Returns the free memory below which a node with this limit is short of memory.
pub fn margin_bytes(limit_bytes: usize) -> usize {
    (limit_bytes / 8).min(1 << 30)
}

type ReadFile<'a> = &'a dyn Fn(&Path) -> Option<String>;

fn available_in(read: ReadFile<'_>) -> usize {
    let text = |path: &str| read(Path::new(path)).unwrap_or_default();
    let groups = text("/proc/self/cgroup");
    let mounts = text("/proc/self/mountinfo");
    let limits = mounts.lines().filter_map(|mount| cgroup_limit(mount, &groups, read));
    limits.fold(field_bytes(&text("/proc/meminfo"), "MemTotal:").unwrap_or(UNKNOWN_BYTES), Ord::min)
}

/// Returns the lowest limit in the hierarchy of a line of `mountinfo`. Returns `None` if it has none, or is another file system.
fn cgroup_limit(mount: &str, groups: &str, read: ReadFile<'_>) -> Option<usize> {
    let has = |list: &str, wanted: &str| list.split(',').any(|item| item == wanted);
    let (place, system) = mount.split_once(" - ")?;
    let (controller, files): (_, &[_]) = match system.split(' ').collect::<Vec<_>>()[..] {
        ["cgroup2", ..] => ("", &["memory.max", "memory.high"]),
        ["cgroup", _, options] if has(options, "memory") => ("memory", &["memory.limit_in_bytes"]),
        _ => return None, // another file system or controller
    };
    let group = groups.lines().find_map(|line| {
        let (controllers, group) = line.split_once(':')?.1.split_once(':')?;
        has(controllers, controller).then_some(Path::new(group))
    })?;

    // A container mounts only its own part of the hierarchy.
    let mut fields = place.split(' ').skip(3);
    let group = group.strip_prefix(fields.next()?).unwrap_or(Path::new(""));
    let folder = Path::new(fields.next()?);
    let paths = group.ancestors().flat_map(|group| files.iter().map(move |file| group.join(file)));
    // The text `max` is no limit.
    paths.filter_map(|path| read(&folder.join(path))?.trim().parse().ok()).min()
}

/// Returns the size in a line such as `MemTotal: 1024 kB`.
fn field_bytes(text: &str, name: &str) -> Option<usize> {
    let value = text.lines().find_map(|line| line.strip_prefix(name))?;
    value.trim().strip_suffix(" kB")?.parse::<usize>().ok()?.checked_mul(1 << 10)
}

/// The limit of a node's memory, and the last measurement of its use. The default has no limit.
#[derive(Debug)]
pub struct MemoryUse {
    limit_bytes: usize,
    used_bytes: AtomicUsize,
    pub(crate) roles: RoleLedger,
}

impl Default for MemoryUse {
    fn default() -> Self {
        Self {
            limit_bytes: usize::MAX,
            used_bytes: AtomicUsize::new(0),
            roles: RoleLedger::default(),
        }
    }
}

impl MemoryUse {
    /// Starts a thread that measures the use until the process ends. Near the limit it first calls `release`.
    ///
    /// # Errors
    ///
    /// If the thread cannot be created.
    pub fn watch(limit_bytes: usize, shown: Gauge, release: fn()) -> io::Result<Arc<Self>> {
        let memory = Arc::new(Self { limit_bytes, ..Self::default() });
        let watched = Arc::clone(&memory);
        let watch = move || {
            loop {
                let mut used_bytes = resident_bytes();
                if watched.free_at(used_bytes).is_short() {
                    release();
                    used_bytes = resident_bytes();
                }
                watched.used_bytes.store(used_bytes, Ordering::Relaxed);
                shown.set(used_bytes as i64);
                let pause_ms = limit_bytes.saturating_sub(used_bytes) / GROWTH_BYTES_PER_MS;
                let pause_ms = pause_ms.clamp(PAUSE_MS_MIN, PAUSE_MS_MAX);
                thread::sleep(Duration::from_millis(pause_ms as u64));
            }
        };
        thread::Builder::new().name("memory".into()).spawn(watch).map(|_| memory)
    }

    /// Returns the free memory at the last measurement.
    pub fn free(&self) -> FreeMemory {
        self.free_at(self.used_bytes.load(Ordering::Relaxed))
    }

    /// Returns the memory that all sessions of one role may keep between their statements.
    pub fn kept_bytes_max(&self) -> usize {
        self.limit_bytes / limit::KEPT_MEMORY_PARTS
    }

    fn free_at(&self, used_bytes: usize) -> FreeMemory {
        let bytes = self.limit_bytes.saturating_sub(used_bytes);
        FreeMemory { bytes, margin_bytes: margin_bytes(self.limit_bytes) }
    }
}

/// Returns the memory of the process without the pages of files, which the system can take back. Returns 0 if it is unknown.
fn resident_bytes() -> usize {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    field_bytes(&status, "RssAnon:").unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    const V1: &str = "9 8 0:7 / /cg/memory rw shared:4 - cgroup cgroup rw,memory";
    const V1_CONTAINER: &str = "9 8 0:7 /a/b /cg/memory ro - cgroup cgroup rw,memory";
    const V2: &str = "1 0 8:1 / / rw - ext4 /dev/vda rw\n9 8 0:7 / /cg rw - cgroup2 cgroup2 rw";

    #[test]
    fn the_lowest_limit_of_the_machine_the_cgroup_and_its_parents_counts() {
        for (mounts, file, limit, expected) in [
            (V1, "/cg/memory/a/b/memory.limit_in_bytes", "500\n", 500),
            (V1, "/cg/memory/a/memory.limit_in_bytes", "500\n", 500),
            (V1, "/cg/memory/a/b/memory.limit_in_bytes", "9223372036854771712\n", 1_024),
            (V1, "/cg/memory/c/memory.limit_in_bytes", "500\n", 1_024),
            (V1_CONTAINER, "/cg/memory/memory.limit_in_bytes", "500\n", 500),
            (V2, "/cg/c/d/memory.max", "500\n", 500),
            (V2, "/cg/c/memory.high", "500\n", 500),
            (V2, "/cg/memory.max", "500\n", 500),
            (V2, "/cg/c/d/memory.max", "max\n", 1_024),
        ] {
            let files = [
                ("/proc/meminfo", "MemTotal:   1 kB\nMemFree:   0 kB\n"),
                ("/proc/self/cgroup", "5:cpu,cpuacct:/e\n4:memory:/a/b\n0::/c/d\n"),
                ("/proc/self/mountinfo", mounts),
                (file, limit),
            ];
            let read = |path: &Path| {
                files.iter().find(|(name, _)| path == *name).map(|(_, text)| (*text).to_owned())
            };
            assert_eq!(available_in(&read), expected, "{file}");
        }
    }
}

//! Measures the free space of the data directory, and keeps a reserve.
//!
//! The reserve is a file without content. It is removed when the disk is nearly full, so that the log, deletions and
//! compactions can continue. Its bytes never count as available.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io, thread};

use shardforge_core::recovery::health::{DiskSpace, RESUME_BYTES};

/// The usual size of the reserve. It takes at most a quarter of the disk.
pub const RESERVE_BYTES: u64 = 4 * RESUME_BYTES;
const MEASURE_EVERY: Duration = Duration::from_millis(100);

fn measure(directory: &Path, reserve_bytes: u64) -> io::Result<DiskSpace> {
    let system = rustix::fs::statvfs(directory)?;
    let path = directory.join("system/reserve");
    let free = system.f_bavail.saturating_mul(system.f_frsize);
    let total = system
        .f_blocks
        .saturating_sub(system.f_bfree)
        .saturating_mul(system.f_frsize)
        .saturating_add(free);
    let wanted = reserve_bytes.min(total / 4);
    let held = fs::metadata(&path).ok().map(|file| file.len());
    if held.is_some() && free < RESUME_BYTES {
        fs::remove_file(&path)?;
        tracing::warn!("the disk is nearly full: the reserve was released");
    } else if held.is_none() && wanted + 2 * RESUME_BYTES <= free {
        rustix::fs::fallocate(
            File::create(&path)?,
            rustix::fs::FallocateFlags::empty(),
            0,
            wanted,
        )?;
        tracing::info!("system/reserve holds {} MiB for the case of a full disk", wanted >> 20);
    }
    Ok(DiskSpace {
        total,
        available: free.saturating_add(held.unwrap_or(0)).saturating_sub(wanted),
    })
}

/// Reports the space now, and then from a thread whenever it has changed by a MiB. The thread ends with the
/// process.
pub fn watch_space(
    directory: PathBuf,
    reserve_bytes: u64,
    report: impl Fn(DiskSpace) + Send + 'static,
) -> io::Result<()> {
    let mut last = Ok(u64::MAX);
    let mut look = move || {
        let measured = measure(&directory, reserve_bytes);
        let now = measured.as_ref().map(|space| space.available >> 20).map_err(io::Error::kind);
        if std::mem::replace(&mut last, now) != now {
            match measured {
                Ok(space) => report(space),
                Err(error) => tracing::warn!(%error, "cannot measure or reserve disk space"),
            }
        }
    };
    look();
    thread::Builder::new()
        .name("space".into())
        .spawn(move || {
            loop {
                thread::sleep(MEASURE_EVERY);
                look();
            }
        })
        .map(drop)
}

//! Processor time of servers and of the machine, from `/proc`.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::time::Duration;

/// Clock ticks per second in `/proc`. The value is the same on all common Linux systems.
const TICKS_PER_SECOND: u64 = 100;

/// Returns the processes that listen on a TCP port, as far as this user may see them. A child that has inherited the socket does not count.
pub fn listeners(port: u16) -> Vec<u32> {
    let mut sockets = BTreeSet::new();
    for table in ["/proc/net/tcp", "/proc/net/tcp6"] {
        let text = fs::read_to_string(table).unwrap_or_default();
        for line in text.lines().skip(1) {
            let words: Vec<&str> = line.split_whitespace().collect();
            let local = words.get(1).and_then(|address| address.rsplit_once(':'));
            let here = local.is_some_and(|(_, hex)| u16::from_str_radix(hex, 16) == Ok(port));
            if here
                && words.get(3) == Some(&"0A")
                && let Some(inode) = words.get(9)
            {
                sockets.insert(format!("socket:[{inode}]"));
            }
        }
    }
    let holders = Vec::from_iter(processes().into_iter().filter(|pid| holds(*pid, &sockets)));
    let is_root = |pid: &u32| stat_of(*pid).is_some_and(|(parent, _)| !holders.contains(&parent));
    holders.iter().copied().filter(is_root).collect()
}

fn holds(pid: u32, sockets: &BTreeSet<String>) -> bool {
    let Ok(entries) = fs::read_dir(format!("/proc/{pid}/fd")) else { return false };
    entries.flatten().any(|entry| {
        let link = fs::read_link(entry.path());
        link.is_ok_and(|link| link.to_str().is_some_and(|link| sockets.contains(link)))
    })
}

fn processes() -> Vec<u32> {
    let Ok(entries) = fs::read_dir("/proc") else { return Vec::new() };
    let name = |entry: fs::DirEntry| entry.file_name().to_str()?.parse().ok();
    entries.flatten().filter_map(name).collect()
}

/// Returns the processor time of these processes and their descendants, including those that have ended.
pub fn used(roots: &[u32]) -> Duration {
    let stats: BTreeMap<u32, (u32, u64)> =
        processes().into_iter().filter_map(|pid| Some((pid, stat_of(pid)?))).collect();
    let ours = |mut pid: u32| {
        for _ in 0..8 {
            if roots.contains(&pid) {
                return true;
            }
            match stats.get(&pid) {
                Some((parent, _)) => pid = *parent,
                None => return false,
            }
        }
        false
    };
    let ticks: u64 = stats.iter().filter(|(pid, _)| ours(**pid)).map(|(_, (_, ticks))| ticks).sum();
    Duration::from_millis(ticks * 1_000 / TICKS_PER_SECOND)
}

/// Returns the parent and the ticks of a process, unless it has ended.
fn stat_of(pid: u32) -> Option<(u32, u64)> {
    parse(&fs::read_to_string(format!("/proc/{pid}/stat")).ok()?)
}

/// Returns the parent and the ticks (user, system, and those of ended children) from a line of `stat`.
fn parse(stat: &str) -> Option<(u32, u64)> {
    // The process name may contain spaces and parentheses.
    let (_, rest) = stat.rsplit_once(") ")?;
    let words: Vec<&str> = rest.split_whitespace().collect();
    let ticks = (11..15).map(|at| words.get(at)?.parse::<u64>().ok()).sum::<Option<u64>>()?;
    Some((words.get(1)?.parse().ok()?, ticks))
}

/// Returns the ticks of all processors since boot: user, nice, system, idle, waiting for I/O, interrupts (two
/// kinds), stolen.
pub fn machine() -> Vec<u64> {
    let text = fs::read_to_string("/proc/stat").unwrap_or_default();
    let line = text.lines().next().unwrap_or_default();
    line.split_whitespace().skip(1).take(8).filter_map(|word| word.parse().ok()).collect()
}

/// Returns the percentage of the ticks since `before` that belong to these columns.
fn percent_since(before: &[u64], columns: std::ops::Range<usize>) -> u64 {
    let now = machine();
    let spent: Vec<u64> = now.iter().zip(before).map(|(b, a)| b.saturating_sub(*a)).collect();
    100 * spent[columns.start.min(spent.len())..columns.end.min(spent.len())].iter().sum::<u64>()
        / spent.iter().sum::<u64>().max(1)
}

/// Returns the percentage of processor time since `before` that the host gave to other virtual machines.
pub fn stolen_percent(before: &[u64]) -> u64 {
    percent_since(before, 7..8)
}

/// Measures for 0.4 seconds which percentage of all processors is busy.
pub fn busy_percent() -> u64 {
    let before = machine();
    std::thread::sleep(Duration::from_millis(400));
    100 - percent_since(&before, 3..5)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_with_spaces_does_not_confuse() {
        let line = "7 (a b) c) S 3 7 7 0 -1 4 1 2 3 4 10 20 30 40 20 0 1 0 5 6 7";
        assert_eq!(parse(line), Some((3, 100)));
    }

    #[test]
    fn a_child_with_the_socket_is_no_listener() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let socket = std::os::fd::OwnedFd::from(listener.try_clone().unwrap());
        let mut child =
            std::process::Command::new("sleep").arg("60").stdin(socket).spawn().unwrap();
        let found = listeners(port);
        child.kill().unwrap();
        child.wait().unwrap();
        assert_eq!(found, [std::process::id()]);
    }
}

//! Derives a node's part in its cluster from the flags and from `cluster.cluster_members`.

use crate::number;
use shardforge_io_real::config::Settings;
use shardforge_io_real::disk::DataDirectory;

const PEER_PORT: &str = "7432";

fn parts(address: &str) -> (&str, &str) {
    address.rsplit_once(':').unwrap_or((address, ""))
}

/// Completes the number and the peer addresses of a node. Afterwards only a single node has no members.
pub(crate) fn resolve(settings: &mut Settings, is_single: bool) -> Result<(), &'static str> {
    if is_single || (settings.join.is_empty() && settings.is_named) {
        settings.join.clear();
        settings.node = settings.node.or_else(|| DataDirectory::owner(&settings.data)).or(Some(1));
        return Ok(());
    } else if settings.join.is_empty() {
        return Err("start requires --single-node or --join");
    }
    settings.node = settings.node.or_else(|| number::known(settings));
    if !settings.peer_addr_explicit {
        settings.peer_addr = Some(format!("127.0.0.1:{PEER_PORT}"));
        if settings.join.iter().all(|member| parts(member).1 == parts(&settings.sql_addr).1) {
            use_hosts(settings)?;
        }
    }
    let is_initial = settings
        .peer_addr
        .as_ref()
        .is_some_and(|peer_address| settings.join.contains(peer_address));
    if settings.node.is_none() && is_initial {
        Err("the first nodes of a cluster require --node-id")
    } else {
        Ok(())
    }
}

/// Members with the SQL port stand for their hosts. Node N is the N-th one, and a later node has its advertised host.
fn use_hosts(settings: &mut Settings) -> Result<(), &'static str> {
    let for_peers = |address: &String| format!("{}:{PEER_PORT}", parts(address).0);
    let listed = settings.node.and_then(|node| settings.join.get(node as usize - 1));
    let own_address = listed
        .or(settings.advertise_addr.as_ref())
        .ok_or("a node that is not among the members needs cluster.advertise_address")?;
    (settings.peer_addr, settings.peer_bind) =
        (Some(for_peers(own_address)), Some(for_peers(&settings.sql_addr)));
    settings.join = settings.join.iter().map(for_peers).collect();
    Ok(())
}

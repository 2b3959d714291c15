//! The number of a node that is started with `--join` and without `--node-id`.

use std::time::Duration;

use shardforge_client::ClientError;
use shardforge_core::base::id::MACHINES;
use shardforge_core::node::admin::ReserveNumber;

use crate::exit::{Exit, fail};
use crate::explain::{Callee, Port, unreachable};
use crate::operator::block_on;
use shardforge_io_real::config::Settings;
use shardforge_io_real::disk::DataDirectory;
use shardforge_io_real::peer::admin::operator;
use shardforge_io_real::security::certificates::OPERATOR;
use shardforge_io_real::security::tls::{Tls, TlsFiles};
use shardforge_io_real::tcp::Tcp;

/// How long to look for a member that answers.
const PATIENCE: Duration = Duration::from_secs(30);
const CALL_TIMEOUT: Duration = Duration::from_secs(12);

/// Returns this node's number: that of its data directory, or else that of the only `node-N.key` among its certificates.
/// A folder with `ca.key` issues certificates, so a key in it may be another node's.
pub(crate) fn known(settings: &Settings) -> Option<u32> {
    DataDirectory::owner(&settings.data).or_else(|| {
        let folder = settings.security.certificate_directory.as_ref();
        let folder = folder.filter(|folder| !folder.join("ca.key").exists())?;
        let mut numbers = std::fs::read_dir(folder).ok()?.filter_map(|entry| {
            let name = entry.ok()?.file_name().into_string().ok()?;
            name.strip_prefix("node-")?.strip_suffix(".key")?.parse().ok()
        });
        numbers.next().filter(|number| (1..MACHINES).contains(number) && numbers.next().is_none())
    })
}

/// Gets an unused number from the cluster. With TLS this needs the operator's certificate.
pub(crate) fn reserve(settings: &Settings) -> Result<u32, Exit> {
    let refuse = |exit, why: &dyn std::fmt::Display| {
        fail(exit, format!("cannot get a number for this node: {why}"))
    };

    // With TLS, load the operator's certificate.
    let certs = settings.security.certificate_directory.clone();
    if settings.security.tls_enabled && certs.is_none() {
        return Err(refuse(
            Exit::Usage,
            &"--join needs the cluster's certificates: use --certs DIR",
        ));
    }
    let certs = certs.filter(|_| settings.security.tls_enabled);
    let network =
        certs.map(|folder| Tls::load(TlsFiles::of(&folder, OPERATOR))).transpose().map(Tcp);
    let network =
        network.map_err(|error| refuse(Exit::Usage, &format!("{error}; use --node-id")))?;
    let mut is_reported = false;
    let members = settings.join.join(",");
    let has_tls = network.0.is_some();
    let for_join = |sentence: String| sentence.replace("--peer-addr", "--join");
    // A number whose answer is lost only stays unused.
    let attempt = |_: Duration, last: Option<&ClientError>| {
        if let Some(why) = last.filter(|_| !is_reported).map(ToString::to_string) {
            let why = for_join(unreachable(Port::Peer, &members, has_tls, &why));
            eprintln!("shardforge: waiting for a peer address of --join: {why}");
            is_reported = true;
        }
        (ReserveNumber, CALL_TIMEOUT)
    };

    // Ask the members until one answers.
    let client = operator(network, &settings.join);
    match block_on(client.call_with_retry(PATIENCE, attempt, |never| match never {}))? {
        Ok(number) if number < MACHINES => Ok(number),
        Ok(_) => Err(refuse(Exit::Excluded, &"the highest number is taken; use --node-id")),
        Err(ClientError::Sql(error)) => Err(refuse(Exit::Excluded, &error.message)),
        Err(error) => {
            let callee = Callee::peer(&members, has_tls);
            Err(fail(Exit::Error, for_join(block_on(callee.sentence(&error, None))?)))
        }
    }
}

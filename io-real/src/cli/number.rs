//! The number of a node that is started with `--join` and without `--node-id`.

use std::time::{Duration, Instant};

use shardforge_core::node::admin::ReserveNumber;

use super::exit::{Exit, fail};
use super::operator::{RETRY, block_on};
use super::secure::Certificates;
use crate::config::Settings;
use crate::disk::DataDirectory;
use crate::peer::admin::{AdminError, call};
use crate::security::certificates::OPERATOR;

/// How long to look for a member that answers.
const PATIENCE: Duration = Duration::from_secs(30);
const CALL_TIMEOUT: Duration = Duration::from_secs(12);

/// Returns the number in the data directory, or else that of the only node certificate in a folder without the
/// authority's key.
pub(super) fn known(settings: &Settings) -> Option<u32> {
    DataDirectory::owner(&settings.data).or_else(|| {
        let folder = settings.security.certificate_directory.as_ref();
        let folder = folder.filter(|folder| !folder.join("ca.key").exists())?;
        let mut numbers = std::fs::read_dir(folder).ok()?.filter_map(|entry| {
            let name = entry.ok()?.file_name().into_string().ok()?;
            name.strip_prefix("node-")?.strip_suffix(".key")?.parse().ok()
        });
        numbers.next().filter(|number| (1..1 << 24).contains(number) && numbers.next().is_none())
    })
}

/// Gets an unused number from the cluster. With TLS this needs the operator's certificate.
pub(super) fn reserve(settings: &Settings) -> Result<u32, Exit> {
    let refuse = |exit, why: &dyn std::fmt::Display| {
        fail(exit, format!("cannot get a number for this node: {why}"))
    };
    let certs = settings.security.certificate_directory.clone();
    if settings.security.tls_enabled && certs.is_none() {
        return Err(refuse(
            Exit::Usage,
            &"--join needs the cluster's certificates: use --certs DIR",
        ));
    }
    let certificates = Certificates { certs: certs.filter(|_| settings.security.tls_enabled) };
    let network = certificates.network(OPERATOR);
    let network =
        network.map_err(|error| refuse(Exit::Usage, &format!("{error}; use --node-id")))?;
    let began = Instant::now();
    let reserved =
        block_on(async {
            let (mut addresses, mut is_reported) = (settings.join.iter().cycle(), false);
            loop {
                let address = addresses.next().map_or("", String::as_str);
                match call(network.clone(), address, ReserveNumber, CALL_TIMEOUT, |never| {
                    match never {}
                })
                .await
                {
                    Err(AdminError::Unreachable(why)) if began.elapsed() < PATIENCE => {
                        if !std::mem::replace(&mut is_reported, true) {
                            eprintln!("shardforge: waiting for a peer address of --join: {why}");
                        }
                        tokio::time::sleep(RETRY).await;
                    }
                    other => return other,
                }
            }
        });
    match reserved? {
        Ok(number) if number < 1 << 24 => Ok(number),
        Ok(_) => Err(refuse(Exit::Excluded, &"the highest number is taken; use --node-id")),
        Err(error @ AdminError::Refused(_)) if !error.to_string().contains("h2 protocol") => {
            Err(refuse(Exit::Excluded, &error))
        }
        Err(error) => Err(super::operator::failed(&network, &error)),
    }
}

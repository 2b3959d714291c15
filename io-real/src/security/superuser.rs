//! The file with which the owner of a data directory requests a new password for `postgres`. It needs no port and no certificate.

use std::fs;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use shardforge_core::auth::scram;
use shardforge_core::node::admin::RestoreSuperuser;

use super::audit::AuditLog;
use crate::config::security_directory;
use crate::driver::{NodeHandle, call};

const CHECK_EVERY: Duration = Duration::from_secs(2);

/// Returns the path of the request. It contains the verifier of the password.
pub fn request_file(data: &Path) -> PathBuf {
    security_directory(data).join("restore-superuser")
}

/// Performs each request while the node accepts SQL, and then removes its file. It never ends.
pub(crate) async fn serve_requests(
    node_handle: Rc<dyn NodeHandle>,
    data: PathBuf,
    audit: AuditLog,
) {
    let path = request_file(&data);
    let mut performed = None;
    loop {
        tokio::time::sleep(CHECK_EVERY).await;
        let read = || scram::parse(&fs::read_to_string(&path).ok()?);
        let Some(verifier) = read().filter(|_| *node_handle.serving().borrow()) else { continue };
        if performed.as_ref() != Some(&verifier) {
            audit.note("operator", "", "data directory", "RestoreSuperuser");
            match call(&*node_handle, RestoreSuperuser(verifier.clone()), drop).await {
                Some(Ok(changes)) => {
                    tracing::warn!("superuser restored: {}", changes.join("; "));
                    performed = Some(verifier);
                }
                Some(Err(error)) => {
                    tracing::error!("cannot restore the superuser: {}", error.message)
                }
                None => {} // the node is stopping
            }
        }
        // A request that returns after a crash would replace a later password.
        let sync = |()| fs::File::open(security_directory(&data))?.sync_all();
        if read() == performed
            && let Err(error) = fs::remove_file(&path).and_then(sync)
        {
            tracing::error!("cannot remove {}: {error}", path.display());
        }
    }
}

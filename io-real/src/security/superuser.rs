//! The file with which the owner of a data directory requests a new password for `postgres`. It needs no port and no certificate.

use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;
use std::{fs, io};

use shardforge_core::auth::scram;
use shardforge_core::node::admin::RestoreSuperuser;
use tokio::task::spawn_blocking;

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
    let mut performed = None;
    loop {
        tokio::time::sleep(CHECK_EVERY).await;
        let folder = data.clone();
        let request = spawn_blocking(move || read_request(&folder)).await.ok().flatten();
        let Some(verifier) = request.filter(|_| *node_handle.serving().borrow()) else { continue };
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
        let Some(verifier) = performed.clone() else { continue };
        let folder = data.clone();
        if let Ok(Err(error)) = spawn_blocking(move || remove_request(&folder, &verifier)).await {
            tracing::error!("cannot remove {}: {error}", request_file(&data).display());
        }
    }
}

fn read_request(data: &Path) -> Option<scram::Verifier> {
    scram::parse(&fs::read_to_string(request_file(data)).ok()?)
}

/// Removes the file, unless it contains another request by now.
fn remove_request(data: &Path, performed: &scram::Verifier) -> io::Result<()> {
    if read_request(data).as_ref() != Some(performed) {
        return Ok(());
    }
    fs::remove_file(request_file(data))?;
    // A request that returns after a crash would replace a later password.
    fs::File::open(security_directory(data))?.sync_all()
}

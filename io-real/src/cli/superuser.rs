//! The command `restore-superuser`: lets the role `postgres` log in again.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::{Duration, Instant};

use shardforge_core::auth::scram::{Verifier, to_text};
use shardforge_core::node::admin::RestoreSuperuser;
use shardforge_core::sql::protocol::ScramVerifier;

use super::data::perform;
use super::exit::Exit;
use super::local::RunningNode;
use super::reach::Target;
use crate::config::security_directory;
use crate::disk::{DataDirectory, write_durably};
use crate::front::scram;
use crate::password::{self, NewPassword};
use crate::security::Fallible;
use crate::security::superuser::request_file;

const TIMEOUT: Duration = Duration::from_secs(30);

/// Runs `restore-superuser`.
pub(super) fn restore(target: &Target) -> Exit {
    perform(async {
        match target.directory()? {
            Some(data) => by_directory(&data).await?,
            None => by_certificate(target).await?,
        }
        Ok(Exit::Ok)
    })
}

async fn by_certificate(target: &Target) -> Fallible<()> {
    let (client, callee) = target
        .open_peer()?
        .ok_or("a URL needs a login: use --data DIR, or --peer-addr ADDR and --certs DIR")?;
    let password = password::draw();
    let request = RestoreSuperuser(stored(scram::verifier(&password)));
    match client.call(request, TIMEOUT, |never| match never {}).await {
        Ok(changes) => changes.iter().for_each(|change| eprintln!("shardforge: {change}")),
        Err(error) => {
            return Err(callee.sentence(&error, Some("run the command again")).await.into());
        }
    }
    println!("shardforge restored role=postgres password={password}");
    Ok(())
}

async fn by_directory(data: &Path) -> Fallible<()> {
    // The node could not read the files of another user.
    if DataDirectory::owner(data).is_none()
        || fs::metadata(security_directory(data))?.uid() != rustix::process::geteuid().as_raw()
    {
        return Err(format!("{} is no data directory of this user: check --data, and run the command as the user of the node", data.display()).into());
    }
    DataDirectory::check_format(data)?;
    let password = NewPassword::prepare(&security_directory(data))?;
    let request = request_file(data);
    write_durably(&request, to_text(&stored(password.verifier())).as_bytes())?;
    let file = password.keep()?;
    let deadline = Instant::now() + TIMEOUT;
    while request.exists() {
        if RunningNode::find(data).is_err() {
            println!("shardforge requested role=postgres password_file={}", file.display());
            eprintln!("shardforge: the node restores the role after its next start");
            return Ok(());
        } else if deadline < Instant::now() {
            return Err("the node has not restored the role yet, and goes on trying: it needs a majority; see its log".into());
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    println!("shardforge restored role=postgres password_file={}", file.display());
    Ok(())
}

fn stored(ScramVerifier { salt, iterations, stored_key, server_key }: ScramVerifier) -> Verifier {
    Verifier { salt, iterations, stored_key, server_key }
}

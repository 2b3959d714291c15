//! The command `restore-superuser`: lets the role `postgres` log in again.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::{Duration, Instant};

use shardforge_core::auth::scram::{Verifier, to_text};
use shardforge_core::node::admin::RestoreSuperuser;
use shardforge_core::sql::protocol::ScramVerifier;

use crate::data::perform;
use crate::exit::{Exit, fail};
use crate::local::RunningNode;
use crate::reach::Target;
use crate::start::Failure;
use shardforge_io_real::config::security_directory;
use shardforge_io_real::disk::{DataDirectory, write_durably};
use shardforge_io_real::front::scram;
use shardforge_io_real::password::{self, NewPassword};
use shardforge_io_real::security::Fallible;
use shardforge_io_real::security::superuser::request_file;

const TIMEOUT: Duration = Duration::from_secs(30);

/// Runs `restore-superuser`.
pub(crate) fn restore(target: &Target) -> Exit {
    perform(async {
        match target.directory()? {
            Some(data) => by_directory(&data).await,
            None => by_certificate(target).await.map(|()| Exit::Ok),
        }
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

async fn by_directory(data: &Path) -> Fallible<Exit> {
    // The node could not read the files of another user.
    if DataDirectory::owner(data).is_none()
        || fs::metadata(security_directory(data))?.uid() != rustix::process::geteuid().as_raw()
    {
        return Err(format!("{} is no data directory of this user: check --data, and run the command as the user of the node", data.display()).into());
    }
    if let Err(Failure(exit, sentence)) = DataDirectory::check_format(data).map_err(Failure::from) {
        return Ok(fail(exit, sentence));
    }
    let password = NewPassword::prepare(&security_directory(data))?;
    let request = request_file(data);
    write_durably(&request, to_text(&stored(password.verifier())).as_bytes())?;
    let file = password.keep()?;
    let deadline = Instant::now() + TIMEOUT;
    while request.exists() {
        if RunningNode::find(data).is_err() {
            println!("shardforge requested role=postgres password_file={}", file.display());
            eprintln!("shardforge: the node restores the role after its next start");
            return Ok(Exit::Ok);
        } else if deadline < Instant::now() {
            return Err("the node has not restored the role yet, and goes on trying: it needs a majority; see its log".into());
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    println!("shardforge restored role=postgres password_file={}", file.display());
    Ok(Exit::Ok)
}

fn stored(ScramVerifier { salt, iterations, stored_key, server_key }: ScramVerifier) -> Verifier {
    Verifier { salt, iterations, stored_key, server_key }
}

//! The login of a replication connection. `tokio_postgres` cannot send the parameter `replication`.

use bytes::BytesMut;
use postgres_protocol::authentication::md5_hash;
use postgres_protocol::authentication::sasl::{ChannelBinding, SCRAM_SHA_256, ScramSha256};
use postgres_protocol::message::frontend;
use shardforge_client::Socket;
use shardforge_core::base::conninfo::ConnectionInfo;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::dial::first_host;
use crate::security::Fallible;

const MESSAGE_BYTES_MAX: usize = 1 << 20;

/// Reads one small message, and no byte after it. Returns its type and its body. Fails for an ErrorResponse.
pub(crate) async fn read_message(stream: &mut dyn Socket) -> Fallible<(u8, Vec<u8>)> {
    let (kind, length) = (stream.read_u8().await?, stream.read_u32().await? as usize);
    let mut body = vec![
        0;
        length
            .checked_sub(4)
            .filter(|own| *own < MESSAGE_BYTES_MAX)
            .ok_or("the server has sent an invalid message")?
    ];
    stream.read_exact(&mut body).await?;
    if kind == b'E' {
        let text = body.split(|own| *own == 0).find_map(|own| own.strip_prefix(b"M"));
        return Err(format!("{:.1000}", String::from_utf8_lossy(text.unwrap_or_default())).into());
    }
    Ok((kind, body))
}

/// Returns a connection after AuthenticationOk.
pub(crate) async fn log_in(info: &ConnectionInfo) -> Fallible<Box<dyn Socket>> {
    first_host(info, async |mut stream| authenticate(info, &mut stream).await.map(|()| stream))
        .await
}

async fn authenticate(info: &ConnectionInfo, stream: &mut dyn Socket) -> Fallible<()> {
    let (user, mut out, mut scram) =
        (info.get("user").unwrap_or("postgres"), BytesMut::new(), None);
    let password = info.get("password").map(str::as_bytes).ok_or("the server needs a password");
    let optional = ["options", "application_name", "replication"]
        .into_iter()
        .filter_map(|key| Some((key, info.get(key)?)));
    frontend::startup_message(
        optional.chain([("user", user), ("database", info.get("dbname").unwrap_or(user))]),
        &mut out,
    )?;
    loop {
        stream.write_all(&out.split()).await?;
        stream.flush().await?;
        let (kind, body) = read_message(stream).await?;
        match (kind, body.strip_prefix(&[0; 3]).unwrap_or_default(), &mut scram) {
            (b'N', ..) => {}
            (b'R', [0], None) => return Ok(()),
            (b'R', [3], None) => frontend::password_message(password?, &mut out)?,
            (b'R', [5, salt @ ..], None) => frontend::password_message(
                md5_hash(user.as_bytes(), password?, salt.try_into()?).as_bytes(),
                &mut out,
            )?,
            (b'R', [10, ..], None) => frontend::sasl_initial_response(
                SCRAM_SHA_256,
                scram.insert(ScramSha256::new(password?, ChannelBinding::unsupported())).message(),
                &mut out,
            )?,
            (b'R', [11, data @ ..], Some(own)) => {
                own.update(data).and_then(|()| frontend::sasl_response(own.message(), &mut out))?
            }
            (b'R', [12, data @ ..], Some(own)) => scram = own.finish(data).map(|()| None)?,
            _ => return Err("the server needs an unsupported kind of login".into()),
        }
    }
}

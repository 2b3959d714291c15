//! The login at another server. `tokio_postgres` cannot send the parameter `replication`.

use bytes::BytesMut;
use postgres_protocol::authentication::md5_hash;
use postgres_protocol::authentication::sasl::{
    ChannelBinding, SCRAM_SHA_256, SCRAM_SHA_256_PLUS, ScramSha256,
};
use postgres_protocol::message::frontend;
use shardforge_client::Socket;
use shardforge_core::base::conninfo::ConnectionInfo;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::dial::first_host;
use crate::security::Fallible;

const MESSAGE_BYTES_MAX: usize = 1 << 20;
/// AuthenticationOk and ReadyForQuery.
pub(super) const READY: &[u8] = b"R\0\0\0\x08\0\0\0\0Z\0\0\0\x05I";

/// Reads one small message, and no byte after it. Returns its type and its body. Fails for an ErrorResponse.
pub async fn read_message(stream: &mut dyn Socket) -> Fallible<(u8, Vec<u8>)> {
    let kind = stream.read_u8().await?;
    let length = stream.read_u32().await? as usize;
    let mut body = vec![
        0;
        length
            .checked_sub(4)
            .filter(|body_length| *body_length < MESSAGE_BYTES_MAX)
            .ok_or("the server has sent an invalid message")?
    ];
    stream.read_exact(&mut body).await?;
    if kind == b'E' {
        let text = body.split(|byte| *byte == 0).find_map(|field| field.strip_prefix(b"M"));
        return Err(format!("{:.1000}", String::from_utf8_lossy(text.unwrap_or_default())).into());
    }
    Ok((kind, body))
}

/// Returns a connection that accepts a command.
pub async fn log_in(info: &ConnectionInfo) -> Fallible<Box<dyn Socket>> {
    first_host(info, async |(mut stream, hash)| {
        authenticate(info, &mut stream, hash).await?;
        check_session(info, &mut stream).await.map(|()| stream)
    })
    .await
}

/// Returns a stream on which a client continues a connection after its own start-up message, which is dropped.
pub fn for_client(mut server: Box<dyn Socket>) -> impl Socket {
    let (theirs, mut local_end) = tokio::io::duplex(MESSAGE_BYTES_MAX);
    tokio::spawn(async move {
        let length = local_end.read_u32().await? as usize;
        local_end.read_exact(&mut vec![0; length - 4]).await?;
        local_end.write_all(READY).await?;
        tokio::io::copy_bidirectional(&mut local_end, &mut server).await
    });
    theirs
}

/// Waits for ReadyForQuery. Fails unless the server matches `target_session_attrs`.
async fn check_session(info: &ConnectionInfo, stream: &mut dyn Socket) -> Fallible<()> {
    let mut is_standby = false;
    let mut is_read_only = false;
    while let (kind, body) = read_message(stream).await?
        && kind != b'Z'
    {
        is_standby |= body == b"in_hot_standby\0on\0";
        is_read_only |= is_standby || body == b"default_transaction_read_only\0on\0";
    }
    match (info.get("target_session_attrs").unwrap_or("any"), is_standby, is_read_only) {
        ("any", ..) | ("primary", false, _) | ("standby", true, _) | ("read-write", _, false) | ("read-only", _, true) => Ok(()),
        _ => Err("the server does not match target_session_attrs, whose values are any, primary, standby, read-write and read-only".into()),
    }
}

async fn authenticate(
    info: &ConnectionInfo,
    stream: &mut dyn Socket,
    hash: Option<Vec<u8>>,
) -> Fallible<()> {
    let (mut hash, mut needs_binding) = match info.get("channel_binding").unwrap_or("prefer") {
        "disable" => (None, false),
        "prefer" => (hash, false),
        "require" => (hash, true),
        _ => return Err("channel_binding is invalid".into()),
    };

    // Begin with the start-up message. A missing password is an error only if the server requests one.
    let user = info.get("user").unwrap_or("postgres");
    let mut out = BytesMut::new();
    let mut scram = None;
    let password = info.get("password").map(str::as_bytes).ok_or("the server needs a password");
    let optional = ["options", "application_name", "replication"]
        .into_iter()
        .filter_map(|key| Some((key, info.get(key)?)));
    frontend::startup_message(
        optional.chain([("user", user), ("database", info.get("dbname").unwrap_or(user))]),
        &mut out,
    )?;

    // Answer each authentication request. Its code is 0 for success, 3 for a plain password, 5 for MD5,
    // and 10 to 12 for the steps of SCRAM.
    loop {
        stream.write_all(&out.split()).await?;
        stream.flush().await?;
        let (kind, body) = read_message(stream).await?;
        match (kind, body.strip_prefix(&[0; 3]).unwrap_or_default(), &mut scram) {
            (b'N', ..) => {}
            (b'R', [10, offers @ ..], None)
                if hash.is_some()
                    && offers
                        .split(|byte| *byte == 0)
                        .any(|mechanism| mechanism == SCRAM_SHA_256_PLUS.as_bytes()) =>
            {
                let binding = ChannelBinding::tls_server_end_point(hash.take().unwrap_or_default());
                frontend::sasl_initial_response(
                    SCRAM_SHA_256_PLUS,
                    scram.insert(ScramSha256::new(password?, binding)).message(),
                    &mut out,
                )?;
                needs_binding = false;
            }
            _ if needs_binding => return Err("the server does not offer channel binding".into()),
            (b'R', [0], None) => return Ok(()),
            (b'R', [3], None) => frontend::password_message(password?, &mut out)?,
            (b'R', [5, salt @ ..], None) => frontend::password_message(
                md5_hash(user.as_bytes(), password?, salt.try_into()?).as_bytes(),
                &mut out,
            )?,
            (b'R', [10, ..], None) => {
                let binding = hash
                    .take()
                    .map_or_else(ChannelBinding::unsupported, |_| ChannelBinding::unrequested());
                frontend::sasl_initial_response(
                    SCRAM_SHA_256,
                    scram.insert(ScramSha256::new(password?, binding)).message(),
                    &mut out,
                )?;
            }
            (b'R', [11, data @ ..], Some(exchange)) => exchange
                .update(data)
                .and_then(|()| frontend::sasl_response(exchange.message(), &mut out))?,
            (b'R', [12, data @ ..], Some(exchange)) => {
                scram = exchange.finish(data).map(|()| None)?
            }
            _ => return Err("the server needs an unsupported kind of login".into()),
        }
    }
}

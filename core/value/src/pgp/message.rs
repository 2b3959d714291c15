//! Encrypts and decrypts messages. A message is a packet for its key and a packet with its data.

use miniz_oxide::{deflate, inflate};
use sha1::{Digest, Sha1};
use shardforge_base::error::SqlError;
use shardforge_base::limit;
use shardforge_base::rng::SecretRng;

use super::cipher::{PgpCipher, random};
use super::key::{PgpKey, verified};
use super::options::PgpOptions;
use super::packet::{PacketInput, corrupt, failure, packet, packets, tag};
use crate::types::bounds::check_size;

/// The header of the digest at the end of protected data.
const DIGEST_HEADER: &[u8] = &[0xd3, 20];

/// What protects a message.
pub(crate) enum PgpSecret<'a> {
    Password(&'a [u8]),
    /// A key with its password.
    Key(&'a [u8], Option<&'a [u8]>),
}

/// Returns the cipher of a new message, and the packet for its key.
fn session(
    secret: PgpSecret<'_>,
    options: &PgpOptions,
    rng: &mut SecretRng,
) -> Result<(Vec<u8>, PgpCipher), SqlError> {
    let data_cipher = PgpCipher::new(options.cipher, |len| random(len, rng))?;
    let password = match secret {
        PgpSecret::Key(key, _) => {
            return Ok((PgpKey::read(key)?.seal(&data_cipher, rng)?, data_cipher));
        }
        PgpSecret::Password(password) => password,
    };
    let code = options.key_cipher.filter(|_| options.has_session_key).unwrap_or(data_cipher.code);
    let mut body = vec![4, code, options.key_mode, options.key_digest];
    body.extend(random(if options.key_mode == 0 { 0 } else { 8 }, rng));
    if options.key_mode == 3 {
        // By default, between 65,536 and 253,952 bytes are hashed.
        body.push(options.key_count.unwrap_or(96 + (rng.next_u64() % 32) as u8));
    }
    let derived = PgpCipher::derived(&mut PacketInput(&body[1..]), password)?;
    if options.has_session_key {
        body.extend(derived.convert(&[], &data_cipher.to_bytes(), true)?);
    }
    Ok((
        packet(tag::PASSWORD_SESSION, &[&body]),
        if options.has_session_key { data_cipher } else { derived },
    ))
}

pub(crate) fn encrypt(
    data: &[u8],
    secret: PgpSecret<'_>,
    options: &PgpOptions,
    rng: &mut SecretRng,
) -> Result<Vec<u8>, SqlError> {
    let (first, cipher) = session(secret, options, rng)?;
    let text_kind = if options.is_unicode { b'u' } else { b't' };
    // The data has no file name and no time.
    let mut inner =
        packet(tag::LITERAL, &[&[if options.is_text { text_kind } else { b'b' }], &[0; 5], data]);
    if let (code @ 1.., level @ 1..) = (options.compression, options.level) {
        let compress =
            if code == 1 { deflate::compress_to_vec } else { deflate::compress_to_vec_zlib };
        inner = packet(tag::COMPRESSED, &[&[code], &compress(&inner, level)]);
    }
    let mut prefix = random(cipher.block_len, rng);
    prefix.extend_from_within(cipher.block_len - 2..);
    let second = if options.is_unprotected {
        let head = cipher.convert(&[], &prefix, true)?;
        packet(tag::ENCRYPTED, &[&head, &cipher.convert(&head[2..], &inner, true)?])
    } else {
        let mut plain = [&prefix[..], &inner, DIGEST_HEADER].concat();
        plain.extend(Sha1::digest(&plain));
        packet(tag::PROTECTED, &[&[1], &cipher.convert(&[], &plain, true)?])
    };
    Ok([first, second].concat())
}

pub(crate) fn decrypt(
    message: &[u8],
    secret: PgpSecret<'_>,
    is_text: bool,
) -> Result<Vec<u8>, SqlError> {
    // The first packet provides the key of the message, by a secret key or a password.
    let [first, second] = <[_; 2]>::try_from(packets(message)?).map_err(|_| corrupt())?;
    let cipher = match (first.0, &first.1[..], secret) {
        (tag::KEY_SESSION, body, PgpSecret::Key(key, password)) => {
            PgpKey::read(key)?.open(body, password)?
        }
        (tag::PASSWORD_SESSION, [4, rest @ ..], PgpSecret::Password(password)) => {
            let mut input = PacketInput(rest);
            match PgpCipher::derived(&mut input, password)? {
                derived if input.0.is_empty() => derived,
                derived => PgpCipher::from_bytes(&derived.convert(&[], input.0, false)?)?,
            }
        }
        _ => return Err(corrupt()),
    };

    // Decrypt the second packet. A protected one ends with a digest, which must match.
    let len = cipher.block_len + 2;
    let plain = match (second.0, &second.1[..]) {
        (tag::PROTECTED, [1, body @ ..]) => {
            let all = cipher.convert(&[], body, false)?;
            verified(&all, true)
                .and_then(|content_with_header| content_with_header.strip_suffix(DIGEST_HEADER))
                .ok_or_else(corrupt)?
                .to_vec()
        }
        (tag::ENCRYPTED, body) if let Some((head, rest)) = body.split_at_checked(len) => {
            [cipher.convert(&[], head, false)?, cipher.convert(&head[2..], rest, false)?].concat()
        }
        _ => return Err(corrupt()),
    };

    // The random prefix repeats its last two bytes. A difference indicates a wrong key or damaged data.
    let (prefix, inner) = plain.split_at_checked(len).ok_or_else(corrupt)?;
    let data = content(inner, is_text, true);
    if prefix[len - 4..len - 2] == prefix[len - 2..] { data } else { Err(corrupt()) }
}

/// Returns the data in a decrypted packet. Only the outer one can be compressed.
fn content(bytes: &[u8], is_text: bool, is_outer: bool) -> Result<Vec<u8>, SqlError> {
    let [(kind, body)] = <[_; 1]>::try_from(packets(bytes)?).map_err(|_| corrupt())?;
    let most = limit::ROW_BYTES_MAX + 1;
    let inflated = match (kind, &body[..]) {
        (tag::LITERAL, [b'b', ..]) if is_text => return Err(failure("Not text data")),
        (tag::LITERAL, [_, name_len, rest @ ..]) => {
            return Ok(rest.get(usize::from(*name_len) + 4..).ok_or_else(corrupt)?.to_vec());
        }
        _ if kind != tag::COMPRESSED || !is_outer => return Err(corrupt()),
        (_, [0, rest @ ..]) => Ok(rest.to_vec()),
        (_, [1, rest @ ..]) => inflate::decompress_to_vec_with_limit(rest, most),
        (_, [2, rest @ ..]) => inflate::decompress_to_vec_zlib_with_limit(rest, most),
        _ => return Err(failure("Unsupported compression algorithm")),
    };
    match inflated {
        Ok(inner) => content(&inner, is_text, false),
        Err(error) => check_size(error.output.len()).and(Err(corrupt())),
    }
}

//! Opens the folder or the bucket of backups, and explains its errors.

use std::io::ErrorKind;
use std::sync::Arc;

use axum::http::Uri;
use object_store::ObjectStore;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey};
use object_store::local::LocalFileSystem;
use object_store::prefix::PrefixStore;

use crate::disk::make_directory;
use crate::security::Fallible;

/// Parts of the texts of the S3 library, and the reason and next step for each.
const S3_REASONS: &[(&[&str], &str)] = &[
    (&["169.254.169.254"], "there are no keys: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"),
    (
        &["scheme is not allowed"],
        "AWS_ENDPOINT has no TLS: use https://, or set AWS_ALLOW_HTTP=true",
    ),
    (&["NoSuchBucket"], "the bucket does not exist: create it, or check its name"),
    (
        &["403 Forbidden", "401 Unauthorized"],
        "the server refuses the keys: check AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and their rights",
    ),
    (&["redirect", "Redirect", "region"], "the bucket is in another region: set AWS_REGION"),
    (
        &["certificate"],
        "the server's certificate is not trusted: check AWS_ENDPOINT and SSL_CERT_FILE",
    ),
    (
        &["(Connect)", "dns error", "timed out", "error sending request"],
        "the server does not answer: check AWS_ENDPOINT and the network",
    ),
];

/// Opens a folder or `s3://bucket/prefix`. The variables `AWS_*` configure the second.
pub(super) fn open(place: &str, may_create: bool) -> Fallible<Arc<dyn ObjectStore>> {
    if let Some(rest) = place.strip_prefix("s3://") {
        return bucket(rest);
    } else if place.contains("://") || place.to_lowercase().starts_with("s3:") {
        return Err(format!("{place} is neither a folder nor s3://bucket/prefix").into());
    }
    let opened = match may_create {
        true => make_directory(place.as_ref()),
        false => std::fs::read_dir(place).map(drop),
    };
    opened.map_err(|error| {
        let reason = match error.kind() {
            ErrorKind::NotFound if !may_create => "it does not exist".to_owned(),
            ErrorKind::NotFound => "it cannot be created there".to_owned(),
            ErrorKind::AlreadyExists | ErrorKind::NotADirectory => "it is a file".to_owned(),
            ErrorKind::PermissionDenied => "this user has no access".to_owned(),
            _ => error.to_string(), // rare, and the system's text names the cause
        };
        let is_missing = error.kind() == ErrorKind::NotFound && !may_create;
        let first = if is_missing { ", or begin with `shardforge backup full`" } else { "" };
        format!("cannot use the folder {place}, because {reason}: check the path{first}")
    })?;
    Ok(Arc::new(
        LocalFileSystem::new_with_prefix(place)?.with_fsync(true).with_automatic_cleanup(true),
    ))
}

fn bucket(path: &str) -> Fallible<Arc<dyn ObjectStore>> {
    let (name, prefix) = path.split_once('/').unwrap_or((path, ""));
    if name.is_empty() || !name.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c)) {
        return Err(format!("s3://{path} has no valid bucket: write s3://bucket/prefix").into());
    }
    let builder = AmazonS3Builder::from_env().with_bucket_name(name);
    let value = |key| builder.get_config_value(&key);
    let is_url = |text: &str| {
        text.parse::<Uri>().is_ok_and(|url| matches!(url.scheme_str(), Some("http" | "https")))
    };
    if value(AmazonS3ConfigKey::Endpoint).is_some_and(|endpoint| !is_url(&endpoint)) {
        return Err("AWS_ENDPOINT is no URL: write it like https://host:9000".into());
    }
    let names =
        [AmazonS3ConfigKey::Region, AmazonS3ConfigKey::AccessKeyId, AmazonS3ConfigKey::Token];
    if names.into_iter().filter_map(value).any(|text| !text.bytes().all(|c| c.is_ascii_graphic())) {
        return Err("AWS_REGION, AWS_ACCESS_KEY_ID or AWS_SESSION_TOKEN has an invalid character: correct it".into());
    }
    let _ = shardforge_client::crypto_provider().install_default();
    let incomplete = |_| "the variables AWS_* are incomplete: set both AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, and check the others";
    Ok(Arc::new(PrefixStore::new(builder.build().map_err(incomplete)?, prefix)))
}

/// Returns the sentence for an error of a folder or bucket. `text` has the error with all its causes.
pub fn explained(error: &object_store::Error, text: &str) -> String {
    let known = S3_REASONS.iter().find(|(parts, _)| parts.iter().any(|part| text.contains(part)));
    match (known, error) {
        (Some((_, reason)), _) => format!("cannot use the bucket, because {reason}"),
        (None, object_store::Error::NotFound { path, .. }) => {
            format!("{path} of the backup is missing: choose another backup with --backup")
        }
        (None, _) => {
            let cause = text.rsplit(": ").next().unwrap_or(text);
            format!("the place of the backups has failed ({cause}): check its space and access")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mistyped_place_is_refused() {
        let refusal = |place| open(place, false).err().unwrap().to_string();
        assert!(refusal("s3:/bucket/prefix").contains("neither a folder nor"));
        assert!(refusal("s3:///prefix").contains("no valid bucket"));
        assert!(refusal("missing").contains("it does not exist"));
        assert!(refusal("Cargo.toml").contains("it is a file"));
    }
}

//! AWS's credentials, and its Signature Version 4 for Bedrock.

use super::secret::Secret;
use crate::limits::SIGNED_IN_PLACE_BYTES_MAX;
use aws_credential_types::Credentials;
use aws_sigv4::http_request::{SignableBody, SignableRequest, SigningSettings, sign};
use aws_sigv4::sign::v4::SigningParams;
use bytes::Bytes;
use data_encoding::HEXLOWER;
use http::{HeaderValue, Request};
use ring::digest::SHA256;
use std::time::SystemTime;

/// The name under which Bedrock's runtime checks signatures.
const SERVICE: &str = "bedrock";
/// The keys of a profile in the shared credentials file.
const FILE_KEYS: [&str; 3] = [
    "aws_access_key_id",
    "aws_secret_access_key",
    "aws_session_token",
];
/// How the ids of temporary credentials begin.
const TEMPORARY: &str = "ASIA";
/// The headers of a signature. Those of a caller's own must not pass for ours.
const SIGNATURE_HEADERS: [&str; 4] = [
    "authorization",
    "x-amz-date",
    "x-amz-security-token",
    "x-amz-content-sha256",
];

/// The credentials of one identity, and the region for which they sign.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct AwsKeys {
    id: Secret,
    secret: Secret,
    token: Option<Secret>,
    region: String,
}

impl AwsKeys {
    /// Takes the id, the secret and the session token, with their `names`. The error completes a sentence about their source.
    pub(crate) fn new(
        names: [&str; 3],
        texts: [Option<&str>; 3],
        region: &str,
    ) -> Result<AwsKeys, String> {
        let read = |name: &str, text: Option<&str>| {
            let text = text.ok_or_else(|| format!("lacks {name}; add it"))?;
            Secret::parse(text).map_err(|why| format!("has {name}, but that {why}"))
        };
        let ([id_name, secret_name, token_name], [id, secret, token]) = (names, texts);
        let (id, secret) = (read(id_name, id)?, read(secret_name, secret)?);
        let has_token = token.is_some() || id.expose().starts_with(TEMPORARY);
        Ok(AwsKeys {
            token: has_token.then(|| read(token_name, token)).transpose()?,
            id,
            secret,
            region: region.to_owned(),
        })
    }

    /// Reads a profile of a file in the format of `~/.aws/credentials`.
    pub(super) fn from_file(text: &str, profile: &str, region: &str) -> Result<AwsKeys, String> {
        let (mut is_within, mut is_found, mut entries) = (false, false, Vec::new());
        for line in text.lines().map(without_comment) {
            if let Some(section) = line.strip_prefix('[').and_then(|it| it.strip_suffix(']')) {
                // `~/.aws/config` writes `[profile NAME]`, and may hold keys too.
                let section = section.trim();
                is_within = section.strip_prefix("profile ").unwrap_or(section).trim() == profile;
                is_found |= is_within;
            } else if let (true, Some((key, value))) = (is_within, line.split_once('=')) {
                entries.push((key.trim().to_ascii_lowercase(), value.trim()));
            }
        }
        if !is_found {
            return Err(
                "has no section for the profile; add one such as [default], or name another in profile".to_owned(),
            );
        }
        let get = |key: &str| {
            let found = entries.iter().rfind(|it| it.0 == key);
            found.map(|it| it.1).filter(|it| !it.is_empty())
        };
        let mut indirect = ["role_arn", "credential_process", "sso_session"].into_iter();
        if let Some(key) = indirect.find(|it| get(it).is_some()) {
            return Err(format!(
                "has a profile with {key}, which the gateway does not follow; set key_command = \"aws configure export-credentials\" instead"
            ));
        }
        AwsKeys::new(FILE_KEYS, FILE_KEYS.map(get), region)
    }

    /// What must not reach a caller. AWS quotes the id and the token when it refuses a signature.
    pub(super) fn secrets(&self) -> Vec<Bytes> {
        let all = [&self.id, &self.secret].into_iter().chain(&self.token);
        all.map(Secret::to_bytes).collect()
    }

    /// Signs a request that has its whole URL and its `host`, and whose body has this [`digest`].
    ///
    /// The signature covers the path as it is sent, encoded once more, so `%3A` is signed as `%253A`. Of the headers it covers
    /// only those that AWS insists on, since a proxy may change others.
    pub(super) fn sign(
        &self,
        request: &mut Request<Bytes>,
        digest: String,
        now: SystemTime,
    ) -> Result<(), String> {
        let failed = |error: &dyn std::error::Error| format!("cannot sign the request: {error}");
        for name in SIGNATURE_HEADERS {
            request.headers_mut().remove(name);
        }
        let token = self.token.as_ref().map(|it| it.expose().to_owned());
        let identity =
            Credentials::new(self.id.expose(), self.secret.expose(), token, None, "weir").into();
        let params = SigningParams::builder()
            .identity(&identity)
            .region(&self.region)
            .name(SERVICE)
            .time(now)
            .settings(SigningSettings::default())
            .build()
            .map_err(|it| failed(&it))?;
        let headers = request.headers().iter().filter_map(|(name, value)| {
            let name = name.as_str();
            let is_signed = matches!(name, "host" | "content-type") || name.starts_with("x-amz");
            let value = str::from_utf8(value.as_bytes()).ok();
            Some((name, value.filter(|_| is_signed)?))
        });
        let (method, url) = (request.method().as_str(), request.uri().to_string());
        let signed = SignableRequest::new(method, url, headers, SignableBody::Precomputed(digest))
            .and_then(|it| sign(it, &params.into()))
            .map_err(|it| failed(&it))?;
        let (added, _) = signed.into_parts().0.into_parts();
        for header in added {
            let mut value = HeaderValue::from_str(header.value()).map_err(|it| failed(&it))?;
            value.set_sensitive(true);
            request.headers_mut().insert(header.name(), value);
        }
        Ok(())
    }
}

/// A comment begins a line, or follows white space.
fn without_comment(line: &str) -> &str {
    let line = line.trim();
    let starts =
        |at: &usize| (line.get(..*at)).is_some_and(|it| it.is_empty() || it.ends_with([' ', '\t']));
    let comment = line.match_indices(['#', ';']).map(|it| it.0).find(starts);
    comment.and_then(|at| line.get(..at)).unwrap_or(line).trim()
}

/// The SHA-256 of a body, in hexadecimal digits. A large one is hashed on another thread, so that streams go on meanwhile.
pub(super) async fn digest(body: Bytes) -> Result<String, String> {
    let is_small = body.len() <= SIGNED_IN_PLACE_BYTES_MAX;
    let hash = move || HEXLOWER.encode(ring::digest::digest(&SHA256, &body).as_ref());
    if is_small {
        return Ok(hash());
    }
    let hashed = tokio::task::spawn_blocking(hash).await;
    hashed.map_err(|error| format!("cannot sign the request: {error}"))
}

//! Gives stored state to its tenant alone, although all tenants share the provider's key and the gateway stores nothing.
//!
//! An id that the gateway passes out gets a *seal* at its end: one byte of a hash of the upstream's name, and eleven of an
//! HMAC-SHA256 over the tenant, the upstream and the id, in hexadecimal. A request may refer to stored state only by an id whose
//! seal fits its tenant. The seal is taken off again, and says which upstream has the state.
//!
//! A caller must never get a seal for an id of its own choice. So the `answer` is sealed only at the places that the API's
//! description lists, and never within text, arguments or anything else that repeats the request.

mod answer;
#[cfg(test)]
mod tests;

pub(crate) use self::answer::AnswerSealer;

use crate::limits::{SEAL_SECRET_BYTES_MIN, SEAL_SECRETS_MAX};
use crate::upstream::{Secret, Upstream};
use data_encoding::HEXLOWER;
use ring::digest::{SHA256, digest};
use ring::hmac;
use std::fmt;
use std::sync::Arc;

/// The characters of a seal. They are digits of hexadecimal, which the ids of all providers may have.
pub(crate) const SEAL_BYTES: usize = 24;

type Seal = [u8; SEAL_BYTES / 2];

/// The secrets of all gateways. The first makes seals, and each is accepted.
pub(crate) struct Secrets {
    first: hmac::Key,
    others: Vec<hmac::Key>,
}

impl fmt::Debug for Secrets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("<hidden>")
    }
}

impl Secrets {
    /// Reads one secret from each line. The error completes a sentence that begins with the file's name.
    pub(crate) fn parse(text: &str) -> Result<Secrets, String> {
        let remedy = "write one secret on each line, as `openssl rand -hex 32` prints it";
        let lines = text.split(['\n', '\r']).map(str::trim);
        let mut keys = Vec::new();
        for line in lines.filter(|it| !it.is_empty() && !it.starts_with('#')) {
            let secret = Secret::parse(line).ok();
            let secret = secret.filter(|it| it.expose().len() >= SEAL_SECRET_BYTES_MIN).ok_or_else(|| {
                format!("has a line that is not one word of at least {SEAL_SECRET_BYTES_MIN} characters; {remedy}")
            })?;
            keys.push(hmac::Key::new(
                hmac::HMAC_SHA256,
                secret.expose().as_bytes(),
            ));
        }
        if keys.len() > SEAL_SECRETS_MAX {
            return Err(format!(
                "has more than {SEAL_SECRETS_MAX} secrets; remove the oldest"
            ));
        }
        let mut keys = keys.into_iter();
        let first = keys.next().ok_or_else(|| format!("is empty; {remedy}"))?;
        Ok(Secrets {
            first,
            others: keys.collect(),
        })
    }
}

/// The first byte of the seals of an upstream. It spares a gateway from trying the names of all.
pub(crate) fn hint_of(upstream: &str) -> u8 {
    let hash = digest(&SHA256, upstream.as_bytes());
    hash.as_ref().first().copied().unwrap_or_default()
}

/// Makes and checks the seals of one tenant.
#[derive(Clone)]
pub(crate) struct Sealer {
    pub(crate) secrets: Arc<Secrets>,
    pub(crate) tenant: Arc<str>,
}

impl Sealer {
    /// What is appended to an id of this upstream.
    pub(crate) fn seal(&self, upstream: &Upstream, id: &str) -> String {
        HEXLOWER.encode(&self.seal_with(&self.secrets.first, upstream, id))
    }

    /// The upstream at which the tenant has got this id, if its last [`SEAL_BYTES`] are a valid seal.
    pub(crate) fn open<'u>(
        &self,
        upstreams: &'u [Arc<Upstream>],
        sealed: &str,
    ) -> Option<&'u Arc<Upstream>> {
        let (id, hex) = sealed.split_at_checked(sealed.len().checked_sub(SEAL_BYTES)?)?;
        let mut shown = Seal::default();
        HEXLOWER.decode_mut(hex.as_bytes(), &mut shown).ok()?;
        let is_valid = |upstream: &Upstream, key: &hmac::Key| {
            // The time must not tell how many bytes are right.
            let pairs = self.seal_with(key, upstream, id).into_iter().zip(shown);
            pairs.fold(0, |difference, (one, other)| difference | (one ^ other)) == 0
        };
        let keys = || std::iter::once(&self.secrets.first).chain(&self.secrets.others);
        let mut hinted = upstreams
            .iter()
            .filter(|it| shown.first() == Some(&it.seal_hint));
        hinted.find(|upstream| keys().any(|key| is_valid(upstream, key)))
    }

    /// It must be the same in all gateways and all their versions, or tenants would lose their state.
    fn seal_with(&self, key: &hmac::Key, upstream: &Upstream, id: &str) -> Seal {
        let mut context = hmac::Context::with_key(key);
        for part in [&*self.tenant, &upstream.name, id] {
            context.update(&(part.len() as u64).to_be_bytes());
            context.update(part.as_bytes());
        }
        let mut seal = [upstream.seal_hint; _];
        for (to, from) in seal.iter_mut().skip(1).zip(context.sign().as_ref()) {
            *to = *from;
        }
        seal
    }
}

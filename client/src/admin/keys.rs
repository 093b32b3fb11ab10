//! The virtual keys with which callers use a gateway.

use crate::{Client, Error, wire};
use ring::digest::{SHA256, digest};
use ring::rand::{SecureRandom, SystemRandom};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

impl Client {
    /// Tells a gateway whose key has this SHA-256. The answer has the key's expiry, which is left to the gateway to judge.
    ///
    /// # Errors
    /// [`Error::Denied`] if this client lacks the role `client` or is confined. [`Error::Unavailable`] after ten seconds if no
    /// node knows the key or can confirm that it is unknown.
    pub async fn look_up_key(&self, sha256: [u8; 32]) -> Result<wire::LookUpKeyResponse, Error> {
        let sha256 = sha256.to_vec().into();
        self.ask_any_node(wire::LookUpKeyRequest { sha256 }).await
    }

    /// Makes a key. It is drawn here and only its hash is sent, so the retries of this call make no second one.
    ///
    /// ```no_run
    /// # async fn signed_up(client: weir_client::Client) -> Result<(), weir_client::Error> {
    /// let wanted = weir_client::NewKey::new("acme").models(["gpt-5*"]).expires("90d");
    /// let key = client.create_key(&wanted).await?;
    /// println!("export OPENAI_API_KEY={}", key.secret);
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// [`Error::Invalid`] for a wrong field, for a name whose keys have other rights, and before feature level 5.
    /// [`Error::Denied`] if the key would reach beyond this client's targets, tenants or priorities. [`Error::Full`] if there is
    /// no room.
    pub async fn create_key(&self, key: &NewKey) -> Result<Key, Error> {
        let answer = self.send_create_key(key.request()?).await?;
        let info = KeyInfo::of(answer.key.unwrap_or_default());
        for warning in &answer.warnings {
            tracing::warn!(key = info.id, "{warning}");
        }
        Ok(Key {
            secret: answer.secret,
            id: info.id.clone(),
            info,
            warnings: answer.warnings,
        })
    }

    /// Like [`Client::create_key`], with the messages of the schema. It logs no warnings. Unless the request has a hash, the
    /// key is drawn here and put into the answer.
    pub async fn send_create_key(
        &self,
        mut request: wire::CreateKeyRequest,
    ) -> Result<wire::CreateKeyResponse, Error> {
        let mut secret = String::new();
        if request.sha256.is_empty() {
            secret = draw_key()?;
            request.sha256 = digest(&SHA256, secret.as_bytes()).as_ref().to_vec().into();
        }
        let answer = self.ask_any_node(request).await?;
        Ok(wire::CreateKeyResponse { secret, ..answer })
    }

    /// All keys within this client's targets and tenants, ordered by name.
    pub async fn keys(&self) -> Result<Vec<KeyInfo>, Error> {
        let listed = self.list_keys(wire::ListKeysRequest::default()).await?;
        Ok(listed.keys.into_iter().map(KeyInfo::of).collect())
    }

    /// Like [`Client::keys`], with the messages of the schema and their filters.
    pub async fn list_keys(
        &self,
        request: wire::ListKeysRequest,
    ) -> Result<wire::ListKeysResponse, Error> {
        self.ask_any_node(request).await
    }

    /// Revokes the key with this id, and returns it. Gateways refuse it within five seconds.
    ///
    /// # Errors
    /// [`Error::Invalid`] if there is no such key, also if a try whose answer was lost has revoked it.
    pub async fn revoke_key(&self, id: &str) -> Result<Vec<KeyInfo>, Error> {
        let (id, name) = (id.to_owned(), String::new());
        self.revoke(wire::RevokeKeyRequest { id, name }).await
    }

    /// Like [`Client::revoke_key`], for all keys of a name.
    pub async fn revoke_keys_of(&self, name: &str) -> Result<Vec<KeyInfo>, Error> {
        let (id, name) = (String::new(), name.to_owned());
        self.revoke(wire::RevokeKeyRequest { id, name }).await
    }

    /// Like [`Client::revoke_key`], with the messages of the schema. It logs no warnings.
    pub async fn send_revoke_key(
        &self,
        request: wire::RevokeKeyRequest,
    ) -> Result<wire::RevokeKeyResponse, Error> {
        self.ask_any_node(request).await
    }

    async fn revoke(&self, request: wire::RevokeKeyRequest) -> Result<Vec<KeyInfo>, Error> {
        let answer = self.send_revoke_key(request).await?;
        if !answer.nodes_behind.is_empty() {
            tracing::warn!(
                nodes = ?answer.nodes_behind,
                "a revoked key stays valid at nodes that are cut off, until they are in contact again"
            );
        }
        Ok(answer.keys.into_iter().map(KeyInfo::of).collect())
    }
}

/// A key in the form of all tokens. Its bits come straight from the system, because a generator in memory would give a forked
/// child the keys of its parent.
fn draw_key() -> Result<String, Error> {
    let mut bits = [0_u8; 32];
    let drawn = SystemRandom::new().fill(&mut bits);
    drawn.map_err(|_| Error::internal("the system has no random numbers for a key"))?;
    let digits = String::from_iter(bits.map(|byte| format!("{byte:02x}")));
    Ok(format!("weir_{digits}"))
}

/// What [`Client::create_key`] makes. If the name has a key already, what is left out stays as it is, and what is given must
/// agree with it. Only a bound tenant that differs from the name has to be given again. A target, a model or an entry of
/// `tenants` that ends in `*` stands for all names that begin like it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NewKey {
    name: String,
    tenant: Option<String>,
    tenants: Option<Vec<String>>,
    targets: Option<Vec<String>>,
    models: Option<Vec<String>>,
    priorities: Option<Vec<String>>,
    expires: Option<String>,
}

impl NewKey {
    /// A key for the tenant of the same name, which may call all models and never expires.
    pub fn new(name: impl Into<String>) -> NewKey {
        NewKey {
            name: name.into(),
            ..NewKey::default()
        }
    }

    /// The tenant of all its calls.
    #[must_use]
    pub fn tenant(mut self, tenant: impl Into<String>) -> NewKey {
        self.tenant = Some(tenant.into());
        self
    }

    /// Instead of one tenant: those that its calls may name in `x-weir-tenant`.
    #[must_use]
    pub fn tenants(mut self, tenants: impl IntoIterator<Item = impl Into<String>>) -> NewKey {
        self.tenants = Some(tenants.into_iter().map(Into::into).collect());
        self
    }

    /// The targets that it may use.
    #[must_use]
    pub fn targets(mut self, targets: impl IntoIterator<Item = impl Into<String>>) -> NewKey {
        self.targets = Some(targets.into_iter().map(Into::into).collect());
        self
    }

    /// The models that it may call.
    #[must_use]
    pub fn models(mut self, models: impl IntoIterator<Item = impl Into<String>>) -> NewKey {
        self.models = Some(models.into_iter().map(Into::into).collect());
        self
    }

    /// The priorities that its calls may name, the default first.
    #[must_use]
    pub fn priorities(mut self, priorities: impl IntoIterator<Item = impl Into<String>>) -> NewKey {
        self.priorities = Some(priorities.into_iter().map(Into::into).collect());
        self
    }

    /// When it expires, as a person writes that: `30d`, `2027-01-31`, `2027-01-31T18:00Z` or `never`.
    #[must_use]
    pub fn expires(mut self, when: impl Into<String>) -> NewKey {
        self.expires = Some(when.into());
        self
    }

    /// Lets it expire this long after it is made, rounded up to whole seconds.
    #[must_use]
    pub fn expires_in(self, lifetime: Duration) -> NewKey {
        self.expires(format!("{}s", lifetime.as_nanos().div_ceil(1_000_000_000)))
    }

    /// Lets it expire at this time, rounded down to whole seconds.
    #[must_use]
    pub fn expires_at(self, at: SystemTime) -> NewKey {
        let since = at.duration_since(UNIX_EPOCH).unwrap_or_default();
        self.expires(format!("@{}", since.as_secs()))
    }

    fn request(&self) -> Result<wire::CreateKeyRequest, Error> {
        // On the wire an empty list is one that was left out, which would allow all.
        let list = |field: &str, given: &Option<Vec<String>>| {
            if given.as_ref().is_some_and(Vec::is_empty) {
                let message = format!("{field} must not be empty; leave it out for the default");
                return Err(Error::invalid(message));
            }
            Ok(given.clone().unwrap_or_default())
        };
        Ok(wire::CreateKeyRequest {
            name: self.name.clone(),
            tenant: self.tenant.clone(),
            tenants: list("tenants", &self.tenants)?,
            targets: list("targets", &self.targets)?,
            models: list("models", &self.models)?,
            priorities: list("priorities", &self.priorities)?,
            expires: self.expires.clone(),
            ..wire::CreateKeyRequest::default()
        })
    }
}

/// A key that was just made. Its `Debug` leaves out the secret.
#[derive(Clone, derive_more::Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Key {
    /// What its holder sends as the API key. The cluster has only its hash, so it cannot be shown again.
    #[debug(skip)]
    pub secret: String,
    /// The id under which it is listed and revoked. No secret.
    #[debug(skip)]
    pub id: String,
    /// Its rights and its expiry.
    pub info: KeyInfo,
    /// The cluster's sentences about what may not be as expected. They are logged too.
    pub warnings: Vec<String>,
}

/// What the cluster knows of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct KeyInfo {
    /// The name of its principal, which may have several keys.
    pub name: String,
    /// The id under which it is revoked.
    pub id: String,
    /// The tenant of all its calls; `None` if they may name one of `tenants`.
    pub tenant: Option<String>,
    /// Empty if it has a `tenant`.
    pub tenants: Vec<String>,
    /// The targets that it may use.
    pub targets: Vec<String>,
    /// Empty if it may call all.
    pub models: Vec<String>,
    /// The default first. Empty if it may name any.
    pub priorities: Vec<String>,
    /// When it was made.
    pub added_at: SystemTime,
    /// `None` if it never expires.
    pub expires_at: Option<SystemTime>,
    /// True if that time has come, by the clock of the node that answered.
    pub is_expired: bool,
}

impl KeyInfo {
    fn of(key: wire::Key) -> KeyInfo {
        let time = |unix_s| UNIX_EPOCH.checked_add(Duration::from_secs(unix_s));
        KeyInfo {
            name: key.name,
            id: key.id,
            tenant: Some(key.tenant).filter(|it| !it.is_empty()),
            tenants: key.tenants,
            targets: key.targets,
            models: key.models,
            priorities: key.priorities,
            added_at: time(key.added_unix_s).unwrap_or(UNIX_EPOCH),
            expires_at: time(key.expires_unix_s).filter(|_| key.expires_unix_s != 0),
            is_expired: key.expired,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_secret_of_a_key_is_not_shown() {
        let key = Key {
            secret: "hunter2".to_owned(),
            id: String::new(),
            info: KeyInfo::of(wire::Key::default()),
            warnings: Vec::new(),
        };
        assert!(!format!("{key:?} {key:#?}").contains("hunter2"));
    }
}

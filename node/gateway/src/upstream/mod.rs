//! Sends requests to providers.
//!
//! An [`Upstream`] is made from the file, and completes a request with its base URL, its headers and its `credential`, which
//! is a `secret` or a signature for `aws`, perhaps from a `command`. `adapt` has its own changes to requests. The `pool` keeps the connections that `dial` makes. Scheme, host and port come from
//! the file alone, and no redirect is followed, so no caller can steer a key to another server. `hangs` notices an
//! upstream that has stopped answering, `evidence` shows which errors are its own, and `owners` remembers which has served a
//! conversation.

mod adapt;
mod aws;
mod command;
mod credential;
mod dial;
mod download;
mod evidence;
mod hangs;
mod owners;
mod pool;
mod secret;
#[cfg(test)]
mod tests;

pub(crate) use self::adapt::{Adaptation, Change};
pub(crate) use self::aws::AwsKeys;
pub(crate) use self::command::KeyCommand;
pub(crate) use self::credential::{Credential, Format, Keys};
pub(crate) use self::dial::{Authorities, Dialer, Proxy};
pub use self::dial::{Dial, Stream};
pub use self::download::download;
pub(crate) use self::evidence::{Evidence, Symptom};
pub(crate) use self::hangs::{Awaited, Hangs, Kind};
pub(crate) use self::owners::Owners;
pub(crate) use self::pool::{Connected, Pool, SendError};
pub(crate) use self::secret::{Secret, read_text};

use bytes::Bytes;
use http::header::{CONTENT_LENGTH, TRANSFER_ENCODING};
use http::uri::PathAndQuery;
use http::{HeaderMap, HeaderName, Method, Request, Uri, Version};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;

/// A server of a provider, as one route uses it.
pub struct Upstream {
    /// The name in the file, in metrics and in `x-weir-upstream`.
    pub name: String,
    /// The label `provider` of its calls, from which a node takes the profile.
    pub provider: String,
    /// The base, to which the path after a route's prefix is added.
    pub url: Uri,
    /// Its own name for each model, by the name that callers use; `None` if it serves all.
    pub models: Option<BTreeMap<String, String>>,
    /// `None` if it needs no key.
    pub(crate) credential: Option<Arc<Credential>>,
    pub(crate) key_header: HeaderName,
    /// `host`, and the fixed headers of the file. They replace those of a caller.
    pub(crate) headers: HeaderMap,
    pub(crate) dialer: Dialer,
    pub(crate) adaptation: Adaptation,
    /// The time without output after which a call goes to another upstream, if one takes it.
    pub(crate) first_output_timeout: Option<Duration>,
    /// The first byte of the seals of its ids.
    pub(crate) seal_hint: u8,
    /// Turns to fetch a response that goes on in the background.
    pub(crate) polls: Semaphore,
}

impl Upstream {
    /// False if its calls are sent without a credential.
    pub fn has_key(&self) -> bool {
        self.credential.is_some()
    }

    /// Its own name for a caller's model, if that differs.
    pub(crate) fn own_name(&self, model: Option<&str>) -> Option<&str> {
        let own = self.models.as_ref()?.get(model?)?.as_str();
        (Some(own) != model).then_some(own)
    }

    /// Completes a request and gets a connection for it, so that nothing is left to wait for before its write. The request's URI
    /// is the path after the route's prefix, with a leading slash, and the query.
    pub(crate) async fn connect(
        &self,
        pool: &Pool,
        mut request: Request<Bytes>,
    ) -> Result<Connected, SendError> {
        self.address(&mut request)
            .map_err(|error| SendError::Unsendable(format!("the URL is not valid: {error}")))?;
        if let Some(credential) = &self.credential {
            let authorized = credential.authorize(&mut request, &self.key_header);
            authorized.await.map_err(SendError::Unsendable)?;
        }
        pool.connect(&self.dialer, request).await
    }

    /// The present and the previous keys, which must never reach a caller.
    pub(crate) fn secrets(&self) -> Arc<[Bytes]> {
        (self.credential.as_ref()).map_or_else(Arc::default, |it| it.secrets())
    }

    /// Notes that the upstream has refused the gateway's key.
    pub(crate) fn note_refused_key(&self) {
        self.credential.iter().for_each(|it| it.note_refusal());
    }

    /// The path keeps its bytes: decoding `%2F` in the ARN of a model would name another path.
    fn address(&self, request: &mut Request<Bytes>) -> Result<(), http::Error> {
        let (mut parts, rest) = (
            self.url.clone().into_parts(),
            request.uri().path_and_query(),
        );
        parts.path_and_query = match (self.url.path(), rest) {
            (_, None) => parts.path_and_query,
            ("/", Some(rest)) => Some(rest.clone()),
            (base, Some(rest)) => Some(PathAndQuery::try_from([base, rest.as_str()].concat())?),
        };
        *request.uri_mut() = Uri::from_parts(parts)?;
        *request.version_mut() = Version::HTTP_11;
        let length = request.body().len();
        // Some servers answer 411 to a POST without a length, and hyper states none for an empty body.
        let is_due = matches!(
            *request.method(),
            Method::POST | Method::PUT | Method::PATCH
        );
        let headers = request.headers_mut();
        headers.remove(TRANSFER_ENCODING);
        if length > 0 || is_due {
            headers.insert(CONTENT_LENGTH, length.into());
        } else {
            headers.remove(CONTENT_LENGTH);
        }
        for (name, value) in &self.headers {
            headers.insert(name, value.clone());
        }
        Ok(())
    }
}

/// Without the path and the headers, where some services have a token.
impl fmt::Debug for Upstream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Upstream")
            .field("name", &self.name)
            .field("provider", &self.provider)
            .field("host", &self.url.authority())
            .field("models", &self.models)
            .finish_non_exhaustive()
    }
}

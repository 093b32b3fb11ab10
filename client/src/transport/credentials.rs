//! Certificates and tokens, and the channels that carry them.

use crate::limits::TOKEN_BYTES_MAX;
use crate::lock::lock;
use crate::options::{endpoint_of, must_be};
use crate::{Connector, Error, Options, OptionsError};
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use tonic::body::Body;
use tonic::codegen::Service;
use tonic::codegen::http::header::AUTHORIZATION;
use tonic::codegen::http::{HeaderValue, Request, Response};
use tonic::metadata::BinaryMetadataValue;
use tonic::transport::{self, Endpoint};
use weir_admission::RegionName;
use weir_proto::region::REGION_HEADER;
use weir_tls::{Files, Tls, Untrusted};

/// The options as they were given.
#[derive(Clone, Debug, Default)]
pub(crate) struct Credentials {
    ca: Option<PathBuf>,
    cert: Option<PathBuf>,
    key: Option<PathBuf>,
    token: Option<Token>,
}

#[derive(Clone, derive_more::Debug)]
#[debug("<hidden>")]
struct Token(String);

impl Options {
    /// Turns TLS on: nodes must have a certificate from an authority in this file (PEM or DER). Default: plain text.
    ///
    /// This file, `cert` and `key` are read again every second; contents that cannot be used are logged and ignored.
    /// A pipe is read once, and [`crate::Client::new`] waits for its end.
    /// A certificate that either side refuses is an [`Error::Denied`], not an outage.
    pub fn ca(mut self, file: impl Into<PathBuf>) -> Options {
        self.credentials.ca = Some(pinned(file.into()));
        self
    }

    /// The file of this client's certificate and any intermediates, in any order. Needs `ca` and `key`.
    pub fn cert(mut self, file: impl Into<PathBuf>) -> Options {
        self.credentials.cert = Some(pinned(file.into()));
        self
    }

    /// The file of the certificate's private key, unencrypted. It may be the same as `cert`.
    pub fn key(mut self, file: impl Into<PathBuf>) -> Options {
        self.credentials.key = Some(pinned(file.into()));
        self
    }

    /// A token that identifies this client: 1 to 4096 visible ASCII characters; white space around it is ignored.
    /// Without `ca` it is sent only to loopback addresses.
    pub fn token(mut self, token: impl Into<String>) -> Options {
        self.credentials.token = Some(Token(token.into()));
        self
    }
}

/// Makes a path absolute, so that it names the same file after the process has changed its directory. Links are not
/// resolved: they may be swapped.
fn pinned(file: PathBuf) -> PathBuf {
    std::path::absolute(&file).unwrap_or(file)
}

impl Credentials {
    fn load(&self) -> Result<Option<Tls>, OptionsError> {
        let (ca, cert_and_key) = match (self.ca.clone(), self.cert.clone(), self.key.clone()) {
            (None, None, None) => return Ok(None),
            (_, Some(_), None) => return Err(must_be("key", "given with cert")),
            (_, None, Some(_)) => return Err(must_be("cert", "given with key")),
            (None, Some(_), Some(_)) => return Err(must_be("ca", "given with cert and key")),
            (Some(ca), cert, key) => (ca, cert.zip(key)),
        };
        let loaded = Tls::load(Files {
            ca,
            cert_and_key,
            node: None,
        });
        loaded
            .map(Some)
            .map_err(|it| must_be(it.option, it.must_be))
    }
}

impl Token {
    fn header(&self) -> Result<HeaderValue, OptionsError> {
        let token = self.0.trim();
        let is_valid = (1..=TOKEN_BYTES_MAX).contains(&token.len())
            && token.bytes().all(|byte| byte.is_ascii_graphic());
        let mut header = HeaderValue::try_from(format!("Bearer {token}"))
            .ok()
            .filter(|_| is_valid)
            .ok_or(must_be("token", "1 to 4096 visible ASCII characters"))?;
        header.set_sensitive(true);
        Ok(header)
    }
}

fn region_header(region: &str) -> Result<HeaderValue, OptionsError> {
    let encoded = BinaryMetadataValue::from_bytes(region.as_bytes());
    HeaderValue::from_bytes(encoded.as_encoded_bytes())
        .ok()
        .filter(|_| RegionName::new(region).is_ok())
        .ok_or(must_be(
            "region",
            "1 to 128 bytes without control characters",
        ))
}

/// Makes a client's channels.
pub(crate) struct Dialer {
    /// At most one of these two is set. Without either, channels are plain TCP.
    pub(crate) tls: Option<Tls>,
    connector: Option<Connector>,
    authorization: Mutex<Option<HeaderValue>>,
    /// True once the owner has shown that it replaces tokens, so that a denial may pass.
    pub(crate) follows_token: AtomicBool,
    region: Option<HeaderValue>,
}

impl Dialer {
    /// Checks the credentials, and reads their files.
    pub(crate) fn new(options: &Options) -> Result<Dialer, OptionsError> {
        let token = options.credentials.token.as_ref();
        let (tls, connector) = (options.credentials.load()?, options.connector.clone());
        if tls.is_some() && connector.is_some() {
            return Err(must_be("ca", "left out with a custom connector"));
        }
        let dialer = Dialer {
            tls,
            connector,
            authorization: Mutex::new(token.map(Token::header).transpose()?),
            follows_token: AtomicBool::new(false),
            region: options.region.as_deref().map(region_header).transpose()?,
        };
        let mut seeds = options.seeds.iter().flat_map(|seed| endpoint_of(seed));
        if seeds.any(|seed| dialer.protect_token(&seed).is_err()) {
            return Err(must_be("ca", "given to send a token beyond loopback"));
        }
        Ok(dialer)
    }

    /// Gives this token to the channels that are made from now on. True if it differs from the last one.
    pub(crate) fn replace_token(&self, token: &str) -> Result<bool, OptionsError> {
        let header = Some(Token(token.to_owned()).header()?);
        self.follows_token.store(true, Ordering::Relaxed);
        let earlier = std::mem::replace(&mut *lock(&self.authorization), header.clone());
        Ok(earlier != header)
    }

    /// A channel that connects on first use.
    pub(crate) fn channel(&self, endpoint: Endpoint) -> Result<Channel, Error> {
        self.protect_token(&endpoint)?;
        Ok(self.authorized(match (&self.tls, &self.connector) {
            (None, None) => endpoint.connect_lazy(),
            (Some(tls), _) => tls.channel(endpoint, None),
            (None, Some(connector)) => connector(endpoint),
        }))
    }

    /// See [`crate::Client::connect`].
    pub(crate) async fn connect(&self, endpoint: Endpoint) -> Result<Channel, Error> {
        self.protect_token(&endpoint)?;
        let uri = endpoint.uri().clone();
        let connected = match (&self.tls, &self.connector) {
            (None, None) => endpoint.connect().await,
            (Some(tls), _) => tls.connect(endpoint).await,
            (None, Some(connector)) => Ok(connector(endpoint)),
        };
        let channel = connected.map_err(|error| match Untrusted::behind(&error) {
            Some(why) => Error::Denied {
                message: why.to_string(),
            },
            None => Error::unavailable(format!("cannot connect to {uri}")),
        })?;
        Ok(self.authorized(channel))
    }

    /// Checked for each node, because a seed on loopback may name others that are not.
    fn protect_token(&self, endpoint: &Endpoint) -> Result<(), Error> {
        let host = endpoint.uri().host().unwrap_or_default();
        let ip = host.trim_matches(['[', ']']).parse::<IpAddr>();
        let is_loopback = ip.map_or(host == "localhost", |ip| ip.is_loopback());
        if is_loopback || lock(&self.authorization).is_none() || self.tls.is_some() {
            return Ok(());
        }
        let message = format!("the token is not sent to {host} in plain text; set `ca`");
        Err(Error::Denied { message })
    }

    fn authorized(&self, inner: transport::Channel) -> Channel {
        let authorization = lock(&self.authorization).clone();
        Channel {
            inner,
            authorization,
            region: self.region.clone(),
        }
    }
}

/// A connection to one node with a client's credentials, for the generated clients in [`crate::wire`]. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Channel {
    inner: transport::Channel,
    authorization: Option<HeaderValue>,
    region: Option<HeaderValue>,
}

impl Service<Request<Body>> for Channel {
    type Response = Response<Body>;
    type Error = transport::Error;
    type Future = transport::channel::ResponseFuture;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        if let Some(value) = &self.authorization {
            request.headers_mut().insert(AUTHORIZATION, value.clone());
        }
        if let Some(value) = &self.region {
            request.headers_mut().insert(REGION_HEADER, value.clone());
        }
        self.inner.call(request)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Nothing is dialled: the channels are never used.
    #[tokio::test]
    async fn a_token_is_neither_shown_nor_sent_in_plain_text_beyond_loopback() {
        let options = |seed: &str| Options::new([seed]).token("secret\n");
        let dialer = Dialer::new(&options("127.0.0.1:1")).unwrap();
        let header = || lock(&dialer.authorization).clone().unwrap();
        assert_eq!(header(), "Bearer secret");
        let changes = ["secret", "a b", "secret2"].map(|it| dialer.replace_token(it).ok());
        assert_eq!(changes, [Some(false), None, Some(true)]);
        assert_eq!(header(), "Bearer secret2");
        for near in ["127.9.9.9:1", "[::1]:1", "http://localhost:1"] {
            let channel = dialer.channel(endpoint_of(near).unwrap()).unwrap();
            assert!(!format!("{channel:?} {:?}", options(near)).contains("secret"));
        }
        for far in [
            "192.0.2.1:1",
            "localhost.invalid:1",
            "127.0.0.1@a.invalid:1",
        ] {
            let learned = dialer.channel(endpoint_of(far).unwrap());
            assert!(matches!(learned, Err(Error::Denied { .. })), "{far}");
            assert!(Dialer::new(&options(far)).is_err(), "{far}");
        }
    }

    #[test]
    fn wrong_credentials_are_named() {
        let good = || Options::new(["127.0.0.1:1"]);
        for (options, expected) in [
            (good().cert("c"), "key must be given"),
            (good().key("k"), "cert must be given"),
            (good().cert("c").key("k"), "ca must be given"),
            (good().ca("missing"), "ca must be a file that exists"),
            (good().ca("."), "ca must be a regular file"),
            (good().region(""), "region must be"),
            (good().token(" "), "token must be"),
            (good().token("a\r\nb"), "token must be"),
            (
                good().token("a".repeat(TOKEN_BYTES_MAX + 1)),
                "token must be",
            ),
        ] {
            let error = Dialer::new(&options).err().unwrap().to_string();
            assert!(error.starts_with(expected), "{error}");
        }
    }
}

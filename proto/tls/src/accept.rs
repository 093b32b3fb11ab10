//! A node's side of a handshake.

use crate::callers::{Callers, Noted};
use crate::certificate::{Validity, parse};
use crate::files::Loaded;
use crate::limits::{CHAIN_MAX, HANDSHAKE_WITHIN, READ_BYTES, VERIFY_EVERY};
use crate::verify::authorities::{CRYPTO, Verified};
use crate::verify::explain;
use crate::verify::verifier::HasKey;
use crate::{CertificateError, Established, H2, Holder, Tls};
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::NoServerSessionStorage;
use rustls::sign::SingleCertAndKey;
use rustls::{ContentType, ServerConfig};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncWrite, BufReader};
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;

/// Who has connected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Caller {
    /// The caller does not use TLS.
    Plain,
    /// The caller has shown no certificate.
    Anonymous,
    /// The caller has a valid certificate, and its key.
    Verified(Holder),
    /// The caller's certificate is not valid. The connection serves only to tell it so.
    Refused(CertificateError),
}

/// The protocols that a port offers in a handshake, by ALPN.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Protocols {
    /// Only HTTP/2.
    Http2,
    /// HTTP/2 if the caller has it, and otherwise HTTP/1.1 or 1.0.
    AnyHttp,
}

impl Protocols {
    fn names(self) -> Vec<Vec<u8>> {
        match self {
            Protocols::Http2 => vec![H2.to_vec()],
            Protocols::AnyHttp => [H2, b"http/1.1", b"http/1.0"].map(Vec::from).into(),
        }
    }
}

impl Tls {
    /// Shakes hands within [`HANDSHAKE_WITHIN`], unless the caller begins in plain text.
    ///
    /// The connection ends once a new one would be judged differently: when a certificate expires, or an authority is
    /// added or removed.
    pub async fn accept(
        &self,
        io: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    ) -> io::Result<(Established, Caller)> {
        self.accept_for(Protocols::Http2, io).await
    }

    /// Like [`Tls::accept`], for a port with these `protocols`.
    pub async fn accept_for(
        &self,
        protocols: Protocols,
        io: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    ) -> io::Result<(Established, Caller)> {
        let mut io = BufReader::with_capacity(READ_BYTES, io);
        let handshake = async {
            let first = io.fill_buf().await?.first();
            if *first.ok_or(io::ErrorKind::UnexpectedEof)? != u8::from(ContentType::Handshake) {
                return Ok((Established::new(io), Caller::Plain));
            }
            self.wait_for_turn().await;
            let io = self
                .acceptor(protocols)?
                .accept(io)
                .await
                .map_err(explained)?;
            let chain = io.get_ref().1.peer_certificates().unwrap_or_default();
            let mut watched = Watched {
                chain: chain.iter().take(CHAIN_MAX).cloned().collect(),
                changes: self.loaded.subscribe(),
                judged_at: UnixTime::now(),
                callers: self.callers.clone(),
                noted: Vec::new(),
                overdue_from: None,
            };
            let caller = watched.judge();
            let mut connection = Established::new(io);
            if let (Caller::Refused(_), Some(own)) = (&caller, watched.chain.first()) {
                connection.claimed = Holder::of(own).ok();
            }
            let end = watched.differs(self.clone(), caller.clone());
            Ok((connection.until(end), caller))
        };
        timeout(HANDSHAKE_WITHIN, handshake).await?
    }

    /// Only so many callers return from here before the runtime has polled its other tasks and sockets.
    async fn wait_for_turn(&self) {
        let _turn = self.turns.acquire().await;
        tokio::task::yield_now().await;
    }

    fn acceptor(&self, protocols: Protocols) -> io::Result<TlsAcceptor> {
        let key = self.current().own.as_ref().map(|own| own.key.clone());
        let key = key.ok_or_else(|| io::Error::other("a server needs a certificate"))?;
        let mut config = ServerConfig::builder_with_provider(CRYPTO.clone())
            .with_protocol_versions(&[&rustls::version::TLS13])
            .map_err(io::Error::other)?
            .with_client_cert_verifier(Arc::new(HasKey))
            .with_cert_resolver(Arc::new(SingleCertAndKey::from(key)));
        config.alpn_protocols = protocols.names();
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        Ok(Arc::new(config).into())
    }
}

/// The error of a failed handshake, in an operator's words.
fn explained(error: io::Error) -> io::Error {
    let cause = error.get_ref().and_then(|it| it.downcast_ref());
    match cause.map(explain::handshake) {
        Some(why) => io::Error::new(error.kind(), why),
        None => error,
    }
}

/// The certificates that a caller has shown, if any.
struct Watched {
    chain: Vec<CertificateDer<'static>>,
    changes: watch::Receiver<Arc<Loaded>>,
    judged_at: UnixTime,
    callers: Callers,
    noted: Vec<Noted>,
    /// The Unix second from which the renewal of a valid certificate is overdue.
    overdue_from: Option<u64>,
}

impl Watched {
    fn judge(&mut self) -> Caller {
        self.judged_at = UnixTime::now();
        if self.chain.is_empty() {
            return Caller::Anonymous;
        }
        let loaded = self.changes.borrow_and_update().clone();
        let verified = loaded.authorities.verify(&self.chain, self.judged_at);
        let valid = verified.as_ref().ok();
        self.overdue_from = valid.map(Verified::overdue_from);
        self.noted = valid.map_or_else(Vec::new, |it| self.callers.note(it, self.judged_at));
        verified.map_or_else(Caller::Refused, |it| Caller::Verified(it.holder))
    }

    /// Resolves when the caller is no longer what it `was`. Also when the node's own certificate expires: its peers
    /// shut it out then, and clients that stayed connected would take that for an outage.
    async fn differs(mut self, tls: Tls, was: Caller) {
        loop {
            let _changed_or_due = timeout(self.next_date_in(&tls), self.changes.changed()).await;
            tls.wait_for_turn().await;
            if self.judge() != was || tls.current().check_dates().is_err() {
                return;
            }
        }
    }

    /// Time until a certificate of either side becomes valid, is overdue or expires, at most [`VERIFY_EVERY`].
    fn next_date_in(&self, tls: &Tls) -> Duration {
        // One by one: a caller could append an expired certificate that its chain does not need.
        let theirs = self.chain.iter().filter_map(|it| parse(it).ok());
        theirs
            .map(|it| Validity::of(&it))
            .chain(tls.cert_until().map(|until| Validity { from: 0, until }))
            .flat_map(|valid| [valid.from, valid.until.saturating_add(1)])
            .chain(self.overdue_from)
            .filter(|date| *date > self.judged_at.as_secs())
            .map(|date| Duration::from_secs(date.saturating_sub(UnixTime::now().as_secs())))
            .fold(VERIFY_EVERY, Duration::min)
    }
}

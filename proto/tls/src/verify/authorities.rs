//! The only place where a certificate is judged.

use crate::certificate::{Certificate, Validity, date, parse};
use crate::files::item::{Kind, Wanted};
use crate::files::key;
use crate::files::source::File;
use crate::limits::OVERDUE_DIVISOR;
use crate::verify::explain;
use crate::{CertificateError, FileError, Holder};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, TrustAnchor, UnixTime};
use std::cell::RefCell;
use std::cmp::Reverse;
use std::sync::{Arc, LazyLock};
use std::time::Duration;
use webpki::{EndEntityCert, KeyUsage, VerifiedPath, anchor_from_trusted_cert};

/// The provider of all cryptography here. It is not the process's default one, which belongs to the program that uses
/// the client.
#[allow(
    deprecated,
    reason = "ring has no post-quantum key exchange, but is small and builds everywhere"
)]
pub(crate) static CRYPTO: LazyLock<Arc<CryptoProvider>> =
    LazyLock::new(|| Arc::new(rustls::crypto::ring::default_provider()));

/// The trusted authorities, at least one. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Authorities {
    /// The authorities' certificates. The one that lasts longest comes first, so that a renewed authority counts before
    /// its predecessor.
    certificates: Arc<[Certificate]>,
    /// The certificates as trust anchors for webpki, in the same order.
    anchors: Arc<[TrustAnchor<'static>]>,
}

/// What a valid chain proves.
pub(crate) struct Verified {
    pub(crate) holder: Holder,
    /// The holder that the certificate would name if its authorities had no name constraints, if that is someone else.
    pub(crate) claimed: Option<Holder>,
    /// The validity of the certificate and the intermediates that it needs.
    pub(crate) validity: Validity,
    /// The validity of the authority that vouches for the certificate.
    pub(crate) authority: Validity,
}

impl Verified {
    pub(crate) fn overdue_from(&self) -> u64 {
        self.validity.overdue_from(OVERDUE_DIVISOR)
    }
}

impl Authorities {
    /// Fails if any part of the file may be an authority that cannot be read, or if none can vouch for anything.
    pub(crate) fn read(
        ca: &File,
        now: UnixTime,
        warnings: &mut Vec<String>,
    ) -> Result<Authorities, FileError> {
        let refused = [Kind::Damaged, Kind::Fragment];
        let items = ca.items(Wanted::Certificates, &refused, warnings)?;
        if !items.keys.is_empty() {
            warnings.push(
                ca.warning("ignoring a private key; keep it out of this file, which is not secret"),
            );
        }
        let mut certificates = items.certificates;
        if certificates
            .iter()
            .all(|it| key::unsupported(&it.public_key).is_some())
        {
            return Err(ca.error(
                "an authority with an ECDSA key on P-256 or P-384, an Ed25519 key, or an RSA key of at least 2048 \
                 bits: Weir supports no others, such as P-521; trust an intermediate that has such a key, or use \
                 another authority",
            ));
        }
        let problems = certificates.iter().filter_map(|it| problem(it, now));
        warnings.extend(problems.map(|it| ca.warning(it)));
        certificates.sort_by_key(|it| Reverse(it.validity.until));
        let anchors = certificates.iter().map(|it| {
            let anchor = anchor_from_trusted_cert(&it.der).map(|anchor| anchor.to_owned());
            anchor.map_err(|_| {
                let error =
                    ca.error("a file of well-formed certificates; remove the one that is not");
                error.because(&it.subject)
            })
        });
        Ok(Authorities {
            anchors: anchors.collect::<Result<_, _>>()?,
            certificates: certificates.into(),
        })
    }

    /// The last Unix second in which all are valid.
    pub(crate) fn until(&self) -> u64 {
        self.certificates.last().map_or(0, |it| it.validity.until)
    }

    /// Verifies a chain, which begins with its holder's certificate.
    pub(crate) fn verify(
        &self,
        chain: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<Verified, CertificateError> {
        let verified = self.verify_for(KeyUsage::client_auth(), chain, now);
        // webpki looks at the dates first. Renewing would not help a stranger, whose expiry is no cause for alarm.
        if let Err(CertificateError::Expired(until)) = &verified {
            let then = UnixTime::since_unix_epoch(Duration::from_secs(*until));
            let earlier = self.verify_for(KeyUsage::client_auth(), chain, then);
            if matches!(
                earlier,
                Err(CertificateError::UnknownAuthority | CertificateError::Other(_))
            ) {
                return earlier;
            }
        }
        let verified = verified?;
        // Whatever its name, a certificate that was issued for clients alone does not make a node.
        if let Holder::Node(_) = verified.holder {
            self.verify_for(KeyUsage::server_auth(), chain, now)?;
        }
        Ok(verified)
    }

    /// Verifies that a chain belongs to the node that is `meant`, or with `None` to any node.
    pub(crate) fn verify_node(
        &self,
        chain: &[CertificateDer<'_>],
        meant: Option<u64>,
        now: UnixTime,
    ) -> Result<Verified, CertificateError> {
        let verified = self.verify(chain, now)?;
        if matches!(verified.holder, Holder::Node(node) if meant.is_none_or(|meant| meant == node))
        {
            Ok(verified)
        } else {
            let holder = verified.holder;
            Err(CertificateError::WrongHolder { holder, meant })
        }
    }

    fn verify_for(
        &self,
        usage: KeyUsage,
        chain: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<Verified, CertificateError> {
        let explained = |error| explain::chain(&error, chain, &self.certificates);
        let (own, issuers) = chain.split_first().ok_or(CertificateError::Malformed)?;
        let own = EndEntityCert::try_from(own).map_err(explained)?;
        // The verdict on the last path that webpki accepted. After a refusal it looks for another.
        let verdict = RefCell::new(None);
        let judge = |path: &VerifiedPath<'_>| {
            let judged = self.judge(path);
            let is_valid = judged.is_ok();
            verdict.replace(Some(judged));
            is_valid.then_some(()).ok_or(webpki::Error::UnknownIssuer)
        };
        let (algorithms, anchors) = (CRYPTO.signature_verification_algorithms.all, &self.anchors);
        let path =
            own.verify_for_usage(algorithms, anchors, issuers, now, usage, None, Some(&judge));
        match (path, verdict.take()) {
            (_, Some(verdict)) => verdict,
            (Err(error), None) => Err(explained(error)),
            (Ok(_), None) => Err(CertificateError::UnknownAuthority),
        }
    }

    /// Applies the constraints that webpki leaves out to a path whose signatures it has verified.
    fn judge(&self, path: &VerifiedPath<'_>) -> Result<Verified, CertificateError> {
        let mut authorities = self.anchors.iter().zip(self.certificates.iter());
        let (_, authority) = authorities
            .find(|(anchor, _)| std::ptr::eq(*anchor, path.anchor()))
            .ok_or(CertificateError::UnknownAuthority)?;
        let own = path.end_entity().der();
        let is_itself = own.as_ref() == authority.der.as_ref();
        let own = parse(&own)?;
        // A worker's certificate that strays into `ca` must not let that worker issue others.
        if authority.is_authority == Some(false) && !is_itself {
            return Err(explain::issuer_is_no_authority());
        }
        let between: Vec<_> = path
            .intermediate_certificates()
            .map(|it| it.der())
            .collect();
        let issuers: Result<Vec<_>, _> = between.iter().map(|it| parse(it)).collect();
        let mut issuers = issuers?;
        let validities = issuers.iter().map(Validity::of);
        let validity = validities.fold(Validity::of(&own), Validity::and);
        issuers.push(parse(&authority.der)?);
        let mut constraints = Vec::new();
        for issuer in &issuers {
            let found = issuer.name_constraints();
            constraints.extend(
                found
                    .map_err(|_| CertificateError::Malformed)?
                    .map(|it| it.value),
            );
        }
        let holder = Holder::under(&own, &constraints)?;
        Ok(Verified {
            claimed: Holder::under(&own, &[]).ok().filter(|it| *it != holder),
            holder,
            validity,
            authority: authority.validity,
        })
    }
}

/// Why a certificate in `ca` may not do what its owner expects.
fn problem(certificate: &Certificate, now: UnixTime) -> Option<String> {
    let (name, until) = (&certificate.subject, certificate.validity.until);
    if let Some(key) = key::unsupported(&certificate.public_key) {
        Some(format!(
            "ignoring {name}, because Weir cannot verify signatures by {key}; remove it"
        ))
    } else if certificate.is_authority == Some(false) && !certificate.is_self_issued() {
        let issuer = &certificate.issuer;
        Some(format!(
            "ignoring {name}, which is not an authority; put its issuer {issuer} in its place"
        ))
    } else if until < now.as_secs() {
        let until = date(until);
        Some(format!(
            "{name} expired on {until}; Weir trusts it until you remove it, but other programs may not"
        ))
    } else {
        None
    }
}

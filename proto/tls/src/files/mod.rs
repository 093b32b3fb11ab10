//! Reads and checks the files of a node or client, at its start and at each reload.
//!
//! These files come from many tools and pass through editors, shells and secret stores, and a mistake in them otherwise
//! shows only as a failed handshake on another machine. So reading is generous about form, strict about meaning, and
//! every error says what helps. Each file takes the same steps:
//!
//! 1. `source` gets its bytes. `pipe` remembers those of a pipe, which can be read only once.
//! 2. `pem` finds the items in the bytes, and `der` tells by its structure what `item` each one is, whatever its label
//!    says.
//! 3. `key` checks that the private key can be used, and `key_pair` finds its certificate and orders the intermediates.
//! 4. This file verifies that chain against the authorities. For a node a failure is an error. For a client it is at
//!    most a warning, because the nodes may trust other authorities than the client does.
//!
//! Reading is separate from parsing, so that a reload can compare bytes and usually stop there. No error or warning
//! quotes a file, which may hold a key.

pub(crate) mod der;
pub(crate) mod item;
pub(crate) mod key;
pub(crate) mod key_pair;
pub(crate) mod pem;
pub(crate) mod pipe;
pub(crate) mod source;

use crate::certificate::{Certificate, Validity, date};
use crate::files::key_pair::Pair;
use crate::files::source::File;
use crate::limits::WARNINGS_MAX;
use crate::verify::authorities::Authorities;
use crate::{CertificateError, FileError};
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::sign::CertifiedKey;
use std::path::PathBuf;
use std::sync::Arc;
use webpki::EndEntityCert;

/// The files of a node or client, in PEM or DER. A pipe is read once in a process, and never reloaded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Files {
    /// The trusted authorities, one or more.
    pub ca: PathBuf,
    /// This side's own certificate with any intermediates, and its private key. They may be one file.
    pub cert_and_key: Option<(PathBuf, PathBuf)>,
    /// The node to which one of the authorities must have issued that certificate; `None` for a client.
    pub node: Option<u64>,
}

/// The bytes of all files at one time.
#[derive(PartialEq, Eq)]
pub(crate) struct Contents {
    ca: File,
    cert_and_key: Option<(File, File)>,
}

/// Contents that fit together.
pub(crate) struct Loaded {
    pub(crate) contents: Contents,
    pub(crate) authorities: Authorities,
    pub(crate) own: Option<Own>,
    pub(crate) warnings: Vec<String>,
}

/// This side's certificate.
pub(crate) struct Own {
    pub(crate) key: Arc<CertifiedKey>,
    /// When the certificate and the intermediates that it needs are all valid, as far as this side can tell.
    pub(crate) validity: Validity,
    /// The validity of the authority in `ca` that vouches for the certificate. A client's authority may be missing
    /// there.
    pub(crate) authority: Option<Validity>,
}

impl Files {
    /// `earlier` is what is in force, if this is a reload.
    pub(crate) fn read(&self, earlier: Option<&Contents>) -> Result<Contents, FileError> {
        let ca = File::read("ca", &self.ca, earlier.map(|it| &it.ca))?;
        let earlier = earlier.and_then(|it| it.cert_and_key.as_ref());
        let cert_and_key = match &self.cert_and_key {
            Some((cert, key)) => Some((
                File::read("cert", cert, earlier.map(|it| &it.0))?,
                File::read("key", key, earlier.map(|it| &it.1))?,
            )),
            None => None,
        };
        Ok(Contents { ca, cert_and_key })
    }

    pub(crate) fn parse(&self, contents: Contents) -> Result<Loaded, FileError> {
        let (now, mut warnings) = (UnixTime::now(), Vec::new());
        let authorities = Authorities::read(&contents.ca, now, &mut warnings)?;
        let own = contents.cert_and_key.as_ref();
        let own = own.map(|files| self.own(files, &authorities, now, &mut warnings));
        let own = own.transpose()?;
        if warnings.len() > WARNINGS_MAX {
            // The last are about this side's own certificate, and matter most.
            let more = warnings.drain(..warnings.len() - WARNINGS_MAX).count();
            let summary =
                format!("{more} more warnings about it and the other files are not shown");
            warnings.push(contents.ca.warning(summary));
        }
        Ok(Loaded {
            contents,
            authorities,
            own,
            warnings,
        })
    }

    fn own(
        &self,
        (cert, key): &(File, File),
        authorities: &Authorities,
        now: UnixTime,
        warnings: &mut Vec<String>,
    ) -> Result<Own, FileError> {
        let mut pair = Pair::find(cert, key, now, warnings)?;
        let verified = match self.node {
            Some(node) => authorities.verify_node(&chain(&pair), Some(node), now),
            None => authorities.verify(&chain(&pair), now),
        };
        match &verified {
            Err(error) if self.node.is_some() => {
                let cause = own_fault(error, &pair);
                return Err(cert.error("valid for this node").because(cause));
            }
            // A client's certificate is for nodes to judge: they may trust other authorities than it does.
            Err(error) => {
                check_form(&pair.certificate).map_err(|must_be| cert.error(must_be))?;
                let fault =
                    Some(error.clone()).filter(|it| *it != CertificateError::UnknownAuthority);
                let fault = fault.or(pair.certificate.validity.check(now).err());
                warnings.extend(fault.map(|it| cert.warning(own_fault(&it, &pair))));
            }
            // Other implementations fail on an expired certificate even if there is a way around it.
            Ok(_) => {
                let is_expired = |it: &mut Certificate| it.validity.until < now.as_secs();
                warnings.extend(pair.issuers.extract_if(.., is_expired).map(|it| {
                    let (name, until) = (it.subject, date(it.validity.until));
                    cert.warning(format!(
                        "ignoring {name}, which expired on {until} and is not needed; remove it"
                    ))
                }));
            }
        }
        warnings.extend(pair.unrelated.iter().map(|it| {
            let (name, own) = (&it.subject, &pair.certificate.subject);
            cert.warning(format!(
                "ignoring a certificate of {name}, which is not in the chain of {own}; remove it"
            ))
        }));
        let own = pair.certificate.validity;
        Ok(Own {
            validity: match &verified {
                Ok(verified) => verified.validity,
                Err(CertificateError::Expired(until)) => Validity {
                    until: *until,
                    ..own
                },
                Err(CertificateError::NotYetValid(from)) => Validity { from: *from, ..own },
                Err(_) => own,
            },
            authority: verified.ok().map(|it| it.authority),
            key: Arc::new(CertifiedKey::new(chain(&pair), pair.key)),
        })
    }
}

fn chain(pair: &Pair) -> Vec<CertificateDer<'static>> {
    let all = std::iter::once(&pair.certificate).chain(&pair.issuers);
    all.map(|it| it.der.clone()).collect()
}

/// Fails with what a certificate must be if no node could parse it, whichever authorities that node trusts.
fn check_form(certificate: &Certificate) -> Result<(), &'static str> {
    match EndEntityCert::try_from(&certificate.der) {
        Ok(_) => Ok(()),
        Err(webpki::Error::UnsupportedCertVersion) => Err(
            "an X.509 certificate of version 3, but was signed without extensions; \
             sign it again with `-extfile` and extendedKeyUsage=clientAuth",
        ),
        Err(webpki::Error::UnsupportedCriticalExtension) => Err(
            "a certificate without critical extensions that Weir does not know; \
             issue it with such extensions not marked critical",
        ),
        Err(_) => Err("a well-formed certificate; issue it again"),
    }
}

/// What is wrong with this side's certificate. Unlike a caller, its owner can be told which link of the chain fails.
fn own_fault(error: &CertificateError, pair: &Pair) -> String {
    let own = &pair.certificate;
    let expired = |it: &&Certificate| *error == CertificateError::Expired(it.validity.until);
    if *error == CertificateError::UnknownAuthority {
        let top = pair.issuers.last().unwrap_or(own);
        format!("it {error} (the issuer that is missing is {})", top.issuer)
    } else if !expired(&own)
        && let Some(issuer) = pair.issuers.iter().find(expired)
    {
        let (name, until) = (&issuer.subject, date(issuer.validity.until));
        format!("its intermediate {name} expired on {until}; replace that with the current one")
    } else {
        format!("it {error}")
    }
}

impl Loaded {
    /// Fails if this side's certificate has expired, or is not valid yet.
    pub(crate) fn check_dates(&self) -> Result<(), FileError> {
        let (Some(own), Some((cert, _))) = (&self.own, &self.contents.cert_and_key) else {
            return Ok(());
        };
        let checked = own.validity.check(UnixTime::now());
        checked.map_err(|why| cert.error("valid now").because(format!("it {why}")))
    }

    pub(crate) fn log_warnings(&self) {
        for warning in &self.warnings {
            tracing::warn!("{warning}");
        }
    }
}

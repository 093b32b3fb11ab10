//! Signing with an authority's files, and reading what it has issued before.

use crate::certificate::{Certificate, date, parse};
use crate::files::der::{self, BIT_STRING, SEQUENCE};
use crate::files::item::Wanted;
use crate::files::key_pair::Pair;
use crate::files::source::File;
use crate::verify::authorities::Authorities;
use crate::{CertificateError, FileError, Holder};
use data_encoding::BASE64;
use rustls::SignatureScheme;
use rustls::pki_types::{AlgorithmIdentifier, CertificateDer, UnixTime, alg_id};
use std::net::IpAddr;
use std::path::Path;
use x509_parser::prelude::{GeneralName, ParsedExtension};

/// The signature for each kind of key.
const SIGNATURES: [(SignatureScheme, AlgorithmIdentifier); 4] = [
    (SignatureScheme::ECDSA_NISTP256_SHA256, alg_id::ECDSA_SHA256),
    (SignatureScheme::ECDSA_NISTP384_SHA384, alg_id::ECDSA_SHA384),
    (SignatureScheme::ED25519, alg_id::ED25519),
    (SignatureScheme::RSA_PKCS1_SHA256, alg_id::RSA_PKCS1_SHA256),
];
/// Bytes in a line of PEM.
const LINE_BYTES: usize = 48;

/// An authority with its private key.
pub struct Issuer {
    pair: Pair,
    authorities: Authorities,
    warnings: Vec<String>,
}

impl Issuer {
    /// The authority in `ca` that has the key in `key`. Fails like [`crate::Tls::load`], and if it has expired.
    pub fn load(ca: &Path, key: &Path) -> Result<Issuer, FileError> {
        let (ca, key) = (File::read("ca", ca, None)?, File::read("key", key, None)?);
        let (now, mut warnings) = (UnixTime::now(), Vec::new());
        let pair = Pair::find(&ca, &key, now, &mut warnings)?;
        let authorities = Authorities::read(&ca, now, &mut warnings)?;
        let until = pair.certificate.validity.until;
        if until < now.as_secs() {
            let cause = format!("it has expired on {}; use a new directory", date(until));
            return Err(ca.error("valid now").because(cause));
        }
        // The file was read twice.
        warnings.sort();
        warnings.dedup();
        Ok(Issuer {
            pair,
            authorities,
            warnings,
        })
    }

    /// Warnings on what the issuer's files hold that is left out or may cause trouble.
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// The last Unix second in which it is valid.
    pub fn until(&self) -> u64 {
        self.pair.certificate.validity.until
    }

    /// The issuer's subject key identifier, if it has one.
    pub fn key_identifier(&self) -> Option<Vec<u8>> {
        let parsed = parse(&self.pair.certificate.der).ok()?;
        parsed.iter_extensions().find_map(|it| {
            let ParsedExtension::SubjectKeyIdentifier(identifier) = it.parsed_extension() else {
                return None;
            };
            Some(identifier.0.to_vec())
        })
    }

    /// Issues a certificate like `draft`, which is one of version 3 in DER that anyone has signed. If it `renews`
    /// another, it gets that one's subject. The result is PEM, with the intermediates up to the root.
    ///
    /// Fails if a node that trusts this authority would refuse the result, as for a name outside its constraints.
    pub fn sign(&self, draft: &[u8], renews: Option<&Issued>) -> Result<String, CertificateError> {
        let signed = self
            .signed(draft, renews)
            .ok_or(CertificateError::Malformed)?;
        let issuers = std::iter::once(&self.pair.certificate).chain(&self.pair.issuers);
        let now = UnixTime::now();
        let is_needed = |it: &&Certificate| !it.is_self_issued() && it.validity.check(now).is_ok();
        let mut chain = vec![CertificateDer::from(signed)];
        chain.extend(issuers.filter(is_needed).map(|it| it.der.clone()));
        self.authorities.verify(&chain, now)?;
        Ok(chain.iter().map(|it| pem(it)).collect())
    }

    /// Names are copied as bytes. rcgen would encode them anew, and lose an attribute that occurs twice, as DC does in
    /// the name of every Active Directory authority.
    fn signed(&self, draft: &[u8], renews: Option<&Issued>) -> Option<Vec<u8>> {
        let (signer, algorithm) = SIGNATURES.iter().find_map(|(scheme, algorithm)| {
            Some((self.pair.key.choose_scheme(&[*scheme])?, algorithm))
        })?;
        let algorithm = der::wrap(SEQUENCE, algorithm.as_ref());
        let (unsigned, _) = der::split(der::inside(draft)?)?;
        let mut fields: Vec<_> = der::elements(der::inside(unsigned)?).collect();
        let [_version, _serial, signature, issuer, _validity, subject, ..] = &mut fields[..] else {
            return None;
        };
        *signature = algorithm.as_slice();
        *issuer = self.pair.certificate.subject.der.as_slice();
        if let Some(earlier) = renews {
            *subject = earlier.subject.as_slice();
        }
        let unsigned = der::wrap(SEQUENCE, &fields.concat());
        let no_unused_bits = vec![0];
        let signature = [no_unused_bits, signer.sign(&unsigned).ok()?].concat();
        let parts = [unsigned, algorithm, der::wrap(BIT_STRING, &signature)];
        Some(der::wrap(SEQUENCE, &parts.concat()))
    }
}

fn pem(der: &[u8]) -> String {
    let lines: Vec<_> = der.chunks(LINE_BYTES).map(|it| BASE64.encode(it)).collect();
    let body = lines.join("\n");
    format!("-----BEGIN CERTIFICATE-----\n{body}\n-----END CERTIFICATE-----\n")
}

/// The parts of a certificate that a renewal has to keep. None of them is verified.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Issued {
    /// The holder that the certificate names; `None` if it names nobody.
    pub holder: Option<Holder>,
    /// The certificate's subject alternative names.
    pub names: Vec<AltName>,
    /// Seconds from the start of the certificate's validity to its end.
    pub lifetime_s: u64,
    subject: Vec<u8>,
}

/// A subject alternative name.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum AltName {
    /// A DNS name, or an IP address as text.
    Host(String),
    /// A URI.
    Uri(String),
    /// A mail address.
    Mail(String),
    /// A name of another kind.
    Other,
}

impl Issued {
    /// The first certificate in the file that is not an authority's, or else the first. Fails if there is none.
    pub fn read(path: &Path) -> Result<Issued, FileError> {
        let file = File::read("cert", path, None)?;
        let all = file
            .items(Wanted::Certificates, &[], &mut Vec::new())?
            .certificates;
        let own = all.iter().min_by_key(|it| it.is_authority == Some(true));
        own.and_then(Issued::of)
            .ok_or_else(|| file.error("a well-formed certificate"))
    }

    fn of(certificate: &Certificate) -> Option<Issued> {
        let parsed = parse(&certificate.der).ok()?;
        let names = parsed.subject_alternative_name().ok()?;
        let names = names.iter().flat_map(|it| &it.value.general_names);
        let validity = certificate.validity;
        Some(Issued {
            holder: Holder::of(&certificate.der).ok(),
            names: names.map(AltName::of).collect(),
            lifetime_s: validity.until.saturating_sub(validity.from),
            subject: certificate.subject.der.clone(),
        })
    }
}

impl AltName {
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "the other kinds are not text"
    )]
    fn of(name: &GeneralName<'_>) -> AltName {
        match name {
            GeneralName::DNSName(host) => AltName::Host((*host).into()),
            GeneralName::URI(uri) => AltName::Uri((*uri).into()),
            GeneralName::RFC822Name(address) => AltName::Mail((*address).into()),
            GeneralName::IPAddress(bytes) => {
                let v4 = <[u8; 4]>::try_from(*bytes).map(IpAddr::from);
                let address = v4.or_else(|_| <[u8; 16]>::try_from(*bytes).map(IpAddr::from));
                address.map_or(AltName::Other, |it| AltName::Host(it.to_string()))
            }
            _ => AltName::Other,
        }
    }
}

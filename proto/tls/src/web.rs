//! TLS for requests to servers that are no nodes, which are known by their host names as everywhere on the web.

use crate::FileError;
use crate::files::item::{Kind, Wanted};
use crate::files::source::File;
use crate::verify::authorities::CRYPTO;
use crate::verify::verifier::IsWebServer;
use rustls::client::WebPkiServerVerifier;
use rustls::{ClientConfig, RootCertStore};
use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio_rustls::TlsConnector;

/// OpenSSL's variable for the file with the system's authorities.
const SYSTEM_VARIABLE: &str = "SSL_CERT_FILE";
/// Where Debian, Red Hat, SUSE, and Alpine or macOS have that file.
const SYSTEM_FILES: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

/// The file with the authorities that this machine trusts; `None` if it has none, as in a minimal container.
pub fn system_authorities() -> Option<PathBuf> {
    let named = std::env::var_os(SYSTEM_VARIABLE).filter(|it| !it.is_empty());
    let mut usual = SYSTEM_FILES.into_iter().map(PathBuf::from);
    (named.map(PathBuf::from)).or_else(|| usual.find(|it| it.is_file()))
}

/// A client of HTTP/1.1 servers that trusts the certificates in a file, and a warning for each part of the file that it ignores.
/// `option` names the file's setting in messages. It blocks while it reads.
///
/// # Errors
/// The file cannot be read, is damaged, or has no authority that can be used.
pub fn web_connector(
    option: &'static str,
    ca: &Path,
) -> Result<(TlsConnector, Vec<String>), FileError> {
    let (file, mut warnings) = (File::read(option, ca, None)?, Vec::new());
    let refused = [Kind::Damaged, Kind::Fragment];
    let items = file.items(Wanted::Certificates, &refused, &mut warnings)?;
    let mut roots = RootCertStore::empty();
    for certificate in &items.certificates {
        if roots.add(certificate.der.clone()).is_err() {
            let subject = &certificate.subject;
            warnings.push(file.warning(format!("ignoring {subject}, which is not well-formed")));
        }
    }
    if roots.is_empty() {
        return Err(file.error("a file of well-formed certificates"));
    }
    let unusable = |error: &dyn Display| file.error("usable for TLS").because(error);
    let chains = WebPkiServerVerifier::builder_with_provider(roots.into(), CRYPTO.clone());
    let verifier = IsWebServer {
        named: Vec::from_iter(items.certificates.iter().map(|it| it.der.clone())),
        chains: chains.build().map_err(|it| unusable(&it))?,
    };
    let mut config = ClientConfig::builder_with_provider(CRYPTO.clone())
        .with_safe_default_protocol_versions()
        .map_err(|it| unusable(&it))?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_no_client_auth();
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok((Arc::new(config).into(), warnings))
}

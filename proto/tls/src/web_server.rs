//! TLS for a server that is no node, which its callers know by its host name as everywhere on the web.

use crate::FileError;
use crate::files::key_pair::Pair;
use crate::files::source::File;
use crate::verify::authorities::CRYPTO;
use rustls::ServerConfig;
use rustls::pki_types::UnixTime;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio_rustls::TlsAcceptor;

/// The certificate and key of a server of HTTP/1.1, as they were at one time. Its callers need no certificate.
pub struct WebServer {
    paths: (PathBuf, PathBuf),
    files: (File, File),
    acceptor: TlsAcceptor,
    warnings: Vec<String>,
}

impl WebServer {
    /// Reads the files, which blocks.
    ///
    /// # Errors
    /// A file cannot be read or is damaged, the key is another certificate's, or the certificate is not valid now.
    pub fn load(cert: &Path, key: &Path) -> Result<WebServer, FileError> {
        let files = (
            File::read("cert", cert, None)?,
            File::read("key", key, None)?,
        );
        WebServer::parse((cert.to_owned(), key.to_owned()), files)
    }

    /// Reads the files again, which blocks. `None` if they have not changed.
    ///
    /// # Errors
    /// The same as [`WebServer::load`], as when the certificate has been replaced and its key not yet.
    pub fn reloaded(&self) -> Result<Option<WebServer>, FileError> {
        let files = (
            File::read("cert", &self.paths.0, Some(&self.files.0))?,
            File::read("key", &self.paths.1, Some(&self.files.1))?,
        );
        let has_changed = files != self.files;
        let parse = || WebServer::parse(self.paths.clone(), files);
        has_changed.then(parse).transpose()
    }

    fn parse(paths: (PathBuf, PathBuf), files: (File, File)) -> Result<WebServer, FileError> {
        let (now, mut warnings, (cert, key)) = (UnixTime::now(), Vec::new(), &files);
        let pair = Pair::find(cert, key, now, &mut warnings)?;
        let in_date = pair.certificate.validity.check(now);
        in_date.map_err(|why| cert.error("valid now").because(format!("it {why}")))?;
        warnings.extend(pair.unrelated.iter().map(|it| {
            let (name, own) = (&it.subject, &pair.certificate.subject);
            cert.warning(format!(
                "ignoring a certificate of {name}, which is not in the chain of {own}; remove it"
            ))
        }));
        let chain = std::iter::once(&pair.certificate).chain(&pair.issuers);
        let certified = CertifiedKey::new(chain.map(|it| it.der.clone()).collect(), pair.key);
        let mut config = ServerConfig::builder_with_provider(CRYPTO.clone())
            .with_safe_default_protocol_versions()
            .map_err(|error| cert.error("usable for TLS").because(error))?
            .with_no_client_auth()
            .with_cert_resolver(Arc::new(SingleCertAndKey::from(certified)));
        // The server's order decides. With a connection for each call, a load balancer and the threads share calls evenly.
        config.alpn_protocols = Vec::from(["http/1.1", "h2", "http/1.0"].map(Vec::from));
        Ok(WebServer {
            paths,
            files,
            acceptor: Arc::new(config).into(),
            warnings,
        })
    }

    /// Shakes hands with these contents of the files.
    pub fn acceptor(&self) -> &TlsAcceptor {
        &self.acceptor
    }

    /// A warning for each part of the files that is ignored.
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }
}

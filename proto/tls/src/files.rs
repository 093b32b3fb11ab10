//! Reads and checks the PEM files.

use crate::authorities::{Authorities, CRYPTO};
use crate::certificate::validity;
use crate::limits::FILE_BYTES_MAX;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::sign::CertifiedKey;
use std::io::{self, Read};
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The PEM files of a node or client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Files {
    /// The trusted authorities, one or more.
    pub ca: PathBuf,
    /// Its own certificate followed by any intermediates, and its private key.
    pub cert_and_key: Option<(PathBuf, PathBuf)>,
    /// The node to which one of the authorities must have issued that certificate; `None` for a client.
    pub node: Option<u64>,
}

/// Why a file cannot be used. It never quotes the file, which may hold a key.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{option} {path:?} must be {must_be}{}", cause.as_ref().map(|it| format!(": {it}")).unwrap_or_default())]
pub struct FileError {
    /// `ca`, `cert` or `key`.
    pub option: &'static str,
    /// What is required of it.
    pub must_be: &'static str,
    path: PathBuf,
    cause: Option<String>,
}

/// The bytes of all files at one time.
#[derive(PartialEq, Eq)]
pub(crate) struct Contents {
    ca: File,
    cert_and_key: Option<(File, File)>,
}

#[derive(PartialEq, Eq)]
struct File {
    option: &'static str,
    path: PathBuf,
    bytes: Vec<u8>,
}

/// Contents that fit together.
pub(crate) struct Loaded {
    pub(crate) contents: Contents,
    pub(crate) authorities: Authorities,
    /// The Unix second after which the first authority expires.
    pub(crate) ca_until: u64,
    pub(crate) own: Option<Own>,
}

/// This side's certificate.
pub(crate) struct Own {
    pub(crate) key: Arc<CertifiedKey>,
    /// In Unix seconds.
    pub(crate) validity: RangeInclusive<u64>,
}

const CERTIFICATES: &str = "a PEM file of certificates";

impl Files {
    pub(crate) fn read(&self) -> Result<Contents, FileError> {
        let ca = File::read("ca", &self.ca)?;
        let cert_and_key = match &self.cert_and_key {
            Some((cert, key)) => Some((File::read("cert", cert)?, File::read("key", key)?)),
            None => None,
        };
        Ok(Contents { ca, cert_and_key })
    }

    pub(crate) fn parse(&self, contents: Contents) -> Result<Loaded, FileError> {
        let (roots, ca_validity) = contents.ca.certificates()?;
        let authorities = Authorities::new(roots).ok_or_else(|| contents.ca.error(CERTIFICATES))?;
        let own = contents.cert_and_key.as_ref();
        let own = own.map(|(cert, key)| self.own(cert, key, &authorities));
        Ok(Loaded {
            own: own.transpose()?,
            contents,
            authorities,
            ca_until: *ca_validity.end(),
        })
    }

    fn own(&self, cert: &File, key: &File, authorities: &Authorities) -> Result<Own, FileError> {
        let (chain, validity) = cert.certificates()?;
        // A client's certificate is for nodes to judge: they may trust other authorities than it does.
        if self.node.is_some()
            && let Err(error) = authorities.verify_node(&chain, self.node, UnixTime::now())
        {
            return Err(cert
                .error("valid for this node")
                .because(format!("it {error}")));
        }
        let private = PrivateKeyDer::from_pem_slice(key.pem()).ok();
        let private = private
            .and_then(|it| CRYPTO.key_provider.load_private_key(it).ok())
            .ok_or_else(|| key.error("a PEM file with an unencrypted ECDSA, Ed25519 or RSA key"))?;
        let certified = CertifiedKey::new(chain, private);
        match certified.keys_match() {
            Ok(()) => Ok(Own {
                key: Arc::new(certified),
                validity,
            }),
            Err(rustls::Error::InconsistentKeys(_)) => {
                Err(key.error("the key of the first certificate in cert"))
            }
            Err(error) => Err(cert
                .error("an X.509 certificate of version 3")
                .because(error)),
        }
    }
}

impl Loaded {
    /// Fails if this side's certificate has expired, or is not valid yet.
    pub(crate) fn check_dates(&self) -> Result<(), FileError> {
        let now = UnixTime::now().as_secs();
        match (&self.own, &self.contents.cert_and_key) {
            (Some(own), Some((cert, _))) if !own.validity.contains(&now) => {
                Err(cert.error("valid now"))
            }
            _ => Ok(()),
        }
    }
}

impl File {
    /// Without the byte order mark that some editors write.
    fn pem(&self) -> &[u8] {
        self.bytes
            .strip_prefix("\u{feff}".as_bytes())
            .unwrap_or(&self.bytes)
    }

    fn read(option: &'static str, path: &Path) -> Result<File, FileError> {
        let mut file = File {
            option,
            path: path.to_owned(),
            bytes: Vec::new(),
        };
        match file.fill() {
            Ok(bytes) if bytes as u64 <= FILE_BYTES_MAX => Ok(file),
            Ok(_) => Err(file.error("at most 1 MiB")),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                Err(file.error("a file that exists"))
            }
            Err(error) => Err(file
                .error("a regular file that this user may read")
                .because(error)),
        }
    }

    fn fill(&mut self) -> io::Result<usize> {
        // A pipe could block for ever, and cannot be read twice.
        if !std::fs::metadata(&self.path)?.is_file() {
            return Err(io::Error::other("it is a directory, pipe or device"));
        }
        let file = std::fs::File::open(&self.path)?;
        file.take(FILE_BYTES_MAX + 1).read_to_end(&mut self.bytes)
    }

    /// At least one certificate, and their [`validity`].
    fn certificates(
        &self,
    ) -> Result<(Vec<CertificateDer<'static>>, RangeInclusive<u64>), FileError> {
        let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(self.pem()).collect();
        let all = all.map_err(|_| self.error(CERTIFICATES))?;
        let validity = validity(&all).ok_or_else(|| self.error(CERTIFICATES))?;
        Ok((all, validity))
    }

    fn error(&self, must_be: &'static str) -> FileError {
        FileError {
            option: self.option,
            must_be,
            path: self.path.clone(),
            cause: None,
        }
    }
}

impl FileError {
    fn because(self, cause: impl ToString) -> FileError {
        let cause = Some(cause.to_string());
        FileError { cause, ..self }
    }
}

//! The section `[tls]`.

use super::{rule, tilde};
use serde::Deserialize;
use std::path::PathBuf;

/// A node's files in PEM or DER, and where it uses TLS.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default, expecting = "a table")]
pub struct TlsConfig {
    /// The trusted authorities.
    pub ca: PathBuf,
    /// This node's certificate, with any intermediates.
    pub cert: PathBuf,
    /// The certificate's private key.
    pub key: PathBuf,
    /// Where plain text remains.
    pub mode: TlsMode,
}

/// The steps from plain text to TLS. Nodes that are one step apart understand each other.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TlsMode {
    /// Accepts both, and dials in plain text.
    Allow,
    /// Accepts both, and dials with TLS.
    Prefer,
    /// Only TLS.
    #[default]
    Require,
}

impl TlsConfig {
    /// The checked settings; `None` if no file is set. The error is the rule that is violated, as key and message.
    pub(super) fn checked(mut self) -> Result<Option<TlsConfig>, (String, String)> {
        if self == TlsConfig::default() {
            return Ok(None);
        }
        for (key, file) in [
            ("tls.ca", &mut self.ca),
            ("tls.cert", &mut self.cert),
            ("tls.key", &mut self.key),
        ] {
            rule(!file.as_os_str().is_empty(), key, || {
                "must be set: TLS needs ca, cert and key".into()
            })?;
            // The warning of `expand` is dropped, since it is about directories.
            *file = tilde::expand(file, drop).map_err(|rule| (key.to_owned(), rule))?;
            *file = weir_tls::stdin_if_dash(file);
        }
        Ok(Some(self))
    }
}

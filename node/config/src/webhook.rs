//! The section `[webhook]`.
//!
//! A URL may have a password, or a token in its path, and people put a secret where its file belongs. So no message quotes
//! these values, and a [`WebhookUrl`] prints only its scheme and host.

use super::{rule, tilde};
use ::http::Uri;
use percent_encoding::percent_decode_str;
use serde::Deserialize;
use std::fmt;
use std::path::{Path, PathBuf};

/// How each secret of a webhook begins.
pub const WEBHOOK_SECRET_PREFIX: &str = "whsec_";

/// Where a node sends notices, and how it signs them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WebhookConfig {
    /// The receiver.
    pub url: WebhookUrl,
    /// The file with the secrets.
    pub secret_file: PathBuf,
    /// The authorities that vouch for the receiver; `None` for those of the system.
    pub ca_file: Option<PathBuf>,
}

/// The address of a receiver of notices.
#[derive(Clone, PartialEq, Eq)]
pub struct WebhookUrl {
    uri: Uri,
    credentials: Option<Vec<u8>>,
}

/// The section as it is written.
#[derive(Default, PartialEq, Deserialize)]
#[serde(deny_unknown_fields, default, expecting = "a table")]
pub(super) struct WebhookSection {
    url: String,
    secret_file: PathBuf,
    ca_file: PathBuf,
    insecure: bool,
}

impl WebhookUrl {
    /// Reads an `https://` or `http://` URL. White space around it does not count.
    ///
    /// # Errors
    /// The rule that it breaks, which does not quote it.
    pub fn parse(text: &str) -> Result<WebhookUrl, &'static str> {
        const FORM: &str = "must be a URL such as \"https://billing.example.com/weir\"";
        const ENCODED: &str = "must be printable ASCII without spaces and #; percent-encode other characters, as in %20";
        const PORT: &str =
            "must have a port from 1 to 65535, or none; percent-encode / and ? in a password";
        let text = text.trim();
        if !text.bytes().all(|it| it.is_ascii_graphic() && it != b'#') {
            return Err(ENCODED);
        }
        let (scheme, rest) = text.split_once("://").ok_or(FORM)?;
        let scheme = scheme.to_ascii_lowercase();
        let end = rest.find(['/', '?']).unwrap_or(rest.len());
        let (authority, path) = rest.split_at_checked(end).ok_or(FORM)?;
        let (user, host) = authority.rsplit_once('@').unwrap_or(("", authority));
        let port = host.rsplit_once(':').filter(|_| !host.ends_with(']'));
        if port.is_some_and(|(_, port)| !matches!(port.parse::<u16>(), Ok(1..))) {
            return Err(PORT);
        }
        let path = path.strip_prefix('/').unwrap_or(path);
        let uri: Uri = (format!("{scheme}://{host}/{path}").parse()).map_err(|_| FORM)?;
        if !matches!(scheme.as_str(), "https" | "http") || uri.host().is_none_or(str::is_empty) {
            return Err(FORM);
        }
        let credentials = (!user.is_empty()).then(|| {
            let (name, password) = user.split_once(':').unwrap_or((user, ""));
            Vec::from_iter(percent_decode_str(&format!("{name}:{password}")))
        });
        Ok(WebhookUrl { uri, credentials })
    }

    /// The URL without its user and password. Its path may still be a secret.
    pub fn uri(&self) -> &Uri {
        &self.uri
    }

    /// The user and the password with a colon between them, as basic authentication wants them.
    pub fn credentials(&self) -> Option<&[u8]> {
        self.credentials.as_deref()
    }

    /// True for `https://`.
    pub fn uses_tls(&self) -> bool {
        self.uri.scheme_str() == Some("https")
    }
}

/// Only the scheme, the host and the port.
impl fmt::Display for WebhookUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = self.uri.scheme_str().unwrap_or_default();
        let host = self.uri.authority().map_or("", |it| it.as_str());
        write!(f, "{scheme}://{host}")
    }
}

impl fmt::Debug for WebhookUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl WebhookSection {
    /// The checked settings; `None` if no key is set. The error is the rule that is violated, as key and message.
    pub(super) fn checked(
        self,
        warn: &mut dyn FnMut(String),
    ) -> Result<Option<WebhookConfig>, (String, String)> {
        const URL: &str = "webhook.url";
        const SECRET_FILE: &str = "webhook.secret_file";
        if self == WebhookSection::default() {
            return Ok(None);
        }
        rule(!self.url.trim().is_empty(), URL, || {
            "must be set, since other keys of [webhook] are; remove those to send no notices".into()
        })?;
        let url = WebhookUrl::parse(&self.url).map_err(|it| (URL.to_owned(), it.to_owned()))?;
        rule(url.uses_tls() || self.insecure, URL, || {
            "must begin with https://; for plain HTTP, which others on the network can read, set webhook.insecure = true".into()
        })?;
        let name = self.secret_file.to_string_lossy();
        rule(!name.is_empty(), SECRET_FILE, || {
            "must be set: webhook.url needs a file with the secret that signs notices".into()
        })?;
        rule(!is_secret(name.trim()), SECRET_FILE, || {
            "must be the name of a file, not the secret; write that to a file".into()
        })?;
        let has_ca = !self.ca_file.as_os_str().is_empty();
        if url.uses_tls() && self.insecure {
            warn("webhook.insecure has no effect: it only allows http://, and certificates are still verified; to trust an \
                  authority of your own, set webhook.ca_file".into());
        } else if !url.uses_tls() && has_ca {
            warn("webhook.ca_file has no effect, since webhook.url begins with http://".into());
        }
        // The warning of `expand` is dropped, since it is about directories.
        let expand = |key: &str, file: &Path| {
            tilde::expand(file, drop).map_err(|rule| (key.to_owned(), rule))
        };
        let ca_file = expand("webhook.ca_file", &self.ca_file)?;
        Ok(Some(WebhookConfig {
            secret_file: expand(SECRET_FILE, &self.secret_file)?,
            ca_file: (has_ca && url.uses_tls()).then(|| weir_tls::stdin_if_dash(&ca_file)),
            url,
        }))
    }
}

/// False for the name of a file such as `whsec_prod.txt`.
fn is_secret(text: &str) -> bool {
    let rest = text.strip_prefix(WEBHOOK_SECRET_PREFIX);
    rest.is_some_and(|it| it.len() >= 16 && !it.contains('.'))
}

/// A message that quotes a line of the configuration, with stars in place of secrets, and of all that follows the scheme of a URL
/// up to a quote or a space. Its columns stay where they are.
pub(super) fn hide_secrets(message: &str) -> String {
    let mut shown = String::with_capacity(message.len());
    let mut is_hiding = false;
    for character in message.chars() {
        is_hiding &= !character.is_ascii_whitespace() && character != '"';
        shown.push(if is_hiding { '*' } else { character });
        is_hiding |= shown.ends_with(WEBHOOK_SECRET_PREFIX) || shown.ends_with("://");
    }
    shown
}

#[cfg(test)]
mod tests {
    use crate::{Config, file_overlay};

    /// The configuration with this section and its warnings as they would be printed, or the error.
    fn printed(keys: &str) -> String {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("node.toml");
        std::fs::write(&file, format!("[webhook]\n{keys}\n")).unwrap();
        match file_overlay(&file).and_then(|it| Config::with_provenance([it])) {
            Ok((config, told)) => format!("{:?} {:?}", config.webhook, told.warnings()),
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn a_no_break_space_does_not_end_a_secret() {
        assert_eq!(super::hide_secrets("whsec_a\u{a0}b c"), "whsec_*** c");
    }

    #[test]
    fn each_mistake_is_named_and_no_secret_is_printed() {
        let with_file = |keys: &str| format!("secret_file = 's'\n{keys}");
        let secret = "whsec_hushhushhushhushhushhushhushhush";
        let cases = [
            (
                with_file("url = ' HTTPS://me:hush@a.test:8443/hush?hush '"),
                "url: https://a.test:8443,",
            ),
            (
                with_file("url = 'http://[::1]'\ninsecure = true"),
                "url: http://[::1],",
            ),
            (
                with_file("url = 'http://a.test/hush'"),
                "set webhook.insecure = true",
            ),
            (
                with_file("url = 'https://a.test'\ninsecure = true"),
                "insecure has no effect",
            ),
            (with_file("url = 'a.test/hush'"), "must be a URL such as"),
            (
                with_file("url = 'ftp://a.test/hush'"),
                "must be a URL such as",
            ),
            (with_file("url = 'https:///hush'"), "must be a URL such as"),
            (
                with_file("url = 'https://me:hush/@a.test'"),
                "percent-encode / and ?",
            ),
            (
                with_file("url = 'https://a.test/hush hush'"),
                "without spaces",
            ),
            (with_file("url = https://me:hush@a.test"), "line 3"),
            (with_file(""), "webhook.url: must be set"),
            (
                "url = 'https://a.test'".to_owned(),
                "webhook.secret_file: must be set",
            ),
            (
                format!("url = 'https://a.test'\nsecret_file = '{secret}'"),
                "not the secret",
            ),
            (format!("secret = '{secret}'"), "unknown field `secret`"),
        ];
        for (keys, expected) in cases {
            let printed = printed(&keys);
            assert!(
                printed.contains(expected) && !printed.contains("hush"),
                "{keys}: {printed}"
            );
        }
    }

    #[test]
    fn credentials_are_decoded_and_leave_the_url() {
        let url = super::WebhookUrl::parse("https://me:a%2Fb+@a.test?x=1").unwrap();
        assert_eq!(url.credentials(), Some(b"me:a/b+".as_slice()));
        assert_eq!(url.uri().to_string(), "https://a.test/?x=1");
    }
}

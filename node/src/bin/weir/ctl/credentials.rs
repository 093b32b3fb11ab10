//! The flags that say whom to trust, and who the operator is.

use super::{CtlError, LAST};
use std::io;
use std::path::{Path, PathBuf};
use weir_client::Options;
use weir_client::limits::TOKEN_BYTES_MAX;
use weir_node::file_arg;

#[derive(Clone, Debug, clap::Args)]
pub(super) struct CredentialArgs {
    /// Use TLS, and trust the authorities in this PEM file.
    #[arg(long, env = "WEIR_CA", value_name = "FILE", global = true, display_order = LAST)]
    ca: Option<PathBuf>,
    /// Your certificate, as a PEM file.
    #[arg(long, env = "WEIR_CERT", value_name = "FILE", global = true, display_order = LAST)]
    cert: Option<PathBuf>,
    /// Your certificate's private key, as a PEM file.
    #[arg(long, env = "WEIR_KEY", hide_env_values = true, value_name = "FILE", global = true, display_order = LAST)]
    key: Option<PathBuf>,
    /// A file with your token; - reads standard input. Default: the token in the variable WEIR_TOKEN.
    #[arg(long, value_name = "FILE", global = true, display_order = LAST)]
    token_file: Option<PathBuf>,
}

impl CredentialArgs {
    /// Takes these files unless flags name others.
    pub(super) fn default_to(&mut self, token_file: PathBuf, ca: Option<PathBuf>) {
        self.token_file.get_or_insert(token_file);
        self.ca = self.ca.take().or(ca);
    }

    /// Refuses standard input as both a file for TLS and the token or the command's `input`. One of them would get what is
    /// meant for the other, and complain of that. The files for TLS may share it, as one PEM bundle.
    pub(super) fn check_stdin(&self, input: Option<&Path>) -> Result<(), CtlError> {
        let first_on_stdin = |files: &[(&'static str, Option<&Path>)]| {
            let mut files = files.iter();
            let found = files.find(|(_, file)| file.is_some_and(file_arg::is_stdin));
            found.map(|(flag, _)| *flag)
        };
        let tls = first_on_stdin(&[
            ("--key", self.key.as_deref()),
            ("--cert", self.cert.as_deref()),
            ("--ca", self.ca.as_deref()),
        ]);
        let other = first_on_stdin(&[
            ("--token-file", self.token_file.as_deref()),
            ("--file", input),
        ]);
        match tls.zip(other) {
            Some((tls, other)) => Err(CtlError::Usage(format!(
                "only one of {tls} and {other} may read standard input; name a file for the other"
            ))),
            None => Ok(()),
        }
    }

    pub(super) fn add_to(&self, mut options: Options) -> Result<Options, CtlError> {
        let [ca, cert, key] =
            [&self.ca, &self.cert, &self.key].map(|it| it.as_deref().map(weir_tls::stdin_if_dash));
        options = ca.iter().fold(options, Options::ca);
        options = cert.iter().fold(options, Options::cert);
        options = key.iter().fold(options, Options::key);
        if let Some(ca) = ca {
            check_files(ca, cert.zip(key))?;
        }
        Ok(self.token()?.into_iter().fold(options, Options::token))
    }

    /// No flag takes the token itself: other users can see a command line.
    fn token(&self) -> Result<Option<String>, CtlError> {
        let Some(file) = &self.token_file else {
            let token = std::env::var_os("WEIR_TOKEN").unwrap_or_default();
            return Ok(
                Some(token.to_string_lossy().into_owned()).filter(|it| !it.trim().is_empty())
            );
        };
        // The error leaves out the name, which may be the token by mistake.
        file_arg::read(file, 2 * TOKEN_BYTES_MAX)
            .and_then(|bytes| io::read_to_string(&bytes[..]))
            .map(|text| Some(text.trim_start_matches('\u{feff}').to_owned()))
            .map_err(|error| CtlError::Usage(format!("--token-file: {error}")))
    }
}

/// The client reads the same files, but cannot name a file or line in its error, and only logs its warnings.
fn check_files(ca: PathBuf, cert_and_key: Option<(PathBuf, PathBuf)>) -> Result<(), CtlError> {
    // The names by which the client will ask for a pipe that has been read.
    let absolute = |file: PathBuf| std::path::absolute(&file).unwrap_or(file);
    let files = weir_tls::Files {
        ca: absolute(ca),
        cert_and_key: cert_and_key.map(|(cert, key)| (absolute(cert), absolute(key))),
        node: None,
    };
    let tls = weir_tls::Tls::load(files).map_err(|it| {
        CtlError::Usage(format!(
            "--{} must be {}; the file is {}",
            it.option,
            it.must_be,
            it.detail()
        ))
    })?;
    for warning in tls.warnings() {
        eprintln!("warning: --{warning}");
    }
    Ok(())
}

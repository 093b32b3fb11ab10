//! Keys and certificates as OpenSSL makes them.

use std::fs;
use std::path::PathBuf;
use std::process::Command;
use tempfile::TempDir;
use weir_tls::{FileError, Files, Tls};

pub(super) const AUTHORITY: &str = "basicConstraints=critical,CA:TRUE";
pub(super) const NODE: &str = "basicConstraints=CA:FALSE\nsubjectAltName=DNS:node-1.weir";
pub(super) const CLIENT: &str = "basicConstraints=CA:FALSE\nextendedKeyUsage=clientAuth";
pub(super) const EXPIRED: &str = "-startdate 20010101000000Z -enddate 20020213000000Z";
const CONFIG: &str = "[ca]\ndefault_ca=ours\n[ours]\ndatabase=issued\nnew_certs_dir=.\nrand_serial=yes\n\
    unique_subject=no\ndefault_md=sha256\ndefault_days=400\npolicy=any\n[any]\ncommonName=optional\n";

/// A directory with `root`, its intermediate `middle`, and `node`, which that has issued: each as .crt and .key.
pub(super) struct Openssl(TempDir);

impl Openssl {
    pub(super) fn new() -> Openssl {
        let ssl = Openssl(tempfile::tempdir().unwrap());
        ssl.write("ca.cnf", CONFIG);
        ssl.write("issued", "");
        ssl.issue("root", "root", AUTHORITY, "");
        ssl.issue("middle", "root", AUTHORITY, "");
        ssl.issue("node", "middle", NODE, "");
        ssl
    }

    /// The output of `openssl` with these words.
    pub(super) fn run(&self, words: &str) -> Vec<u8> {
        let mut command = Command::new("openssl");
        command.args(words.split_whitespace()).current_dir(&self.0);
        let output = command
            .output()
            .expect("these tests need the program openssl");
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{words}: {errors}");
        output.stdout
    }

    pub(super) fn text(&self, words: &str) -> String {
        String::from_utf8(self.run(words)).unwrap()
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// These files, one after the other.
    pub(super) fn cat(&self, names: &str) -> String {
        let read = |name| fs::read_to_string(self.path(name)).unwrap();
        names.split(' ').map(read).collect()
    }

    pub(super) fn write(&self, name: &str, contents: impl AsRef<[u8]>) -> PathBuf {
        fs::write(self.path(name), contents).unwrap();
        self.path(name)
    }

    pub(super) fn curve(&self, stem: &str, curve: &str) {
        self.run(&format!(
            "genpkey -algorithm EC -pkeyopt ec_paramgen_curve:{curve} -out {stem}.key"
        ));
    }

    /// Issues STEM.crt with the common name STEM, for STEM.key or else a new key. `flags` are those of `openssl ca`.
    pub(super) fn issue(&self, stem: &str, by: &str, extensions: &str, flags: &str) -> String {
        if !self.path(&format!("{stem}.key")).exists() {
            self.curve(stem, "P-256");
        }
        self.run(&format!(
            "req -new -key {stem}.key -subj /CN={stem} -out {stem}.csr"
        ));
        self.write("extensions", extensions);
        let issuer = if by == stem {
            "-selfsign".into()
        } else {
            format!("-cert {by}.crt")
        };
        self.run(&format!(
            "ca -batch -notext -preserveDN -config ca.cnf -extfile extensions -keyfile {by}.key {issuer} \
             -in {stem}.csr -out {stem}.crt {flags}"
        ));
        self.cat(&format!("{stem}.crt"))
    }

    /// Writes the contents of `ca`, `cert` and `key`, and loads them for this node, or for a client.
    pub(super) fn load<T: AsRef<[u8]>>(
        &self,
        [ca, cert, key]: [T; 3],
        node: Option<u64>,
    ) -> Result<Tls, FileError> {
        Tls::load(Files {
            ca: self.write("ca", ca),
            cert_and_key: Some((self.write("cert", cert), self.write("key", key))),
            node,
        })
    }

    /// The same for node 1, with lists of files.
    pub(super) fn node(&self, ca: &str, cert: &str, key: &str) -> Result<Tls, FileError> {
        self.load([ca, cert, key].map(|it| self.cat(it)), Some(1))
    }
}

/// Checks that a message has these words, and none of a library's identifiers, such as UnknownIssuer.
#[track_caller]
pub(super) fn says(message: impl ToString, words: &str) {
    let message = message.to_string();
    assert!(message.contains(words), "{words:?} is not in: {message}");
    let is_identifier = |word: &str| {
        let mut pairs = word.as_bytes().windows(2);
        word.starts_with(char::is_uppercase)
            && !word.starts_with("OpenSS")
            && pairs.any(|it| it[0].is_ascii_lowercase() && it[1].is_ascii_uppercase())
    };
    let mut all = message.split(|c: char| !c.is_alphanumeric());
    assert!(!all.any(is_identifier), "{message}");
}

//! Certificates for the nodes of a cluster and for its clients.

use super::Cluster;
use anyhow::ensure;
use std::fs;
use std::path::PathBuf;

/// The PEM files of one side of mutual TLS.
#[derive(Clone, Debug)]
pub struct Credentials {
    /// The authorities that it trusts.
    pub ca: PathBuf,
    /// Its certificate.
    pub cert: PathBuf,
    /// The private key of that.
    pub key: PathBuf,
}

impl Cluster {
    /// Makes nodes that are started from now on require mutual TLS, and returns what clients show. All certificates
    /// come from the program's `weir certs`.
    pub fn require_tls(&mut self) -> anyhow::Result<Credentials> {
        let credentials = self.issue("--client=worker", "worker")?;
        Ok(self.credentials.insert(credentials).clone())
    }

    /// Where a node reads its files.
    pub fn credentials_of(&self, id: u64) -> Credentials {
        let [ca, cert, key] = ["ca", "cert", "key"].map(|file| self.tls_link(id).join(file));
        Credentials { ca, cert, key }
    }

    /// Gives a node copies of these files. They replace its old ones all at once, as in Kubernetes: by swapping a link
    /// to their directory.
    pub fn install_credentials(&self, id: u64, files: &Credentials) -> anyhow::Result<()> {
        let new = tempfile::tempdir_in(self.root())?.keep();
        fs::copy(&files.ca, new.join("ca"))?;
        fs::copy(&files.cert, new.join("cert"))?;
        fs::copy(&files.key, new.join("key"))?;
        let link = new.with_extension("link");
        std::os::unix::fs::symlink(&new, &link)?;
        Ok(fs::rename(link, self.tls_link(id))?)
    }

    /// The section `[tls]` with this `mode` and the node's installed files, for [`Cluster::command`].
    pub fn tls_section(&self, id: u64, mode: &str) -> String {
        let Credentials { ca, cert, key } = self.credentials_of(id);
        format!("[tls]\nmode = '{mode}'\nca = {ca:?}\ncert = {cert:?}\nkey = {key:?}\n")
    }

    /// If TLS is required, sees to it that a node has a certificate, and returns its section.
    pub(super) fn prepare_tls(&self, id: u64) -> anyhow::Result<String> {
        if self.credentials.is_none() {
            return Ok(String::new());
        }
        if !self.tls_link(id).exists() {
            let issued = self.issue(&format!("--node={id}"), &format!("node-{id}"))?;
            self.install_credentials(id, &issued)?;
        }
        Ok(self.tls_section(id, "require"))
    }

    fn tls_link(&self, id: u64) -> PathBuf {
        self.root().join(format!("tls{id}"))
    }

    /// Runs `weir certs` with a flag that makes it write `stem.crt` and `stem.key`. The first run creates the authority.
    fn issue(&self, flag: &str, stem: &str) -> anyhow::Result<Credentials> {
        let (dir, mut certs) = (self.root().join("certs"), self.program.command().into_std());
        let output = certs.args(["certs", flag, "--dir"]).arg(&dir).output()?;
        ensure!(output.status.success(), "weir certs: {output:?}");
        Ok(Credentials {
            ca: dir.join("ca.crt"),
            cert: dir.join(format!("{stem}.crt")),
            key: dir.join(format!("{stem}.key")),
        })
    }
}

//! Authorities, and processes that use their certificates.

use crate::command::{file, run};
use crate::process::WEIR;
use crate::support::{PATIENCE, TARGET, policy};
use rcgen::{CertificateParams, DnType, Issuer, KeyPair};
use std::fs;
use std::time::Duration;
use tempfile::TempDir;
use tokio::process::Command;
use tonic::transport::{Channel, Endpoint};
use weir_client::{Answer, Call, Client, Error, Options, Outcome};
pub(super) use weir_kit::Port;
use weir_kit::{Cluster, Credentials, until};
use weir_tls::{Files, Tls};

pub(super) async fn eventually(what: &str, holds: impl AsyncFnMut() -> bool) {
    assert!(until(PATIENCE, holds).await, "never: {what}");
}

/// A directory of `weir certs`, with nodes 1 to 3 and the client `worker`.
pub(super) struct Authority(TempDir);

impl Authority {
    pub(super) async fn new() -> Authority {
        let authority = Authority(tempfile::tempdir().unwrap());
        let (code, errors) = authority
            .certs(&["--node", "1,2,3", "--client", "worker"])
            .await;
        assert_eq!(code, 0, "{errors}");
        authority
    }

    /// Exit code and stderr of `weir certs`.
    pub(super) async fn certs(&self, flags: &[&str]) -> (i32, String) {
        let (code, _, errors) = run(&[&["certs", "--dir", &self.path("")], flags].concat()).await;
        (code, errors)
    }

    pub(super) fn path(&self, name: &str) -> String {
        self.0.path().join(name).display().to_string()
    }

    pub(super) fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap()
    }

    /// The files of a certificate and its key.
    pub(super) fn pair(&self, stem: &str) -> (String, String) {
        ["crt", "key"]
            .map(|it| self.path(&format!("{stem}.{it}")))
            .into()
    }

    /// Issues a certificate that `weir certs` would not.
    pub(super) fn odd(
        &self,
        stem: &str,
        hosts: &[&str],
        change: impl FnOnce(&mut CertificateParams),
    ) -> (String, String) {
        let hosts: Vec<_> = hosts.iter().map(ToString::to_string).collect();
        let mut params = CertificateParams::new(hosts).unwrap();
        params.distinguished_name.push(DnType::CommonName, stem);
        change(&mut params);
        let signer = KeyPair::from_pem(&self.read("ca.key")).unwrap();
        let issuer = Issuer::from_ca_cert_pem(&self.read("ca.crt"), signer).unwrap();
        let (key, files) = (KeyPair::generate().unwrap(), self.pair(stem));
        fs::write(&files.0, params.signed_by(&key, &issuer).unwrap().pem()).unwrap();
        fs::write(&files.1, key.serialize_pem()).unwrap();
        files
    }

    pub(super) fn tls(&self, stem: Option<&str>) -> Tls {
        let pair = stem.map(|stem| self.pair(stem));
        let files = Files {
            ca: self.path("ca.crt").into(),
            cert_and_key: pair.map(|(cert, key)| (cert.into(), key.into())),
            node: None,
        };
        Tls::load(files).unwrap()
    }
}

/// A cluster with one shard. Dropping it kills its processes.
pub(super) struct Rig {
    pub(super) cluster: Cluster,
    pub(super) authority: Authority,
}

impl Rig {
    /// No node runs yet.
    pub(super) async fn new(founders: u64) -> Rig {
        let mut cluster = Cluster::founded_by(founders, WEIR, 1).unwrap();
        // The default log, which is in JSON.
        cluster.configure("");
        let authority = Authority::new().await;
        let rig = Rig { cluster, authority };
        for node in 1..=3 {
            rig.install(
                node,
                &[&rig.authority],
                rig.authority.pair(&format!("node-{node}")),
            );
        }
        rig
    }

    /// Nodes that require TLS, with the test target.
    pub(super) async fn started(founders: u64) -> Rig {
        let mut rig = Rig::new(founders).await;
        for node in 1..=founders {
            rig.restart(node, Some("require")).await;
        }
        put_target(&rig.worker()).await;
        rig
    }

    /// Replaces a node's files, all at once.
    pub(super) fn install(&self, node: u64, trusted: &[&Authority], (cert, key): (String, String)) {
        let bundle: String = trusted.iter().map(|it| it.read("ca.crt")).collect();
        let ca = file(self.cluster.root(), "bundle", &bundle);
        let [ca, cert, key] = [ca, cert, key].map(Into::into);
        let files = Credentials { ca, cert, key };
        self.cluster.install_credentials(node, &files).unwrap();
    }

    /// `weir server` with this `tls.mode`, or without TLS.
    pub(super) fn command(&self, node: u64, mode: Option<&str>) -> Command {
        let tls = mode.map(|mode| self.cluster.tls_section(node, mode));
        self.cluster
            .command(node, &tls.unwrap_or_default())
            .unwrap()
    }

    /// `weir server` for node 2, which is no founder, with the address of a member.
    pub(super) fn joiner(&self, mode: Option<&str>, seed: &str) -> Command {
        let mut command = self.command(2, mode);
        command.args(["--join", seed]);
        command.args(["--client-address", &self.address(2, Port::Client)]);
        command.args(["--peer-address", &self.address(2, Port::Peer)]);
        command.args(["--admin-address", &self.address(2, Port::Admin)]);
        command
    }

    pub(super) async fn restart(&mut self, node: u64, mode: Option<&str>) {
        let mut server = self.command(node, mode);
        self.cluster.launch(node, &mut server).unwrap();
        let has_started = async || {
            let answer = self.cluster.host(node).get("/readyz").await;
            answer.is_ok_and(|(_, text)| !text.starts_with("starting"))
        };
        eventually("it has started", has_started).await;
    }

    /// What a node has logged since its last start.
    pub(super) fn log(&self, node: u64) -> String {
        self.cluster.node(node).unwrap().output()
    }

    pub(super) fn address(&self, node: u64, port: Port) -> String {
        self.cluster.address_of(node, port)
    }

    /// A channel to node 1, with the certificate `stem`, which expects the node that is `meant`.
    pub(super) fn channel(&self, port: Port, stem: Option<&str>, meant: Option<u64>) -> Channel {
        let endpoint = Endpoint::from_shared(format!("http://{}", self.address(1, port)));
        self.authority.tls(stem).channel(endpoint.unwrap(), meant)
    }

    /// Options without credentials, under which a busy machine is no outage.
    pub(super) fn plain(&self) -> Options {
        Options::new(self.cluster.addresses())
            .try_timeout(Duration::from_secs(10))
            .answer_within(Duration::from_secs(10))
            .ungated_after(PATIENCE)
    }

    pub(super) fn showing(&self, (cert, key): (String, String)) -> Options {
        self.plain()
            .ca(self.authority.path("ca.crt"))
            .cert(cert)
            .key(key)
    }

    pub(super) fn worker(&self) -> Client {
        Client::new(self.showing(self.authority.pair("worker"))).unwrap()
    }

    /// The value of `weir_tls_SAMPLE`.
    pub(super) async fn metric(&self, node: u64, sample: &str) -> Option<u64> {
        let metrics = self.cluster.host(node).metrics().await.unwrap();
        Some(metrics.value(&format!("weir_tls_{sample}"))? as u64)
    }
}

pub(super) async fn put_target(client: &Client) {
    eventually("a target", async || {
        client.put_target(TARGET, policy(), None).await.is_ok()
    })
    .await;
}

pub(super) fn call() -> Call {
    Call::new(TARGET, "acme", "high").cost("requests", 1)
}

/// Asks until the cluster admits or refuses a call, which must not go out ungated.
pub(super) async fn admit(client: &Client) -> Result<(), Error> {
    let guard = client.admit_wait(&call().deadline(PATIENCE)).await?;
    assert!(!guard.is_ungated());
    guard.settle(Outcome::NotSent, [("requests", 0); 0]).await?;
    Ok(())
}

/// Waits until the client is denied for this reason.
pub(super) async fn denied(client: &Client, reason: &str) {
    eventually(reason, async || {
        match client.try_admit(&call(), None).await {
            Ok(Answer::Admitted(guard)) => {
                // Five seconds of asking would otherwise use up the cap.
                drop(guard.settle(Outcome::NotSent, [("requests", 0); 0]).await);
                false
            }
            answer => matches!(answer, Err(Error::Denied { message }) if message.contains(reason)),
        }
    })
    .await;
}

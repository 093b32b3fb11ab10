//! Authorities, and processes that use their certificates.

use crate::command::{file, run, weir};
use crate::process::host;
use crate::support::{PATIENCE, TARGET, policy};
use rcgen::{CertificateParams, DnType, Issuer, KeyPair};
use std::collections::BTreeMap;
use std::fs;
use std::time::Duration;
use tempfile::TempDir;
use tokio::net::TcpStream;
use tokio::process::{Child, Command};
use tokio::time::{Instant, sleep};
use tonic::transport::{Channel, Endpoint};
use weir_client::{Answer, Call, Client, Error, Options, Outcome};
use weir_tls::{Files, Tls};

pub(super) async fn eventually(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let deadline = Instant::now() + PATIENCE;
    while !holds().await {
        assert!(Instant::now() < deadline, "never: {what}");
        sleep(Duration::from_millis(50)).await;
    }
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

#[derive(Clone, Copy)]
pub(super) enum Port {
    Client,
    Peer,
    Admin,
}

/// A cluster with one shard. Dropping it kills its processes.
pub(super) struct Rig {
    running: BTreeMap<u64, Child>,
    pub(super) authority: Authority,
    founders: u64,
    host: String,
    dir: TempDir,
}

impl Rig {
    /// No node runs yet.
    pub(super) async fn new(founders: u64) -> Rig {
        let rig = Rig {
            running: BTreeMap::new(),
            authority: Authority::new().await,
            founders,
            host: host(),
            dir: tempfile::tempdir().unwrap(),
        };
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

    /// Replaces a node's files as Kubernetes does: by swapping a link to their directory.
    pub(super) fn install(&self, node: u64, trusted: &[&Authority], (cert, key): (String, String)) {
        let new = tempfile::tempdir_in(&self.dir).unwrap().keep();
        let bundle: String = trusted.iter().map(|it| it.read("ca.crt")).collect();
        file(&new, "ca", &bundle);
        fs::copy(cert, new.join("cert")).unwrap();
        fs::copy(key, new.join("key")).unwrap();
        let link = self.dir.path().join("link");
        std::os::unix::fs::symlink(new, &link).unwrap();
        fs::rename(link, self.dir.path().join(format!("tls{node}"))).unwrap();
    }

    /// `weir server` with this `tls.mode`, or without TLS.
    pub(super) fn command(&self, node: u64, mode: Option<&str>) -> Command {
        let mut config =
            format!("[node]\nid = {node}\ndata_dir = 'data{node}'\n[cluster]\nshards = 1\n");
        for id in 1..=self.founders {
            let [client, peer, admin] =
                [Port::Client, Port::Peer, Port::Admin].map(|port| self.address(id, port));
            config += &format!(
                "[[cluster.member]]\nid = {id}\nclient = '{client}'\npeer = '{peer}'\nadmin = '{admin}'\n"
            );
        }
        if let Some(mode) = mode {
            config += &format!("[tls]\nmode = '{mode}'\n");
            config.extend(["ca", "cert", "key"].map(|it| format!("{it} = 'tls{node}/{it}'\n")));
        }
        let config = file(self.dir.path(), &format!("{node}.toml"), &config);
        let mut command = weir(&["server", "--config", &config]);
        command.current_dir(&self.dir);
        command
    }

    pub(super) async fn restart(&mut self, node: u64, mode: Option<&str>) {
        if let Some(mut process) = self.running.remove(&node) {
            process.kill().await.unwrap();
        }
        let log = fs::File::create(self.dir.path().join(format!("{node}.log"))).unwrap();
        let process = self.command(node, mode).stderr(log).spawn().unwrap();
        self.running.insert(node, process);
        let address = self.address(node, Port::Admin);
        eventually("it listens", async || {
            TcpStream::connect(&address).await.is_ok()
        })
        .await;
        let has_started = async || !self.get(node, "readyz").await.starts_with("starting");
        eventually("it has started", has_started).await;
    }

    pub(super) fn log(&self, node: u64) -> String {
        fs::read_to_string(self.dir.path().join(format!("{node}.log"))).unwrap()
    }

    pub(super) fn address(&self, node: u64, port: Port) -> String {
        format!("{}:74{node}{}", self.host, port as u8)
    }

    /// A channel to node 1, with the certificate `stem`, which expects the node that is `meant`.
    pub(super) fn channel(&self, port: Port, stem: Option<&str>, meant: Option<u64>) -> Channel {
        let endpoint = Endpoint::from_shared(format!("http://{}", self.address(1, port)));
        self.authority.tls(stem).channel(endpoint.unwrap(), meant)
    }

    /// Options without credentials, under which a busy machine is no outage.
    pub(super) fn plain(&self) -> Options {
        Options::new((1..=self.founders).map(|node| self.address(node, Port::Client)))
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

    pub(super) async fn get(&self, node: u64, path: &str) -> String {
        let url = format!("http://{}/{path}", self.address(node, Port::Admin));
        reqwest::get(url).await.unwrap().text().await.unwrap()
    }

    /// The value of `weir_tls_SAMPLE`.
    pub(super) async fn metric(&self, node: u64, sample: &str) -> Option<u64> {
        let text = self.get(node, "metrics").await;
        let (_, rest) = text.split_once(&format!("\nweir_tls_{sample} "))?;
        rest.lines().next()?.parse().ok()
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

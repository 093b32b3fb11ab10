//! `weir certs`: a small certificate authority in a directory.

use crate::output;
use anyhow::{Context, ensure};
use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, KeyUsagePurpose};
use std::fs::{self, Permissions};
use std::io::Write as _;
use std::net::IpAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};
use tempfile::NamedTempFile;
use weir_node::exit::Exit;
use weir_tls::{Files, Tls, node_name};

const DAY: Duration = Duration::from_secs(86_400);
/// Lifetime of a new authority, and so the longest of a certificate.
const AUTHORITY_DAYS: u32 = 3_650;
/// Certificates are valid from this long ago, for machines whose clocks are behind.
const BACKDATED: Duration = Duration::from_secs(3_600);
/// Longest common name (RFC 5280).
const NAME_BYTES_MAX: usize = 64;
/// Stem of the authority's files.
const AUTHORITY: &str = "ca";

/// Arguments of `weir certs`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct CertsArgs {
    /// Directory of all files. Its authority (ca.crt, ca.key) is created if missing, and never replaced.
    #[arg(long, value_name = "DIR", default_value = "weir-certs")]
    dir: PathBuf,
    /// Issue or renew node-ID.crt and node-ID.key for these nodes, for example 1,2,3.
    #[arg(long, value_name = "ID", value_delimiter = ',', value_parser = clap::value_parser!(u64).range(1..))]
    node: Vec<u64>,
    /// Issue or renew NAME.crt and NAME.key for these clients, for example admin,worker.
    #[arg(long, value_name = "NAME", value_delimiter = ',', value_parser = client_name)]
    client: Vec<String>,
    /// Host names or IP addresses for the nodes' certificates. Only other gRPC clients than Weir's need them.
    #[arg(long, value_delimiter = ',', value_parser = host, requires = "node")]
    host: Vec<String>,
    /// Lifetime of the certificates in days, 1 to 3650.
    #[arg(long, default_value_t = 365, value_parser = clap::value_parser!(u32).range(1..=i64::from(AUTHORITY_DAYS)))]
    days: u32,
}

/// A name that is also safe as that of a file, even where case is ignored.
fn client_name(name: &str) -> Result<String, String> {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_.@".contains(c);
    let lower = name.to_ascii_lowercase();
    if !(1..=NAME_BYTES_MAX).contains(&name.len()) || !name.chars().all(is_plain) {
        Err(format!(
            "must be 1 to {NAME_BYTES_MAX} letters, digits or -_.@"
        ))
    } else if lower == AUTHORITY || lower.starts_with("node-") {
        Err("ca and node-* are reserved".into())
    } else {
        Ok(name.to_owned())
    }
}

fn host(host: &str) -> Result<String, &'static str> {
    let is_label =
        |it: &str| !it.is_empty() && it.chars().all(|c| c.is_ascii_alphanumeric() || c == '-');
    let labels: Vec<_> = host.strip_prefix("*.").unwrap_or(host).split('.').collect();
    if matches!(labels[..], [first, "weir"] if first.starts_with("node-")) {
        Err("node-*.weir is reserved; use --node")
    } else if host.parse::<IpAddr>().is_ok() || labels.into_iter().all(is_label) {
        Ok(host.to_owned())
    } else {
        Err("must be a DNS name or an IP address, without a port")
    }
}

/// Writes the files, and prints their names.
pub(crate) fn run(args: &CertsArgs) -> anyhow::Result<Exit> {
    let dir = &args.dir;
    fs::create_dir_all(dir).with_context(|| format!("--dir {dir:?}"))?;
    // Two commands at once must not each create an authority.
    let lock = fs::File::open(dir).and_then(|it| it.lock().map(|()| it));
    let _lock = lock.with_context(|| format!("locking {dir:?}"))?;
    let authority = authority(dir).with_context(|| format!("the authority in {dir:?}"))?;
    let issue = |stem: &str, mut params: CertificateParams| {
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages.push(ClientAuth);
        params.use_authority_key_identifier_extension = true;
        let key = KeyPair::generate()?;
        write_pair(dir, stem, &params.signed_by(&key, &authority)?, &key)
    };
    for node in &args.node {
        let name = node_name(*node);
        let hosts = [std::slice::from_ref(&name), &args.host].concat();
        let mut params = params(&name, hosts, args.days)?;
        params.extended_key_usages.push(ServerAuth);
        issue(&format!("node-{node}"), params)?;
    }
    for name in &args.client {
        issue(name, params(name, Vec::new(), args.days)?)?;
    }
    if args.node.is_empty() && args.client.is_empty() {
        eprintln!("no certificate issued; name some, for example --node 1,2,3 --client admin");
    }
    Ok(Exit::Success)
}

/// The directory's authority, which is created if both of its files are missing.
fn authority(dir: &Path) -> anyhow::Result<Issuer<'static, KeyPair>> {
    let (cert, key) = paths(dir, AUTHORITY);
    if !cert.try_exists()? && !key.try_exists()? {
        // While one authority replaces another, their names tell them apart.
        let name = format!("Weir authority {:08x}", rand::random::<u32>());
        let mut params = params(&name, Vec::new(), AUTHORITY_DAYS)?;
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        let key = KeyPair::generate()?;
        write_pair(dir, AUTHORITY, &params.self_signed(&key)?, &key)?;
        eprintln!(
            "created a new authority in {}; no running cluster trusts it yet",
            dir.display()
        );
    }
    // rcgen would also sign with a key that is not the certificate's.
    let checked = Tls::load(Files {
        ca: cert.clone(),
        cert_and_key: Some((cert.clone(), key.clone())),
        node: None,
    })?;
    let now = SystemTime::UNIX_EPOCH.elapsed()?.as_secs();
    ensure!(now <= checked.ca_until(), "it has expired; use a new --dir");
    let key = KeyPair::from_pem(&fs::read_to_string(key)?)?;
    Ok(Issuer::from_ca_cert_pem(&fs::read_to_string(cert)?, key)?)
}

fn params(name: &str, hosts: Vec<String>, days: u32) -> anyhow::Result<CertificateParams> {
    let mut params = CertificateParams::new(hosts)?;
    params.distinguished_name.push(DnType::CommonName, name);
    let now = SystemTime::now();
    params.not_before = (now - BACKDATED).into();
    params.not_after = (now + DAY * days).into();
    Ok(params)
}

/// The files of a certificate and of its key.
fn paths(dir: &Path, stem: &str) -> (PathBuf, PathBuf) {
    (
        dir.join(format!("{stem}.crt")),
        dir.join(format!("{stem}.key")),
    )
}

/// Replaces each file atomically: a running node may read it.
fn write_pair(
    dir: &Path,
    stem: &str,
    cert: &rcgen::Certificate,
    key: &KeyPair,
) -> anyhow::Result<()> {
    let (cert_path, key_path) = paths(dir, stem);
    let mut written = String::new();
    for (path, pem, mode) in [
        (key_path, key.serialize_pem(), 0o600),
        (cert_path, cert.pem(), 0o644),
    ] {
        let replaced = NamedTempFile::new_in(dir).and_then(|mut file| {
            file.write_all(pem.as_bytes())?;
            file.as_file()
                .set_permissions(Permissions::from_mode(mode))?;
            file.as_file().sync_all()?;
            Ok(file.persist(&path)?)
        });
        replaced.with_context(|| format!("writing {path:?}"))?;
        written += &format!("{}\n", path.display());
    }
    output::print(written).context("stdout")
}

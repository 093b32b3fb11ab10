//! `weir certs`: a small certificate authority in a directory.
//!
//! The authority is created on first use and never replaced. Issuing a certificate again keeps the names and the lifetime of the
//! earlier one, unless flags say otherwise (`terms`). All certificates are signed before any is written, and each file is
//! replaced atomically, because a running node may read it at any time.

mod terms;

use self::terms::Terms;
use crate::output;
use anyhow::{Context, anyhow, ensure};
use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, IsCa, KeyIdMethod, KeyPair, KeyUsagePurpose,
};
use std::fs::{self, Permissions};
use std::io::{self, Write as _};
use std::net::IpAddr;
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};
use tempfile::NamedTempFile;
use weir_node::exit::Exit;
use weir_tls::{Holder, Issuer, node_name};

const DAY: Duration = Duration::from_secs(86_400);
/// Lifetime of a new authority, and so the longest of a certificate.
const AUTHORITY_DAYS: u32 = 3_650;
/// Lifetime of a certificate that replaces none.
const DEFAULT_DAYS: u32 = 365;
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
    #[arg(long, value_name = "ID", value_delimiter = ',', value_parser = node_id)]
    node: Vec<u64>,
    /// Issue or renew NAME.crt and NAME.key for these clients, for example admin,worker.
    #[arg(long, value_name = "NAME", value_delimiter = ',', value_parser = client_name)]
    client: Vec<String>,
    /// Host names or IP addresses, all of which go into each node's certificate. Browsers, curl, the TypeScript client and
    /// other HTTP or gRPC clients need the name that they connect to. Default: the names in the certificate that is renewed.
    #[arg(long, value_delimiter = ',', value_parser = host, requires = "node")]
    host: Vec<String>,
    /// Lifetime of the certificates in days, 1 to 3650. Default: the lifetime of the certificate that is renewed, or 365.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=i64::from(AUTHORITY_DAYS)))]
    days: Option<u32>,
}

fn node_id(id: &str) -> Result<u64, &'static str> {
    let id = id.trim().parse().ok().filter(|id| *id > 0);
    id.ok_or("must be a node's id, a number from 1")
}

/// A name that is also safe as that of a file, even where case is ignored.
fn client_name(name: &str) -> Result<String, String> {
    let name = name.trim();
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
    let host = host.trim();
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
    let nodes = args.node.iter();
    let nodes = nodes.map(|node| (format!("node-{node}"), Holder::Node(*node)));
    let clients = args.client.iter();
    let clients = clients.map(|name| (name.clone(), Holder::Client(name.as_str().into())));
    // All are signed before any is written: one that the authority may not issue changes nothing.
    let mut issued = Vec::new();
    for (stem, holder) in nodes.chain(clients) {
        let terms = Terms::new(&paths(dir, &stem).0, &holder, args);
        let key = new_key()?;
        let cert = sign(&authority, &holder, &terms, &key)?;
        issued.push((stem, cert, key, terms.notes));
    }
    for (stem, cert, key, notes) in &issued {
        write_pair(dir, stem, cert, key)?;
        for note in notes {
            eprintln!("{stem}.crt: {note}");
        }
    }
    if issued.is_empty() {
        eprintln!("no certificate issued; name some, for example --node 1,2,3 --client admin");
    }
    Ok(Exit::Success)
}

/// A certificate and its intermediates, in PEM.
fn sign(
    authority: &Issuer,
    holder: &Holder,
    terms: &Terms,
    key: &KeyPair,
) -> anyhow::Result<String> {
    let mut params = match holder {
        Holder::Node(node) => {
            let mut params = params(&node_name(*node), vec![node_name(*node)], terms.days)?;
            params.extended_key_usages.push(ServerAuth);
            params
        }
        Holder::Client(name) => params(name, Vec::new(), terms.days)?,
    };
    params.subject_alt_names.extend(terms.names.iter().cloned());
    params.is_ca = IsCa::ExplicitNoCa;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages.push(ClientAuth);
    // The draft has the authority's key identifier. The authority puts in its name and signature.
    let mut drafter = CertificateParams::default();
    if let Some(identifier) = authority.key_identifier() {
        params.use_authority_key_identifier_extension = true;
        drafter.key_identifier_method = KeyIdMethod::PreSpecified(identifier);
    }
    let draft = params.signed_by(key, &rcgen::Issuer::new(drafter, key))?;
    let signed = authority.sign(draft.der(), terms.replaces.as_ref());
    let signed = signed
        .map_err(|why| anyhow!("nothing was issued, because the certificate of {holder} {why}"))?;
    let left_s = authority
        .until()
        .saturating_sub(SystemTime::UNIX_EPOCH.elapsed()?.as_secs());
    let left_days = left_s.div_ceil(DAY.as_secs());
    if left_days < u64::from(terms.days) {
        eprintln!(
            "warning: the authority expires within {left_days} days, before the certificate of {holder}; \
             replace the authority by then"
        );
    }
    Ok(signed)
}

/// The directory's authority, which is created if both of its files are missing.
fn authority(dir: &Path) -> anyhow::Result<Issuer> {
    let (cert, key) = paths(dir, AUTHORITY);
    if !cert.try_exists()? && !key.try_exists()? {
        // While one authority replaces another, their names tell them apart.
        let name = format!("Weir authority {:08x}", rand::random::<u32>());
        let mut params = params(&name, Vec::new(), AUTHORITY_DAYS)?;
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        let key = new_key()?;
        write_pair(dir, AUTHORITY, &params.self_signed(&key)?.pem(), &key)?;
        eprintln!(
            "created a new authority in {}; no running cluster trusts it yet",
            dir.display()
        );
    }
    ensure!(
        cert.try_exists()? && key.try_exists()?,
        "it needs both ca.crt and ca.key; copy the missing one there, or use a new --dir for a new authority"
    );
    let authority = Issuer::load(&cert, &key)?;
    for warning in authority.warnings() {
        eprintln!("warning: {warning}");
    }
    Ok(authority)
}

fn params(name: &str, hosts: Vec<String>, days: u32) -> anyhow::Result<CertificateParams> {
    let mut params = CertificateParams::new(hosts)?;
    params.distinguished_name.push(DnType::CommonName, name);
    let now = SystemTime::now();
    params.not_before = (now - BACKDATED).into();
    params.not_after = (now + DAY * days).into();
    Ok(params)
}

/// A key on P-256. OpenSSL takes over ten times as long with rcgen's default, P-384, so a client that opens many
/// connections at once would stall, and send its granted calls late.
fn new_key() -> Result<KeyPair, rcgen::Error> {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
}

/// The files of a certificate and of its key.
fn paths(dir: &Path, stem: &str) -> (PathBuf, PathBuf) {
    (
        dir.join(format!("{stem}.crt")),
        dir.join(format!("{stem}.key")),
    )
}

/// Replaces each file atomically, since a running node may read it, and neither until both are on disk.
fn write_pair(dir: &Path, stem: &str, cert: &str, key: &KeyPair) -> anyhow::Result<()> {
    let (cert_path, key_path) = paths(dir, stem);
    let mut staged = Vec::new();
    for (path, pem, mode) in [
        (key_path, key.serialize_pem().as_str(), 0o600),
        (cert_path, cert, 0o644),
    ] {
        let file = stage(dir, &path, pem, mode).with_context(|| format!("writing {path:?}"))?;
        staged.push((file, path));
    }
    let mut written = String::new();
    for (file, path) in staged {
        if let Ok(target) = fs::read_link(&path) {
            eprintln!("warning: {path:?} is no longer a link to {target:?}, which is not renewed");
        }
        file.persist(&path)
            .with_context(|| format!("writing {path:?}"))?;
        written += &format!("{}\n", path.display());
    }
    output::print(written).context("stdout")
}

/// The successor of `path`. It gets that file's owner and mode, so that whoever could read it still can, or else `mode`.
fn stage(dir: &Path, path: &Path, pem: &str, mode: u32) -> io::Result<NamedTempFile> {
    let mut file = NamedTempFile::new_in(dir)?;
    file.write_all(pem.as_bytes())?;
    let earlier = fs::metadata(path).ok().filter(fs::Metadata::is_file);
    let mut mode = earlier.as_ref().map_or(mode, |it| it.mode() & 0o777);
    if let Some(earlier) = earlier
        && let Err(error) = fchown(file.as_file(), Some(earlier.uid()), Some(earlier.gid()))
    {
        eprintln!(
            "warning: {path:?} cannot keep its owner and group: {error}; set them and its mode again"
        );
        // The group's permissions were meant for another group.
        mode &= !0o070;
    }
    file.as_file()
        .set_permissions(Permissions::from_mode(mode))?;
    file.as_file().sync_all()?;
    Ok(file)
}

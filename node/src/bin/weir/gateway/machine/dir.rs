//! The data directory: its locks, its tokens, and files that are written whole or not at all.

use crate::gateway::Failure;
use crate::gateway::limits::{NODE_ENDS_WITHIN, RETRY_PAUSE};
use std::fs::{self, File, Permissions, TryLockError};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use tokio::time::{Instant, sleep};
use weir_gateway::config::SEAL_FILE;
use weir_gateway::limits::CONFIG_FILE_BYTES_MAX;
use weir_node::access::draw_token;
use weir_node::config::Config as NodeConfig;
use weir_node::{file_arg, toml_text};
use weir_raft::host::Random;

pub(super) const GATEWAY_FILE: &str = "gateway.toml";
pub(super) const NODE_FILE: &str = "node.toml";
/// The node's own data directory.
pub(super) const NODE_DATA: &str = "node";
pub(super) const ADMIN_TOKEN: &str = "admin.token";
pub(super) const GATEWAY_TOKEN: &str = "gateway.token";
pub(super) const FIRST_KEY: &str = "first.key";
/// The URL or the path of the table from which prices are taken each day.
pub(super) const PRICES_SOURCE: &str = "prices.source";
/// The prices that were last taken from it.
pub(super) const PRICES_FILE: &str = "prices.toml";
/// Exists once the cluster has its principals. From then on they are the user's, and a revoked one must not come back.
const FOUNDED: &str = "founded";
/// Locked by the command.
const GATEWAY_LOCK: &str = "gateway.lock";
/// Locked by the command and its node, which takes a moment longer to end if the command is killed.
const NODE_LOCK: &str = "node.lock";

/// A data directory that this process has locked.
pub(super) struct Dir {
    path: PathBuf,
    _lock: File,
}

/// The secrets that a new cluster is given.
pub(super) struct Tokens {
    pub(super) admin: String,
    pub(super) gateway: String,
    pub(super) first_key: String,
}

impl Dir {
    /// Locks the directory. A new one is created only if there is an upstream for it.
    pub(super) fn open(path: &Path, has_upstream: bool) -> Result<Dir, Failure> {
        let (shown, has) = (path.display(), |name: &str| path.join(name).try_exists());
        let failed = |error: io::Error| Failure::usage(format!("--data {shown}: {error}"));
        let has_gateway = has(GATEWAY_FILE).map_err(failed)?;
        if !has_gateway && !has_upstream {
            return Err(Failure::usage(format!(
                "{shown} has no gateway yet; add --upstream URL, and --key-env VARIABLE if the upstream needs a key"
            )));
        }
        if has_gateway && !has(NODE_FILE).map_err(failed)? {
            return Err(Failure::usage(format!(
                "{shown} has a {GATEWAY_FILE} but no {NODE_FILE}; to run that gateway without a node, give its file to \
                 --config, and otherwise choose another --data"
            )));
        }
        fs::create_dir_all(path).map_err(failed)?;
        // One with other files may be shared on purpose, as a home directory is.
        if is_empty(path)
            && let Err(error) = fs::set_permissions(path, Permissions::from_mode(0o700))
        {
            eprintln!("warning: others can list {shown}, though not read its files: {error}");
        }
        let Some(lock) = try_lock(&path.join(GATEWAY_LOCK)).map_err(failed)? else {
            return Err(Failure::failed(format!(
                "another `weir gateway` is running on {shown}; stop it, or choose another --data"
            )));
        };
        Ok(Dir {
            path: path.canonicalize().map_err(failed)?,
            _lock: lock,
        })
    }

    /// The lock that the node keeps for as long as it lives. Waits for the node of an earlier start to end.
    pub(super) async fn lock_for_node(&self) -> Result<File, Failure> {
        let (file, deadline) = (self.file(NODE_LOCK), Instant::now() + NODE_ENDS_WITHIN);
        loop {
            match try_lock(&file).map_err(|error| failure_at(&file, &error))? {
                Some(lock) => return Ok(lock),
                None if Instant::now() < deadline => sleep(RETRY_PAUSE).await,
                None => {
                    return Err(Failure::failed(format!(
                        "the node of an earlier start hangs; kill the process that has {} open",
                        file.display()
                    )));
                }
            }
        }
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    pub(super) fn file(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }

    /// The text of a file, if it exists.
    pub(super) fn read(&self, name: &str) -> Result<Option<String>, Failure> {
        let file = self.file(name);
        let bytes = match file_arg::read(&file, CONFIG_FILE_BYTES_MAX) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(failure_at(&file, &error)),
        };
        let text = match name {
            GATEWAY_FILE => weir_gateway::config::decode(&bytes),
            _ => toml_text::decode(&bytes),
        };
        let text = text.map_err(|rule| Failure::usage(format!("{}: {rule}", file.display())))?;
        Ok(Some(text.to_owned()))
    }

    /// Replaces a file, so that a crash leaves either the old one or all of the new one.
    pub(super) fn write(&self, name: &str, text: &str) -> Result<(), Failure> {
        let (file, draft) = (self.file(name), self.file(&format!("{name}.new")));
        let write = || -> io::Result<()> {
            let mut new = File::create(&draft)?;
            new.write_all(text.as_bytes())?;
            new.sync_all()?;
            fs::rename(&draft, &file)?;
            File::open(&self.path)?.sync_all()
        };
        write().map_err(|error| failure_at(&file, &error))
    }

    /// The token in a file, if there is one.
    pub(super) fn token(&self, name: &str) -> Result<Option<String>, Failure> {
        let token = self.read(name)?.map(|text| text.trim().to_owned());
        Ok(token.filter(|it| !it.is_empty()))
    }

    /// Draws the tokens that do not exist yet. Each is on disk before the cluster hears of it, so that a crash loses none.
    pub(super) fn tokens(&self) -> Result<Tokens, Failure> {
        let token = |name: &str| -> Result<String, Failure> {
            if let Some(token) = self.token(name)? {
                return Ok(token);
            }
            let token = draw_token(&Random::system());
            self.write(name, &format!("{token}\n"))?;
            Ok(token)
        };
        Ok(Tokens {
            admin: token(ADMIN_TOKEN)?,
            gateway: token(GATEWAY_TOKEN)?,
            first_key: token(FIRST_KEY)?,
        })
    }

    /// Draws the secret for the seals of ids, unless there is one.
    pub(super) fn draw_seal_secret(&self) -> Result<(), Failure> {
        if self.file(SEAL_FILE).symlink_metadata().is_ok() {
            return Ok(());
        }
        self.write(SEAL_FILE, &format!("{}\n", draw_token(&Random::system())))
    }

    pub(super) fn is_founded(&self) -> bool {
        self.file(FOUNDED).exists()
    }

    pub(super) fn set_founded(&self) -> Result<(), Failure> {
        let text = "The cluster has been given the tokens in this directory. Keep this file.\n";
        self.write(FOUNDED, text)
    }

    /// Refuses a node whose cluster existed before this command came here. A first start would turn its access control on, and
    /// so lock out all of its workers.
    pub(super) fn check_node_is_ours(&self, node: &NodeConfig) -> Result<(), Failure> {
        let is_new = is_empty(&node.data_dir) && node.membership.join.is_empty();
        if is_new || self.is_founded() || self.file(GATEWAY_FILE).exists() {
            return Ok(());
        }
        Err(Failure::usage(format!(
            "{} belongs to a cluster that exists already; give that a gateway with --config, or choose another --data",
            self.file(NODE_FILE).display()
        )))
    }

    /// Refuses the first key in place of the provider's. The greeting exports it in the variable that usually has the latter.
    pub(super) fn check_provider_key(&self, variable: &str, value: &str) -> Result<(), Failure> {
        if self.token(FIRST_KEY)?.as_deref() != Some(value.trim()) {
            return Ok(());
        }
        Err(Failure::usage(format!(
            "the variable {variable} has this gateway's own first key; give it the provider's key again, and export the \
             gateway's only in the shell of the program that calls"
        )))
    }

    /// Makes sure that the node runs on the data that belongs to this directory. On an empty one it would found a cluster without
    /// access control, keys or spend.
    pub(super) fn check_node_data(&self, node: &NodeConfig) -> Result<(), Failure> {
        let (own, named) = (self.file(NODE_DATA), &node.data_dir);
        if !is_empty(&own) && own.canonicalize().ok() != named.canonicalize().ok() {
            return Err(Failure::usage(format!(
                "{} has the data of a node, but node.data_dir is {}; correct it in {}, or remove the data that is not used",
                own.display(),
                named.display(),
                self.file(NODE_FILE).display()
            )));
        }
        if self.is_founded() && is_empty(named) && node.membership.join.is_empty() {
            return Err(Failure::usage(format!(
                "the node's data in {} is missing; bring it back, or remove {} to begin again without the earlier spend",
                named.display(),
                self.file(FOUNDED).display()
            )));
        }
        Ok(())
    }
}

/// True for a directory that is missing, or has only what a new file system has.
fn is_empty(dir: &Path) -> bool {
    match fs::read_dir(dir) {
        Ok(mut entries) => entries.all(|it| it.is_ok_and(|it| it.file_name() == "lost+found")),
        Err(error) => error.kind() == ErrorKind::NotFound,
    }
}

/// The locked file, or `None` if another process has the lock.
fn try_lock(path: &Path) -> io::Result<Option<File>> {
    let file = File::options().create(true).append(true).open(path)?;
    match file.try_lock() {
        Ok(()) => Ok(Some(file)),
        Err(TryLockError::WouldBlock) => Ok(None),
        Err(TryLockError::Error(error)) => Err(error),
    }
}

fn failure_at(file: &Path, error: &io::Error) -> Failure {
    Failure::failed(format!("{}: {error}", file.display()))
}

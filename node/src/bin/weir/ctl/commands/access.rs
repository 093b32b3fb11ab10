//! `access`: principals, their tokens, and whether they are enforced.

use crate::ctl::unknown::Reference;
use crate::ctl::{CtlError, Form, confirm, show, when};
use clap::{Args, Subcommand, ValueEnum};
use std::fs::Permissions;
use std::io::{self, Write as _};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use weir_client::Client;
use weir_node::access::{
    RESCUE_FILE, RESCUE_PRINCIPAL, TokenHash, draw_token, months_slip, parse_expiry,
};
use weir_node::limits::RESCUE_POLL;
use weir_node::plural::named;
use weir_proto::v1 as wire;
use weir_proto::v1::change_access_request::Change;
use weir_proto::v1::set_principal::Tenancy;
use weir_raft::host::Random;

/// A rescue waits this many of the node's polls for its file to be taken.
const RESCUE_POLLS: u32 = 10;

#[derive(Clone, Debug, Subcommand)]
pub(in crate::ctl) enum AccessCommand {
    /// List the principals with their rights and credentials.
    Show,
    /// Show the principal that your credential belongs to.
    Whoami,
    /// Create or change a principal. What you leave out stays as it is.
    Set(SetArgs),
    /// Remove a principal with its tokens.
    Remove {
        /// The principal.
        principal: String,
    },
    /// Give a principal another token, and print it. It cannot be shown again.
    Token {
        /// The principal.
        principal: String,
        /// When it expires: a time from now such as 30d, or a date or time in UTC such as 2027-01-31T18:00. Default: never.
        #[arg(long, value_name = "WHEN")]
        expires: Option<String>,
    },
    /// Revoke a token. Sessions and long polls that use it end.
    Revoke {
        /// Its id, as `show` lists it.
        id: String,
    },
    /// Deny everything that no role permits. Needs the credential of a cluster-admin.
    Enable,
    /// Let everyone do everything again, after confirmation on a terminal. The principals are kept.
    Disable {
        /// Do not ask for confirmation.
        #[arg(short, long)]
        yes: bool,
    },
    /// Print a token for a new cluster-admin, when no other is left. Run it on the machine of any running node.
    Rescue {
        /// That node's data directory.
        data_dir: PathBuf,
    },
}

impl AccessCommand {
    /// The targets that the command gives to a principal.
    pub(in crate::ctl) fn references(&self) -> Vec<Reference> {
        let AccessCommand::Set(set) = self else {
            return Vec::new();
        };
        let patterns = set.targets.iter().flat_map(|list| &list.names);
        patterns.cloned().map(Reference::Targets).collect()
    }
}

#[derive(Clone, Debug, Args)]
pub(in crate::ctl) struct SetArgs {
    /// Name of the principal.
    name: String,
    /// Its roles, separated by commas. A new principal needs one.
    #[arg(long, value_enum, value_delimiter = ',')]
    roles: Vec<Role>,
    /// The targets that it may use or see; a final * stands for any rest. A new principal has all.
    #[arg(long, value_name = "NAMES", value_parser = list)]
    targets: Option<wire::NameList>,
    /// The tenants that its requests may name; a final * stands for any rest. A new principal has all, but a new caller has
    /// only the tenant with its own name.
    #[arg(long, value_name = "NAMES", value_parser = list)]
    tenants: Option<wire::NameList>,
    /// Count all its calls against this tenant, whichever they name.
    #[arg(long, value_name = "NAME", conflicts_with = "tenants")]
    bound_tenant: Option<String>,
    /// Trust a principal that has a bound tenant. Its reports then count fully for shared limits, and it may use more than its
    /// part of a node. Use it only for workers that you run yourself.
    #[arg(long)]
    trusted: bool,
    /// Confine a principal with a bound tenant again. That is the default for a new one.
    #[arg(long, conflicts_with = "trusted")]
    no_trusted: bool,
    /// The priorities that its calls may name, of which the first is its default; '*' for all. A new principal has all.
    #[arg(long, value_name = "NAMES", value_parser = list)]
    priorities: Option<wire::NameList>,
    /// The models that a caller's keys may call; a final * stands for any rest. A new caller has all.
    #[arg(long, value_name = "NAMES", value_parser = list)]
    models: Option<wire::NameList>,
    /// Names of the client certificates that identify it; '' for none.
    #[arg(long, value_name = "NAMES", value_parser = list)]
    certificates: Option<wire::NameList>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Role {
    /// Its tokens are keys for a gateway, and permit nothing at a node. It has no other role.
    Caller = wire::Role::Caller as isize,
    /// Asks for admission, as a worker does.
    Client = wire::Role::Client as isize,
    /// Reads status, targets and history.
    Observer = wire::Role::Observer as isize,
    /// An observer that also sets the terms of tenants, adjusts their balances, takes ledgers, and manages keys.
    TenantAdmin = wire::Role::TenantAdmin as isize,
    /// A tenant-admin that also changes policies.
    PolicyAdmin = wire::Role::PolicyAdmin as isize,
    /// A policy-admin that also operates the cluster and changes access.
    ClusterAdmin = wire::Role::ClusterAdmin as isize,
}

/// Names separated by commas. The cluster checks them.
pub(super) fn list(text: &str) -> Result<wire::NameList, std::convert::Infallible> {
    let names = weir_node::list::items(text).map(str::to_owned).collect();
    Ok(wire::NameList { names })
}

impl From<SetArgs> for Change {
    fn from(args: SetArgs) -> Change {
        let bound = args.bound_tenant.map(Tenancy::BoundTenant);
        Change::SetPrincipal(wire::SetPrincipal {
            name: args.name,
            roles: args.roles.iter().map(|role| *role as i32).collect(),
            targets: args.targets,
            tenancy: bound.or(args.tenants.map(Tenancy::Tenants)),
            certificates: args.certificates,
            trusted: (args.trusted || args.no_trusted).then_some(args.trusted),
            priorities: args.priorities,
            models: args.models,
        })
    }
}

pub(in crate::ctl) async fn run(
    client: &Client,
    command: AccessCommand,
    form: Form,
) -> Result<String, CtlError> {
    let done = |sentence: &str| show::done(form, sentence);
    let (text, change) = match command {
        AccessCommand::Show => return Ok(show::principals(&client.access().await?, form)),
        AccessCommand::Whoami => return Ok(show::who_am_i(&client.who_am_i().await?, form)),
        AccessCommand::Rescue { data_dir } => return rescue(&data_dir, form).await,
        AccessCommand::Set(args) => (done(&format!("principal {:?} set", args.name)), args.into()),
        AccessCommand::Remove { principal } => {
            let text = done(&format!("principal {principal:?} removed"));
            (text, Change::RemovePrincipal(principal))
        }
        AccessCommand::Token { principal, expires } => {
            let expires = expires.as_deref().unwrap_or("never");
            let expires_unix_s = parse_expiry(expires, when::now_s())
                .map_err(|rule| CtlError::Usage(format!("--expires {rule}")))?;
            warn(months_slip(expires).as_slice(), &[]);
            let token = draw_token(&Random::system());
            let text = show::token(&principal, &token, form);
            let add = wire::AddToken {
                principal,
                sha256: TokenHash::of(&token).as_bytes().to_vec().into(),
                expires_unix_s,
            };
            (text, Change::AddToken(add))
        }
        AccessCommand::Revoke { id } => (
            done(&format!("token {id} revoked")),
            Change::RevokeToken(id),
        ),
        AccessCommand::Enable => (done(show::enforcement(true)), Change::Enabled(true)),
        AccessCommand::Disable { yes } => {
            if !yes && !confirm::on_terminal("let everyone who reaches a node do everything?") {
                return Err(CtlError::Refused("nothing changed".into()));
            }
            (done(show::enforcement(false)), Change::Enabled(false))
        }
    };
    let answer = client.change_access(change).await?;
    warn(&answer.warnings, &answer.nodes_behind);
    Ok(text)
}

/// Prints the warnings about a change of access, and the nodes that are `behind` it.
pub(super) fn warn(warnings: &[String], behind: &[u64]) {
    for warning in warnings {
        eprintln!("warning: {warning}");
    }
    if !behind.is_empty() {
        let nodes = named("node", behind);
        eprintln!("warning: {nodes} did not confirm; a node that is cut off keeps to what it knew");
    }
}

/// Leaves the hash of a new token for the node, and waits until that has taken it.
async fn rescue(dir: &Path, form: Form) -> Result<String, CtlError> {
    let token = draw_token(&Random::system());
    let path = dir.join(RESCUE_FILE);
    let failed = |error: io::Error| CtlError::Usage(format!("{}: {error}", path.display()));
    let write = || {
        let mut file = tempfile::NamedTempFile::new_in(dir)?;
        file.write_all(TokenHash::of(&token).as_bytes())?;
        // The node may run as another user, and the hash is no secret.
        file.as_file()
            .set_permissions(Permissions::from_mode(0o644))?;
        Ok(file.persist(&path)?)
    };
    write().map_err(failed)?;
    for _ in 0..RESCUE_POLLS {
        let is_taken = !path.exists();
        // Also once it is taken: the node has yet to replicate it.
        tokio::time::sleep(RESCUE_POLL).await;
        if is_taken {
            return Ok(show::token(RESCUE_PRINCIPAL, &token, form));
        }
    }
    std::fs::remove_file(&path).map_err(failed)?;
    Err(CtlError::Refused(format!(
        "nothing changed: {} is not the data directory of a running node, or access control is off",
        dir.display()
    )))
}

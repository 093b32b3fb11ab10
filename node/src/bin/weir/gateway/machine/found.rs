//! What the cluster is given before the gateway listens: a policy, and at the first start its principals.
//!
//! Every change can be repeated, and the directory counts as founded only after the last. Later starts leave the cluster as the user
//! has made it, apart from `--policy`, `--budget` and the prices.

use super::dir::{ADMIN_TOKEN, GATEWAY_FILE, Tokens};
use super::{Machine, prices};
use crate::ctl::{CtlError, PolicyFile};
use crate::gateway::Failure;
use crate::gateway::limits::{FOUND_WITHIN, RETRY_PAUSE};
use std::collections::BTreeSet;
use tokio::time::{Instant, sleep};
use weir_client::{Client, Error};
use weir_node::access::TokenHash;
use weir_node::exit::Exit;
use weir_node::plural::quoted;
use weir_proto::v1 as wire;
use weir_proto::v1::change_access_request::Change;

/// The principal of the first key, and so the first tenant.
pub(super) const FIRST_CALLER: &str = "first";
/// The policy of a target for which none is given.
const DEFAULT_POLICY: &str = "[[target]]\nname = \"any\"\nprovider = \"any\"\n";

/// Sets the cluster up. Returns true if that was its founding.
pub(super) async fn set_up(machine: &Machine, policy: Option<PolicyFile>) -> Result<bool, Failure> {
    let dir = &machine.dir;
    let (fetched, budget) = (machine.prices.as_ref(), machine.budget);
    let (is_priced, is_applied) = (fetched.is_some() || budget.is_some(), policy.is_some());
    if dir.is_founded() {
        if let Some(policy) = policy {
            apply(machine, &admin_of(machine, "--policy").await?, policy).await?;
            if fetched.is_none() {
                prices::end_updates(dir);
            }
        }
        if is_priced {
            let flag = if budget.is_some() {
                "--budget"
            } else {
                "--prices"
            };
            let admin = admin_of(machine, flag).await?;
            prices::put(
                (machine, &machine.gateway),
                &admin,
                (fetched, is_applied),
                budget,
            )
            .await
            .map_err(|it| it.during(flag))?;
        }
        return Ok(false);
    }
    let tokens = dir.tokens()?;
    let admin = connect(machine, &tokens.admin).await?;
    let failed = |failure: Failure| failure.during("cannot set the cluster up");
    add_principals(&admin, &tokens)
        .await
        .map_err(|it| failed(it.into()))?;
    if let Some(policy) = policy {
        apply(machine, &admin, policy).await?;
    }
    for target in targets_of(machine) {
        create_target(&admin, target, budget.is_some())
            .await
            .map_err(failed)?;
    }
    if is_priced {
        prices::put(
            (machine, &machine.gateway),
            &admin,
            (fetched, is_applied),
            budget,
        )
        .await
        .map_err(failed)?;
    }
    dir.set_founded()?;
    Ok(true)
}

/// A client with the admin's token of a founded directory, which this `flag` needs.
pub(super) async fn admin_of(machine: &Machine, flag: &str) -> Result<Client, Failure> {
    let token = machine.dir.token(ADMIN_TOKEN)?.ok_or_else(|| {
        let file = machine.dir.file(ADMIN_TOKEN);
        Failure::usage(format!("{flag} needs an admin's token in {}; put one there, or use `weir ctl apply` in place of the flag", file.display()))
    })?;
    connect(machine, &token).await
}

/// A client of this machine's node, once that answers.
async fn connect(machine: &Machine, token: &str) -> Result<Client, Failure> {
    let mut cluster = machine.gateway.cluster.clone();
    // The gateway's file may have been edited to name others, which are not ours to set up.
    let own = machine.node.members.get(&machine.node.node);
    cluster.servers = vec![own.unwrap_or(&machine.node.listen).client.clone()];
    let options = cluster.options().map_err(Failure::usage)?;
    let client = Client::new(options.token(token)).map_err(Failure::usage)?;
    let deadline = Instant::now() + FOUND_WITHIN;
    loop {
        match client.who_am_i().await {
            Ok(_) => return Ok(client),
            Err(error) if error.is_retryable() && Instant::now() < deadline => {
                sleep(RETRY_PAUSE).await;
            }
            Err(error) => {
                let file = machine.dir.file(ADMIN_TOKEN);
                let step = format!("cannot ask the node with {}", file.display());
                return Err(Failure::from(error).during(step));
            }
        }
    }
}

/// Makes the three principals, and turns access control on.
async fn add_principals(admin: &Client, tokens: &Tokens) -> Result<(), Error> {
    use wire::Role::{Caller, Client as Worker, ClusterAdmin};
    for (name, roles, token) in [
        ("admin", vec![ClusterAdmin, Worker], &tokens.admin),
        ("gateway", vec![Worker], &tokens.gateway),
        (FIRST_CALLER, vec![Caller], &tokens.first_key),
    ] {
        let principal = wire::SetPrincipal {
            name: name.into(),
            roles: roles.into_iter().map(i32::from).collect(),
            ..wire::SetPrincipal::default()
        };
        admin.change_access(Change::SetPrincipal(principal)).await?;
        let token = wire::AddToken {
            principal: name.into(),
            sha256: TokenHash::of(token).as_bytes().to_vec().into(),
            ..wire::AddToken::default()
        };
        admin.change_access(Change::AddToken(token)).await?;
    }
    admin.change_access(Change::Enabled(true)).await.map(drop)
}

fn targets_of(machine: &Machine) -> BTreeSet<&str> {
    BTreeSet::from_iter(machine.gateway.routes.iter().map(|it| it.target.as_str()))
}

async fn apply(machine: &Machine, admin: &Client, policy: PolicyFile) -> Result<(), Failure> {
    let used = targets_of(machine);
    if !policy.targets().iter().any(|it| used.contains(it)) {
        eprintln!(
            "warning: --policy does not affect the gateway, whose calls count against {}; change that with --target, or in \
             {GATEWAY_FILE}",
            quoted(used)
        );
    }
    let mut applied = policy.apply(admin).await;
    if let Err(CtlError::Usage(message)) = &mut applied
        && message.ends_with("--drop-credit")
    {
        message.push_str(
            ", which only `weir ctl apply` has; start without --policy, and then run that",
        );
    }
    let (text, exit) = applied.map_err(|error| Failure::from(error).during("--policy"))?;
    eprint!("{text}");
    if exit != Exit::Success {
        return Err(Failure::new(exit, "--policy was not applied in full"));
    }
    Ok(())
}

/// Gives a target the default policy, unless it has one.
async fn create_target(admin: &Client, name: &str, gets_budget: bool) -> Result<(), Failure> {
    for default in weir_policy::parse(DEFAULT_POLICY).map_err(Failure::failed)? {
        match admin.put_target(name, default.policy, Some(0)).await {
            Ok(_) if gets_budget => {}
            Ok(_) => eprintln!(
                "note: target {name} follows the provider's limits, and has no budgets yet"
            ),
            Err(Error::Conflict { .. }) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

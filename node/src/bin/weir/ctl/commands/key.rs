//! `key`: the virtual keys with which callers use a gateway.

use super::access::{list, warn};
use crate::ctl::unknown::Reference;
use crate::ctl::{CtlError, Form, http, show};
use clap::{Args, Subcommand};
use serde_json::{Value, json};
use weir_client::Client;
use weir_node::access::TokenHash;
use weir_policy::Budget;
use weir_proto::v1 as wire;

#[derive(Clone, Debug, Subcommand)]
pub(in crate::ctl) enum KeyCommand {
    /// Make a key, and print it. It cannot be shown again. A further key for a name has the rights of the first.
    Create(CreateArgs),
    /// List the keys with their ids, rights and expiries.
    List {
        /// Only the keys of this name.
        name: Option<String>,
        /// Only the keys that can call for this tenant.
        #[arg(long, value_name = "NAME")]
        tenant: Option<String>,
    },
    /// Revoke one key, or all keys of a name. Gateways refuse them within five seconds.
    Revoke {
        /// An id or a name, as `list` shows them.
        #[arg(value_name = "ID|NAME")]
        // clap would take an argument named `key` for the global flag --key.
        id_or_name: String,
    },
}

impl KeyCommand {
    /// The targets that the command gives to a key.
    pub(in crate::ctl) fn references(&self) -> Vec<Reference> {
        let KeyCommand::Create(args) = self else {
            return Vec::new();
        };
        let patterns = args.targets.iter().flat_map(|list| &list.names);
        patterns.cloned().map(Reference::Targets).collect()
    }
}

#[derive(Clone, Debug, Args)]
pub(in crate::ctl) struct CreateArgs {
    /// Name of the key, such as that of a customer or a program.
    name: String,
    /// Count all its calls against this tenant. Default: the key's name, or your own bound tenant.
    #[arg(long, value_name = "NAME", conflicts_with = "tenants")]
    tenant: Option<String>,
    /// The tenants that its calls may name in x-weir-tenant; a final * stands for any rest.
    #[arg(long, value_name = "NAMES", value_parser = list)]
    tenants: Vec<wire::NameList>,
    /// The models that it may call, separated by commas; a final * stands for any rest. Default: all.
    #[arg(long, value_name = "NAMES", value_parser = list)]
    models: Vec<wire::NameList>,
    /// The priorities that its calls may name, of which the first is its default. Default: all that you may use.
    #[arg(long, value_name = "NAMES", value_parser = list)]
    priorities: Vec<wire::NameList>,
    /// The targets that it may use; a final * stands for any rest. Default: all that you may use.
    #[arg(long, value_name = "NAMES", value_parser = list)]
    targets: Vec<wire::NameList>,
    /// When it expires: a time from now such as 30d, or a date or time in UTC such as 2027-01-31T18:00. Default: never.
    #[arg(long, value_name = "WHEN")]
    expires: Option<String>,
    /// Give its tenant this budget in place of the target's, such as '$50/month'.
    #[arg(long, conflicts_with = "tenants", value_parser = Budget::parse_flag)]
    budget: Option<Budget>,
}

impl CreateArgs {
    fn request(self) -> Result<wire::CreateKeyRequest, CtlError> {
        Ok(wire::CreateKeyRequest {
            name: self.name,
            tenant: self.tenant,
            tenants: joined("--tenants", self.tenants)?,
            targets: joined("--targets", self.targets)?,
            models: joined("--models", self.models)?,
            priorities: joined("--priorities", self.priorities)?,
            expires: self.expires,
            ..wire::CreateKeyRequest::default()
        })
    }
}

/// The names of a flag that may be repeated. An empty list, as from a variable that is not set, must not allow all.
fn joined(flag: &str, lists: Vec<wire::NameList>) -> Result<Vec<String>, CtlError> {
    if lists.iter().any(|it| it.names.is_empty()) {
        let message = format!("{flag} must not be empty; leave it out for the default");
        return Err(CtlError::Usage(message));
    }
    Ok(lists.into_iter().flat_map(|it| it.names).collect())
}

pub(in crate::ctl) async fn run(
    client: &Client,
    command: KeyCommand,
    form: Form,
) -> Result<String, CtlError> {
    match command {
        KeyCommand::Create(args) => {
            let answer = match (args.budget, args.request()?) {
                (Some(budget), request) => create_with_budget(client, request, budget).await?,
                (None, request) => client.send_create_key(request).await?,
            };
            let key = answer.key.unwrap_or_default();
            if form == Form::Table {
                eprintln!("note: {}", show::key_summary(&key));
            }
            warn(&answer.warnings, &answer.nodes_behind);
            Ok(show::new_key(&key, &answer.secret, form))
        }
        KeyCommand::List { name, tenant } => {
            let (name, tenant) = (name.unwrap_or_default(), tenant.unwrap_or_default());
            let request = wire::ListKeysRequest { name, tenant };
            Ok(show::key_list(&client.list_keys(request).await?, form))
        }
        KeyCommand::Revoke { id_or_name } => {
            let request = revocation(client, id_or_name).await?;
            let answer = client.send_revoke_key(request).await?;
            warn(&[], &answer.nodes_behind);
            Ok(show::revoked_keys(&answer.keys, form))
        }
    }
}

/// Only the HTTP API reaches the catalog and the targets' shards in one request.
async fn create_with_budget(
    client: &Client,
    request: wire::CreateKeyRequest,
    budget: Budget,
) -> Result<wire::CreateKeyResponse, CtlError> {
    let mut body = json!({
        "name": request.name, "tenant": request.tenant, "targets": request.targets, "models": request.models,
        "priorities": request.priorities, "expires": request.expires, "budget": budget.to_string(),
    });
    if let Some(fields) = body.as_object_mut() {
        fields.retain(|_, it| !it.is_null() && *it != json!([]));
    }
    let answer = http::request(client, "/v1/keys", Some(body)).await?.json();
    let at = |path: &str| answer.pointer(path).cloned().unwrap_or_default();
    let text = |path| at(path).as_str().unwrap_or_default().to_owned();
    let texts = |path| serde_json::from_value(at(path)).unwrap_or_default();
    let number = |path| Value::as_u64(&at(path)).unwrap_or(0);
    Ok(wire::CreateKeyResponse {
        secret: text("/secret"),
        key: Some(wire::Key {
            name: text("/key/name"),
            id: text("/key/id"),
            tenant: text("/key/tenant"),
            tenants: texts("/key/tenants"),
            targets: texts("/key/targets"),
            models: texts("/key/models"),
            priorities: texts("/key/priorities"),
            added_unix_s: number("/key/added_unix_s"),
            expires_unix_s: number("/key/expires_unix_s"),
            expired: false,
        }),
        nodes_behind: serde_json::from_value(at("/nodes_behind")).unwrap_or_default(),
        warnings: texts("/warnings"),
    })
}

/// Takes a text for an id if a key has it, and otherwise for a name. Whoever has found a leaked key may also give the key itself.
async fn revocation(client: &Client, text: String) -> Result<wire::RevokeKeyRequest, CtlError> {
    let listed = client.list_keys(wire::ListKeysRequest::default()).await?;
    let ids = [text.trim().to_lowercase(), TokenHash::of(text.trim()).id()];
    let mut request = wire::RevokeKeyRequest::default();
    match listed.keys.iter().find(|it| ids.contains(&it.id)) {
        Some(key) => request.id.clone_from(&key.id),
        None if listed.keys.iter().any(|it| it.name == text) => request.name = text,
        // The text is neither sent nor repeated: it may be a key.
        None => {
            let message = "no key has this id or name; `weir ctl key list` shows those that exist";
            return Err(CtlError::usage(message));
        }
    }
    Ok(request)
}

//! What the command prints once it serves: how to call, where the console is, and how to operate the node.

use super::Machine;
use super::dir::{ADMIN_TOKEN, FIRST_KEY, GATEWAY_FILE};
use super::found::FIRST_CALLER;
use super::upstream::Api;
use crate::gateway::limits::READY_WITHIN;
use crate::gateway::serve::LOG;
use crate::gateway::{Failure, check, off_thread};
use crate::output;
use crate::shell::{command_name, quoted};
use std::net::SocketAddr;
use std::path::Path;
use tokio::time::timeout;
use weir_client::Client;
use weir_gateway::config::Route;
use weir_node::access::TokenHash;
use weir_node::config::TlsMode;

/// Prints the greeting for a gateway at `address`, after a warning for all that the cluster lacks. The key itself is shown only if
/// it `is_new`, since the output of a service ends up in its log.
pub(super) async fn print(
    machine: &Machine,
    address: SocketAddr,
    is_new: bool,
) -> Result<(), Failure> {
    let client = check::client_of(&machine.gateway)?;
    let compared = timeout(READY_WITHIN, check::compare(&machine.gateway, &client)).await;
    let answers = matches!(compared, Ok(Ok(_)));
    let warnings = match compared {
        Ok(Ok(found)) => [found.disagreements, found.warnings].concat(),
        Ok(Err(failure)) => vec![failure.during("the gateway cannot use its cluster").message],
        Err(_) => vec!["the gateway's cluster does not answer yet".to_owned()],
    };
    for warning in warnings {
        tracing::warn!(target: LOG, "{warning}");
    }
    let key = match machine.dir.token(FIRST_KEY)? {
        Some(key) if is_new => Some(key),
        Some(key) if !answers || !is_revoked(&client, &key).await => {
            Some(format!("\"$(cat {})\"", word(&machine.dir.file(FIRST_KEY))))
        }
        Some(_) | None => None,
    };
    let text = text(machine, address, key.as_deref());
    off_thread(move || output::print(text).map_err(Failure::failed)).await
}

async fn is_revoked(client: &Client, key: &str) -> bool {
    let Ok(hash) = <[u8; 32]>::try_from(TokenHash::of(key).as_bytes()) else {
        return false;
    };
    let found = client.look_up_key(hash).await;
    found.is_ok_and(|it| it.principal.is_none())
}

/// A path as a word for the shell.
fn word(path: &Path) -> String {
    quoted(&path.to_string_lossy())
}

fn text(machine: &Machine, address: SocketAddr, key: Option<&str>) -> String {
    let Machine {
        dir, gateway, node, ..
    } = machine;
    let scheme = |has_tls: bool| if has_tls { "https" } else { "http" };
    let (host, others) = if address.ip().is_unspecified() {
        let others = "On other machines, put this one's name in place of localhost.\n";
        (format!("localhost:{}", address.port()), others)
    } else {
        (address.to_string(), "")
    };
    let base = format!("{}://{host}", scheme(gateway.tls.is_some()));
    let exports = gateway
        .routes
        .iter()
        .map(|it| export(it, &base, key.unwrap_or("YOUR_KEY")));
    let exports = String::from_iter(exports);
    let whose = match key {
        Some(_) => format!("That key belongs to the tenant {FIRST_CALLER}.\n"),
        None => String::new(),
    };

    let server = &node.members.get(&node.node).unwrap_or(&node.listen).client;
    let tls = node.tls.as_ref().filter(|it| it.mode == TlsMode::Require);
    let console = format!("{}://{server}/", scheme(tls.is_some()));
    let (weir, token) = (command_name(), word(&dir.file(ADMIN_TOKEN)));
    let (data, file) = (word(dir.path()), word(&dir.file(GATEWAY_FILE)));
    let pid = std::process::id();
    format!(
        r#"
The gateway is running. A program needs only these variables:

{exports}
{others}{whose}To make a key for another tenant:

  {weir} ctl --data {data} key create acme

Console: {console}
Sign in with the token in {token}.

To add a provider, start again with one more --upstream. Or edit {file}, and run `kill -HUP {pid}`.
Keys and spend are kept. `{weir} gateway --data {data}` starts it again.
Stop with Ctrl-C.
"#
    )
}

/// The line that points a route's SDKs at it.
fn export(route: &Route, base: &str, key: &str) -> String {
    let url = format!("{base}{}", route.prefix);
    let Some(sdk) = Api::named(route.api.as_str()).map(Api::sdk) else {
        return format!("  # {url} takes the header \"Authorization: Bearer {key}\"\n");
    };
    let url = quoted(url.strip_suffix(sdk.adds).unwrap_or(&url));
    let (url_variable, key_variable) = (sdk.url_variable, sdk.key_variable);
    format!("  export {url_variable}={url} {key_variable}={key}\n")
}

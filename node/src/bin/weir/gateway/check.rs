//! `weir gateway --check`: whether a file is right, and agrees with its cluster.

use super::Failure;
use super::limits::CHECK_WITHIN;
use super::serve::Source;
use crate::{output, strangers};
use tokio::time::timeout;
use weir_client::Client;
use weir_gateway::StartError;
use weir_gateway::config::{Comparison, Config};
use weir_node::exit::Exit;
use weir_node::plural::counted;
use weir_tls::WebServer;

/// Prints each disagreement on a line of stdout. A cluster that cannot be asked is a failure, since nothing was compared.
pub(super) async fn run(source: &Source) -> Result<(), Failure> {
    let config = without_strangers(source.load().await?).await;
    for warning in &config.warnings {
        eprintln!("warning: {warning}");
    }
    check_certificate(&config)?;
    let file = source.file.display();
    let compared = compare(&config, &client_of(&config)?).await;
    let compared = compared.map_err(|failure| {
        let servers = config.cluster.servers.join(", ");
        failure.during(format!(
            "{file} has no errors, but cannot be compared with the cluster at {servers}"
        ))
    })?;
    for warning in &compared.warnings {
        eprintln!("warning: {warning}");
    }
    let found = compared.disagreements;
    let print = |text: String| {
        output::print(text).map_err(|error| Failure::failed(format!("stdout: {error}")))
    };
    if found.is_empty() {
        let routes = counted(config.routes.len(), "route");
        let verdict = match compared.warnings.len() {
            0 => "and the cluster agrees".to_owned(),
            count => format!("but {} about the cluster", counted(count, "warning")),
        };
        return print(format!("{file}: {routes}, no errors found, {verdict}\n"));
    }
    print(found.join("\n") + "\n")?;
    let count = counted(found.len(), "disagreement");
    Err(Failure::failed(format!("{file}: {count} with the cluster")))
}

/// Reads the files of `[tls]`, which otherwise only a start does.
pub(super) fn check_certificate(config: &Config) -> Result<(), Failure> {
    if let Some(tls) = &config.tls {
        WebServer::load(&tls.cert, &tls.key).map_err(StartError::from)?;
    }
    Ok(())
}

/// The configuration without the servers of other clusters.
pub(super) async fn without_strangers(mut config: Config) -> Config {
    // Whoever needs a client says why there is none.
    if let Ok(client) = client_of(&config)
        && let Some(mixture) = strangers::among(&client, &config.cluster.servers).await
    {
        eprintln!("warning: {}", mixture.message);
        (config.cluster.servers).retain(|it| !mixture.strangers.contains(it));
    }
    config
}

/// A client with the gateway's own credentials.
pub(super) fn client_of(config: &Config) -> Result<Client, Failure> {
    let options = config.cluster.options().map_err(Failure::usage)?;
    Client::new(options).map_err(|error| Failure::usage(format!("cluster: {error}")))
}

/// How the cluster differs from this configuration.
pub(super) async fn compare(config: &Config, client: &Client) -> Result<Comparison, Failure> {
    match timeout(CHECK_WITHIN, config.check(client)).await {
        Ok(found) => Ok(found?),
        Err(_) => Err(Failure::new(
            Exit::Unavailable,
            format!("the cluster does not answer within {CHECK_WITHIN:?}"),
        )),
    }
}

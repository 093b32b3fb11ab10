//! Warns of the routes and upstreams that no call can reach, whatever the policy says.

use super::quote::quoted;
use super::reader::Table;
use super::upstreams::Declared;
use super::{Api, Route};
use std::sync::Arc;

/// Warns if a longer prefix takes the paths of this route's API.
pub(super) fn warn_of_shadow(table: &Table<'_>, route: &Route, all: &[Arc<Route>]) {
    let start = match route.api {
        Api::OpenAi => "chat",
        Api::Azure => "deployments",
        Api::Anthropic => "v1",
        Api::Gemini => "models",
        Api::Bedrock => "model",
        Api::Http => return,
    };
    let taken = format!("{}/{start}", route.prefix);
    if all.iter().any(|it| it.prefix == taken) {
        let warning = format!(
            "this route's calls begin with {}, which is the prefix of another route; change one of them",
            quoted(&taken)
        );
        table.source.warn(&table.place_of("prefix"), warning);
    }
}

pub(super) fn warn_of_unused(upstream: &Declared<'_>, routes: &[Arc<Route>]) {
    let lists_it = |route: &&Arc<Route>| route.upstreams.iter().any(|it| it.name == upstream.name);
    let (table, mut users) = (&upstream.table, routes.iter().filter(lists_it).peekable());
    if users.peek().is_none() {
        let warning = format!(
            "no route lists {}, so it never gets a call; add it to a route's upstreams, or remove it",
            quoted(&upstream.name)
        );
        table.source.warn(&table.place_of("name"), warning);
        return;
    }
    if users.clone().all(|it| it.upstreams.len() == 1) {
        table.warn_if_set("first_output_timeout", "its routes have no other upstream");
    }
    if users.all(|it| it.api == Api::Http) {
        table.warn_if_set("models", "api = \"http\" has no models");
        for key in ["drop", "set"] {
            table.warn_if_set(key, "api = \"http\" passes requests unread");
        }
    }
}

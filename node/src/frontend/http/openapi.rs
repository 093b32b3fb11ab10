//! `/openapi.json`. utoipa derives the workers' messages from their types, and the operators' come from the gRPC schema by way of
//! their table of routes. `docs/reference/openapi.json` is a copy, so that a review shows each change of the API.

use super::operators::routes::{ROUTES, Route, Way};
use super::{Failure, Request, Response, check, liveness, require, with_media_type};
use crate::access::Method;
use crate::error::internal;
use crate::frontend::admin::descriptor_of;
use bytes::Bytes;
use http_body_util::Full;
use serde_json::{Value, json};
use std::sync::LazyLock;
use utoipa::{OpenApi, ToSchema};
use weir_json::reflect::{Schemas, comment};
use weir_json::{Problem, answers, requests};
use weir_proto::error::WireError;

/// The path of this route.
pub(super) const PATH: &str = "/openapi.json";

const JSON: &str = "application/json";
const TOML: &str = "application/toml";

#[derive(OpenApi)]
#[openapi(
    info(
        title = "Weir",
        version = "1",
        description = "Admits calls to rate-limited services, and operates the cluster that does so. Any node answers."
    ),
    tags(
        (name = "workers", description = "Admit and release calls. Durations are in milliseconds."),
        (name = "operators", description = "Policies, tenants and the cluster. Durations are in microseconds."),
    ),
    components(schemas(
        requests::Admit, requests::Release, requests::Extend, requests::Cancel, requests::Report,
        answers::Admitted, answers::Released, answers::Extended, answers::Cancelled, answers::Reported,
        answers::Liveness, Problem,
    ))
)]
struct Derived;

/// Serves the OpenAPI document. This needs no credential: it tells nothing of the cluster.
pub(super) fn serve(request: &Request) -> Result<Response, Failure> {
    static DOCUMENT: LazyLock<Result<Bytes, WireError>> =
        LazyLock::new(|| Ok(format!("{:#}\n", document()?).into()));
    require(&http::Method::GET, request)?;
    Ok(with_media_type(Full::new(DOCUMENT.clone()?), JSON))
}

fn document() -> Result<Value, WireError> {
    let derived = serde_json::to_value(Derived::openapi());
    let mut document = derived.map_err(|error| internal(&error.to_string()))?;
    // The access control of a cluster may be off, or go by certificates.
    document["security"] = json!([{}, {"token": []}]);
    document["paths"] = for_workers();
    let mut schemas = Schemas::default();
    for route in ROUTES {
        let verb = route.verb.as_str().to_lowercase();
        document["paths"][route.path][verb] = for_operators(route, &mut schemas)?;
    }
    let components = &mut document["components"];
    for (name, schema) in schemas.into_named() {
        components["schemas"][name] = schema;
    }
    components["securitySchemes"] = json!({"token": {"type": "http", "scheme": "bearer"}});
    components["responses"] = json!({
        "Problem": problem("The request has failed. Programs should look at `reason`, and show `detail`."),
        "Limited": limited(),
    });
    Ok(document)
}

fn for_workers() -> Value {
    let mut paths = json!({
        "/v1/admit": post::<requests::Admit, answers::Admitted>("admit", "Asks whether a call may be sent, or waits until it may."),
        "/v1/release": post::<requests::Release, answers::Released>("release", "Says how a call ended and what it used."),
        "/v1/extend": post::<requests::Extend, answers::Extended>("extend", "Keeps the grant of a long call alive."),
        "/v1/cancel": post::<requests::Cancel, answers::Cancelled>("cancel", "Gives up a place in the queue."),
        "/v1/report": post::<requests::Report, answers::Reported>("report", "Charges calls that were sent while no node answered."),
    });
    paths["/v1/admit"]["post"]["parameters"] = json!([{
        "name": "Weir-Asks",
        "in": "header",
        "description": "How many asks the client has under way, if it holds all its new calls for the pause of a refusal for overload.",
        "schema": {"type": "integer", "minimum": 0, "maximum": u32::MAX},
    }]);
    let admitted = &mut paths["/v1/admit"]["post"]["responses"];
    admitted["429"] = response_named("Limited");
    for next in ["release", "extend"] {
        let grant = json!({"grant": "$response.body#/grant"});
        admitted["200"]["links"][next] = json!({"operationId": next, "requestBody": grant});
    }
    paths[liveness::PATH] = json!({"get": {
        "operationId": "liveness",
        "summary": "Tells how long ago this node last had evidence that a target's shard has a working quorum.",
        "tags": ["workers"],
        "parameters": [{"name": "target", "in": "query", "required": true, "schema": {"type": "string"}}],
        "responses": responses(JSON, schema_of::<answers::Liveness>()),
    }});
    paths[check::PATH] = for_proxies();
    paths
}

fn for_proxies() -> Value {
    let headers = check::HEADERS.iter().enumerate().map(|(position, (name, about))| {
        json!({"name": name, "in": "header", "description": about, "required": position == 0, "schema": {"type": "string"}})
    });
    let text = |about: &str| json!({"description": about, "schema": {"type": "string"}});
    json!({"get": {
        "operationId": "check",
        "summary": "Admits a call that a proxy describes in headers. Other methods do the same, since a proxy may pass on its user's.",
        "tags": ["workers"],
        "security": [{}],
        "parameters": Vec::from_iter(headers),
        "responses": {
            "200": {
                "description": "Send the call now. There is no body, and nothing to release.",
                "headers": {
                    "RateLimit": text("What the caller has left of its own limits of requests, and when they reset."),
                    "Weir-Remaining-Usd": text("The least that the caller has left of its own budgets, in US dollars."),
                },
            },
            "402": problem("A limit with `refuse_with = 402` is spent. There is no `Retry-After`."),
            "429": response_named("Limited"),
            "4XX": response_named("Problem"),
            "5XX": response_named("Problem"),
        },
    }})
}

fn post<Q: ToSchema, A: ToSchema>(id: &str, summary: &str) -> Value {
    json!({"post": {
        "operationId": id,
        "summary": summary,
        "tags": ["workers"],
        "requestBody": body(JSON, schema_of::<Q>()),
        "responses": responses(JSON, schema_of::<A>()),
    }})
}

/// The name of a route's operation, and its summary unless that of its method fits.
fn name_and_summary<'a>(
    route: &Route,
    method: &'a prost_reflect::MethodDescriptor,
) -> (&'a str, Option<&'static str>) {
    match route.way {
        Way::Export => (
            "ExportPolicy",
            Some("Reads one version of a target's policy as a file."),
        ),
        Way::Apply => (
            "ApplyPolicies",
            Some("Applies a policy file, or tells what that would change."),
        ),
        Way::WhatIf => (
            "ReplayPolicies",
            Some("Replays recent calls under the policies of a file, and changes nothing."),
        ),
        Way::Targets => (
            method.name(),
            Some("Lists one page of the targets of all shards."),
        ),
        Way::History => (
            method.name(),
            Some("Reads the use of a target, summed over all nodes."),
        ),
        Way::Shares => (
            "ReadShares",
            Some(
                "Reads the share of a target that each priority and top tenant got, and was owed.",
            ),
        ),
        Way::Spend => (
            method.name(),
            Some("Reads one page of what was spent, summed over all nodes."),
        ),
        Way::SpendFile => (
            method.name(),
            Some("Reads what was spent as a CSV file, summed over all nodes."),
        ),
        Way::AtNode if route.method == Method::Drain => (
            method.name(),
            Some(
                "Moves all leaderships off a node, and keeps it from leading until it is undrained or restarts.",
            ),
        ),
        Way::AtNode => (method.name(), Some("Lets a node lead again.")),
        Way::Brief | Way::Overview | Way::Tenant | Way::Budgets => (method.name(), None),
        Way::Here | Way::Key => (method.name(), None),
    }
}

fn for_operators(route: &Route, schemas: &mut Schemas) -> Result<Value, WireError> {
    let method = descriptor_of(route.method)?;
    let (name, summary) = name_and_summary(route, &method);
    let summary = summary.map(str::to_owned);
    let (initial, rest) = name.split_at_checked(1).unwrap_or_default();
    let file = json!({"type": "string", "description": "A policy file in TOML."});
    let mut operation = json!({
        "operationId": initial.to_lowercase() + rest,
        "summary": summary.or_else(|| comment(&method.parent_file(), method.path())),
        "tags": ["operators"],
        "responses": match route.answer()? {
            Some(answer) => responses(JSON, schemas.answer(&answer)),
            None if route.way == Way::SpendFile => responses("text/csv", json!({"type": "string"})),
            None => responses(TOML, file.clone()),
        },
    });
    if route.way == Way::SpendFile {
        let about = "`true` if the file may lack spend that a node has lost or did not send.";
        let header = json!({"description": about, "schema": {"type": "boolean"}});
        operation["responses"]["200"]["headers"] = json!({"Weir-Incomplete": header});
    }
    let request = route.request()?;
    if route.has_json_body() {
        operation["requestBody"] = body(JSON, schemas.body(&request, route.required));
    } else {
        operation["parameters"] = schemas.query(&request, route.required).into();
    }
    if route.has_file_body() {
        operation["requestBody"] = body(TOML, file);
    }
    Ok(operation)
}

fn body(media_type: &str, schema: Value) -> Value {
    json!({"required": true, "content": {media_type: {"schema": schema}}})
}

fn responses(media_type: &str, schema: Value) -> Value {
    json!({
        "200": {"description": "Success.", "content": {media_type: {"schema": schema}}},
        "4XX": response_named("Problem"),
        "5XX": response_named("Problem"),
    })
}

fn problem(description: &str) -> Value {
    let content = json!({"application/problem+json": {"schema": schema_of::<Problem>()}});
    json!({"description": description, "content": content})
}

fn limited() -> Value {
    let header = |kind, about| json!({"description": about, "schema": {"type": kind}});
    let mut limited = problem(
        "Do not send the call yet. With the reason `DEFERRED` it keeps its place in the queue.",
    );
    limited["headers"] = json!({
        "Retry-After": header("integer", "When to ask again, in whole seconds."),
        "retry-after-ms": header("integer", "The same in milliseconds."),
        "RateLimit": header("string", "The limit that holds the call, and when it has room."),
        "RateLimit-Policy": header("string", "Its cap and its period."),
    });
    limited
}

fn schema_of<T: ToSchema>() -> Value {
    json!({"$ref": format!("#/components/schemas/{}", T::name())})
}

fn response_named(name: &str) -> Value {
    json!({"$ref": format!("#/components/responses/{name}")})
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn every_path_is_described_and_every_reference_resolves() {
        let document = document().unwrap();
        let described = document["paths"].as_object().unwrap().keys();
        let served = crate::frontend::http::paths().filter(|it| *it != PATH);
        assert_eq!(
            BTreeSet::from_iter(described.map(String::as_str)),
            BTreeSet::from_iter(served)
        );
        let text = document.to_string();
        for reference in text.split("\"$ref\":\"#").skip(1) {
            let (pointer, _) = reference.split_once('"').unwrap();
            assert!(document.pointer(pointer).is_some(), "{pointer}");
        }
    }
}

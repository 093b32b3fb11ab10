//! The routes for operators. `docs/reference/http-operators.md` is their contract.
//!
//! Each of the `routes` names a method of the gRPC API. A request is authenticated for that method, and then its query or its JSON
//! is read as the method's message. The [`Coordinator`] takes that to the nodes that can serve it, where the gRPC service does so.
//! Roles, confinement, checks and the audit trail are therefore the same for both protocols. The answer is written as JSON.
//!
//! Two routes have a `policy_file` as their body instead, and two have `amounts` of money that may be texts.

mod amounts;
mod policy_file;
pub(super) mod routes;

use self::routes::{ROUTES, Route, Verb, Way};
use super::{Api, Failure, Request, body, occupy, paths, with_media_type};
use crate::access::grpc::credential_of;
use crate::access::{Caller, Method};
use crate::admin::Admin;
use crate::admin::coordinator::{Coordinator, decode, encoded};
use crate::delegate::DEFAULT_TENANT;
use crate::error::{internal, malformed};
use crate::frontend::admin::{ResponseBudget, call};
use crate::limits::{ANSWER_BYTES_MAX, APPLY_PARSES_AT_ONCE};
use crate::region::link::Peers;
use bytes::Bytes;
use http::header::CONTENT_LENGTH;
use http_body_util::Full;
use prost::Message;
use prost_reflect::{DynamicMessage, Value};
use std::sync::Arc;
use tokio::sync::Semaphore;
use tonic::body::Body;
use weir_json::reflect;
use weir_net::listen::ConnectionHandle;
use weir_proto::error::WireError;
use weir_raft::NodeId;

/// The header of a file that lacks something.
const INCOMPLETE: &str = "weir-incomplete";

/// Translates the operators' requests and their answers.
pub(crate) struct Operators {
    coordinator: Coordinator,
    pages: ResponseBudget,
    /// For answers that may take half of a budget each. Two slow ones must not keep every page waiting.
    large_answers: ResponseBudget,
    /// One permit for each policy file that is being parsed.
    parses: Arc<Semaphore>,
}

/// A request as it was read.
struct Asked {
    message: DynamicMessage,
    /// Empty unless the route has a policy file as its body.
    file: Bytes,
    /// Sentences on how the request was written, for the `warnings` of its answer.
    warnings: Vec<String>,
}

/// The route of a request that is not a worker's.
pub(super) fn find(request: &Request) -> Result<&'static Route, Failure> {
    let path = request.uri().path();
    let at_path = || ROUTES.iter().filter(|it| it.path == path);
    let found = at_path().find(|it| it.verb.as_str() == request.method());
    let is_allowed = |verb: &Verb| at_path().any(|it| it.verb == *verb);
    let allowed = Verb::ALL.into_iter().filter(is_allowed).map(Verb::as_str);
    found.ok_or_else(|| match Vec::from_iter(allowed) {
        allowed if allowed.is_empty() => Failure::path_unknown(path, paths()),
        allowed => Failure::method_unknown(request.method(), &allowed.join(", ")),
    })
}

impl Api {
    /// Identifies the caller, and only then reads its request.
    pub(super) async fn operate(
        &self,
        route: &'static Route,
        request: Box<Request>,
    ) -> Result<http::Response<Body>, Failure> {
        let (operators, access) = (&self.operators, self.shards.access());
        let credential = credential_of(&request, self.shards.identity().node);
        let connection = request.extensions().get::<ConnectionHandle>().cloned();
        let caller = access.authenticate_for(route.method, credential).await;
        let caller = caller.map_err(|error| {
            self.metrics.refused(error.reason.as_str());
            Failure::verbatim(error)
        })?;
        let busy = occupy(&caller, connection.as_ref());
        let _busy = busy.map_err(|error| self.beyond_share(error, request.version()))?;
        let Asked {
            message,
            file,
            warnings,
        } = operators.read_request(route, *request).await?;
        let budget = match route.answer_bytes {
            Some(ANSWER_BYTES_MAX) => &operators.large_answers,
            Some(_) | None => &operators.pages,
        };
        let reservation = match route.bytes_to_reserve(file.len()) {
            Some(bytes) => Some(budget.reserve_for(caller.holder(), bytes).await?),
            None => None,
        };
        let (answer, is_incomplete) = operators.serve(route, &caller, message, file).await?;
        let (media_type, bytes) = operators.write_answer(route, answer, warnings).await?;
        let length = bytes.len();
        let body = match reservation {
            Some(it) => budget.body(bytes, it, connection).await?,
            None => Body::new(Full::new(bytes)),
        };
        let mut response = with_media_type(body, media_type);
        response.headers_mut().insert(CONTENT_LENGTH, length.into());
        if is_incomplete {
            let value = http::HeaderValue::from_static("true");
            response.headers_mut().insert(INCOMPLETE, value);
        }
        Ok(response)
    }
}

impl Operators {
    pub(crate) fn new(admin: &Admin, peers: &Peers) -> Operators {
        Operators {
            coordinator: Coordinator::new(
                admin,
                peers,
                |admin, caller, method, request, patience| {
                    Box::pin(call(admin, caller, method, request, patience))
                },
            ),
            pages: ResponseBudget::new(),
            large_answers: ResponseBudget::new(),
            parses: Arc::new(Semaphore::new(APPLY_PARSES_AT_ONCE)),
        }
    }

    async fn read_request(
        &self,
        route: &'static Route,
        request: Request,
    ) -> Result<Asked, Failure> {
        let descriptor = route.request()?;
        let query = request.uri().query().unwrap_or_default().to_owned();
        let body = body::read(request, route.body_bytes_max()).await?;
        if !route.has_json_body() {
            if !body.is_empty() && !route.has_file_body() {
                let rule = "must be empty; send the fields in the query";
                return Err(Failure::malformed("body", rule));
            }
            let hash = weir_proto::call::affinity_of;
            let mut message =
                reflect::from_query_with_hash(&descriptor, route.required, &query, hash)?;
            if [Method::GetQuota, Method::Explain].contains(&route.method) {
                name_default_tenant(&mut message);
            }
            return Ok(Asked {
                message,
                file: body,
                warnings: Vec::new(),
            });
        }
        if !query.is_empty() {
            let rule = "must be empty; send the fields as JSON in the body";
            return Err(Failure::malformed("query", rule));
        }
        if route.method == Method::CreateKey
            && let Some(field) = empty_list_of_key(&body)
        {
            let rule = "must not be empty; leave it out for the default";
            return Err(Failure::malformed(field, rule));
        }
        let length = body.len();
        let read = move || {
            if [Method::UpdateTenant, Method::AdjustTenant].contains(&route.method) {
                amounts::read(&descriptor, route.required, &body)
            } else {
                reflect::from_body(&descriptor, route.required, &body).map(|it| (it, Vec::new()))
            }
        };
        let (message, warnings) = self.coordinator.offload_if_long(length, read).await??;
        Ok(Asked {
            message,
            file: Bytes::new(),
            warnings,
        })
    }

    /// The encoded answer, and whether it is a file that lacks something.
    async fn serve(
        &self,
        route: &Route,
        caller: &Caller,
        request: DynamicMessage,
        file: Bytes,
    ) -> Result<(Bytes, bool), Failure> {
        let cluster = &self.coordinator;
        let relay = || match route.verb {
            Verb::Get => cluster.read(caller, route.method, &request),
            Verb::Post | Verb::Put | Verb::Delete => cluster.change(caller, route.method, &request),
        };
        let answer = match route.way {
            Way::Here => relay().anywhere().await,
            Way::Key => (cluster.create_key(caller, typed(&request)?).await).map(encoded),
            Way::AtNode => {
                let node = request.get_field_by_name("node_id");
                let node = NodeId(node.and_then(|it| it.as_u64()).unwrap_or(0));
                relay().only_at(node).await
            }
            Way::Brief => {
                let (whole, brief) = (route.method, route.brief_method());
                (cluster.read_policies(caller, whole, brief, typed(&request)?)).await
            }
            Way::Overview => (cluster.read_overview(caller, typed(&request)?).await).map(encoded),
            Way::Tenant => (cluster.read_tenant(caller, typed(&request)?).await).map(encoded),
            Way::Budgets => (cluster.read_budgets(caller, typed(&request)?).await).map(encoded),
            Way::Targets => (cluster.list_targets(caller, typed(&request)?).await).map(encoded),
            Way::History => cluster.read_history(caller, typed(&request)?).await,
            Way::Shares => (cluster.read_shares(caller, typed(&request)?).await).map(encoded),
            Way::Spend => (cluster.read_spend(caller, typed(&request)?).await).map(encoded),
            Way::SpendFile => {
                let file = cluster.export_spend(caller, typed(&request)?).await;
                return file.map_err(Failure::verbatim);
            }
            Way::Export => cluster.export(caller, typed(&request)?).await,
            Way::Apply => Ok(encoded(self.apply(caller, typed(&request)?, file).await?)),
            Way::WhatIf => Ok(encoded(self.what_if(caller, file).await?)),
        };
        Ok((answer.map_err(Failure::verbatim)?, false))
    }

    /// An encoded answer as it is sent, after its media type.
    async fn write_answer(
        &self,
        route: &Route,
        answer: Bytes,
        warnings: Vec<String>,
    ) -> Result<(&'static str, Bytes), WireError> {
        let Some(descriptor) = route.answer()? else {
            return Ok((route.file_type(), answer));
        };
        let length = answer.len();
        let write = move || {
            let message = DynamicMessage::decode(descriptor, answer);
            message.map(|it| reflect::to_json(&with_warnings(it, warnings)))
        };
        let json = self.coordinator.offload_if_long(length, write).await?;
        let json = json.map_err(|error| internal(&error.to_string()))?;
        if json.len() > ANSWER_BYTES_MAX {
            let rule = format!("must ask for less: the answer exceeds {ANSWER_BYTES_MAX} bytes");
            return Err(malformed("query", rule));
        }
        // The budget counts its length, and its buffer may be twice that.
        Ok(("application/json", json.into_boxed_slice().into()))
    }
}

fn with_warnings(mut answer: DynamicMessage, warnings: Vec<String>) -> DynamicMessage {
    let known = answer.get_field_by_name_mut("warnings");
    if let Some(known) = known.and_then(Value::as_list_mut) {
        known.extend(warnings.into_iter().map(Value::String));
    }
    answer
}

/// A list of a new key that is given as `[]`. The message cannot tell that from one that is left out, which allows all.
fn empty_list_of_key(body: &[u8]) -> Option<&'static str> {
    let json = body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(body);
    let key: serde_json::Value = serde_json::from_slice(json).ok()?;
    let mut lists = ["tenants", "targets", "models", "priorities"].into_iter();
    lists.find(|it| {
        key.get(*it)
            .and_then(|it| it.as_array())
            .is_some_and(Vec::is_empty)
    })
}

/// A worker that names no tenant must find its own use.
fn name_default_tenant(request: &mut DynamicMessage) {
    let tenant = request.get_field_by_name_mut("tenant");
    let tenant = tenant.and_then(|it| it.as_string_mut());
    if let Some(tenant) = tenant.filter(|it| it.is_empty()) {
        tenant.push_str(DEFAULT_TENANT);
    }
}

fn typed<T: Message + Default>(message: &DynamicMessage) -> Result<T, WireError> {
    decode(message.encode_to_vec().into())
}

//! The routes, from the table in `proto/src/operators.rs`. Serving, `/openapi.json` and the manual's test all read them.

use crate::access::Method;
use crate::error::internal;
use crate::frontend::admin::{descriptor_of, schema};
use crate::limits::{
    ANSWER_BYTES_MAX, APPLY_ANSWER_PER_BYTE, BODY_BYTES_MAX, PAGE_ANSWER_BYTES,
    POLICY_BODY_BYTES_MAX,
};
use prost_reflect::MessageDescriptor;
use weir_proto::error::WireError;

/// The method of a request. Only a `Get` changes nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::frontend::http) enum Verb {
    Get,
    Post,
    Put,
    Delete,
}

impl Verb {
    /// In the order in which a refusal lists them.
    pub(super) const ALL: [Verb; 4] = [Verb::Get, Verb::Post, Verb::Put, Verb::Delete];

    pub(in crate::frontend::http) fn as_str(self) -> &'static str {
        match self {
            Verb::Get => "GET",
            Verb::Post => "POST",
            Verb::Put => "PUT",
            Verb::Delete => "DELETE",
        }
    }
}

/// Which nodes serve a route, and how.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::frontend::http) enum Way {
    /// This node, or the leader that it names.
    Here,
    /// The node in the request's `node_id`.
    AtNode,
    /// Like `Here`, but the request may ask for brief policies.
    Brief,
    /// This node makes a key, and the leaders of its targets set its tenant's budget.
    Key,
    /// The leaders of all shards summarize their targets.
    Overview,
    /// They tell what they know of one tenant.
    Tenant,
    /// They forecast their budgets.
    Budgets,
    /// The leaders of all shards list their targets.
    Targets,
    /// All nodes tell their history.
    History,
    /// All nodes tell the sums of a target's tenants.
    Shares,
    /// All nodes tell their spend, of which a page is made.
    Spend,
    /// The same, of which a CSV file is made.
    SpendFile,
    /// One version of a policy is written as a file.
    Export,
    /// The policies of the file in the body are put.
    Apply,
    /// Recent calls are replayed under the policies of the file in the body.
    WhatIf,
}

/// One thing that an operator can ask over HTTP.
#[derive(Debug)]
pub(in crate::frontend::http) struct Route {
    pub(in crate::frontend::http) verb: Verb,
    pub(in crate::frontend::http) path: &'static str,
    /// What it calls, and so who may use it.
    pub(in crate::frontend::http) method: Method,
    pub(in crate::frontend::http) way: Way,
    /// The fields that must be given.
    pub(in crate::frontend::http) required: &'static [&'static str],
    /// The most bytes to reserve for its answer, if that can be large.
    pub(super) answer_bytes: Option<usize>,
}

const SMALL: Option<usize> = None;
const PAGE: Option<usize> = Some(PAGE_ANSWER_BYTES);
const LARGE: Option<usize> = Some(ANSWER_BYTES_MAX);

macro_rules! routes {
    ($(service $service:ident in $module:ident::$server:ident, takes $takes:ident, gives $gives:ident {$(
        rpc $method:ident $request:tt -> $response:ident by $function:ident, needs $need:ident, size $size:ident $(, client $client:tt)?;
        $(http $verb:ident $path:literal $way:ident $answer:ident [$($required:ident)*];)*
    )+})+ $(stream $stream_service:ident $stream:ident, needs $stream_need:ident;)*) => {
        /// All routes.
        pub(in crate::frontend::http) const ROUTES: &[Route] = &[$($($(Route {
            verb: Verb::$verb,
            path: $path,
            method: Method::$method,
            way: Way::$way,
            required: &[$(stringify!($required)),*],
            answer_bytes: $answer,
        },)*)+)+];
    };
}

weir_proto::operator_methods!(routes);

impl Route {
    /// True if its fields are JSON in the body. Otherwise they are in the query.
    pub(in crate::frontend::http) fn has_json_body(&self) -> bool {
        matches!(self.verb, Verb::Post | Verb::Put) && !self.has_file_body()
    }

    /// True if its body is a policy file.
    pub(in crate::frontend::http) fn has_file_body(&self) -> bool {
        matches!(self.way, Way::Apply | Way::WhatIf)
    }

    /// Bytes to reserve for its answer to a request with a policy file of this length. Applying a file takes long, so it
    /// reserves only what its answer is likely to need, and leaves room for others.
    pub(super) fn bytes_to_reserve(&self, file_bytes: usize) -> Option<usize> {
        let most = self.answer_bytes?;
        if self.way != Way::Apply {
            return Some(most);
        }
        let likely = file_bytes.saturating_mul(APPLY_ANSWER_PER_BYTE);
        Some(likely.max(PAGE_ANSWER_BYTES).min(most))
    }

    pub(super) fn body_bytes_max(&self) -> usize {
        let has_lists = [Method::PutTarget, Method::UpdateTenant, Method::TakeLedger];
        if has_lists.contains(&self.method) || self.has_file_body() {
            POLICY_BODY_BYTES_MAX
        } else {
            BODY_BYTES_MAX
        }
    }

    /// What it calls instead of its method for brief policies.
    pub(super) fn brief_method(&self) -> Method {
        if self.way != Way::Brief {
            self.method
        } else if self.method == Method::GetTarget {
            Method::GetBriefTarget
        } else {
            Method::ListBriefVersions
        }
    }

    /// The message with its fields.
    pub(in crate::frontend::http) fn request(&self) -> Result<MessageDescriptor, WireError> {
        match self.way {
            Way::Brief => message("weir.v1.ReadTargetRequest"),
            Way::Overview => message("weir.v1.ClusterOverviewRequest"),
            Way::Tenant => message("weir.v1.ClusterTenantRequest"),
            Way::Budgets => message("weir.v1.ClusterBudgetsRequest"),
            Way::Export => message("weir.v1.ExportPolicyRequest"),
            Way::Apply => message("weir.v1.ApplyPoliciesRequest"),
            Way::WhatIf => message("weir.v1.ReplayPoliciesRequest"),
            Way::Shares => message("weir.v1.ReadSharesRequest"),
            Way::Spend | Way::SpendFile => Ok(descriptor_of(self.method)?.input()),
            Way::Here | Way::Key | Way::AtNode | Way::Targets | Way::History => {
                Ok(descriptor_of(self.method)?.input())
            }
        }
    }

    /// The media type of its answer, if that is a file.
    pub(super) fn file_type(&self) -> &'static str {
        if self.way == Way::SpendFile {
            "text/csv; charset=utf-8"
        } else {
            "application/toml"
        }
    }

    /// The message of its answer; `None` if that is a file.
    pub(in crate::frontend::http) fn answer(&self) -> Result<Option<MessageDescriptor>, WireError> {
        match self.way {
            Way::Brief | Way::Overview | Way::Tenant | Way::Budgets => {
                Ok(Some(descriptor_of(self.brief_method())?.output()))
            }
            Way::Export | Way::SpendFile => Ok(None),
            Way::Shares => message("weir.v1.Shares").map(Some),
            Way::Spend => Ok(Some(descriptor_of(self.method)?.output())),
            Way::Apply => message("weir.v1.ApplyPoliciesResponse").map(Some),
            Way::WhatIf => message("weir.v1.ReplayPoliciesResponse").map(Some),
            Way::History => message("weir.v1.ClusterHistory").map(Some),
            Way::Here | Way::Key | Way::AtNode | Way::Targets => {
                Ok(Some(descriptor_of(self.method)?.output()))
            }
        }
    }
}

fn message(name: &str) -> Result<MessageDescriptor, WireError> {
    let found = schema().get_message_by_name(name);
    found.ok_or_else(|| internal("the schema lacks a message"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_unary_method_of_the_operators_has_a_route() {
        let services = schema().services();
        let services = services.filter(|it| it.package_name() == "weir.v1");
        let mut found = 0;
        for service in services.filter(|it| it.name() != "AdmissionService") {
            for method in service.methods().filter(|it| !it.is_server_streaming()) {
                let name = format!("{}/{}", service.name(), method.name());
                // The probe has a route among the workers', and a policy file stands for batches of puts and previews.
                // Only gateways look keys up and report, and they speak gRPC.
                if ["LivenessService", "PoliciesService"].contains(&service.name())
                    || ["LookUpKey", "ReportGateway"].contains(&method.name())
                {
                    continue;
                }
                let mut called = ROUTES.iter().flat_map(|it| [it.method, it.brief_method()]);
                assert!(called.any(|it| it.name() == name), "{name}");
                found += 1;
            }
        }
        assert!(found > 0);
    }

    #[test]
    fn a_request_for_a_summary_has_the_fields_of_its_method() {
        let fields = |message: MessageDescriptor| {
            let own = message.fields().filter(|it| it.name() != "part");
            Vec::from_iter(own.map(|it| (it.name().to_owned(), it.number(), it.kind())))
        };
        let merged = [Way::Overview, Way::Tenant, Way::Budgets];
        for route in ROUTES.iter().filter(|it| merged.contains(&it.way)) {
            let of_method = descriptor_of(route.method).unwrap().input();
            assert_eq!(fields(route.request().unwrap()), fields(of_method));
        }
    }

    #[test]
    fn every_field_can_be_given() {
        for route in ROUTES {
            let request = route.request().unwrap();
            for name in route.required {
                assert!(request.get_field_by_name(name).is_some(), "{route:?}");
            }
            for field in request.fields().filter(|_| !route.has_json_body()) {
                // A query gives a list by repeating its key.
                let is_flat = field.kind().as_message().is_none();
                assert!(is_flat || field.is_map(), "{route:?}");
            }
        }
    }

    #[test]
    fn the_manual_lists_every_route() {
        let manual = include_str!("../../../../../docs/reference/http-operators.md");
        for route in ROUTES {
            let row = format!("| `{} {}` |", route.verb.as_str(), route.path);
            assert!(manual.contains(&row), "{row}");
        }
    }
}

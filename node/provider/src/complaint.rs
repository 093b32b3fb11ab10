//! Tells whether an error says that its upstream serves no call to a model. Gateways and nodes have to agree on that.

use serde_json::Value;

/// The codes of errors that every call to a model gets at this upstream, in lower case.
#[rustfmt::skip]
const CLOSED_CODES: [&str; 9] = [
    "access_terminated", "account_deactivated", "deploymentnotfound", "ip_not_authorized", "model_decommissioned",
    "not_authorized_invalid_project", "organization_deactivated", "organization_restricted", "unsupported_country_region_territory",
];
/// How the messages of such errors begin. A message may repeat a caller's words, but not at its start.
const CLOSED_STARTS: [&str; 15] = [
    "this organization has been disabled",
    "your organization has been disabled",
    "this account has been",
    "your account has been",
    "user location is not supported",
    "country, region, or territory not supported",
    "access to anthropic models is not allowed",
    "request not allowed",
    "access denied due to virtual network",
    "public access is disabled",
    "the api deployment for this resource does not exist",
    "you don't have access to the model",
    "the provided model identifier is invalid",
    "model use case details have not been submitted",
    "this model version has reached the end of its life",
];

/// The status, the code and the message of an error in any API's shape. Its other fields may repeat the request.
pub struct Complaint {
    status: u32,
    code: String,
    message: String,
}

impl Complaint {
    /// Reads an error's `body`, which says nothing unless it is JSON. `kind` is the header in which AWS gives the code.
    pub fn new(status: u32, kind: Option<&str>, body: &[u8]) -> Complaint {
        let body: Value = serde_json::from_slice(body).unwrap_or_default();
        let body = body.get(0).unwrap_or(&body);
        let error = body.get("error").unwrap_or(body);
        let field = |names: [&str; 3]| names.into_iter().find_map(|it| error.get(it)?.as_str());
        let lower = |it: Option<&str>| it.unwrap_or_default().to_ascii_lowercase();
        Complaint {
            status,
            code: lower(field(["code", "type", "status"]).or(kind)),
            message: lower(field(["message", "Message", "detail"]).or(error.as_str())),
        }
    }

    /// The code in lower case, or an empty text.
    pub fn code(&self) -> &str {
        &self.code
    }

    /// The message in lower case, or an empty text.
    pub fn message(&self) -> &str {
        &self.message
    }

    /// True if the upstream lacks some model, which need not be the call's.
    pub fn lacks_a_model(&self) -> bool {
        let phrases = ["does not exist", "not have access", "not found"];
        let says_so =
            (phrases.iter()).any(|it| self.message.contains(*it) || self.code.contains(*it));
        self.code == "model_not_found"
            || (self.status == 404 && self.begins(&["model: "]))
            || (self.begins(&["the model ", "model ", "project "]) && says_so)
    }

    /// True if the upstream lacks the call's `model`, or does not serve the account. No request to that model can provoke this.
    pub fn closes_upstream(&self, model: Option<&str>) -> bool {
        // A tool may name a further model, whose lack says nothing about this one.
        let names = |model: &str| {
            let is_between = |it: char| it.is_whitespace() || "`'\"".contains(it);
            let mut words = self.message.split(is_between);
            words.any(|it| it.trim_end_matches('.').eq_ignore_ascii_case(model))
        };
        !matches!(self.status, 401 | 408 | 429 | 500..)
            && (CLOSED_CODES.contains(&self.code.as_str())
                || self.begins(&CLOSED_STARTS)
                || (self.lacks_a_model() && model.is_some_and(names)))
    }

    fn begins(&self, starts: &[&str]) -> bool {
        starts.iter().any(|it| self.message.starts_with(*it))
    }
}

/// Leaves out the texts, which must not reach a log.
impl std::fmt::Debug for Complaint {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Complaint")
            .field("status", &self.status)
            .finish_non_exhaustive()
    }
}

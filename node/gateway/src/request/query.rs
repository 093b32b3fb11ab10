//! The query that an upstream gets. Parameters pass as they came, unless they are named here.

use super::body;
use super::key;
use crate::config::{Api, Route};
use crate::description::{FieldClass, folded};
use crate::refusal::{Refusal, quoted};
use crate::seal::{SEAL_BYTES, Sealer};

/// These names are in lower case and without `-` and `_`, as are those below.
const METHODS: [&str; 5] = [
    "method",
    "httpmethod",
    "xhttpmethod",
    "xhttpmethodoverride",
    "xmethodoverride",
];

/// Credentials, and parameters that choose who pays.
const CREDENTIALS: [&str; 13] = [
    "key",
    "apikey",
    "accesstoken",
    "oauthtoken",
    "bearertoken",
    "authorization",
    "subscriptionkey",
    "userproject",
    "quotauser",
    "xamzcredential",
    "xamzsignature",
    "xamzsecuritytoken",
    "xgoogapikey",
];

/// Parameters that can hide the usage, or put the answer into another format.
const FORMATS: [&str; 5] = ["fields", "fieldmask", "callback", "alt", "outputdefaults"];

/// The query without the caller's `key`, and without seals.
pub(super) fn forwarded(
    route: &Route,
    sealer: Option<&Sealer>,
    query: &str,
    key: Option<&str>,
    sends: bool,
) -> Result<String, Refusal> {
    let (api, mut kept) = (route.api, Vec::new());
    for pair in query.split('&') {
        match form_urlencoded::parse(pair.as_bytes()).next() {
            None => continue,
            Some((name, value)) if name == "key" && Some(&*value) == key => continue,
            Some((name, value)) if name == "key" && api != Api::Http => {
                if value.is_empty() {
                    continue;
                }
                return Err(key::differ("a header", "the parameter key"));
            }
            Some((_, value)) => {
                let is_sealed =
                    sealer.is_some_and(|it| it.open(&route.upstreams, &value).is_some());
                let seal = value
                    .get(value.len().saturating_sub(SEAL_BYTES)..)
                    .filter(|_| is_sealed);
                kept.push(seal.and_then(|it| pair.strip_suffix(it)).unwrap_or(pair));
            }
        }
        // Some servers also end a parameter at a semicolon.
        for (name, value) in pair
            .split(';')
            .flat_map(|it| form_urlencoded::parse(it.as_bytes()))
        {
            if let Some(fault) = fault_of(route, &name, &value, sends) {
                let message = format!(
                    "the parameter {} {fault}. Remove it from the URL",
                    quoted(&name)
                );
                return Err(Refusal::malformed(message));
            }
        }
    }
    Ok(kept.join("&"))
}

fn fault_of(route: &Route, name: &str, value: &str, sends: bool) -> Option<&'static str> {
    // `a.b` and `a[b]` name a part of the body's field `a`, and Google puts `$` before the parameters of its front end.
    let start = name.split(['.', '[']).next().unwrap_or_default();
    let plain = String::from_iter(folded(start.trim().trim_start_matches('$')));
    let plain = plain.as_str();
    // Any other API may have a parameter of its own that is called `method` or `key`.
    if route.api == Api::Http {
        let overrides = METHODS.contains(&plain) && !name.eq_ignore_ascii_case("method");
        let is_credential = CREDENTIALS.contains(&plain) && plain != "key";
        return match (overrides, is_credential) {
            (true, _) => Some("can change the method"),
            (_, true) => Some("is a credential, and the gateway adds its own"),
            (false, false) => None,
        };
    }
    let is_guarded = || {
        let keys = Vec::from_iter(
            std::iter::once("").chain(name.split(['.', '[', ']']).filter(|it| !it.is_empty())),
        );
        let mut fields = keys
            .iter()
            .zip(keys.iter().skip(1))
            .filter_map(|it| route.description.field(it.0, it.1));
        fields.any(|it| {
            !matches!(
                it.class,
                FieldClass::Own | FieldClass::Repeated | FieldClass::Plain
            )
        })
    };
    let is_read = plain == "alt" && matches!(value, "sse" | "json" | "json;enum-encoding=int");
    if is_read {
        None
    } else if METHODS.contains(&plain) {
        Some("can change the method")
    } else if CREDENTIALS.contains(&plain) {
        Some("is a credential or chooses who pays, which is up to the gateway")
    } else if FORMATS.contains(&plain) || name.trim().starts_with('$') {
        Some("can change the answer so that the gateway cannot read its usage")
    } else if sends
        && (body::is_field(plain)
            || is_guarded()
            || matches!(plain, "deployment" | "deploymentid" | "engine")
            || (plain == "purpose" && route.seals("file_id")))
    {
        Some("belongs into the body, where the gateway checks it")
    } else {
        None
    }
}

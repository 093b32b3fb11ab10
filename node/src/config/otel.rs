//! OpenTelemetry's environment variables. They are often set for a whole machine, with other programs in mind, so what a
//! node cannot use is a warning and never an error.

use super::{COLLECTOR_RULE, Overlay, is_collector};
use std::ffi::OsString;

/// Variables for the collector's address; the first that is set counts.
const ENDPOINTS: [&str; 2] = [
    "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT",
    "OTEL_EXPORTER_OTLP_ENDPOINT",
];
/// If this is `true`, nothing is exported, wherever the collector was configured.
pub(super) const DISABLED: &str = "OTEL_SDK_DISABLED";

/// Adds what the variables say to `own`, the overlay of Weir's own variables, whose collector takes precedence.
pub(super) fn read(variables: &[(OsString, OsString)], own: &mut Overlay) {
    // OpenTelemetry specifies that an empty variable counts as unset.
    let get = |wanted: &str| {
        let (_, value) = variables.iter().find(|(name, _)| name == wanted)?;
        (!value.is_empty()).then(|| value.to_string_lossy())
    };
    match get(DISABLED).map(|value| value.to_lowercase()).as_deref() {
        Some("true") => own.trace.disabled = true,
        Some("false") | None => {}
        Some(other) => {
            let warning = format!("{DISABLED} is ignored: must be true or false, is {other:?}");
            own.warnings.push(warning);
        }
    }
    if own.trace.disabled || own.trace.otlp_endpoint.is_some() {
        return;
    }
    let Some((variable, endpoint)) = ENDPOINTS.iter().find_map(|it| Some((it, get(it)?))) else {
        return;
    };
    if is_collector(&endpoint) {
        let mut overlay = Overlay::default();
        overlay.trace.otlp_endpoint = Some(endpoint.into_owned());
        own.merge(overlay.set_by(variable));
    } else {
        // Without the value: a URL may hold a password.
        own.warnings
            .push(format!("{variable} is ignored: {COLLECTOR_RULE}"));
    }
}

//! The API's errors that any part of a node may answer with. Those that need to know a shard's leader are in `shards`.

use weir_proto::error::{Reason, WireError};
use weir_raft::catalog::CatalogError;

/// The API error for what no request can cause.
pub(crate) fn internal(what: &str) -> WireError {
    WireError::new(Reason::Internal, what)
}

/// The API error for one invalid field.
pub(crate) fn malformed(field: &str, description: String) -> WireError {
    let violation = weir_admission::Violation {
        field: field.into(),
        description: description.clone(),
    };
    WireError {
        violations: vec![violation],
        ..WireError::new(Reason::Malformed, format!("{field} {description}"))
    }
}

/// The API error for a catalog that was not read or changed.
pub(crate) fn catalog_error(error: CatalogError) -> WireError {
    let reason = match error {
        CatalogError::Absent => Reason::RulesTooOld,
        CatalogError::NoQuorum => Reason::NoQuorum,
        CatalogError::Unknown => Reason::OutcomeUnknown,
        CatalogError::Invalid(_) => Reason::Malformed,
    };
    WireError::new(reason, error.to_string())
}

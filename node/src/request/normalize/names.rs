//! Where each kind of request has its names.

use std::collections::BTreeMap;
use weir_proto::v1 as wire;
use weir_proto::v1::session_operation::Operation;

/// The fields of a request that hold names.
pub(crate) struct Names<'a> {
    pub(crate) target: &'a mut String,
    pub(crate) tenant: Option<&'a mut String>,
    pub(super) priority: Option<&'a mut String>,
    pub(super) dimension: Option<&'a mut String>,
    /// By dimension.
    pub(super) units: Option<&'a mut BTreeMap<String, u64>>,
    /// By dimension.
    pub(super) units_max: Option<&'a mut BTreeMap<String, u64>>,
}

impl<'a> Names<'a> {
    fn only(target: &'a mut String) -> Names<'a> {
        Names {
            target,
            tenant: None,
            priority: None,
            dimension: None,
            units: None,
            units_max: None,
        }
    }

    /// The common case, in which no name has a second spelling.
    pub(super) fn are_ascii(&self) -> bool {
        let mut single = [&self.tenant, &self.priority, &self.dimension]
            .into_iter()
            .flatten();
        let mut maps = [&self.units, &self.units_max].into_iter().flatten();
        self.target.is_ascii()
            && single.all(|name| name.is_ascii())
            && maps.all(|map| map.keys().all(|name| name.is_ascii()))
    }
}

/// A request about one target.
pub(crate) trait Named {
    fn names(&mut self) -> Names<'_>;
}

macro_rules! named {
    ($($request:ident { $($role:ident: $field:ident),* })+) => {$(
        impl Named for wire::$request {
            fn names(&mut self) -> Names<'_> {
                Names { $($role: Some(&mut self.$field),)* ..Names::only(&mut self.target) }
            }
        }
    )+};
}

named! {
    AdmitRequest { tenant: tenant, priority: priority, units: cost, units_max: cost_max }
    ExplainRequest { tenant: tenant, priority: priority, units: cost, units_max: cost_max }
    UngatedCall { tenant: tenant, priority: priority, units: actual }
    ReleaseRequest { dimension: throttled_dimension, units: actual }
    ReadHistoryRequest { tenant: tenant, priority: priority }
    CancelRequest { tenant: tenant }
    ExtendRequest {}
    PutTargetRequest {}
    GetTargetRequest {}
}

impl Named for Operation {
    fn names(&mut self) -> Names<'_> {
        match self {
            Operation::Admit(request) => request.names(),
            Operation::Release(request) => request.names(),
            Operation::Cancel(request) => request.names(),
            Operation::Extend(request) => request.names(),
            Operation::Report(call) => call.names(),
        }
    }
}

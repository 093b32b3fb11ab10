//! The names and limits of simulated policies.

use super::{Cap, Dimension};
use weir_admission::{
    DimensionName, LabelName, LabelValue, Labels, Limit, LimitName, Principal, PriorityName,
    TargetName, TenantName,
};

#[expect(clippy::expect_used, reason = "all names and costs are made here")]
pub(super) fn valid<T>(checked: Result<T, impl std::fmt::Debug>) -> T {
    checked.expect("a valid name or cost")
}

pub(super) fn target() -> TargetName {
    valid(TargetName::new("api/x"))
}

pub(super) fn principal() -> Principal {
    valid(Principal::new("fleet"))
}

pub(super) fn tenant(priority: usize, number: usize) -> TenantName {
    valid(TenantName::new(&format!("{priority}-{number}")))
}

pub(super) fn priority(number: usize) -> PriorityName {
    valid(PriorityName::new(&number.to_string()))
}

pub(super) fn dimension(of: Dimension) -> DimensionName {
    valid(DimensionName::new(&format!("{of:?}")))
}

pub(super) fn model_label() -> LabelName {
    valid(LabelName::new("model"))
}

pub(super) fn labels(model: Option<&str>) -> Labels {
    let label = model.map(|model| (model_label(), valid(LabelValue::new(model))));
    Labels::new(Vec::from_iter(label)).unwrap_or_default()
}

pub(super) fn sliding(number: usize, cap: Cap) -> Limit {
    Limit::new(
        valid(LimitName::new(&number.to_string())),
        dimension(cap.of),
        cap.units,
        cap.per,
    )
}

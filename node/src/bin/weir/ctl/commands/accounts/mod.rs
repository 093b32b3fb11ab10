//! The commands about what tenants may use and have spent.
//!
//! [`tenant`] has those about one tenant's quota and terms, [`adjust`] its top-ups and refunds, [`tenants`] those about all
//! tenants of a target, and [`ledger`] and [`spend`] what they have spent. `amounts` reads the units and dollars in their flags.

pub(in crate::ctl) mod adjust;
mod amounts;
pub(in crate::ctl) mod ledger;
pub(in crate::ctl) mod spend;
pub(in crate::ctl) mod tenant;
pub(in crate::ctl) mod tenants;

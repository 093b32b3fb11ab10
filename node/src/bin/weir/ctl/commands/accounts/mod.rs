//! The commands about what tenants may use and have spent: `quota` and `tenant` are in [`tenant`], and `ledger` in [`ledger`].

pub(in crate::ctl) mod ledger;
pub(in crate::ctl) mod tenant;

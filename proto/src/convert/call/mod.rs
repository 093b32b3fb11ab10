//! TODO-TEACH

pub mod admit;
pub mod cancel;
pub mod extend;
pub mod link;
pub mod release;
pub mod renew;
pub mod report;
pub mod session;

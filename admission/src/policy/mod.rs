//! Policies: the limits of a target, and how its callers share them.
//!
//! A policy is a set of *keys*, such as `horizon` or a limit's `cap`. Much has to agree about a key: its checks, two
//! stored encodings, the version of the rules that knows it, policy files and the manual. So each key is declared once,
//! as a row of the tables in `keys.rs`, `scoped.rs`, `provider.rs` or `upstream.rs`, and the rest is derived from that row:
//!
//! | From the row | follows | in |
//! |---|---|---|
//! | name, type, default | the field of `Policy`, `Limit` or `Priority`, and their `new` | `table.rs` |
//! | `range`, `also` | `Policy::violations` and its texts | `check.rs`, `agreement.rs` |
//! | position, `since`, default | the stored bytes, and `Policy::rules_needed` | `stored.rs` |
//! | all of it, with its comment | `Policy::KEYS`, which gives policy files and their reference | `weir-policy` |
//!
//! The structs themselves are generated from the tables, so a field without a row cannot exist.
//!
//! # Versions
//!
//! During a rolling upgrade, replicas with different programs apply the same log. A policy that is stored for version
//! 2 of the rules has no bytes for the keys of version 3, and its reader gives them their defaults. That is lossless
//! exactly if those keys do have their defaults, and this is how `rules_needed` is defined: it is the newest `since`
//! among the keys that differ from their defaults, and among the choices that are made. The state refuses a policy
//! that needs newer rules than those in force, and a batch is stored in the format that its policies need. Hence no
//! encoding can drop a key that is set, and a leader never applies a policy other than the one its followers decode.
//!
//! It follows that a released row is frozen. Its position, its type, its `since` and the numbers of its choices are
//! stored bytes. The default of a key that was added later is what older bytes mean. Even the range may not shrink,
//! because stored policies are checked again when they are read.
//!
//! # Adding a key
//!
//! 1. Append a row to its table in `keys.rs`, under a version of the rules that no release has. Its default must
//!    mean what the rules did before.
//! 2. Add a field to `targets.proto`, and pair the two in `convert/admin/policy.rs` of `weir-proto`, which does not
//!    compile until then.
//! 3. Write the rule that uses it.
//!
//! A key of a new type also needs `Stored` and `Checked` here, and a form on the wire and in files.
//!
//! # Prices
//!
//! `prices.rs` finds the entry for a call, and has what an entry may say beyond a price for each dimension.
//!
//! # History
//!
//! `versions.rs` keeps a target's policy in force together with earlier ones and their authors, so that operators can
//! compare them and roll back. `inheritance.rs` says what the limits of one version take from those of the one before.

mod agreement;
mod check;
mod choices;
mod credit;
mod inheritance;
mod keys;
mod prices;
mod provider;
mod scoped;
mod stored;
mod table;
mod upstream;
pub(crate) mod versions;

pub use check::Violation;
pub use choices::{
    Blocks, EnforcedBy, Estimate, Headroom, InitialUse, Kind, ProviderCounts, WhenFull,
};
pub(crate) use inheritance::Inheritance;
pub use keys::{Limit, Policy, Prices, Priority};
pub use prices::{PriceDetails, PriceEntry, PriceRow, UnitPrices};
pub use provider::{ProviderLimit, ProviderWindow};
pub use scoped::{CalendarUnit, ScopedKind, ScopedLimit};
pub use stored::{KeySink, KeySource};
pub use table::{KeyDefault, KeyRange, PolicyKey};
pub use upstream::Upstream;

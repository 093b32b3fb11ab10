//! What programs that were written against 0.1.0 rely on. If this file stops compiling, so do they: do not adapt it.

use std::fmt::Debug;
use std::hash::Hash;
use std::panic::{RefUnwindSafe, UnwindSafe};
use weir_client::{
    Answer, Call, Cancellation, Client, Deferral, Error, Extension, Grant, Guard, History, Mode,
    Options, OptionsError, Origin, Outcome, RejectReason, Rejection, Settlement, Stats, TargetList,
    Ticket, Transport, Turn, wire,
};

/// Compiles only if each enum has no other variants.
macro_rules! variants {
    ($($type:ident: $($variant:ident)*;)*) => {
        $(const _: fn(&$type) = |value| match value {
            $($type::$variant { .. })|* => {}
        };)*
    };
}

/// Compiles only if each struct has no other fields.
macro_rules! fields {
    ($($type:ident: $($field:ident)*;)*) => {
        $(const _: fn($type) -> $type = |value| $type { $($field: value.$field),* };)*
    };
}

variants! {
    Answer: Admitted Deferred Rejected;
    Cancellation: PlaceDropped GrantRefunded Nothing Stale;
    Error: Invalid TargetUnknown Denied Conflict Full Rejected DeadlinePassed Unavailable Overloaded Internal;
    Extension: Extended Ended Unknown Ungated;
    Mode: Open Closed Local;
    OptionsError: Seeds Seed Range NoRuntime;
    Origin: Cluster Overloaded LateAnswer NoAnswer LocalShare;
    Outcome: Ok Throttled Failed NotSent;
    RejectReason: NeverFits QueueFull TenantQueueFull Deadline IdConflict Stale Other;
    Settlement: Applied Already Expired Unknown Pending Recorded;
    Transport: Session Unary;
}

fields! {
    Deferral: retry_in earliest_in place limit place_until ticket origin;
    History: points oldest_unix_s missing_nodes troubled_nodes;
    Rejection: reason limit cap cost earliest_in message;
    Stats: admitted deferred deferred_locally rejected woken asks retries retries_withheld late_answers stale_answers
        ungated_open ungated_local refused outages shards_out reports_pending reports_done reports_lost
        releases_pending releases_lost;
    TargetList: targets missing_shards;
}

const fn is_shared<T: Send + Sync + Unpin + Debug + 'static>() {}
const fn is_value<T: Send + Sync + Unpin + UnwindSafe + RefUnwindSafe + Clone + Eq + 'static>() {}
const fn is_key<T: Copy + Eq + Hash>() {}
fn is_send(_: impl Future + Send) {}

const _: () = {
    is_shared::<(Answer, Client, Guard, Options, Turn)>();
    is_value::<(Call, Deferral, Error, Grant, OptionsError)>();
    is_value::<(Outcome, Rejection, Stats, Ticket)>();
    is_value::<(wire::Deferred, wire::Rejected, wire::Member)>();
    is_key::<(Grant, Ticket, wire::Grant, wire::ReleaseResponse)>();
};

/// The futures of a worker can be spawned.
const _: fn(Client, Call, Turn, [Guard; 4]) = |client, call, mut turn, guards| {
    let [settled, renewed, tried, unsent] = guards;
    is_send(client.admit_wait(&call));
    is_send(client.try_admit(&call, None));
    is_send(turn.try_admit());
    is_send(turn.near());
    is_send(settled.extend());
    is_send(settled.settle(Outcome::Ok, [("tokens", 1)]));
    is_send(renewed.renew());
    is_send(tried.try_renew());
    is_send(unsent.not_sent());
    is_send(client.status());
    is_send(client.shutdown());
};

/// Messages get new fields, so programs build them with the defaults of the rest.
const _: fn(Vec<wire::Limit>) -> wire::Policy = |limits| wire::Policy {
    limits,
    ..Default::default()
};

//! The checks that need only what callers and provider saw, and so also serve runs with real processes.

use std::collections::BTreeMap;
use std::fmt;
use weir_kit::history::{Basis, End, GrantName, History};
use weir_kit::stats::worst_window;

/// A cap as its provider counts it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cap {
    /// The limit's name in the policy.
    pub limit: String,
    /// The dimension it counts.
    pub dimension: String,
    /// Units that may arrive within any window.
    pub cap: u64,
    /// Length of a window in microseconds: `[t, t + per)` for every `t`.
    pub per_us: u64,
}

/// What a run must fulfil.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Promises {
    /// Caps that must hold in every window.
    pub caps: Vec<Cap>,
    /// True if no call may be sent ungated.
    pub no_ungated: bool,
    /// True if every call that kept asking must be served.
    pub all_served: bool,
}

/// A broken promise.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Violation {
    /// More units arrived in a window than the provider allows.
    OverCap {
        /// The limit.
        limit: String,
        /// Start of the window.
        from_us: u64,
        /// Units that arrived.
        sum: u64,
        /// Units allowed.
        cap: u64,
    },
    /// An attempt reached the provider more than once.
    SentTwice {
        /// The call.
        admission: String,
        /// Its attempt.
        attempt: u64,
    },
    /// Two calls used the same grant.
    GrantShared {
        /// The grant.
        grant: GrantName,
        /// The admissions that used it.
        admissions: [String; 2],
    },
    /// A call was sent ungated.
    Ungated {
        /// The call.
        admission: String,
    },
    /// A call recorded as served was never sent, or a rejected one was.
    EndUntrue {
        /// The call.
        admission: String,
    },
    /// Two calls of the run have the same id, so neither can be judged.
    IdReused {
        /// The id.
        admission: String,
    },
    /// A call kept asking but was not served.
    NeverServed {
        /// The call.
        admission: String,
        /// How long it asked, in microseconds.
        for_us: u64,
    },
    /// The cluster counts a different use than was sent. More means a double charge, less a lost one.
    UseDiffers {
        /// The limit.
        limit: String,
        /// What the cluster counts.
        counted: u64,
        /// What was sent.
        sent: u64,
    },
    /// The cluster does not report the limit.
    UseMissing {
        /// The limit.
        limit: String,
    },
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Violation::OverCap {
                limit,
                from_us,
                sum,
                cap,
            } => {
                write!(
                    f,
                    "{limit}: {sum} units in the window from {from_us} us, cap {cap}"
                )
            }
            Violation::SentTwice { admission, attempt } => {
                write!(
                    f,
                    "{admission}: attempt {attempt:016x} was sent more than once"
                )
            }
            Violation::GrantShared {
                grant,
                admissions: [first, second],
            } => {
                write!(f, "grant {grant:?} let both {first} and {second} through")
            }
            Violation::Ungated { admission } => write!(f, "{admission}: sent without a decision"),
            Violation::EndUntrue { admission } => {
                write!(f, "{admission}: its end does not fit what was sent")
            }
            Violation::IdReused { admission } => write!(f, "{admission}: used for two calls"),
            Violation::NeverServed { admission, for_us } => {
                write!(f, "{admission}: asked for {for_us} us and was not served")
            }
            Violation::UseDiffers {
                limit,
                counted,
                sent,
            } => {
                write!(
                    f,
                    "{limit}: the cluster counts {counted} units, {sent} were sent"
                )
            }
            Violation::UseMissing { limit } => write!(f, "{limit}: the cluster does not show it"),
        }
    }
}

/// All promises that the run broke.
pub fn judge(history: &History, promises: &Promises) -> Vec<Violation> {
    let mut found = Vec::new();
    for cap in &promises.caps {
        found.extend(over_cap(history, cap));
    }
    found.extend(identities(history));
    found.extend(ends(history, promises));
    found
}

/// When each call arrived, and its units under a cap.
fn arrivals<'a>(history: &'a History, cap: &'a Cap) -> impl Iterator<Item = (u64, u64)> {
    let arrivals = history.arrivals();
    arrivals.filter_map(|(_, it)| Some((it.at_us, *it.costs.get(&cap.dimension)?)))
}

fn over_cap(history: &History, cap: &Cap) -> Option<Violation> {
    let worst = worst_window(arrivals(history, cap), cap.per_us);
    (worst.units > cap.cap).then(|| Violation::OverCap {
        limit: cap.limit.clone(),
        from_us: worst.from,
        sum: worst.units,
        cap: cap.cap,
    })
}

fn identities(history: &History) -> Vec<Violation> {
    let mut found = Vec::new();
    let mut calls = BTreeMap::new();
    let mut grants: BTreeMap<GrantName, &str> = BTreeMap::new();
    for call in &history.calls {
        if calls.insert(call.admission.as_str(), ()).is_some() {
            found.push(Violation::IdReused {
                admission: call.admission.clone(),
            });
        }
        let mut attempts = BTreeMap::new();
        for arrival in &call.arrivals {
            if attempts.insert(arrival.attempt, ()).is_some() {
                let admission = call.admission.clone();
                found.push(Violation::SentTwice {
                    admission,
                    attempt: arrival.attempt,
                });
            }
            let Basis::Grant(grant) = arrival.basis else {
                continue;
            };
            if let Some(other) = grants.insert(grant, &call.admission) {
                let admissions = [other.to_owned(), call.admission.clone()];
                found.push(Violation::GrantShared { grant, admissions });
            }
        }
    }
    found
}

fn ends(history: &History, promises: &Promises) -> Vec<Violation> {
    let mut found = Vec::new();
    for call in &history.calls {
        let admission = || call.admission.clone();
        if promises.no_ungated
            && call
                .arrivals
                .iter()
                .any(|arrival| arrival.basis == Basis::Ungated)
        {
            found.push(Violation::Ungated {
                admission: admission(),
            });
        }
        match call.end {
            End::Served if call.arrivals.is_empty() => {
                found.push(Violation::EndUntrue {
                    admission: admission(),
                });
            }
            End::Rejected if !call.arrivals.is_empty() => {
                found.push(Violation::EndUntrue {
                    admission: admission(),
                });
            }
            End::Waiting { for_us } if promises.all_served => {
                found.push(Violation::NeverServed {
                    admission: admission(),
                    for_us,
                });
            }
            End::Served | End::Rejected | End::GivenUp | End::Waiting { .. } => {}
        }
    }
    found
}

/// Compares the use that the cluster reports for each limit, `counted`, with the arrivals at the provider.
///
/// Only valid when everything is settled and the limit's period is longer than the run. Then any difference is a
/// double or a lost charge.
pub fn audit(history: &History, caps: &[Cap], counted: &BTreeMap<String, u64>) -> Vec<Violation> {
    let mut found = Vec::new();
    for cap in caps {
        let sent: u64 = arrivals(history, cap).map(|(_, units)| units).sum();
        match counted.get(&cap.limit) {
            None => found.push(Violation::UseMissing {
                limit: cap.limit.clone(),
            }),
            Some(&counted) if counted != sent => {
                found.push(Violation::UseDiffers {
                    limit: cap.limit.clone(),
                    counted,
                    sent,
                });
            }
            Some(_) => {}
        }
    }
    found
}

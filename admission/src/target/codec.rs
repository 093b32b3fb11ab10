//! The canonical encoding of a target. What the tickets determine is not stored but rebuilt from them.

use super::class::NO_CLASS;
use super::{
    Admission, AdmissionState, Class, Former, Grant, GrantRecord, History, Learned, Origin, Queue,
    Retired, Target, Ticket, Uncertain,
};
use crate::codec::{Canonical, DecodeError, Reader, canonical, canonical_tags};
use crate::limits::DIMENSIONS_MAX;
use crate::meter::{Guard, Meter};
use crate::order::Line;
use crate::pacer::{Mark, Pacer};
use crate::window::{Bucket, Window};
use crate::{EnforcedBy, Estimate, Headroom, InitialUse, Kind, Limit, Policy, Priority};

canonical_tags!(Kind, "a kind" { Sliding = 0, Bucket = 1 });
canonical_tags!(EnforcedBy, "the enforcer of a limit" { Provider = 0, Us = 1 });
canonical_tags!(InitialUse, "an initial use" { Full = 0, Empty = 1 });
canonical_tags!(Headroom, "a headroom" { Auto = 0, On = 1, Off = 2 });
canonical_tags!(Estimate, "an estimate" { Learned = 0, Reserve = 1 });

canonical!(Priority { name, weight });
canonical!(Limit {
    name,
    dimension,
    cap,
    per,
    kind,
    enforced_by,
    burst,
    initial_use
} without provider_counts);
canonical!(Policy {
    limits,
    priorities,
    tenant_weights,
    default_tenant_weight,
    reply_window,
    send_spread,
    horizon,
    headroom,
    estimate,
    rejected_counts,
    estimate_sigmas_milli,
} without hold_max);
canonical!(Origin { at, by });
canonical!(Former {
    version,
    origin,
    policy
});
canonical!(History { origin, former });
canonical!(Guard {
    reply_window,
    spread,
    drift
});
canonical!(Bucket {
    number,
    units,
    variance
});
canonical!(Meter {
    limit,
    slot,
    guard,
    pacer,
    window
});
canonical!(Mark { start, deficit });
canonical!(Retired { meter, until });
canonical!(Learned {
    mean,
    variance,
    samples
});
canonical!(Queue {
    tenant,
    priority,
    class,
    weight,
    finish,
    tickets,
    grants,
    learned,
    idle_since,
    listed,
    epoch
});
canonical!(Ticket {
    serial,
    tag,
    units,
    share,
    due,
    due_key,
    lapsed
});
canonical!(Uncertain {
    lower,
    slots,
    variance
});
canonical!(Grant {
    admission,
    queue,
    owner,
    start,
    units,
    share,
    uncertain,
    tag,
    serial,
    expires,
});
canonical!(Admission {
    queue,
    body,
    owner,
    attempt,
    ask,
    closed,
    state,
    forget_at,
    epoch
});
canonical!(Target {
    version,
    policy,
    history,
    slots,
    meters,
    retired,
    classes,
    queues,
    admissions,
    grants,
    due,
    forgetting,
    expiring,
    ended,
    idle,
    virtual_time,
    last_start,
    held_until,
    lateness,
    largest,
    next_serial,
    tickets,
    live_grants,
    served,
    checkpoint,
});

impl Canonical for Pacer {
    fn put(&self, out: &mut Vec<u8>) {
        self.spent_until.put(out);
        self.marks.put(out);
    }
    fn take(from: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let spent_until = Canonical::take(from)?;
        let marks = Canonical::take(from)?;
        Pacer::restore(spent_until, marks).ok_or_else(|| from.expected("marks of a pacer"))
    }
}

impl Canonical for Window {
    fn put(&self, out: &mut Vec<u8>) {
        self.period().put(out);
        self.buckets().len().put(out);
        for bucket in self.buckets() {
            bucket.put(out);
        }
    }
    fn take(from: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let period = u64::take(from)?;
        let buckets = Vec::take(from)?;
        Window::restore(period, buckets).ok_or_else(|| from.expected("a window log"))
    }
}

impl Canonical for GrantRecord {
    fn put(&self, out: &mut Vec<u8>) {
        match self {
            GrantRecord::Live(grant) => {
                out.push(0);
                grant.put(out);
            }
            GrantRecord::Ended {
                admission,
                owner,
                expired,
            } => {
                out.push(1);
                admission.put(out);
                owner.put(out);
                expired.put(out);
            }
        }
    }
    fn take(from: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let error = from.expected("a grant record");
        match u8::take(from)? {
            0 => Canonical::take(from).map(GrantRecord::Live),
            1 => Ok(GrantRecord::Ended {
                admission: Canonical::take(from)?,
                owner: Canonical::take(from)?,
                expired: Canonical::take(from)?,
            }),
            2.. => Err(error),
        }
    }
}

impl Canonical for AdmissionState {
    fn put(&self, out: &mut Vec<u8>) {
        match self {
            AdmissionState::Inactive => out.push(0),
            AdmissionState::Waiting(ticket) => {
                out.push(1);
                ticket.put(out);
            }
            AdmissionState::Granted(id) => {
                out.push(2);
                id.put(out);
            }
            AdmissionState::Reported => out.push(3),
        }
    }
    fn take(from: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let error = from.expected("the state of an admission");
        match u8::take(from)? {
            0 => Ok(AdmissionState::Inactive),
            1 => Canonical::take(from).map(AdmissionState::Waiting),
            2 => Canonical::take(from).map(AdmissionState::Granted),
            3 => Ok(AdmissionState::Reported),
            4.. => Err(error),
        }
    }
}

impl Canonical for Class {
    fn put(&self, out: &mut Vec<u8>) {
        self.name.put(out);
        self.weight.put(out);
        self.tag.put(out);
        self.virtual_time.put(out);
        self.last_ask.put(out);
        for count in [
            self.admitted,
            self.deferred,
            self.rejected,
            self.throttled,
            self.served_ns,
        ] {
            count.put(out);
        }
    }
    fn take(from: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Class {
            name: Canonical::take(from)?,
            weight: Canonical::take(from)?,
            tag: Canonical::take(from)?,
            virtual_time: Canonical::take(from)?,
            line: Line::new(DIMENSIONS_MAX),
            last_ask: Canonical::take(from)?,
            admitted: Canonical::take(from)?,
            deferred: Canonical::take(from)?,
            rejected: Canonical::take(from)?,
            throttled: Canonical::take(from)?,
            served_ns: Canonical::take(from)?,
        })
    }
}

impl Target {
    /// Rebuilds the lines and `due` after decoding.
    pub(crate) fn restore_waiting(&mut self) {
        let dimensions = self.dimensions();
        for class in &mut self.classes {
            class.line = Line::new(dimensions);
        }
        for (key, admission) in self.admissions.sorted() {
            let AdmissionState::Waiting(ticket) = &admission.state else {
                continue;
            };
            self.due.insert(ticket, key);
            if ticket.lapsed {
                continue;
            }
            let class = self
                .queues
                .get(admission.queue)
                .map_or(NO_CLASS, |queue| queue.class);
            if let Some(class) = self.classes.get_mut(class) {
                class.line.insert(ticket.key(), &ticket.units, ticket.share);
            }
        }
    }
}

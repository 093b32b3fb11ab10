//! Bounds the calls that have not been sent yet and the memory of their bodies, in all and for each tenant.

use crate::config::Bounds;
use crate::limits::{BUSY_RETRY_AFTER, TENANT_PART_DIVISOR};
use crate::refusal::{Cause, Refusal};
use crate::shared::lock;
use std::collections::HashMap;
use std::sync::{Arc, Mutex};

/// An amount of what is bounded.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Held {
    /// Calls that are being read, or wait for their admission.
    pub(crate) waiting: usize,
    /// Bytes of bodies.
    pub(crate) bytes: usize,
}

impl Held {
    /// The most that a gateway holds. A waiting call has a connection, so one tenant must not get all of those either.
    pub(super) fn most(bounds: &Bounds, connections_max: usize) -> Held {
        Held {
            waiting: bounds.waiting_max.min(connections_max),
            bytes: bounds.bodies_max,
        }
    }

    fn of_tenant(self) -> Held {
        Held {
            waiting: self.waiting.div_ceil(TENANT_PART_DIVISOR),
            bytes: self.bytes.div_ceil(TENANT_PART_DIVISOR),
        }
    }

    /// What there would be too much of with `more`.
    fn excess(self, more: Held, most: Held) -> Option<&'static str> {
        let exceeds = |held: usize, more: usize, most| more > 0 && held.saturating_add(more) > most;
        let waiting = exceeds(self.waiting, more.waiting, most.waiting).then_some("waiting calls");
        waiting.or(exceeds(self.bytes, more.bytes, most.bytes).then_some("bytes of requests"))
    }

    fn change(&mut self, from: Held, to: Held) {
        self.waiting = self.waiting + to.waiting - from.waiting;
        self.bytes = self.bytes + to.bytes - from.bytes;
    }
}

/// What all calls of a gateway hold.
#[derive(Default)]
pub(crate) struct Room(Mutex<Table>);

#[derive(Default)]
struct Table {
    all: Held,
    /// Only those that hold anything.
    tenants: HashMap<Arc<str>, Held>,
}

impl Table {
    fn check(&self, tenant: &str, more: Held, most: Held) -> Result<(), Refusal> {
        let own = self.tenants.get(tenant).copied().unwrap_or_default();
        let refusal = if let Some(what) = own.excess(more, most.of_tenant()) {
            let message =
                format!("the tenant {tenant:?} has as many {what} at the gateway as one may have");
            Refusal::new(Cause::TenantBusy, message)
        } else if let Some(what) = self.all.excess(more, most) {
            Refusal::new(
                Cause::Overloaded,
                format!("the gateway has as many {what} as it can hold"),
            )
        } else {
            return Ok(());
        };
        Err(refusal.retry_after(BUSY_RETRY_AFTER))
    }

    fn change(&mut self, tenant: &Arc<str>, from: Held, to: Held) {
        self.all.change(from, to);
        let own = self.tenants.entry(tenant.clone()).or_default();
        own.change(from, to);
        if *own == Held::default() {
            self.tenants.remove(tenant);
        }
    }
}

impl Room {
    pub(crate) fn held(&self) -> Held {
        lock(&self.0).all
    }

    /// Takes in a call whose body is said to have `claimed_bytes`. A claim can refuse its own call, but takes no room from others.
    pub(super) fn enter(
        self: &Arc<Room>,
        tenant: Arc<str>,
        claimed_bytes: usize,
        most: Held,
    ) -> Result<RoomPlace, Refusal> {
        let [claimed, held] = [claimed_bytes, 0].map(|bytes| Held { waiting: 1, bytes });
        let mut table = lock(&self.0);
        table.check(&tenant, claimed, most)?;
        table.change(&tenant, Held::default(), held);
        Ok(RoomPlace {
            room: self.clone(),
            tenant,
            held,
            most,
        })
    }
}

/// What one call holds, until it is dropped.
pub(super) struct RoomPlace {
    room: Arc<Room>,
    tenant: Arc<str>,
    held: Held,
    most: Held,
}

impl RoomPlace {
    pub(super) fn take_bytes(&mut self, bytes: usize) -> Result<(), Refusal> {
        let (mut table, before) = (lock(&self.room.0), self.held);
        table.check(&self.tenant, Held { waiting: 0, bytes }, self.most)?;
        self.held.bytes += bytes;
        table.change(&self.tenant, before, self.held);
        Ok(())
    }

    pub(super) fn free_bytes(&mut self, bytes: usize) {
        let bytes = self.held.bytes.saturating_sub(bytes);
        self.set(Held { bytes, ..self.held });
    }

    /// A call that waits again was let in before, and is not refused for it.
    pub(super) fn set_waiting(&mut self, is_waiting: bool) {
        let waiting = is_waiting.into();
        self.set(Held {
            waiting,
            ..self.held
        });
    }

    fn set(&mut self, held: Held) {
        let before = std::mem::replace(&mut self.held, held);
        lock(&self.room.0).change(&self.tenant, before, held);
    }
}

impl Drop for RoomPlace {
    fn drop(&mut self) {
        self.set(Held::default());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const MOST: Held = Held {
        waiting: 8,
        bytes: 400,
    };

    fn status<T>(result: Result<T, Refusal>) -> u16 {
        result.map_or_else(|it| it.cause.status().as_u16(), |_| 200)
    }

    #[test]
    fn a_tenant_past_its_part_gets_429_and_a_full_gateway_503() {
        let room = Arc::<Room>::default();
        let enter = |tenant: &str, claimed| room.enter(tenant.into(), claimed, MOST);
        let mut places = ["a", "a", "b", "c", "d", "e"].map(|it| enter(it, 100).unwrap());
        assert_eq!([status(enter("a", 0)), status(enter("b", 101))], [429, 429]);
        let taken = places.each_mut().map(|it| status(it.take_bytes(100)));
        assert_eq!(taken, [200, 429, 200, 200, 200, 503]);
        places[0].set_waiting(false);
        let _more = ["a", "f", "g"].map(|it| enter(it, 0).unwrap());
        assert_eq!(status(enter("h", 0)), 503);
    }

    proptest! {
        #[test]
        fn the_room_counts_exactly_what_its_places_hold(
            steps in prop::collection::vec((0..5u8, 0..6usize, 0..120usize), 0..60)
        ) {
            let (room, mut places) = (Arc::<Room>::default(), Vec::<RoomPlace>::new());
            for (kind, which, bytes) in steps {
                match (kind, places.get_mut(which)) {
                    (0, Some(place)) => drop(place.take_bytes(bytes)),
                    (1, Some(place)) => place.free_bytes(bytes),
                    (2, Some(place)) => place.set_waiting(bytes % 2 == 0),
                    (3, Some(_)) => drop(places.remove(which)),
                    _ => places.extend(room.enter(which.to_string().into(), bytes, MOST).ok()),
                }
                let bytes = places.iter().map(|it| it.held.bytes).sum();
                let waiting = places.iter().map(|it| it.held.waiting).sum();
                prop_assert_eq!(room.held(), Held { waiting, bytes });
                prop_assert!(bytes <= MOST.bytes);
            }
            drop(places);
            prop_assert!(lock(&room.0).tenants.is_empty());
        }
    }
}

//! The calls of one session that have not ended. Each has a slot, which later calls use again, so that none allocates.

use super::queue::Reply;
use crate::limits::SESSION_SLOTS_KEPT;
use std::task::Waker;
use weir_proto::frame::Operation;

/// Identifies a call in its session. Once the call has ended it matches no slot, so a late answer reaches nobody.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct CallId {
    /// The sequence number of the call's operation. Never zero.
    pub(super) sequence: u64,
    slot: usize,
}

#[derive(Default)]
pub(super) struct Slots {
    slots: Vec<Slot>,
    free: Vec<usize>,
}

#[derive(Default)]
struct Slot {
    /// The sequence number of the call in this slot; zero while the slot is free.
    sequence: u64,
    operation: Operation,
    /// The caller's waker, while it waits.
    waker: Option<Waker>,
    /// The reply, until the caller takes it.
    reply: Option<Reply>,
}

impl Slots {
    /// Begins a call, whose operation `write` encodes.
    pub(super) fn begin(&mut self, sequence: u64, write: impl FnOnce(&mut Operation)) -> CallId {
        let index = self.free.pop().unwrap_or_else(|| {
            self.slots.push(Slot::default());
            self.slots.len() - 1
        });
        if let Some(slot) = self.slots.get_mut(index) {
            slot.sequence = sequence;
            write(&mut slot.operation);
        }
        CallId {
            sequence,
            slot: index,
        }
    }

    /// Ends a call, with or without its reply.
    pub(super) fn end(&mut self, call: CallId) {
        if let Some(slot) = self.get(call) {
            (slot.sequence, slot.waker, slot.reply) = (0, None, None);
            self.free.push(call.slot);
        }
    }

    /// True if all calls have ended.
    pub(super) fn is_empty(&self) -> bool {
        self.free.len() == self.slots.len()
    }

    /// Frees the memory of a burst of calls, if it is over.
    pub(super) fn shrink(&mut self) {
        if self.is_empty() && self.slots.len() > SESSION_SLOTS_KEPT {
            *self = Slots::default();
        }
    }

    /// The call's operation; `None` if the call has ended.
    pub(super) fn operation(&mut self, call: CallId) -> Option<&Operation> {
        Some(&self.get(call)?.operation)
    }

    /// Passes a reply to its caller. False if the call has ended.
    #[inline]
    pub(super) fn reply(&mut self, call: CallId, reply: Reply) -> bool {
        let Some(slot) = self.get(call) else {
            return false;
        };
        slot.reply = Some(reply);
        self.wake(call);
        true
    }

    pub(super) fn wake(&mut self, call: CallId) {
        if let Some(waker) = self.get(call).and_then(|slot| slot.waker.take()) {
            waker.wake();
        }
    }

    /// True if the call has no reply yet. It is then woken by `waker`.
    pub(super) fn waits(&mut self, call: CallId, waker: &Waker) -> bool {
        let waiting = self.get(call).filter(|slot| slot.reply.is_none());
        waiting.map(|it| it.waker = Some(waker.clone())).is_some()
    }

    /// Takes the reply, if there is one and it is wanted.
    pub(super) fn take_if(&mut self, call: CallId, is_wanted: fn(&Reply) -> bool) -> Option<Reply> {
        self.get(call)?.reply.take_if(|reply| is_wanted(reply))
    }

    fn get(&mut self, call: CallId) -> Option<&mut Slot> {
        let slot = self.slots.get_mut(call.slot)?;
        (slot.sequence == call.sequence).then_some(slot)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transport::session::CallFailure;

    fn begin(slots: &mut Slots, sequences: impl Iterator<Item = u64>) -> Vec<CallId> {
        sequences.map(|it| slots.begin(it, |_| {})).collect()
    }

    #[test]
    fn a_slot_keeps_nothing_of_its_last_call() {
        let mut slots = Slots::default();
        let first = slots.begin(1, |_| {});
        assert!(slots.reply(first, Err(CallFailure::Unimplemented)));
        slots.end(first);
        let second = slots.begin(2, |_| {});
        assert_eq!(second.slot, first.slot);
        assert!(!slots.reply(first, Err(CallFailure::Unimplemented)));
        slots.end(first);
        assert!(slots.waits(second, Waker::noop()) && !slots.is_empty());
    }

    #[test]
    fn the_memory_of_a_burst_is_freed_after_its_last_call() {
        let mut slots = Slots::default();
        let mut burst = begin(&mut slots, (1..).take(SESSION_SLOTS_KEPT + 1));
        let last = burst.pop().unwrap();
        burst.into_iter().for_each(|call| slots.end(call));
        slots.shrink();
        assert!(slots.operation(last).is_some());
        slots.end(last);
        slots.shrink();
        assert_eq!(slots.slots.capacity(), 0);
        assert!(!slots.reply(last, Err(CallFailure::Unimplemented)));
    }
}

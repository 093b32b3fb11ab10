//! Takes the answers of an entry to the threads of their callers.
//!
//! Waking a task of another thread takes a system call, which costs more than the decision. So each thread gets all its
//! answers in one task, and wakes its callers itself. That task never yields, so a session gets the answers of a shard in
//! the order of the log.

use super::Answer;
use tokio::sync::oneshot;
use weir_raft::host::Spawner;

type Parcel = Vec<(oneshot::Sender<Answer>, Answer)>;

/// The answers for callers on the threads that serve clients.
#[derive(Default)]
pub(super) struct Delivery(Vec<(Spawner, Parcel)>);

impl Delivery {
    pub(super) fn add(&mut self, thread: &Spawner, to: oneshot::Sender<Answer>, answer: Answer) {
        let mut parcels = self.0.iter_mut();
        match parcels.find(|(of, _)| of.number() == thread.number()) {
            Some((_, parcel)) => parcel.push((to, answer)),
            None => self.0.push((thread.clone(), vec![(to, answer)])),
        }
    }

    pub(super) fn send(self) {
        for (thread, parcel) in self.0 {
            thread.spawn(async move {
                for (to, answer) in parcel {
                    // The caller may be gone.
                    let _ = to.send(answer);
                }
            });
        }
    }
}

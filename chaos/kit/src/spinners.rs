//! Other work for the cores, to measure on a busy machine.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// A thread for each core that never waits, until this is dropped.
pub struct Spinners {
    stop: Arc<AtomicBool>,
}

impl Spinners {
    /// Starts the threads.
    pub fn start() -> Spinners {
        let stop = Arc::new(AtomicBool::new(false));
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        for stop in std::iter::repeat_n(stop.clone(), cores) {
            std::thread::spawn(move || {
                while !stop.load(Ordering::Relaxed) {
                    // Not `spin_loop`, which invites a hypervisor to take the core away.
                    std::hint::black_box(());
                }
            });
        }
        Spinners { stop }
    }
}

impl Drop for Spinners {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

//! Simulated time for libraries that read `std`'s clocks. Only `weir-chaos` and its tests link this.
//!
//! Weir asks its host for the time, but h2 forgets cancelled streams by `std::time::Instant`, and what it sends next
//! depends on that. On Linux this crate takes the place of libc's `clock_gettime`; elsewhere it does nothing.
//!
//! mad-turmoil does the same for all threads at once, and one of raft-engine's then spins in a wait with a timeout.

use std::cell::Cell;
use std::time::Duration;

thread_local! {
    static SIMULATED: Cell<Option<Duration>> = const { Cell::new(None) };
}

/// Stops all of `std`'s clocks at this time, for this thread alone, until the next call.
pub fn set(now: Duration) {
    SIMULATED.set(Some(now));
}

/// Gives this thread the real clocks back.
pub fn unset() {
    SIMULATED.set(None);
}

/// See clock_gettime(2). It fails, without setting `errno`, for clocks that `std` does not use.
#[cfg(all(
    target_os = "linux",
    any(target_arch = "x86_64", target_arch = "aarch64")
))]
#[expect(unsafe_code, reason = "the signature is that of libc's function")]
#[unsafe(no_mangle)]
extern "C" fn clock_gettime(
    clock: libc::clockid_t,
    time: &mut std::mem::MaybeUninit<libc::timespec>,
) -> libc::c_int {
    use rustix::time::ClockId;
    let clock = match clock {
        libc::CLOCK_MONOTONIC => ClockId::Monotonic,
        libc::CLOCK_REALTIME => ClockId::Realtime,
        _ => return -1,
    };
    let simulated = SIMULATED.get().and_then(|now| now.try_into().ok());
    // On these targets rustix asks the kernel, not libc.
    let now = simulated.unwrap_or_else(|| rustix::time::clock_gettime(clock));
    time.write(libc::timespec {
        tv_sec: now.tv_sec,
        tv_nsec: now.tv_nsec,
    });
    0
}

#[test]
#[cfg(all(
    target_os = "linux",
    any(target_arch = "x86_64", target_arch = "aarch64")
))]
fn only_the_simulating_thread_sees_simulated_time() {
    use std::time::{Instant, SystemTime, UNIX_EPOCH};
    let real = SystemTime::now();
    set(Duration::from_secs(5));
    let begun = Instant::now();
    set(Duration::from_secs(7));
    assert_eq!(begun.elapsed(), Duration::from_secs(2));
    assert_eq!(SystemTime::now(), UNIX_EPOCH + Duration::from_secs(7));
    let other = std::thread::spawn(SystemTime::now).join().unwrap();
    assert!(other > real - Duration::from_secs(3_600));
}

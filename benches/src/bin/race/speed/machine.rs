//! The machine under the race: what its disk and sockets allow.

use std::fmt;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::time::Instant;
use weir_kit::stats::median;

/// Syncs and round trips per round.
const PROBES: usize = 200;
/// About an entry with one ask.
const MESSAGE: [u8; 200] = [1; 200];

/// What no replicated decision can do without.
#[derive(Default)]
pub(super) struct Baseline {
    syncs_us: Vec<f64>,
    round_trips_us: Vec<f64>,
}

impl Baseline {
    pub(super) fn measure(&mut self) -> io::Result<()> {
        let mut file = tempfile::NamedTempFile::new()?;
        time(&mut self.syncs_us, || {
            file.write_all(&MESSAGE)?;
            file.as_file().sync_data()
        })?;
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let mut near = TcpStream::connect(listener.local_addr()?)?;
        let (far, _) = listener.accept()?;
        // Ends when `near` is closed.
        std::thread::spawn(move || io::copy(&mut &far, &mut &far));
        time(&mut self.round_trips_us, || {
            near.write_all(&MESSAGE)?;
            near.read_exact(&mut [0; MESSAGE.len()])
        })
    }

    fn medians_us(&self) -> [f64; 2] {
        [&self.syncs_us, &self.round_trips_us].map(|times| median(times.iter().copied()))
    }
}

impl fmt::Display for Baseline {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [sync, round_trip] = self.medians_us();
        write!(
            f,
            "{} cores, fdatasync {sync:.0} us, round trip {round_trip:.0} us.",
            cores()
        )
    }
}

fn time(times_us: &mut Vec<f64>, mut probe: impl FnMut() -> io::Result<()>) -> io::Result<()> {
    for _ in 0..PROBES {
        let begun = Instant::now();
        probe()?;
        times_us.push(begun.elapsed().as_secs_f64() * 1e6);
    }
    Ok(())
}

fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

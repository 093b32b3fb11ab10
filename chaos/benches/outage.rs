//! Prints what a client sees around a leader's death and a lost quorum, with real processes and in simulation:
//! `cargo bench -p weir-chaos --bench outage`.

use std::path::Path;
use weir_chaos::outage::{Outage, in_simulation, table, with_processes};

const SEED: u64 = 1;

fn main() -> anyhow::Result<()> {
    let program = Path::new(env!("CARGO_BIN_EXE_weir-under-test"));
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let mut rows = Vec::new();
    for outage in Outage::ALL {
        let real = runtime.block_on(with_processes(program, outage))?;
        for (real, simulated) in real.into_iter().zip(in_simulation(SEED, outage)?) {
            rows.extend([("real", real), ("simulated", simulated)]);
        }
    }
    print!("{}", table(rows));
    Ok(())
}

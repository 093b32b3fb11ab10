//! The judges of simulations find nothing in a healthy run, and each violation that is planted in its record.
//!
//! `harness` simulates a run and plants in copies of it. `workload` has the run of the usual callers, in which `accounts`,
//! `grants`, `http`, `providers` and `replication` plant. `bills`, `credit` and `routing` each have a run and a judge of their own.

mod accounts;
mod bills;
mod credit;
mod grants;
mod harness;
mod http;
mod providers;
mod replication;
mod routing;
mod workload;

//! How a node uses its cores: the section `[threads]`.

use super::rule;
use crate::limits::{
    FILES_PER_CHOSEN_THREAD, THREADS_CHOSEN_MAX, THREADS_MAX, THREADS_PER_SHARD_THREAD,
};
use serde::Deserialize;
use weir_raft::host::ThreadPlan;

/// The released name of this module in log filters.
const LOG: &str = "weir_node::config::threads";

/// The variable for `threads.count`.
const COUNT_VARIABLE: &str = "WEIR__THREADS__COUNT";

/// The threads that serve. Those that write the log, snapshots and the history come on top.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default, expecting = "a table")]
#[non_exhaustive]
pub struct ThreadsConfig {
    /// The number of threads, with the main thread; 0 chooses by the number of cores.
    pub count: usize,
    /// The number of threads that run shards, with the main thread; 0 chooses by `count`. The others serve clients.
    pub shards: usize,
}

impl ThreadsConfig {
    /// The threads of nodes that share a process and its cores: one each, unless the variable for `threads.count` asks
    /// for more.
    pub fn in_one_process() -> ThreadsConfig {
        let text = std::env::var_os(COUNT_VARIABLE).filter(|it| !it.is_empty());
        let count = text.map_or(1, |text| {
            let count = text.to_str().and_then(|it| it.trim().parse().ok());
            count.filter(|it| *it <= THREADS_MAX).unwrap_or_else(|| {
                tracing::warn!(target: LOG, value = ?text, "{COUNT_VARIABLE} must be 0 to {THREADS_MAX}; each node gets one thread");
                1
            })
        });
        ThreadsConfig { count, shards: 0 }
    }

    /// The threads for this machine, with the cores that affinity and cgroup quotas leave to the process, and a limit of `files`.
    pub fn plan(self, files: Option<usize>) -> ThreadPlan {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        self.plan_for(cores, files)
    }

    fn plan_for(self, cores: usize, files: Option<usize>) -> ThreadPlan {
        let count = if self.count > 0 {
            self.count
        } else {
            let affordable = files.map_or(usize::MAX, |it| it / FILES_PER_CHOSEN_THREAD);
            // One core is left to the log's writer, snapshots and the kernel. Clients get a thread even on a single core,
            // so that heartbeats do not wait in one queue with them.
            let chosen = cores.saturating_sub(1).max(2).min(affordable);
            chosen.clamp(self.count_min(), THREADS_CHOSEN_MAX.max(self.count_min()))
        };
        let shards = match self.shards {
            0 => (count / THREADS_PER_SHARD_THREAD).max(1),
            shards => shards,
        };
        let clients = count.saturating_sub(shards);
        ThreadPlan { shards, clients }
    }

    /// Warns if threads were set aside for more shards than there are. A node that joins learns their number only then.
    pub fn warn_of_idle(self, shards: u32) {
        if self.shards > shards as usize {
            let threads = self.shards;
            tracing::warn!(
                target: LOG,
                threads,
                shards,
                "threads.shards is above the number of shards, so some threads stay idle; lower it"
            );
        }
    }

    /// The lowest `count` that `shards` allows. Only the main thread can both run shards and serve clients, and only if
    /// it is alone.
    pub(super) fn count_min(self) -> usize {
        if self.shards > 1 { self.shards + 1 } else { 1 }
    }

    pub(super) fn check(self) -> Result<(), (String, String)> {
        let ThreadsConfig { count, shards } = self;
        rule(count <= THREADS_MAX, "threads.count", || {
            format!("must be 0 to {THREADS_MAX}, is {count}")
        })?;
        rule(shards < THREADS_MAX, "threads.shards", || {
            format!("must be 0 to {}, is {shards}", THREADS_MAX - 1)
        })?;
        rule(
            count == 0 || count >= self.count_min(),
            "threads.shards",
            || {
                format!(
                    "must be below threads.count ({count}), so that a thread is left for clients, is {shards}"
                )
            },
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn threads_follow_the_cores_unless_they_are_set() {
        for ((count, shards), cores, files, expected) in [
            ((0, 0), 1, None, (1, 1)),
            ((0, 0), 2, None, (1, 1)),
            ((0, 0), 3, None, (1, 1)),
            ((0, 0), 4, None, (1, 2)),
            ((0, 0), 8, None, (2, 5)),
            ((0, 0), 16, None, (5, 10)),
            ((0, 0), 192, None, (5, 11)),
            ((0, 0), 192, Some(1024), (2, 6)),
            ((0, 0), 192, Some(176), (1, 0)),
            ((0, 4), 2, None, (4, 1)),
            ((0, 20), 192, None, (20, 1)),
            ((0, 1), 8, None, (1, 6)),
            ((1, 1), 8, None, (1, 0)),
            ((6, 0), 1, Some(176), (2, 4)),
            ((6, 5), 1, None, (5, 1)),
        ] {
            let config = ThreadsConfig { count, shards };
            config.check().unwrap();
            let plan = config.plan_for(cores, files);
            assert_eq!((plan.shards, plan.clients), expected, "{config:?}, {cores}");
        }
    }
}

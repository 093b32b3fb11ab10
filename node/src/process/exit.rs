//! Exit codes.

use std::process::ExitCode;

/// Why the program exits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exit {
    /// 0: success, or stopped as requested.
    Success,
    /// 1: the request was refused or failed.
    Failed,
    /// 2: wrong flags, or a wrong configuration or policy file.
    Usage,
    /// 3: the cluster, or the shard's leader, is unavailable.
    Unavailable,
    /// 4: permission denied.
    Denied,
    /// 70: a node failed: a Raft core died, or the log can no longer be written. Acknowledged operations are safe;
    /// restart the node after fixing the cause.
    NodeFailed,
}

impl Exit {
    /// The number returned to the shell.
    pub fn code(self) -> u8 {
        match self {
            Exit::Success => 0,
            Exit::Failed => 1,
            Exit::Usage => 2,
            Exit::Unavailable => 3,
            Exit::Denied => 4,
            Exit::NodeFailed => 70,
        }
    }
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> ExitCode {
        ExitCode::from(exit.code())
    }
}

/// Shown at the end of `--help`.
pub const EXIT_CODES: &str = "Exit codes: 0 success, 1 refused or failed, 2 wrong usage or file, \
     3 cluster unavailable, 4 permission denied, 70 a node failed.";

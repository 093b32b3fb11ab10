//! What to run, and under which wrapper.

use rustix::process::geteuid;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use tokio::process::Command;

/// A program with its first arguments.
#[derive(Clone, Debug)]
pub struct Program {
    path: PathBuf,
    arguments: Vec<OsString>,
}

impl<P: AsRef<Path>> From<P> for Program {
    fn from(path: P) -> Program {
        Program {
            path: path.as_ref().to_owned(),
            arguments: Vec::new(),
        }
    }
}

impl Program {
    /// Adds an argument.
    #[must_use]
    pub fn arg(mut self, argument: impl Into<OsString>) -> Program {
        self.arguments.push(argument.into());
        self
    }

    /// Runs it under a wrapper that takes a command line as its last arguments, as Valgrind does. Signals go to the
    /// wrapper, so that has to run the program in its own process.
    #[must_use]
    pub fn under(self, mut wrapper: Program) -> Program {
        wrapper.arguments.push(self.path.into());
        wrapper.arguments.extend(self.arguments);
        wrapper
    }

    /// Runs it with at most this many file descriptors, and as many threads as a node chooses for them.
    #[must_use]
    pub fn with_file_limit(self, files: u32) -> Program {
        let script = format!("unset WEIR__THREADS__COUNT; ulimit -n {files} && exec \"$0\" \"$@\"");
        self.under(Program::from("sh").arg("-c").arg(script))
    }

    /// Runs it without root's right to ignore file permissions.
    #[must_use]
    pub fn unprivileged(self) -> Program {
        if !geteuid().is_root() {
            return self;
        }
        let setpriv = Program::from("setpriv").arg("--bounding-set=-all");
        self.under(setpriv.arg("--inh-caps=-all"))
    }

    /// A command that takes further arguments. Its child is killed when it is dropped.
    pub fn command(&self) -> Command {
        let mut command = Command::new(&self.path);
        command.args(&self.arguments).kill_on_drop(true);
        command
    }
}

//! The programs of the race. Each is named by a variable, or else built or installed on first use.

use anyhow::{Context, ensure};
use std::env::var_os;
use std::path::{Path, PathBuf};
use std::process::Command;
use weir_kit::Program;

/// The root of the repository.
pub(crate) const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

/// One of this program's own commands.
pub(crate) fn own(command: &str) -> anyhow::Result<Program> {
    Ok(Program::from(std::env::current_exe()?).arg(command))
}

/// Today's code, optimized as in the packages.
pub(crate) fn weir() -> anyhow::Result<Program> {
    named_or("WEIR_BIN", || {
        let build = [
            "build",
            "--profile=dist",
            "--locked",
            "--package",
            "weir-node",
        ];
        let mut cargo = Command::new(env!("CARGO"));
        cargo.args(build).arg("--target-dir").arg(target_dir()?);
        run(cargo.current_dir(ROOT))?;
        Ok(target_dir()?.join("dist/weir"))
    })
}

/// conda-forge builds it with jemalloc, as its makers do.
pub(crate) fn valkey() -> anyhow::Result<Program> {
    named_or("VALKEY_BIN", || conda("valkey-server", "9.1.0"))
}

pub(crate) fn valgrind() -> anyhow::Result<Program> {
    named_or("VALGRIND_BIN", || conda("valgrind", "3.27.1"))
}

/// An interpreter that can import `weir_client` and `redis`.
pub(crate) fn python() -> anyhow::Result<Program> {
    named_or("PYTHON_BIN", || {
        let venv = target_dir()?.join("race/python");
        run(Command::new("python3").args(["-m", "venv"]).arg(&venv))?;
        run(Command::new(venv.join("bin/pip"))
            .args([
                "install",
                "--constraint",
                "requirements/dev.txt",
                ".",
                "redis",
            ])
            .env("MATURIN_PEP517_ARGS", "--profile python-dist")
            .current_dir(Path::new(ROOT).join("client/python")))?;
        Ok(venv.join("bin/python"))
    })
}

fn named_or(
    variable: &str,
    install: impl FnOnce() -> anyhow::Result<PathBuf>,
) -> anyhow::Result<Program> {
    match var_os(variable) {
        Some(named) => Ok(named.into()),
        None => install().map(Program::from).with_context(|| {
            format!("{variable} is not set, and its program could not be installed")
        }),
    }
}

fn conda(package: &str, version: &str) -> anyhow::Result<PathBuf> {
    let prefix = target_dir()?.join(format!("race/{package}-{version}"));
    let program = prefix.join("bin").join(package);
    if !program.exists() {
        run(Command::new("micromamba")
            .args([
                "create",
                "--quiet",
                "--yes",
                "--channel",
                "conda-forge",
                "--prefix",
            ])
            .arg(prefix)
            .arg(format!("{package}={version}")))?;
    }
    Ok(program)
}

fn target_dir() -> std::io::Result<PathBuf> {
    let default = || Path::new(ROOT).join("target");
    std::path::absolute(var_os("CARGO_TARGET_DIR").map_or_else(default, PathBuf::from))
}

/// Standard output is kept for results.
fn run(command: &mut Command) -> anyhow::Result<()> {
    eprintln!("{command:?}");
    let status = command.stdout(std::io::stderr()).status();
    let status =
        status.with_context(|| format!("{} is needed", command.get_program().display()))?;
    ensure!(status.success(), "{command:?}: {status}");
    Ok(())
}

//! Asks for confirmation before a change.

use super::CtlError;
use std::fs::OpenOptions;
use std::io::{BufRead, IsTerminal, Write, stderr, stdin};

/// True if there is an operator to ask. Scripts and pipes are not asked.
pub(super) fn can_ask() -> bool {
    stdin().is_terminal()
}

/// True if the operator confirms, or if there is none.
pub(super) fn on_terminal(question: &str) -> bool {
    if !can_ask() {
        return true;
    }
    let question = format!("{question} [y/N] ");
    if stderr().is_terminal() || !ask_directly(&question) {
        eprint!("{question}");
    }
    says_yes(stdin().lock())
}

/// Fails if the operator declines; with `yes` nobody is asked.
pub(super) fn unless(yes: bool, question: &str) -> Result<(), CtlError> {
    if yes || on_terminal(question) {
        Ok(())
    } else {
        Err(CtlError::Refused("nothing changed".to_owned()))
    }
}

/// Writes to the terminal although stderr is redirected, for example to `tee`. False if that fails.
fn ask_directly(question: &str) -> bool {
    let terminal = OpenOptions::new().write(true).open("/dev/tty");
    terminal.is_ok_and(|mut terminal| terminal.write_all(question.as_bytes()).is_ok())
}

fn says_yes(mut from: impl BufRead) -> bool {
    let mut answer = String::new();
    // A read error counts as no.
    let read = from.read_line(&mut answer);
    read.is_ok() && matches!(answer.trim(), "y" | "Y" | "yes" | "Yes")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_yes_confirms() {
        for (answer, yes) in [
            ("y\n", true),
            ("yes\n", true),
            ("Y", true),
            ("\n", false),
            ("", false),
            ("no\n", false),
            ("yellow\n", false),
        ] {
            assert_eq!(says_yes(answer.as_bytes()), yes, "{answer:?}");
        }
    }
}

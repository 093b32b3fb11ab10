//! `eprint!` and `eprintln!` for the libraries and the program, in place of the standard ones.
//!
//! Those panic if stderr is closed or full, so that `weir ctl apply ... 2>&1 | head -1` would end between two changes.
//! These drop the message: there is nowhere left to report that, and the exit code still tells the result.

macro_rules! eprint {
    ($($message:tt)*) => {{
        let _lost = ::std::io::Write::write_fmt(&mut ::std::io::stderr(), format_args!($($message)*));
    }};
}

macro_rules! eprintln {
    () => {
        eprint!("\n")
    };
    ($($message:tt)*) => {
        eprint!("{}\n", format_args!($($message)*))
    };
}

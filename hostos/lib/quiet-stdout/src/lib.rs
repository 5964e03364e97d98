//! Writes to standard output. If a reader such as `head` has closed the pipe, the program exits quietly, whereas
//! `println!` would panic. For command-line programs only, not for daemons.

use std::io::{ErrorKind, Write};

/// The exit code that a shell reports for a program killed by SIGPIPE.
const BROKEN_PIPE: i32 = 128 + 13;

/// Prints like `print!`, but exits quietly if the pipe is closed.
#[macro_export]
macro_rules! put {
    ($($words:tt)*) => { $crate::write(format!($($words)*).as_bytes()) };
}

/// Prints like `println!`, but exits quietly if the pipe is closed.
#[macro_export]
macro_rules! say {
    () => { $crate::write(b"\n") };
    ($($words:tt)*) => { $crate::write(format!("{}\n", format_args!($($words)*)).as_bytes()) };
}

/// Writes to standard output immediately. Exits the program if the pipe is closed or the write fails.
pub fn write(bytes: &[u8]) {
    let mut stdout = std::io::stdout().lock();
    match stdout.write_all(bytes).and_then(|()| stdout.flush()) {
        Ok(()) => {}
        Err(error) if error.kind() == ErrorKind::BrokenPipe => std::process::exit(BROKEN_PIPE),
        Err(error) => {
            // Standard error may be gone too.
            let _ = writeln!(std::io::stderr(), "error: could not print: {error}");
            std::process::exit(1);
        }
    }
}

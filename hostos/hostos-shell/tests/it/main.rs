//! The shell as a program, compared with this workstation's bash.

mod session;
mod shell;

//! The shell as a program, compared with this workstation's bash.

mod differences;
mod session;
mod shell;

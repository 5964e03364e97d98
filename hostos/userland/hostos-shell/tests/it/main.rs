//! The shell as a program, compared with this workstation's bash.

mod differences;
mod generated;
mod session;
mod shell;

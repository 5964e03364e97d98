//! Tests that run the shell as a program and compare it with the workstation's bash.

mod differences;
mod generated;
mod session;
mod shell;

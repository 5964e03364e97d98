//! The image's programs as one executable, compared with this workstation's programs.

mod session;
mod shell;

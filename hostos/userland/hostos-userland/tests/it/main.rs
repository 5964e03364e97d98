//! The text tools that units use, given the same lines as the reference programs and compared.

mod installers;
mod options;
mod sudo;
mod text;
mod tmpfiles;

//! Tests that run the same command lines with our text tools and with the reference programs, and compare the results.

mod blkid;
mod installers;
mod options;
mod sudo;
mod text;
mod tmpfiles;
mod volumes;

//! Compares our results with the recorded output of systemd's tools.

mod calendar;
mod names;
mod spans;

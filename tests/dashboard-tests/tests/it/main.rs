//! Tests the dashboard in a real browser. Timings are printed but never asserted.

mod cluster;
mod member;
mod scale;
mod site;
mod workstation;

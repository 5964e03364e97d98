//! Tests the dashboard and the manual's site in a real browser. Timings are printed but never asserted.

mod cluster;
mod manual_site;
mod member;
mod scale;
mod site;
mod workstation;

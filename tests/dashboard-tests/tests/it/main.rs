//! The dashboard as its users see it. Times are printed, never asserted.

mod cluster;
mod member;
mod scale;
mod site;
mod workstation;

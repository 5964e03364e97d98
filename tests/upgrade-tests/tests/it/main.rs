//! Tests that this build is compatible with the previous release.

mod fleet_data;
mod rolling;
mod routes;

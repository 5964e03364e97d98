//! What worked with the previous release works with this build.

mod fleet_data;
mod rolling;
mod routes;

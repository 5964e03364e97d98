//! Tests that run a machine's network in one network namespace, with DHCP servers and routers in another. They need
//! root and iproute2, and print a message if either is missing.

mod changes;
mod manager;
mod neighbour;
mod server6;
mod site;

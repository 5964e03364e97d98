//! Tests the orchestrator in a simulated swarm with a virtual clock. The checker runs after every write of every test.

mod checker;
mod clocks;
mod disks;
mod drains;
mod drivers;
mod faults;
mod lifecycle;
mod placement;
mod platforms;
mod successors;
mod updates;
mod volumes;
mod world;

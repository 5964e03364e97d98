//! Tests the supervisor as a separate process: comparisons with systemd, and behaviour that needs real processes. The
//! tests need root and a writable cgroup v2, and print a notice if either is missing.

mod case;
mod differential;
mod journal;
mod memory;
mod mounts;
mod rights;
mod sandbox;
mod sockets;
mod stop;
mod stress;
mod systemctl;
mod timers;
mod warnings;
mod world;

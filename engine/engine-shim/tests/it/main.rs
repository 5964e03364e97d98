//! Tests the shim and the runtime together by running real containers with a busybox root.
//!
//! Needs root, busybox and cgroups; each test makes containers with their own
//! namespaces, below a cgroup of its own, and leaves nothing behind.

mod attacks;
mod life;
mod limits;
mod logs;
mod mounts;
mod pods;
mod rig;
mod speed;

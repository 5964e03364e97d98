//! Tests the server through a real mount. An ordinary user runs the server, and this computer's kernel mounts it in a
//! private mount namespace.

mod changes;
mod files;
mod model;
mod mounted;
#[path = "../../../../hostos/boot/hostos-directories/src/changes/replay.rs"]
mod replay;
mod rights;
mod shares;
mod speed;
mod work;
mod xattrs;

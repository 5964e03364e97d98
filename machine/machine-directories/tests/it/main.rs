//! The server as a program sees it: run by an ordinary user, and mounted by this computer's own kernel in a private mount
//! namespace.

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

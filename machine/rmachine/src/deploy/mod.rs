//! Deploys a Compose project to a cluster.

#[expect(dead_code, reason = "the command that calls it follows")]
mod files;
#[expect(dead_code, reason = "the command that calls it follows")]
pub(crate) mod images;

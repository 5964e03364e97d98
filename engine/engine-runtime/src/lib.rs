//! The engine's container runtime, which prepares, starts and monitors containers, sets their limits, runs commands in
//! them and cleans up after them.
//!
//! ```text
//! let runtime = Runtime::new(RuntimeConfig { state_dir, shim: ShimProgram::Sibling, .. })?;
//! let cgroup = runtime.make_cgroup(&id, &resources)?;     // creates cgroups (v1, hybrid or v2) and sets limits
//! let spec = Spec { cgroup: cgroup.spec(), .. };          // see `engine_shim::spec`
//! let container = runtime.prepare(&spec).await?;          // spawns the shim and sets up mounts; the program waits
//! let stream = container.attach(Streams::OUTPUT).await?;  // attach before `start`, so that no output is lost
//! container.start().await?;                               // `RuntimeError::Start` has exit code 126, 127 or 128
//! let exit = container.wait().await;                      // any number of callers may wait
//! runtime.remove(&id).await?;                             // removes the cgroups and the state directory
//!
//! // After a restart of engined:
//! for id in runtime.list()? {
//!     match runtime.adopt(&id).await? {
//!         Adopted::Running(container) => ..,
//!         Adopted::Prepared(container) => ..,
//!         Adopted::Exited(exit) => ..,
//!     }
//! }
//! ```
//!
//! A `Container` is the handle through which a container is controlled and inspected, and is cheap to clone. A
//! container's files are accessed through a [`SafeRoot`], which `Container::root` returns for a running container and
//! `mount_root` returns for a stopped container. `docker cp` opens every path through a `SafeRoot`, so that no symbolic
//! link can lead outside the container.
//!
//! This crate knows nothing about images, networks or the API. A network namespace is just a path in the spec.

mod cgroup;
mod channel;
mod container;
mod error;
mod legacy_tables;
mod program;
mod runtime;
pub mod seccomp;
mod spawner;
mod storage;
mod stream;

pub use cgroup::{CgroupSet, Cgroups, EventFile};
pub use container::Container;
pub use engine_shim::pod::PodOptions;
pub use engine_shim::rootpath::SafeRoot;
pub use engine_shim::{binary_text, caps, spec, wire::Exit, wire::Started};
pub use engine_types::limits::{BlkioDevice, DeviceRule, Resources, Stats};
pub use error::RuntimeError;
pub use program::ShimProgram;
pub use runtime::{Adopted, Runtime, RuntimeConfig};
pub use seccomp::default_filter;
pub use storage::mount_root;
pub use stream::{Chunk, InputStream, OutputStream, SessionStream, Streams};

//! The engine's container runtime, which prepares, starts and monitors containers, sets their limits, runs commands in
//! them and cleans up after them.
//!
//! ```text
//! let runtime = Runtime::new(RuntimeConfig { state_dir, shim: ShimProgram::Sibling, .. })?;
//! let cgroup  = runtime.make_cgroup(&id, &resources)?;          // dirs + limits, v1/hybrid/v2
//! let spec    = Spec { cgroup: cgroup.spec(), .. };             // engine_shim::spec
//! let c       = runtime.prepare(&spec).await?;                  // shim spawned, mounts made, program waiting
//! let stream  = c.attach(AttachStreams::OUTPUT).await?;         // before start: no byte is lost
//! c.start().await?;                                             // Err(StartError{code: 126|127|128, message})
//! let exit    = c.wait().await;                                 // as many waiters as you like
//! runtime.remove(&id).await?;                                   // cgroup, state directory
//! // after a restart of engined:
//! for id in runtime.list()? { match runtime.adopt(&id).await? { Adopted::Running(c) => .., Adopted::Prepared(c) => .., Adopted::Exited(exit) => .. } }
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
pub use engine_shim::{caps, spec, wire::Exit, wire::Started};
pub use engine_types::limits::{BlkioDevice, DeviceRule, Resources, Stats};
pub use error::RuntimeError;
pub use program::ShimProgram;
pub use runtime::{Adopted, Runtime, RuntimeConfig};
pub use seccomp::default_filter;
pub use storage::mount_root;
pub use stream::{Chunk, InputStream, OutputStream, SessionStream, Streams};

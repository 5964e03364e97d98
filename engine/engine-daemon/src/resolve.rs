//! Builds a container's spec by looking up the layers, volumes, devices and other containers that its record refers to.

use std::path::PathBuf;

use engine_api::host_config::HostConfig;
use engine_core::record::{Mounted, Record};
use engine_core::{Error, Result, spec};
use engine_host::devices;
use engine_host::host::LocalSystem;
use engine_runtime::spec::{Mount, Namespace, Namespaces, Process, Rootfs, Spec};

use super::Daemon;

impl Daemon {
    /// The spec of a container, except its cgroup.
    pub(super) fn spec(
        &self,
        record: &Record,
        log_path: PathBuf,
        net: Namespace,
        files: Vec<Mount>,
    ) -> Result<Spec> {
        let host = &record.host;
        let resolved = spec::Resolved {
            namespaces: self.namespaces(host, net)?,
            // A build step may have no writable layer in the store, because the builder supplies its root file system.
            rootfs: self
                .store
                .writable(&record.id)
                .map(|layer| overlay(&layer, host.auto_remove))
                .unwrap_or_default(),
            mounts: record.mounts.iter().map(|mount| self.user_mount(mount)).collect::<Result<_>>()?,
            shm_of: host
                .ipc_mode
                .strip_prefix("container:")
                .map(|donor| self.mounts_of(donor))
                .transpose()?,
            devices: devices::nodes(host)?,
            files,
            log_path,
        };
        spec::build(record, self.process(record, |context| context.main(record))?, resolved, &LocalSystem)
    }

    /// Builds the spec of a container's process by calling `describe` with the engine's settings, the container's links
    /// and the seccomp filter compiler.
    pub(super) fn process(
        &self,
        record: &Record,
        describe: impl FnOnce(&spec::ProcessContext<'_>) -> Result<Process>,
    ) -> Result<Process> {
        describe(&spec::ProcessContext {
            config: &self.config,
            links: &self.links(record),
            compile: &|choice, capabilities| self.seccomp.filter(choice, capabilities),
        })
    }

    fn namespaces(&self, host: &HostConfig, net: Namespace) -> Result<Namespaces> {
        let choose = |mode: &str, name: &str| match mode.strip_prefix("container:") {
            Some(other) => self.join(other, name),
            None if mode == "host" => Ok(Namespace::Host),
            None => Ok(Namespace::New),
        };
        Ok(Namespaces {
            net,
            pid: choose(&host.pid_mode, "pid")?,
            ipc: choose(&host.ipc_mode, "ipc")?,
            uts: choose(&host.uts_mode, "uts")?,
            cgroup: choose(if host.cgroupns_mode == "host" { "host" } else { "" }, "cgroup")?,
            user: None,
        })
    }

    fn join(&self, other: &str, name: &str) -> Result<Namespace> {
        let other = self.containers.find(other)?;
        match other.program() {
            Some(program) => Ok(Namespace::Join(program.namespace(name))),
            _ if name == "ipc" => Err(Error::conflict(format!(
                "can't join IPC of container {0}: container {0} is not running",
                other.id
            ))),
            _ => Err(Error::conflict(format!("container {} is not running", other.id))),
        }
    }

    /// Returns the mount namespace of the container `donor`, whose `/dev/shm` another container shares.
    fn mounts_of(&self, donor: &str) -> Result<PathBuf> {
        let other = self.containers.find(donor)?;
        let program = other.program();
        let program =
            program.ok_or_else(|| Error::conflict(format!("container {} is not running", other.id)))?;
        if other.record().host.ipc_mode != "shareable" {
            return Err(Error::bad(format!(
                "can't join IPC of container {}: non-shareable IPC (hint: use IpcMode:shareable for the donor container)",
                other.id
            )));
        }
        Ok(program.namespace("mnt"))
    }

    pub(crate) fn user_mount(&self, mount: &Mounted) -> Result<Mount> {
        if !mount.is_volume() && mount.create_source && !mount.source.exists() {
            std::fs::create_dir_all(&mount.source).map_err(|e| {
                Error::internal(format!(
                    "error while creating mount source path '{}': {e}",
                    mount.source.display()
                ))
            })?;
        }
        if mount.is_bind() && !mount.source.exists() {
            return Err(Error::bad(format!(
                "invalid mount config for type \"bind\": bind source path does not exist: {}",
                mount.source.display()
            )));
        }
        let mut out = spec::mount(mount);
        if mount.is_volume() {
            self.back_volume(mount, &mut out)?;
        }
        Ok(out)
    }

    fn back_volume(&self, mount: &Mounted, out: &mut Mount) -> Result<()> {
        use engine_data::volumes::Backing;
        let volume = self.volumes.get(&mount.name);
        let volume = volume.ok_or_else(|| Error::missing(format!("get {}: no such volume", mount.name)))?;
        out.readonly |= volume.has_flag("ro", "rw");
        out.noexec = volume.has_flag("noexec", "exec");
        out.nosuid = volume.has_flag("nosuid", "suid");
        out.nodev = volume.has_flag("nodev", "dev");
        match volume.backing() {
            Backing::Directory | Backing::Tmpfs(_) | Backing::Other(_) => {}
            Backing::Bind(path) if !path.exists() => {
                let at = self.volumes.data_dir(&mount.name);
                return Err(Error::internal(format!(
                    "error while mounting volume '{}': failed to mount local volume: mount {}:{}, flags: 0x1000: no such file or directory",
                    at.display(),
                    path.display(),
                    at.display()
                )));
            }
            Backing::Bind(path) => out.source = path,
        }
        Ok(())
    }
}

/// Describes the overlay root file system of a writable layer. A `volatile` overlay is never synced.
pub(super) fn overlay(layer: &engine_image::Writable, volatile: bool) -> Rootfs {
    Rootfs::Overlay {
        lower: layer.lowers.clone(),
        upper: layer.upper.clone(),
        work: layer.work.clone(),
        volatile,
    }
}

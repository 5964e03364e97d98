//! Builds the parts of a container's spec that depend only on its configuration, image and pod.

use std::path::{Path, PathBuf};

use engine_core::spec::file_mount;
use engine_types::RunConfig;
use engine_types::spec::{Mounts, Namespace, Namespaces, Spec, Stdin};

use super::{process, sandbox};
use crate::proto::{
    ContainerConfig, LinuxContainerSecurityContext, LinuxContainerUser, NamespaceMode, PodSandboxConfig,
    ProfileType,
};
use crate::{Result, invalid};

/// The facts about the pod and the host that a container's spec depends on.
pub(crate) struct Surroundings<'a> {
    pub(crate) sandbox: &'a PodSandboxConfig,
    pub(crate) sandbox_pid: i32,
    /// The PID of the container that [`target_id`] names.
    pub(crate) target_pid: Option<i32>,
    /// The directory with [`sandbox::FILES`].
    pub(crate) files: &'a Path,
    pub(crate) hostname: &'a str,
    pub(crate) is_cgroup2: bool,
}

/// Builds a container's spec, except for its ID, root, cgroup, devices, system call filter and kubelet's mounts.
pub(crate) fn spec(
    config: &ContainerConfig,
    image: &RunConfig,
    user: &LinuxContainerUser,
    around: &Surroundings<'_>,
) -> Result<Spec> {
    let security = super::security(config);
    check(config, &security, around.sandbox)?;
    let namespaces = namespaces(&security, around);
    let has_host_ipc = namespaces.ipc == Namespace::Host;
    let file =
        |name: &str| file_mount(&around.files.join(name), &format!("/etc/{name}"), security.readonly_rootfs);
    let confined = |paths: &[String]| if security.privileged { Vec::new() } else { paths.to_vec() };
    Ok(Spec {
        process: process::process(config, &security, image, user, around.hostname)?,
        namespaces,
        mounts: sandbox::FILES.map(file).into(),
        standard_mounts: Mounts {
            shm_from: has_host_ipc.then(|| "/dev/shm".into()),
            shm_of: (!has_host_ipc).then(|| namespace_of(around.sandbox_pid, "mnt")),
            writable_sys: security.privileged,
            ..Mounts::default()
        },
        masked_paths: confined(&security.masked_paths),
        readonly_paths: confined(&security.readonly_paths),
        readonly_rootfs: security.readonly_rootfs,
        stdin: match (config.stdin, config.stdin_once) {
            (false, _) => Stdin::Closed,
            (true, false) => Stdin::Open,
            (true, true) => Stdin::Once,
        },
        ..Spec::default()
    })
}

/// Returns the container whose PID namespace is to be shared, as for `kubectl debug --target`.
pub(crate) fn target_id(security: &LinuxContainerSecurityContext) -> Option<&str> {
    let options = security.namespace_options.as_ref()?;
    (options.pid() == NamespaceMode::Target).then_some(options.target_id.as_str())
}

/// Returns the path of a container's log, or an empty string if it has no log.
pub(crate) fn log_path(sandbox: &PodSandboxConfig, config: &ContainerConfig) -> String {
    if sandbox.log_directory.is_empty() || config.log_path.is_empty() {
        return String::new();
    }
    engine_core::mounts::clean(&format!("{}/{}", sandbox.log_directory, config.log_path))
}

fn check(
    config: &ContainerConfig,
    security: &LinuxContainerSecurityContext,
    pod: &PodSandboxConfig,
) -> Result<()> {
    security.namespace_options.as_ref().map_or(Ok(()), super::refuse_user_namespace)?;
    let has_apparmor_profile = security.apparmor_profile.starts_with("localhost/")
        || security.apparmor.as_ref().is_some_and(|profile| profile.profile_type() == ProfileType::Localhost);
    let problem = if config.metadata.is_none() {
        "the container has no metadata"
    } else if security.privileged && !sandbox::security(pod).is_some_and(|pod| pod.privileged) {
        "a privileged container needs a privileged sandbox"
    } else if has_apparmor_profile {
        "AppArmor profiles are not supported; remove the container's appArmorProfile"
    } else if !config.cdi_devices.is_empty() {
        "CDI devices are not supported; use a device plugin that names device nodes"
    } else {
        return Ok(());
    };
    Err(invalid(problem))
}

/// Chooses a container's namespaces. The network, UTS and IPC namespaces are always the pod's.
fn namespaces(security: &LinuxContainerSecurityContext, around: &Surroundings<'_>) -> Namespaces {
    let pod = sandbox::options(around.sandbox);
    let of_pod = |mode, name| match mode {
        NamespaceMode::Node => Namespace::Host,
        _ => Namespace::Join(namespace_of(around.sandbox_pid, name)),
    };
    let pid = security.namespace_options.as_ref().map_or(NamespaceMode::Pod, |options| options.pid());
    Namespaces {
        net: of_pod(pod.network(), "net"),
        uts: of_pod(pod.network(), "uts"),
        ipc: of_pod(pod.ipc(), "ipc"),
        pid: match (pid, around.target_pid) {
            (_, Some(target)) => Namespace::Join(namespace_of(target, "pid")),
            (NamespaceMode::Node, _) => Namespace::Host,
            (NamespaceMode::Pod, _) => of_pod(pod.pid(), "pid"),
            (NamespaceMode::Container | NamespaceMode::Target, _) => Namespace::New,
        },
        // Privileged containers use the host's cgroup namespace, because node agents inspect the cgroups of all pods.
        cgroup: if around.is_cgroup2 && !security.privileged { Namespace::New } else { Namespace::Host },
        user: None,
    }
}

fn namespace_of(pid: i32, name: &str) -> PathBuf {
    format!("/proc/{pid}/ns/{name}").into()
}

//! A sandbox's spec, and the files that its containers share.

use engine_core::system::System;
use engine_types::spec::{Namespace, Namespaces, Process, Spec};

use crate::proto::{
    DnsConfig, LinuxSandboxSecurityContext, NamespaceMode, NamespaceOption, PodSandboxConfig,
};
use crate::{Result, invalid};

/// The files that a pod's containers share. They have the same names in the pod's directory and in /etc.
pub(crate) const FILES: [&str; 3] = ["resolv.conf", "hostname", "hosts"];

/// The OOM score adjustment that protects a sandbox's init process. Killing that process would free nothing and would
/// end the whole pod.
const OOM_SCORE: i32 = -998;

/// Builds a sandbox's spec, except for its ID and cgroup. A private network namespace appears as `New`.
pub(crate) fn spec(config: &PodSandboxConfig, system: &dyn System) -> Result<Spec> {
    if config.metadata.is_none() {
        return Err(invalid("the sandbox has no metadata"));
    }
    if security(config).is_some_and(|it| it.run_as_group.is_some() && it.run_as_user.is_none()) {
        return Err(invalid("the sandbox has run_as_group without run_as_user"));
    }
    let options = options(config);
    super::refuse_user_namespace(&options)?;
    let choose = |mode| if mode == NamespaceMode::Node { Namespace::Host } else { Namespace::New };
    let namespaces = Namespaces {
        net: choose(options.network()),
        uts: choose(options.network()),
        pid: choose(options.pid()),
        ipc: choose(options.ipc()),
        cgroup: Namespace::Host,
        user: None,
    };
    let requested = config.linux.as_ref().map(|linux| linux.sysctls.clone()).unwrap_or_default();
    let has_own_network = namespaces.net == Namespace::New;
    let sysctl = engine_core::spec::namespaced_sysctls(&requested, &namespaces, has_own_network, system);
    Ok(Spec {
        hostname: if has_own_network { hostname(config, system) } else { String::new() },
        process: Process { oom_score_adj: Some(OOM_SCORE), ..Process::default() },
        sysctl: sysctl.map_err(invalid)?,
        namespaces,
        ..Spec::default()
    })
}

pub(super) fn security(config: &PodSandboxConfig) -> Option<&LinuxSandboxSecurityContext> {
    config.linux.as_ref()?.security_context.as_ref()
}

pub(crate) fn options(config: &PodSandboxConfig) -> NamespaceOption {
    security(config).and_then(|security| security.namespace_options.clone()).unwrap_or_default()
}

/// Returns the pod's parent cgroup, relative to the root of the cgroup hierarchies. `None` means that the pod uses the
/// same parent cgroup as Docker's containers.
pub(crate) fn cgroup_parent(config: &PodSandboxConfig) -> Option<String> {
    let parent = &config.linux.as_ref()?.cgroup_parent;
    (!parent.is_empty()).then(|| engine_core::mounts::clean(parent))
}

pub(crate) fn hostname(config: &PodSandboxConfig, system: &dyn System) -> String {
    if config.hostname.is_empty() { system.hostname() } else { config.hostname.clone() }
}

/// The text of resolv.conf.
pub(crate) fn resolver(dns: &DnsConfig) -> String {
    let line = |word: &str, values: &[String]| match values {
        [] => String::new(),
        _ => format!("{word} {}\n", values.join(" ")),
    };
    let servers: String = dns.servers.chunks(1).map(|server| line("nameserver", server)).collect();
    [line("search", &dns.searches), servers, line("options", &dns.options)].concat()
}

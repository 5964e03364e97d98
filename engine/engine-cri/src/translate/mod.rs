//! Pure translation from CRI messages to runtime specs. An unsupported feature is rejected with an error that names it.
//! SELinux labels and AppArmor's default profile are ignored, since they have no effect on a host without SELinux or
//! AppArmor.

pub(crate) mod container;
pub(crate) mod mounts;
pub(crate) mod process;
pub(crate) mod resources;
pub(crate) mod sandbox;
#[cfg(test)]
mod tests;
pub(crate) mod user;

use engine_runtime::Exit;

use crate::proto::{ContainerConfig, Ending, LinuxContainerSecurityContext, NamespaceMode, NamespaceOption};
use crate::{Result, invalid};

pub(crate) fn security(config: &ContainerConfig) -> LinuxContainerSecurityContext {
    config.linux.as_ref().and_then(|linux| linux.security_context.clone()).unwrap_or_default()
}

pub(crate) fn ending(exit: &Exit) -> Ending {
    let reason = match exit.code {
        0 => "Completed",
        _ if exit.oom_killed => "OOMKilled",
        _ => "Error",
    };
    let message = exit.error.clone().unwrap_or_default();
    Ending { finished_at: exit.finished_at, exit_code: exit.code, reason: reason.into(), message }
}

fn refuse_user_namespace(options: &NamespaceOption) -> Result<()> {
    match &options.userns_options {
        Some(user) if user.mode() != NamespaceMode::Node => {
            Err(invalid("user namespaces are not supported; remove `hostUsers: false` from the pod"))
        }
        _ => Ok(()),
    }
}

//! Handles the kernel arguments that a machine's config requests.
//!
//! Only QEMU's `-append` option can set these arguments, and it cannot change while QEMU runs, even if the machine is
//! reset. So if the arguments are missing at the first boot, the machine reports which arguments it needs and shuts
//! down (see `hostos-init`). The driver stores them, starts the machine again, and passes them at every later start. A
//! machine that repeats the request is not started a third time.

use hostos_config::KernelArguments;
use machine_core::driver::{DriverError, ErrorKind, Event, Session};

use crate::config::QemuConfig;

/// Stores the kernel arguments that a machine requests.
pub(crate) fn accept(
    config: &mut QemuConfig,
    session: &Session<'_>,
    wanted: KernelArguments,
) -> Result<(), DriverError> {
    if config.kernel_arguments.as_ref() == Some(&wanted) {
        return Err(asked_twice(session));
    }
    session.observer.notice(Event::Warning(format!(
        "machine `{}` restarts once, with the kernel arguments that its config wants",
        session.place.name
    )));
    config.kernel_arguments = Some(wanted);
    Ok(())
}

/// Returns the error for a machine that requests kernel arguments a second time.
pub(crate) fn asked_twice(session: &Session<'_>) -> DriverError {
    let message = format!(
        "machine `{}` asks again for the kernel arguments that it was started with",
        session.place.name
    );
    DriverError::new(ErrorKind::Guest, message)
        .hint("does the config want an argument that it also forbids, or that `--qemu-cmdline` contradicts?")
}

/// Applies the requested kernel arguments to a command line.
pub(crate) fn apply(line: String, config: &QemuConfig) -> String {
    config.kernel_arguments.as_ref().and_then(|wanted| wanted.change(&line)).unwrap_or(line)
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    #[test]
    fn what_was_asked_for_is_on_the_command_line_and_what_was_not_is_as_before() {
        let mut config = QemuConfig::new("a", Uuid::nil(), "image");
        assert_eq!(apply("console=ttyS0 quiet".into(), &config), "console=ttyS0 quiet");
        config.kernel_arguments = Some(KernelArguments {
            should_exist: vec!["nosmt".into(), "console=ttyS0".into()],
            should_not_exist: vec!["quiet".into()],
        });
        assert_eq!(apply("console=ttyS0 quiet".into(), &config), "console=ttyS0 nosmt");
    }

    #[test]
    fn a_machines_file_keeps_them() {
        let mut config = QemuConfig::new("a", Uuid::nil(), "image");
        let before = serde_json::to_value(&config).expect("plain");
        assert!(before.get("KernelArguments").is_none(), "{before}");
        config.kernel_arguments =
            Some(KernelArguments { should_exist: vec!["nosmt".into()], should_not_exist: Vec::new() });
        let kept = serde_json::to_value(&config).expect("plain");
        let read: QemuConfig = serde_json::from_value(kept).expect("it reads");
        assert_eq!(read.kernel_arguments, config.kernel_arguments);
    }
}

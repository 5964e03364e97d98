//! Reports an installation to the `rmachine pxe serve` that booted this machine, so that the server lets the machine
//! boot from its disk.

use update_core::kernel_argument;

use crate::host::Host;
use crate::source;

/// Reports the installation, if the machine booted from our PXE server. `line` is the kernel command line.
pub(super) fn installed(host: &Host, line: &str) {
    let config = kernel_argument(line, "ignition.config.url").unwrap_or_default();
    let Some((server, secret)) = config.split_once("/ignition?secret=") else { return };
    if let Err(error) = source::read(host, &format!("{server}/installed?secret={secret}")) {
        host.announce(&format!(
            "{server} has not recorded the installation, so put the disk first in the boot order: {}",
            error.root_cause()
        ));
    }
}

//! Files in a machine's directory that both commands and drivers use.

/// The Ignition config, which contains secrets.
pub const CONFIG: &str = "config.ign";
/// A second config with the new identity of a cloned, imported or renamed machine. It contains secrets.
pub const IDENTITY: &str = "identity.ign";
/// The workstation's settings for the next boot of a local machine. The file contains secrets.
pub const WORKSTATION: &str = "workstation.json";
/// The state disk of a local machine.
pub const DISK: &str = "disk.qcow2";
/// Console output since the last start.
pub const SERIAL: &str = "serial.log";
/// Boot reports since the last start.
pub const REPORT: &str = "report.log";
/// Output of the hypervisor process.
pub const HYPERVISOR_LOG: &str = "qemu.log";
/// Errors while forwarding the ports that containers publish.
pub const PORTS_LOG: &str = "ports.log";
/// A marker file that exists while the machine is a Kubernetes manager. If the file exists, the machine's firewall also
/// opens Kubernetes' ports.
pub const KUBERNETES: &str = "kubernetes";
/// The private key to log in with. Despite its name, it may be of any type.
pub const LOGIN_KEY: &str = "id_ed25519";
/// The public half of a generated [`LOGIN_KEY`].
pub const LOGIN_PUBLIC_KEY: &str = "id_ed25519.pub";
/// The pinned ssh host key.
pub const KNOWN_HOSTS: &str = "known_hosts";

/// Returns the socket on which a shared directory is served.
#[must_use]
pub fn directory_socket(number: u32) -> String {
    format!("directory-{number}.sock")
}

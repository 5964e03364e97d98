//! The data that a workstation exchanges with the installer running on a computer.
//!
//! The installer is the host image running from memory, booted with [`KERNEL_ARGUMENT`] and a [`config`]. It responds
//! to a [`search`], and changes no disk until root runs `hostos install` over ssh. An installation medium may be older
//! than the workstation's program, so fields are only ever added, and readers skip unknown fields.

mod hardware;
pub mod search;
pub mod takeover;

pub use hardware::{Card, Content, Disk, Firmware, Hardware};

/// The kernel argument that boots the image as the installer.
pub const KERNEL_ARGUMENT: &str = "rmachine.installer=1";

/// The feature that an image lists in its manifest if it can run as the installer.
pub const IMAGE_FEATURE: &str = "installer";

/// The prefix of a kernel argument that names one of the release's arguments, which the medium has left out. The
/// installed system leaves it out too.
pub const DELETED_ARGUMENT: &str = "rmachine.install.without=";

/// The feature that an image lists in its manifest if its installer knows [`DELETED_ARGUMENT`].
pub const DELETION_FEATURE: &str = "installer-deletes-arguments";

/// Whether a boot with this kernel command line is the installer.
#[must_use]
pub fn is_installer(command_line: &str) -> bool {
    command_line.split_whitespace().any(|argument| argument == KERNEL_ARGUMENT)
}

/// Returns the installer's Ignition config, which lets root log in with this key. The config contains no secrets.
#[must_use]
pub fn config(public_key: &str) -> String {
    let root = serde_json::json!({ "name": "root", "sshAuthorizedKeys": [public_key.trim()] });
    serde_json::json!({ "ignition": { "version": "3.4.0" }, "passwd": { "users": [root] } }).to_string()
}

/// A `data:` URL of this text, without any character that a boot loader or a kernel command line would interpret.
#[must_use]
pub fn data_url(text: &str) -> String {
    let encode = |byte: u8| {
        if byte.is_ascii_alphanumeric() { char::from(byte).into() } else { format!("%{byte:02X}") }
    };
    format!("data:,{}", text.bytes().map(encode).collect::<String>())
}

//! The protocol by which a machine mounts the workstation's directories: FUSE messages over one virtio-serial port per
//! directory. The machine's kernel sends requests, and a file server on the workstation responds. `hostos-directories`
//! relays the messages between the kernel and the port.
//!
//! A port is a stream that outlives both ends, so each session starts with a handshake:
//!
//! ```text
//! machine      -> workstation   PADDING zeros, MAGIC, 16 random bytes
//! workstation  -> machine       MAGIC, the same 16 bytes, length (u32), a `Mount` as JSON
//! machine      -> workstation   messages as read from /dev/fuse, each followed by END
//! workstation  -> machine       messages as written to /dev/fuse, and the notices below
//! ```
//!
//! The zeros end a message that the machine was writing when it was turned off: its `END` is missing, so it is dropped.
//! All numbers are little-endian.

use serde::{Deserialize, Serialize};

/// The prefix of the ports' names, which is followed by a number.
pub const PORT_PREFIX: &str = "org.rmachine.directory.";

/// The kernel argument with the number of directories that the engine has to wait for.
pub const KERNEL_ARGUMENT: &str = "rmachine.directories";

/// The marker that starts a session. No FUSE message contains it by accident.
pub const MAGIC: [u8; 16] = *b"\xffrmachine-dir/1\xff";

/// The marker that follows each message from the machine.
pub const END: [u8; 4] = *b"\xffEND";

/// The maximum size of one read or write, in bytes.
pub const LARGEST_TRANSFER: u32 = 128 * 1024;

/// The maximum size of a message: a write with its headers.
pub const LARGEST_MESSAGE: usize = LARGEST_TRANSFER as usize + 4096;

/// The number of zero bytes that are sent before a session starts. It is enough to complete any message that an earlier
/// session left truncated.
pub const PADDING: usize = LARGEST_MESSAGE + END.len();

/// The opcode with which `hostos-directories` reports that the directory cannot be mounted. The reason follows the
/// header as text.
pub const OPCODE_REFUSED: u32 = 0xffff_0001;
/// The opcode with which the machine announces that it forwards [`NOTICE_INVALID_NAME`]. The server may then let the
/// machine's kernel cache names for a long time.
pub const OPCODE_CAN_INVALIDATE: u32 = 0xffff_0002;
/// FUSE's `NOTIFY_INVAL_ENTRY`. Writing this notice to the kernel blocks until pending requests are answered, so it
/// must be written from a separate thread.
pub const NOTICE_INVALID_NAME: i32 = 3;

/// The notice to `hostos-directories` that a file changed on the workstation. The file's path below the mount follows
/// the header. The program sets the file's modification time to [`NOTICE_TIME`], which notifies watchers on the
/// machine. The server recognises that time and changes nothing.
pub const NOTICE_CHANGED: i32 = 1000;

/// A marker timestamp that no real file has, as seconds since 1970 and nanoseconds.
pub const NOTICE_TIME: (i64, u32) = (0x0072_6d61_6368, 694_269_742);

/// The notice to `hostos-directories` that the server does not know the session, so a new session must start.
pub const NOTICE_RESTART: i32 = 1001;

/// How the machine should mount a port's directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mount {
    /// The absolute path of the mount point on the machine.
    pub target: String,
    /// The source that `/proc/mounts` shows.
    pub source: String,
    /// Whether the mount is read-only.
    pub read_only: bool,
}

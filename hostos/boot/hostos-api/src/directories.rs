//! How a machine gets at directories of the workstation: FUSE's messages over a virtio-serial port, one port for each
//! directory. The kernel of the machine sends requests, a file server on the workstation answers, and a program on the machine
//! (`hostos-directories`) carries the messages between the kernel and the port.
//!
//! A port is a stream that outlives both ends, so each session begins anew:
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

/// How the names of the ports begin; a number follows.
pub const PORT_PREFIX: &str = "org.rmachine.directory.";

/// Word of the kernel's command line that says how many directories there are: the engine waits for them.
pub const KERNEL_ARGUMENT: &str = "rmachine.directories";

/// Begins a session. None of FUSE's messages holds it by accident.
pub const MAGIC: [u8; 16] = *b"\xffrmachine-dir/1\xff";

/// Follows each message of the machine.
pub const END: [u8; 4] = *b"\xffEND";

/// Bytes that one read or write carries.
pub const LARGEST_TRANSFER: u32 = 128 * 1024;

/// No message is longer: a write with its headers.
pub const LARGEST_MESSAGE: usize = LARGEST_TRANSFER as usize + 4096;

/// Zeros before a session: they fill whatever message was cut off.
pub const PADDING: usize = LARGEST_MESSAGE + END.len();

/// A message of the machine's program instead of its kernel: the directory cannot be mounted. The reason follows the
/// header as text.
pub const OPCODE_REFUSED: u32 = 0xffff_0001;
/// The machine passes [`NOTICE_INVALID_NAME`] on, so the server may let its kernel cache names for long.
pub const OPCODE_CAN_INVALIDATE: u32 = 0xffff_0002;
/// FUSE's `NOTIFY_INVAL_ENTRY`. Writing it waits for pending requests, so it needs a thread of its own.
pub const NOTICE_INVALID_NAME: i32 = 3;

/// A notice for the machine's program instead of its kernel: a file was changed on the workstation. Its path below the
/// mount follows the header. The program sets the file's time of change to [`NOTICE_TIME`], which notifies all who watch
/// the file on the machine; the server knows that time and changes nothing.
pub const NOTICE_CHANGED: i32 = 1000;

/// Seconds since 1970, and nanoseconds: a time that no file has.
pub const NOTICE_TIME: (i64, u32) = (0x0072_6d61_6368, 694_269_742);

/// A notice for the machine's program: this is not the server that knows the session. Begin again.
pub const NOTICE_RESTART: i32 = 1001;

/// What the machine is to do with a port.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mount {
    /// Where on the machine, an absolute path.
    pub target: String,
    /// What `/proc/mounts` says it is.
    pub source: String,
    /// Nothing can be changed through it.
    pub read_only: bool,
}

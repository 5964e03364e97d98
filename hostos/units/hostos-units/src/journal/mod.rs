//! The journal stores the output of units and the messages of the kernel and the supervisor. It is structured, limited
//! in size, and readable up to the last complete record after a crash.
//!
//! The journal is a directory of files named `NNNNNNNNNNNNNNNN.journal` (16 hexadecimal digits, ascending), with at
//! least one file per boot. A file begins with [`MAGIC`] and the boot id (32 hexadecimal digits). Records follow in
//! this format, with little-endian numbers:
//!
//! ```text
//! u32 length of the body   u32 CRC-32 of the body
//! body: u64 realtime µs, u64 monotonic µs, u8 priority, u8 transport, u32 pid,
//!       u16 length + unit, u16 length + identifier, u32 length + message (UTF-8),
//!       further fields, if any, as in [`native`]
//! ```
//!
//! A torn or corrupt last record marks the end of a file, and the writer truncates it before appending. The oldest
//! files are deleted when the total size exceeds the limit.

mod cursor;
mod kernel;
pub(crate) mod native;
mod rate_limit;
mod reader;
mod record;
mod settings;
mod vacuum;
mod writer;

pub(crate) use cursor::Cursor;
pub(crate) use kernel::{next_message as next_kernel_message, open as open_kernel_log};
pub(crate) use rate_limit::RateLimit;
pub(crate) use reader::{Filter, Reader, Stored, check_access};
pub(crate) use record::{Entry, Transport};
pub(crate) use settings::Settings;
pub(crate) use vacuum::Retention;
pub(crate) use writer::Writer;

/// First bytes of each file.
pub(crate) const MAGIC: &[u8; 8] = b"RMJRNL1\n";
/// Bytes before the first record.
pub(crate) const HEADER: usize = MAGIC.len() + 32;

#[cfg(test)]
mod tests;

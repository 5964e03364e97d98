//! Relays the client's input to a program, no matter how slowly the program reads.
//!
//! The ssh library may deliver data faster than the program consumes it. When a channel's small queue is full, the
//! library stalls the whole connection, including the program's own output. So this module buffers the data, and the
//! connection stalls only when the buffer reaches its limit.

use std::collections::VecDeque;
use std::io;

use bytes::Bytes;
use russh::{ChannelMsg, ChannelReadHalf};
use tokio::io::{AsyncWrite, AsyncWriteExt};

/// The maximum number of bytes buffered for a program that does not read.
const LIMIT: usize = 32 * 1024 * 1024;

/// Relays input until all of it is written or the program stops reading. Returns true if the client closed the whole
/// channel.
pub(crate) async fn relay<W: AsyncWrite + Unpin>(channel: &mut ChannelReadHalf, mut to: Option<W>) -> bool {
    let mut waiting: VecDeque<Bytes> = VecDeque::new();
    let mut size = 0;
    let mut ended = false;
    loop {
        if ended && waiting.is_empty() {
            // Dropping the pipe is how a program sees the end of its input.
            to = None;
        }
        tokio::select! {
            message = channel.wait(), if size < LIMIT => match message {
                Some(ChannelMsg::Data { data }) if to.is_some() => {
                    size += data.len();
                    waiting.push_back(data);
                }
                Some(ChannelMsg::Eof) => ended = true,
                Some(ChannelMsg::Close) | None => return true,
                Some(_) => {}
            },
            written = write_some(to.as_mut(), waiting.front_mut()), if to.is_some() && !waiting.is_empty() => match written {
                Ok(count) => {
                    size -= count;
                    if waiting.front().is_some_and(Bytes::is_empty) {
                        waiting.pop_front();
                    }
                }
                Err(_) => {
                    to = None;
                    waiting.clear();
                    size = 0;
                }
            },
        }
    }
}

async fn write_some<W: AsyncWrite + Unpin>(
    to: Option<&mut W>,
    data: Option<&mut Bytes>,
) -> io::Result<usize> {
    match (to, data) {
        (Some(to), Some(data)) => to.write_buf(data).await,
        _ => std::future::pending().await,
    }
}

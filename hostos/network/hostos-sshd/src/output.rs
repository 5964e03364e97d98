//! Relays all of a program's output to the client, no matter how slowly the client reads.

use std::time::Duration;

use russh::ChannelWriteHalf;
use russh::server::Msg;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::sync::watch;
use tokio::time::sleep;

/// How long to wait for more output after the program has exited. A background process, such as a daemon, may keep the
/// output open for ever.
pub(crate) const SILENCE: Duration = Duration::from_secs(5);

/// How long to wait for more terminal output after the program has exited. The wait is short because a terminal's
/// processes get SIGHUP when their session ends.
pub(crate) const TERMINAL_SILENCE: Duration = Duration::from_millis(500);

/// Relays output until it ends or the client accepts no more. Once `ended` is true, also stops if no output arrives for
/// `silence`.
///
/// Time spent waiting for a slow client does not count towards `silence`.
pub(crate) async fn relay<R: AsyncRead + Unpin>(
    from: Option<R>,
    to: &ChannelWriteHalf<Msg>,
    stream: Option<u32>,
    mut ended: watch::Receiver<bool>,
    silence: Duration,
) {
    let Some(mut from) = from else { return };
    let mut buffer = vec![0; 32 * 1024];
    loop {
        let read = tokio::select! {
            biased;
            read = from.read(&mut buffer) => read,
            () = silent(&mut ended, silence) => return,
        };
        let data = match read {
            Ok(0) | Err(_) => return,
            Ok(count) => buffer[..count].to_vec(),
        };
        let sent = match stream {
            None => to.data_bytes(data).await,
            Some(stream) => to.extended_data_bytes(stream, data).await,
        };
        if sent.is_err() {
            return;
        }
    }
}

async fn silent(ended: &mut watch::Receiver<bool>, silence: Duration) {
    // The sender lives as long as the program is waited for.
    if ended.wait_for(|ended| *ended).await.is_ok() {
        sleep(silence).await;
    }
}

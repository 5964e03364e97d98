//! Runs the remote command or shell on this process's standard streams.

use std::io::IsTerminal as _;
use std::sync::Arc;

use anyhow::{Context as _, Result, bail};
use russh::client::Msg;
use russh::{Channel, ChannelMsg};
use tokio::io::{self, AsyncWrite, AsyncWriteExt as _, BufReader};
use tokio::signal::unix::{SignalKind, signal};

use crate::options::{Call, Settings};
use crate::{forward, login, terminal};

/// Runs the remote command and returns its exit code.
pub(crate) async fn run(call: &Call, settings: Arc<Settings>) -> Result<u8> {
    let (sender, incoming) = tokio::sync::mpsc::channel(forward::MAX_CONNECTIONS);
    let handle = Arc::new(login::connect(&settings, sender).await?);
    let mut tasks = forward::start(&handle, &settings, incoming).await?;
    if call.no_command {
        return tasks.join_next().await.context("nothing is forwarded")??.map(|()| 0);
    }
    let channel = handle.channel_open_session().await?;
    let is_interactive = std::io::stdin().is_terminal() && !call.no_input;
    let wants_terminal = call.terminal > 0 || call.command.is_empty();
    let has_terminal = !call.no_terminal && (call.terminal > 1 || wants_terminal && is_interactive);
    if has_terminal {
        let (columns, rows) = terminal::size();
        channel
            .request_pty(false, &std::env::var("TERM").unwrap_or_default(), columns, rows, 0, 0, &[])
            .await?;
    }
    let make_raw = || terminal::Mode::change(std::io::stdin(), nix::sys::termios::cfmakeraw);
    let _raw = (has_terminal && is_interactive).then(make_raw).transpose()?;
    if call.command.is_empty() {
        channel.request_shell(true).await?;
    } else {
        channel.exec(true, call.command.join(" ")).await?;
    }
    // Input is copied in a separate task, so that output keeps flowing while a write waits for the server.
    let mut writer = channel.make_writer();
    let reads_input = !call.no_input;
    tasks.spawn(async move {
        if reads_input {
            // A command may end without reading all of its input.
            let _ = io::copy_buf(&mut BufReader::with_capacity(256 << 10, io::stdin()), &mut writer).await;
        }
        Ok(writer.shutdown().await?)
    });
    relay_output(channel).await
}

async fn relay_output(mut channel: Channel<Msg>) -> Result<u8> {
    let mut resized = signal(SignalKind::window_change())?;
    let mut code = None;
    loop {
        tokio::select! {
            message = channel.wait() => match message {
                None | Some(ChannelMsg::Close) => return code.context("the connection was closed"),
                Some(ChannelMsg::Data { data }) => pass(io::stdout(), &data).await?,
                Some(ChannelMsg::ExtendedData { data, .. }) => pass(io::stderr(), &data).await?,
                Some(ChannelMsg::ExitStatus { exit_status }) => code = u8::try_from(exit_status).ok(),
                Some(ChannelMsg::ExitSignal { .. }) => code = Some(255),
                Some(ChannelMsg::Failure) => bail!("the server refused to run the command"),
                Some(_) => {}
            },
            _ = resized.recv() => {
                let (columns, rows) = terminal::size();
                channel.window_change(columns, rows, 0, 0).await?;
            }
        }
    }
}

async fn pass(mut out: impl AsyncWrite + Unpin, data: &[u8]) -> io::Result<()> {
    out.write_all(data).await?;
    out.flush().await
}

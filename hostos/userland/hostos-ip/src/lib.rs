//! An implementation of iproute2's `ip`. It shows `addr`, `link`, `route` and `neigh` in iproute2's formats: normal
//! text, one line per entry (`-o`), brief (`-br`) or JSON (`-j`).
//!
//! `ip` also adds, changes and deletes links, addresses and routes. Use `.network` files for settings that must survive
//! a reboot.

mod addresses;
mod call;
mod change;
mod display;
mod links;
mod neighbours;
mod networkctl;
mod routes;
mod statistics;

use std::ffi::OsString;
use std::process::ExitCode;

use call::{Call, Object};
pub use networkctl::networkctl;

/// Why a command failed.
#[derive(Debug, thiserror::Error)]
pub enum IpError {
    /// The command line is invalid.
    #[error("{0}")]
    Usage(String),
    /// No link has this name.
    #[error("Device \"{0}\" does not exist.")]
    NoDevice(String),
    /// The netlink socket could not be opened.
    #[error("Cannot open netlink socket: {0}")]
    Netlink(std::io::Error),
    /// The kernel rejected the request.
    #[error("RTNETLINK answers: {}", reason(.0))]
    Kernel(rtnetlink::Error),
}

/// Formats an error as `strerror` does, because scripts look for "File exists".
fn reason(error: &rtnetlink::Error) -> String {
    let rtnetlink::Error::NetlinkError(message) = error else { return error.to_string() };
    message.to_string().split(" (os error").next().unwrap_or_default().to_owned()
}

const MISUSED: u8 = 255;

/// Runs `ip`. The first argument is the program's name.
pub fn run(args: Vec<OsString>) -> ExitCode {
    let words: Vec<String> = args.iter().skip(1).map(|arg| arg.to_string_lossy().into_owned()).collect();
    if words.first().is_some_and(|word| word == "-V" || word == "-Version") {
        println!("ip utility of rmachine {}, in the format of iproute2-6.1.0", env!("CARGO_PKG_VERSION"));
        return ExitCode::SUCCESS;
    }
    report(async { execute(Call::parse(&words)?).await })
}

/// Prints the outcome of a command.
fn report(command: impl Future<Output = Result<String, IpError>>) -> ExitCode {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    match runtime.map_err(IpError::Netlink).and_then(|runtime| runtime.block_on(command)) {
        Ok(text) => {
            use std::io::Write as _;
            // The reader may have closed the pipe early.
            let _ = std::io::stdout().write_all(text.as_bytes());
            ExitCode::SUCCESS
        }
        Err(error @ IpError::Usage(_)) => {
            eprintln!("{error}");
            ExitCode::from(MISUSED)
        }
        Err(error @ IpError::NoDevice(_)) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
        Err(error) => {
            eprintln!("{error}");
            ExitCode::from(2)
        }
    }
}

fn connect() -> Result<rtnetlink::Handle, IpError> {
    let (connection, handle, _) = rtnetlink::new_connection().map_err(IpError::Netlink)?;
    tokio::spawn(connection);
    Ok(handle)
}

async fn execute(mut call: Call) -> Result<String, IpError> {
    let handle = connect()?;
    let mut links = links::list(&handle, call.statistics).await?;
    if let Some(name) = &call.master {
        let index = links::find(&links, name)?.index;
        links.iter_mut().for_each(|link| link.is_hidden = link.controller != Some(index));
    }
    if let Some(name) = &mut call.dev {
        *name = links::find(&links, name)?.name.clone();
    }
    let call = &call;
    if let Some((verb, words)) = &call.change {
        return change::run(call, *verb, words, &handle, &links).await.map(|()| String::new());
    }
    match call.object {
        Object::Link => Ok(links::show(call, &links)),
        Object::Address => addresses::show(call, &handle, &links).await,
        Object::Route => routes::show(call, &handle, &links).await,
        Object::Neighbour => neighbours::show(call, &handle, &links).await,
    }
}

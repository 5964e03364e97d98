//! `rmachine dashboard`: serves the page of the crate `dashboard` for the machines of the store.

mod inventory;
mod probe;
mod workstation;

use std::io::IsTerminal as _;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use dashboard::Loopback;
use inventory::Inventory;
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::tasks::runtime;
use machine_types::MachineName;
use tokio::sync::watch;
use workstation::Machines;

const IDLE_MINUTES: u64 = 30;

/// Flags of `dashboard`.
#[derive(Debug, Args)]
pub(crate) struct Dashboard {
    /// Show only this cluster [default: all machines]
    #[arg(long, value_name = "NAME")]
    cluster: Option<MachineName>,
    /// Allow changes: start, stop, scale, drain, edit keys
    #[arg(long)]
    write: bool,
    /// Port to listen on at 127.0.0.1 [default: any free port]
    #[arg(long)]
    port: Option<u16>,
    /// Print the link without opening a browser
    #[arg(long)]
    no_browser: bool,
}

pub(crate) fn run(context: &Context, args: &Dashboard) -> Result<ExitCode, Failure> {
    let runtime = runtime()?;
    let mut inventory = Inventory::new(context, args.cluster.clone(), runtime.handle().clone());
    let (changes, topology) = watch::channel(inventory.read()?);
    let port = args.port.unwrap_or(0);
    let bind = Loopback::bind_on(
        Some(Arc::new(Machines { context: context.uninterrupted() })),
        port,
        topology,
        args.write,
    );
    let server = runtime.block_on(bind).map_err(|error| {
        Failure::because(format!("could not listen on 127.0.0.1:{port}"), &error)
            .hint("choose another `--port`, or leave it out for a free one")
    })?;
    let link = server.link().borrow().clone();
    say!("{link}");
    let mode = if args.write { "Changes are allowed" } else { "Read-only without --write" };
    eprintln!("The link works once. {mode}. Ctrl-C ends the dashboard.");
    if !args.no_browser {
        crate::browser::open(&link);
    }
    std::thread::scope(|scope| {
        scope.spawn(|| inventory.follow(&changes));
        runtime.block_on(serve(server));
        // A probe may still be waiting for a machine.
        runtime.shutdown_background();
    });
    Ok(ExitCode::SUCCESS)
}

async fn serve(server: Loopback) {
    let mut links = server.link();
    let print_links = async {
        while links.changed().await.is_ok() {
            // A link that still works does not belong in a log file.
            if std::io::stderr().is_terminal() {
                eprintln!("For another browser: {}", *links.borrow());
            }
        }
    };
    tokio::select! {
        () = server.serve(Duration::from_mins(IDLE_MINUTES)) => eprintln!("No page was open for {IDLE_MINUTES} minutes."),
        () = print_links => {}
    }
}

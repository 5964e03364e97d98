//! `rmachine logs`: prints a machine's console output, boot reports or QEMU log since its last start.

use std::fs::File;
use std::io::{self, Read, Write};
use std::process::ExitCode;
use std::thread;
use std::time::Duration;

use clap::{Args, ValueEnum};
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::machine::{Machine, name_or_default};
use machine_core::files;

/// Flags of `logs`.
#[derive(Debug, Args)]
pub(crate) struct Logs {
    /// Name of the machine [default: default]
    name: Option<String>,
    /// Log to print
    #[arg(long, short, value_enum, default_value = "serial")]
    log: LogKind,
    /// Follow the log, until Ctrl-C
    #[arg(long, short)]
    follow: bool,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum LogKind {
    /// Console output, or the current boot's journal for a remote machine
    Serial,
    /// Boot stages that the machine reported, one JSON object per line
    Stages,
    /// Output of the hypervisor
    Qemu,
    /// Published ports that could not be opened as requested
    Ports,
}

pub(crate) fn run(context: &Context, args: &Logs) -> Result<ExitCode, Failure> {
    let name = name_or_default(context, args.name.as_ref())?;
    let machine = Machine::load(context, &name)?;
    if machine_provision::runs_our_image(&machine.place) && matches!(args.log, LogKind::Serial) {
        // The machine's console is not connected to this workstation, so show the journal of the current boot instead.
        let follow = if args.follow { " --follow --lines all" } else { "" };
        return super::ssh::log_in(
            context,
            &name,
            vec!["sudo -n journalctl --boot --no-pager".to_owned() + follow],
        );
    }
    let file = match args.log {
        LogKind::Serial => files::SERIAL,
        LogKind::Stages => files::REPORT,
        LogKind::Qemu => files::HYPERVISOR_LOG,
        LogKind::Ports => files::PORTS_LOG,
    };
    let path = machine.place.dir.join(file);
    let mut log = File::open(&path).map_err(|error| {
        let hint = if machine.kind.hypervisor().is_none() && machine.driver.ssh().is_some() {
            format!("only local machines have logs here: try `rmachine ssh {name} sudo journalctl`")
        } else {
            "a machine has logs once it was started".to_owned()
        };
        Failure::because(format!("machine `{name}` has no such log"), &error).hint(hint)
    })?;
    let printed = if args.follow { follow(context, &mut log) } else { print(&mut log) };
    match printed {
        // The reader, such as `head`, has closed the pipe early.
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(ExitCode::SUCCESS),
        Err(error) => Err(Failure::because(format!("could not print {}", path.display()), &error)),
        Ok(()) => Ok(ExitCode::SUCCESS),
    }
}

fn print(log: &mut File) -> io::Result<()> {
    let mut bytes = Vec::new();
    log.read_to_end(&mut bytes)?;
    let mut stdout = io::stdout().lock();
    stdout.write_all(&bytes)?;
    stdout.flush()
}

fn follow(context: &Context, log: &mut File) -> io::Result<()> {
    while !context.cancel().is_cancelled() {
        print(log)?;
        thread::sleep(Duration::from_millis(100));
    }
    Ok(())
}

//! One file per command. Adding one is a file, a line here and a line in `cli`.

pub(crate) mod active;
pub(crate) mod certs;
pub(crate) mod clone;
pub(crate) mod cluster;
pub(crate) mod completion;
pub(crate) mod config;
pub(crate) mod confirm;
pub(crate) mod create;
pub(crate) mod discovery;
pub(crate) mod driver;
pub(crate) mod env;
pub(crate) mod export;
pub(crate) mod gc;
pub(crate) mod image;
pub(crate) mod import;
pub(crate) mod inspect;
pub(crate) mod logs;
pub(crate) mod ls;
pub(crate) mod mount;
pub(crate) mod pause;
pub(crate) mod port;
pub(crate) mod power;
pub(crate) mod pxe;
pub(crate) mod rename;
pub(crate) mod rm;
pub(crate) mod scp;
pub(crate) mod set;
pub(crate) mod show;
pub(crate) mod snapshot;
pub(crate) mod ssh;
pub(crate) mod status;
pub(crate) mod tools;
pub(crate) mod upgrade;

use std::process::ExitCode;
use std::thread;

use crate::cli::{Cli, Command};
use crate::context::Context;
use crate::failure::Failure;

pub(crate) fn dispatch(cli: Cli) -> Result<ExitCode, Failure> {
    let context = Context::new(&cli.global)?;
    match cli.command {
        Command::Active(args) => active::run(&context, &args),
        Command::Clone(args) => clone::run(&context, &args),
        Command::Cluster(args) => cluster::run(&context, &args),
        Command::CompleteWords(args) => Ok(completion::words(&args)),
        Command::Completion(args) => completion::run(&args),
        Command::Config(args) => config::run(&context, &args),
        Command::Create(args) => create::run(&context, &args),
        Command::Discovery(args) => discovery::run(&context, &args),
        Command::Driver(args) => driver::run(&context, &args),
        Command::Etcdctl(args) => tools::run(&context, "etcdctl", &args),
        Command::Env(args) => env::run(&context, &args),
        Command::Export(args) => export::run(&context, &args),
        Command::Fleetctl(args) => tools::run(&context, "fleetctl", &args),
        Command::Gc(args) => gc::run(&context, &args),
        Command::Image(args) => image::run(&context, &args),
        Command::Import(args) => import::run(&context, &args),
        Command::Inspect(args) => inspect::run(&context, &args),
        Command::Ip(args) => show::ip(&context, &args),
        Command::Kill(args) => power::kill(&context, &args),
        Command::Kvctl(args) => tools::run(&context, "kvctl", &args),
        Command::Logs(args) => logs::run(&context, &args),
        Command::Ls(args) => ls::run(&context, &args),
        Command::Mount(args) => mount::run(&context, &args),
        Command::NetworkSwitch(args) => crate::switch::run(&context, &args),
        Command::Pause(args) => pause::pause(&context, &args),
        Command::Port(args) => port::run(&context, &args),
        Command::PortCompanion(args) => crate::ports::run(&context, &args),
        Command::Provision(args) => certs::provision(&context, &args),
        Command::Pxe(args) => pxe::run(&context, &args),
        Command::RegenerateCerts(args) => certs::regenerate(&context, &args),
        Command::Rename(args) => rename::run(&context, &args),
        Command::Restart(args) => power::restart(&context, &args),
        Command::Restore(args) => snapshot::restore(&context, &args),
        Command::Resume(args) => pause::resume(&context, &args.names),
        Command::Rm(args) => rm::run(&context, &args),
        Command::Scp(args) => scp::run(&context, &args),
        Command::Set(args) => set::run(&context, &args),
        Command::Snapshot(args) => snapshot::run(&context, &args),
        Command::Snapshots(args) => snapshot::list(&context, &args),
        Command::ServeDirectory(args) => crate::directories::run(&context, &args),
        Command::Ssh(args) => ssh::run(&context, &args),
        Command::Start(args) => power::start(&context, &args),
        Command::Status(args) => status::run(&context, &args),
        Command::Stop(args) => power::stop(&context, &args),
        Command::Upgrade(args) => upgrade::run(&context, &args),
        Command::Url(args) => show::url(&context, &args),
        Command::Version(args) => show::version(&context, &args),
    }
}

/// Does the same to all these machines at once, and joins what failed.
pub(crate) fn each<N: Sync>(
    names: &[N],
    work: impl Fn(&N) -> Result<(), Failure> + Sync,
) -> Result<ExitCode, Failure> {
    let results: Vec<Result<(), Failure>> = match names {
        [name] => vec![work(name)],
        names => thread::scope(|scope| {
            let running: Vec<_> = names.iter().map(|name| scope.spawn(|| work(name))).collect();
            let join = |thread: thread::ScopedJoinHandle<'_, _>| {
                thread.join().unwrap_or_else(|_| Err(Failure::new("a bug in rmachine: a thread panicked")))
            };
            running.into_iter().map(join).collect()
        }),
    };
    match Failure::join(results.into_iter().filter_map(Result::err).collect()) {
        Some(failure) => Err(failure),
        None => Ok(ExitCode::SUCCESS),
    }
}

//! The table of commands. A new command needs a row here and a function in its own file. Help, man pages and completion
//! are generated from the row.

pub(crate) mod active;
mod apply;
mod background;
pub(crate) mod certs;
pub(crate) mod clone;
pub(crate) mod cluster;
pub(crate) mod completion;
pub(crate) mod config;
pub(crate) mod console;
pub(crate) mod create;
pub(crate) mod dashboard;
mod deploy;
pub(crate) mod df;
pub(crate) mod discovery;
pub(crate) mod doctor;
pub(crate) mod driver;
pub(crate) mod env;
pub(crate) mod export;
pub(crate) mod force;
mod format;
pub(crate) mod gc;
pub(crate) mod image;
pub(crate) mod import;
pub(crate) mod inspect;
pub(crate) mod kubeconfig;
pub(crate) mod logs;
pub(crate) mod ls;
pub(crate) mod manual;
mod migrate;
pub(crate) mod monitoring;
pub(crate) mod mount;
pub(crate) mod pause;
pub(crate) mod port;
pub(crate) mod power;
mod printout;
pub(crate) mod prune;
pub(crate) mod pxe;
pub(crate) mod reinstall;
mod relocate;
pub(crate) mod rename;
pub(crate) mod rm;
pub(crate) mod scp;
pub(crate) mod set;
pub(crate) mod show;
pub(crate) mod snapshot;
pub(crate) mod ssh;
pub(crate) mod ssh_config;
pub(crate) mod status;
pub(crate) mod swarm;
pub(crate) mod tools;
pub(crate) mod upgrade;
pub(crate) mod use_machine;
mod volume;

use std::process::ExitCode;

use machine_cluster::kubernetes::forwarder;
use machine_cluster::switch;
use machine_control::confirm::Answer;
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::joined::relay;
use machine_types::MachineName;
use machine_workstation::{autostart, directories, ports, revival, socket, watcher};

use crate::cli::Cli;

/// Generates the enum that clap parses, and its dispatch, from rows of `Name(Arguments) => function`.
macro_rules! commands {
    ($($(#[$attribute:meta])* $name:ident($args:ty) => $run:expr,)*) => {
        #[derive(Debug, clap::Subcommand)]
        pub(crate) enum Command {
            $($(#[$attribute])* $name($args),)*
        }

        pub(crate) fn dispatch(cli: Cli, names: &[MachineName]) -> Result<ExitCode, Failure> {
            let context = cli.global.context()?;
            context.aside(|context| crate::named::look_up(context, names));
            match &cli.command {
                $(Command::$name(args) => {
                    let run: fn(&Context, &$args) -> Result<ExitCode, Failure> = $run;
                    run(&context, args).map_err(|failure| crate::named::explain(&context, names, failure))
                })*
            }
        }
    };
}

commands! {
    /// Print the machine that docker currently points at
    Active(active::Active) => active::run,
    /// Create or change a cluster so that it matches a file
    Apply(apply::Apply) => apply::run,
    /// Start the machines that `set --autostart` marked
    #[command(hide = true)]
    Autostart(background::Autostart) => |context, args| {
        if !args.stop {
            return autostart::start(context);
        }
        power::stop_whole(context, &autostart::running(context), Answer::Yes.into())
    },
    /// Create a copy of a machine, with its data
    Clone(clone::Clone) => clone::run,
    /// Manage clusters: machines that share a network and services
    Cluster(cluster::ClusterArgs) => cluster::run,
    /// Print completion candidates for the `completion` scripts
    #[command(hide = true, name = command_guide::complete::COMMAND, disable_help_flag = true)]
    CompleteWords(completion::Words) => |_, args| Ok(completion::words(args)),
    /// Print a script that lets your shell complete commands
    Completion(completion::Completion) => |_, args| completion::run(args),
    /// Print the flags that point docker at a machine
    Config(config::Config) => config::run,
    /// Attach to the serial console of a machine
    Console(console::Console) => console::run,
    /// Create machines, alone or as a cluster
    Create(Box<create::Create>) => |context, args| create::run_command(context, args),
    /// Open a dashboard of machines and clusters in a browser
    Dashboard(dashboard::Dashboard) => dashboard::run,
    /// Run a Compose project on a cluster
    Deploy(deploy::Deploy) => deploy::run,
    /// Show disk usage on this workstation
    Df(df::Df) => df::run,
    /// Let machines form a cluster using a token or a file
    Discovery(discovery::Discovery) => discovery::run,
    /// Check this workstation for problems and suggest fixes
    Doctor(doctor::Doctor) => doctor::run,
    /// List drivers, or test one
    Driver(driver::DriverArgs) => driver::run,
    /// Alias for kvctl
    #[command(disable_help_flag = true)]
    Etcdctl(tools::Tool) => |context, args| tools::run(context, "etcdctl", args),
    /// Print the shell commands that point docker at a machine
    Env(env::Env) => env::run,
    /// Export a machine to a file, for another workstation
    Export(export::Export) => export::run,
    /// Run and watch services on a cluster
    #[command(disable_help_flag = true)]
    Fleetctl(tools::Tool) => |context, args| tools::run(context, "fleetctl", args),
    /// Remove provider resources left behind by deleted machines
    Gc(gc::Gc) => gc::run,
    /// Manage host images, and push container images
    Image(image::ImageArgs) => image::run,
    /// Import a machine from an exported file
    Import(import::Import) => import::run,
    /// Print the details of a machine
    Inspect(inspect::Inspect) => inspect::run,
    /// Print the addresses of machines
    Ip(show::Many) => show::ip,
    /// Power machines off without a shutdown
    Kill(power::Stop) => power::kill,
    /// Point kubectl at a cluster that runs Kubernetes
    Kubeconfig(kubeconfig::Kubeconfig) => kubeconfig::run,
    /// Forward a local port to a cluster's Kubernetes API servers
    #[command(hide = true)]
    KubernetesForwarder(background::Forwarder) => |context, args| forwarder::run(context, &args.name),
    /// Read and write the key-value store of a cluster
    #[command(disable_help_flag = true)]
    Kvctl(tools::Tool) => |context, args| tools::run(context, "kvctl", args),
    /// Print a machine's logs since its last start
    Logs(logs::Logs) => logs::run,
    /// List machines
    Ls(ls::Ls) => ls::run,
    /// Open the manual in a browser, or print one of its pages
    Manual(manual::Manual) => manual::run,
    /// Forward local ports to machines that joined a cluster on their own
    #[command(hide = true)]
    MemberRelay(background::Relay) => |context, _| {
        autostart::session::enter();
        relay::run(&context.store)
    },
    /// Copy images and volumes from another Docker engine
    Migrate(migrate::Migrate) => migrate::run,
    /// Set up Prometheus and Grafana for a cluster
    Monitoring(monitoring::Monitoring) => monitoring::run,
    /// Share a directory of this workstation with a machine
    Mount(mount::Mount) => mount::run,
    /// Run a cluster's virtual network switch
    #[command(hide = true)]
    NetworkSwitch(background::Switch) => |context, args| switch::run(context, args.cluster.as_ref()),
    /// Pause machines; they keep their memory
    #[command(visible_alias = "suspend")]
    Pause(pause::Pause) => pause::pause,
    /// Forward ports of this workstation to a machine
    Port(port::Port) => port::run,
    /// Open the ports that containers on a machine publish
    #[command(hide = true)]
    PortCompanion(background::Companion) => |context, args| ports::run(context, &args.name),
    /// Copy keys and settings to machines again
    Provision(show::Many) => certs::provision,
    /// Remove unused host images and trim the disks of machines
    Prune(prune::Prune) => prune::run,
    /// Boot bare machines from the network into a cluster
    Pxe(pxe::Pxe) => pxe::run,
    /// Create new certificates for machines
    RegenerateCerts(certs::Regenerate) => certs::regenerate,
    /// Erase and reinstall a physical computer, keeping its role
    Reinstall(reinstall::Reinstall) => reinstall::run,
    /// Record new machine addresses in rmachine and the cluster
    Relocate(relocate::Relocate) => relocate::run,
    /// Rename a machine
    Rename(rename::Rename) => rename::run,
    /// Restart machines
    Restart(power::Restart) => power::restart,
    /// Restore a machine's disk from a snapshot
    Restore(snapshot::Restore) => snapshot::restore,
    /// Resume paused machines
    #[command(visible_alias = "unpause")]
    Resume(show::Many) => |context, args| pause::resume(context, &args.names),
    /// Remove machines
    Rm(rm::Rm) => rm::run,
    /// Copy files from and to machines
    Scp(scp::Scp) => scp::run,
    /// Change the resources or the engine settings of a machine
    #[command(visible_alias = "edit")]
    Set(set::Set) => set::run,
    /// Create, list and remove disk snapshots
    Snapshot(snapshot::SnapshotArgs) => snapshot::run,
    /// List snapshots
    Snapshots(snapshot::List) => snapshot::list,
    /// Serve a directory to a machine
    #[command(hide = true)]
    ServeDirectory(background::ServeDirectory) => |context, args| {
        directories::run(context, &args.machine, args.number)
    },
    /// Serve the Docker socket that `use` sets up
    #[command(hide = true)]
    ServeSocket(background::ServeSocket) => |context, args| socket::run(context, &args.name, args.at_login),
    /// Log in to a machine, or run a command on it
    Ssh(ssh::Ssh) => ssh::run,
    /// Print entries for ~/.ssh/config, for OpenSSH and editors
    SshConfig(ssh_config::SshConfig) => ssh_config::run,
    /// Act as the ProxyCommand of the entries of `ssh-config`
    #[command(hide = true)]
    SshProxy(ssh_config::Proxy) => ssh_config::proxy,
    /// Start machines
    Start(power::Power) => power::start,
    /// Print the state of a machine, or of a cluster
    Status(status::Status) => status::run,
    /// Shut machines down
    Stop(power::Stop) => power::stop,
    /// Run classic Swarm's create, join, list or manage on any engines
    #[command(disable_help_flag = true)]
    Swarm(swarm::Swarm) => swarm::run,
    /// Upgrade the host image of machines; roll back on failure
    Upgrade(upgrade::Upgrade) => upgrade::run,
    /// Print the URL of a machine's engine
    Url(show::One) => show::url,
    /// Point docker at a machine, and make its cluster the current one
    Use(use_machine::Use) => use_machine::run,
    /// Print the version of rmachine, or of a machine's engine
    Version(show::Optional) => show::version,
    /// List, move, back up and restore the volumes of a cluster
    Volume(volume::VolumeArgs) => volume::run,
    /// Shut a machine down together with the workstation
    #[command(hide = true)]
    WatchMachine(background::Watch) => |context, args| {
        if args.revive { revival::run(context, &args.name) } else { watcher::run(context, &args.name) }
    },
}

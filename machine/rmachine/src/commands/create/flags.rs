//! The flags of `create` that all drivers share; each driver's own are in its crate.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, FromArgMatches as _};
use machine_cluster::routing::PeerAddress;
use machine_control::drivers;
use machine_control::failure::Failure;
use machine_control::machine::READY_LIMIT;
use machine_driver::{Arch, DriverKind};
use machine_types::{EngineOptions, MachineName, NameError, SwarmOptions};
use machine_workstation::{ports, settings};

use super::from_file::FromFile;
use super::resources::Resources;
use crate::driver_flags::{self, DriverFlags};
use crate::kubernetes_flags;

/// Flags of `create`.
#[derive(Debug, Args)]
pub(crate) struct Create {
    /// Names of the new machines
    #[arg(value_name = "NAME", required = true)]
    pub(super) names: Vec<String>,
    /// Driver to use (see `rmachine driver ls`); add --help to list only its flags
    #[arg(long, short, default_value = drivers::default_name(), env = "MACHINE_DRIVER")]
    pub(crate) driver: String,
    /// CPU architecture: amd64 or arm64 [default: same as workstation, image or server]
    #[arg(long)]
    pub(super) arch: Option<Arch>,
    /// Replace the server's Linux system with rmachine's host image
    #[arg(long)]
    pub(super) hostos: bool,
    /// Disk that --hostos erases [default: the server's system disk]
    #[arg(long, value_name = "DEVICE", requires = "hostos")]
    pub(super) hostos_disk: Option<String>,
    /// Image that --hostos installs [default: vm or metal, depending on the hardware]
    #[arg(long, value_name = "DIR|ID", requires = "hostos")]
    pub(super) hostos_image: Option<String>,
    /// Let --hostos erase the disk of an existing server without asking
    #[arg(long, short, requires = "hostos")]
    pub(super) yes: bool,
    #[command(flatten)]
    pub(crate) resources: Resources,
    /// Ignition, Butane or cloud-config file to merge into the machine's config
    #[arg(long, value_name = "FILE")]
    pub(crate) ignition: Option<PathBuf>,
    /// Directory for a Butane config's local files [default: the config's directory]
    #[arg(long, value_name = "DIR", requires = "ignition")]
    pub(super) files_dir: Option<PathBuf>,
    /// Share a local directory with containers: DIR[:PATH][:ro] [env: RMACHINE_MOUNT]
    #[arg(long, value_name = "DIR")]
    pub(crate) mount: Vec<String>,
    /// Whether a local machine gets this workstation's proxy settings, CAs and
    /// registry certificates when it starts [default: on]
    #[arg(long, value_name = "on|off", hide_possible_values = true)]
    pub(super) workstation_settings: Option<settings::Sharing>,
    /// Let containers use your ssh agent, at /run/host-services/ssh-auth.sock
    #[arg(long)]
    pub(super) ssh_agent: bool,
    /// Run and build images of the other architecture too, with QEMU's
    /// user-mode emulators
    #[arg(long)]
    pub(super) emulate: bool,
    /// How long a local machine must be unused before it sleeps, or `never`
    /// [default: 5m]
    #[arg(long, value_name = "DURATION")]
    pub(super) sleep_after: Option<sleep_core::Delay>,
    /// Seconds to wait for each step on a machine
    #[arg(long, visible_alias = "qemu-ready-timeout", default_value_t = READY_LIMIT.as_secs())]
    #[arg(value_name = "SECONDS")]
    pub(crate) timeout: u64,
    /// Additional name or address for the machine's certificate
    #[arg(long, value_name = "NAME")]
    pub(crate) tls_san: Vec<String>,
    /// Add the machines to this cluster, sharing its network, key-value store and fleet
    #[arg(long, value_name = "NAME")]
    pub(super) cluster: Option<MachineName>,
    /// Make the first COUNT new machines managers and the rest workers [default: all]
    #[arg(long, value_name = "COUNT")]
    pub(super) managers: Option<usize>,
    /// How the first machines of the cluster find each other: token://ID,
    /// token://HOST:PORT/ID, file:///PATH or nodes://A,B [default: set by
    /// rmachine]
    #[arg(long, value_name = "URL", requires = "cluster")]
    discovery: Option<String>,
    /// Address that other members use to reach the machine: public, private or IPv4.
    /// Applies to machines that are not on the cluster's virtual switch. The default is
    /// public, except in a cluster's own network, beside members that use private
    /// addresses at EC2, and for Kubernetes behind NAT
    #[arg(long, value_name = "ADDRESS", requires = "cluster")]
    pub(crate) cluster_address: Option<PeerAddress>,
    /// Run Kubernetes on the cluster, and point kubectl and docker at the cluster.
    /// With this flag, machines get 2G of memory by default
    #[arg(long, help_heading = "Kubernetes")]
    pub(super) kubernetes: bool,
    #[command(flatten)]
    pub(super) kubernetes_flags: kubernetes_flags::Flags,
    #[command(flatten)]
    engine: Engine,
    #[command(flatten)]
    swarm: Swarm,
    #[command(flatten)]
    pub(crate) driver_flags: DriverFlags<true>,
    #[arg(skip)]
    pub(crate) from_file: FromFile,
}

#[derive(Debug, Args)]
#[command(next_help_heading = "Engine")]
struct Engine {
    /// Set an engine option
    #[arg(long, value_name = "KEY=VALUE")]
    engine_opt: Vec<String>,
    /// Set an engine environment variable; NAME alone uses this shell's value
    #[arg(long, value_name = "NAME[=VALUE]", value_parser = super::engine::variable)]
    engine_env: Vec<String>,
    /// Set an engine label
    #[arg(long, value_name = "KEY=VALUE")]
    engine_label: Vec<String>,
    /// Registry to use without TLS
    #[arg(long, value_name = "HOST")]
    engine_insecure_registry: Vec<String>,
    /// Registry mirror to try first
    #[arg(long, value_name = "URL", env = "ENGINE_REGISTRY_MIRROR", value_delimiter = ',')]
    engine_registry_mirror: Vec<String>,
    /// Storage driver of the engine
    #[arg(long, value_name = "NAME")]
    engine_storage_driver: Option<String>,
    /// Not supported: the engine is part of the host image
    #[arg(long, hide = true, env = "MACHINE_DOCKER_INSTALL_URL")]
    engine_install_url: Option<String>,
}

#[derive(Debug, Args)]
#[command(next_help_heading = "Swarm")]
struct Swarm {
    /// Join a cluster
    #[arg(long)]
    swarm: bool,
    /// Join a cluster, and set its scheduling strategy
    #[arg(long)]
    swarm_master: bool,
    /// Discovery URL that the cluster's machines use to find each other
    #[arg(long, value_name = "URL")]
    swarm_discovery: Option<String>,
    /// Scheduling strategy: spread, binpack or random
    #[arg(long, default_value = "spread", value_name = "NAME")]
    swarm_strategy: String,
    /// Option for the Swarm master
    #[arg(long, value_name = "KEY=VALUE", hide = true)]
    swarm_opt: Vec<String>,
    /// Option for a Swarm member
    #[arg(long, value_name = "KEY=VALUE", hide = true)]
    swarm_join_opt: Vec<String>,
    /// Address that the Swarm master listens on
    #[arg(long, default_value = "tcp://0.0.0.0:3376", hide = true)]
    swarm_host: String,
    /// Address to announce
    #[arg(long, hide = true)]
    swarm_addr: Option<String>,
    /// Image of classic Swarm's agent
    #[arg(long, default_value = "swarm:latest", hide = true, env = "MACHINE_SWARM_IMAGE")]
    swarm_image: String,
    /// Enable classic Swarm's experimental features
    #[arg(long, hide = true)]
    swarm_experimental: bool,
}

impl Create {
    /// Parses the arguments of `rmachine create -d DRIVER NAME FLAGS`, for another command that creates a machine.
    pub(crate) fn from_words(driver: &str, name: &str, flags: &[OsString]) -> Result<Self, Failure> {
        let mut args = [&["rmachine", "create", "-d", driver, name].map(OsString::from), flags].concat();
        let matches = driver_flags::adapt(crate::command(), &mut args)?.try_get_matches_from(args);
        matches
            .and_then(|all| {
                Self::from_arg_matches(all.subcommand_matches("create").expect("it was named above"))
            })
            .map_err(|error| Failure::compat(error.to_string().trim_end()))
    }

    /// Returns the name of the cluster to join. With docker-machine's swarm flags, the name is derived from the
    /// discovery URL. With `--kubernetes`, the cluster is named after the first machine.
    pub(crate) fn cluster_name(&self) -> Option<MachineName> {
        let swarm = || {
            let url = self.swarm_discovery()?;
            let id: String =
                url.rsplit('/').next()?.chars().filter(char::is_ascii_alphanumeric).take(8).collect();
            format!("swarm-{id}").trim_end_matches('-').parse().ok()
        };
        let first = || if self.kubernetes { self.names.first()?.parse().ok() } else { None };
        self.cluster.clone().or_else(swarm).or_else(first)
    }

    /// Returns how many of the new machines become managers. The managers are the machines that are named first on the
    /// command line.
    pub(super) fn manager_count(&self) -> usize {
        self.managers.unwrap_or(self.names.len())
    }

    /// Returns the value of `--discovery`, through which initial members find each other without rmachine.
    pub(crate) fn discovery(&self) -> Option<&str> {
        self.discovery.as_deref()
    }

    /// Returns classic Swarm's discovery URL, where machines of a swarm are listed.
    pub(crate) fn swarm_discovery(&self) -> Option<&str> {
        if self.is_swarm() { self.swarm.swarm_discovery.as_deref() } else { None }
    }

    fn is_swarm(&self) -> bool {
        self.swarm.swarm || self.swarm.swarm_master
    }

    pub(crate) fn ready_limit(&self) -> Duration {
        // `apply` may have raised the timeout of the whole command.
        scaled_timeout::scaled(Duration::from_secs(self.timeout))
    }

    /// Validates the flags on their own, and returns the machines' names.
    pub(crate) fn check(&self, kind: &dyn DriverKind) -> Result<Vec<MachineName>, Failure> {
        if self.engine.engine_install_url.is_some() {
            return Err(Failure::new(
                "`--engine-install-url` cannot be honoured: the engine is part of the image",
            )
            .hint("leave it out: rmachine provides the engine"));
        }
        if let Some(url) = &self.swarm.swarm_discovery
            && !url.contains("://")
        {
            return Err(Failure::compat(format!(
                "Error parsing swarm discovery: Swarm Discovery URL was in the wrong format: {url}"
            ))
            .hint("use token://ID, file:///PATH, nodes://A,B or etcd://HOST/PREFIX"));
        }
        for pair in self.engine.engine_env.iter().chain(&self.engine.engine_label) {
            if !pair.contains('=') || pair.starts_with('=') {
                return Err(Failure::new(format!("`{pair}` is not of the form NAME=VALUE")));
            }
        }
        self.resources.check(kind.info())?;
        if self.arch.is_some() && kind.info().scope == machine_driver::Scope::Record {
            return Err(Failure::new(format!("`--arch` has no effect with the driver {}", self.driver))
                .hint("leave it out: the engine exists already"));
        }
        if kind.hypervisor().is_none() && !self.mount.is_empty() {
            return Err(Failure::new(format!("the driver `{}` has no `--mount`", self.driver))
                .hint("copy the files with `rmachine scp -r`"));
        }
        if self.ssh_agent {
            ports::agent::check(kind)?;
        }
        let names: std::collections::BTreeSet<_> = self.names.iter().collect();
        if names.len() < self.names.len() {
            return Err(Failure::new("a name is given twice"));
        }
        self.cluster_address.unwrap_or_default().check_count(self.names.len())?;
        let parse = |name: &String| {
            name.parse().map_err(|error: NameError| {
                let allowed = "Invalid hostname specified. Allowed hostname chars are: 0-9a-zA-Z . -";
                Failure::compat(format!("Error creating machine: {allowed}")).hint(error.to_string())
            })
        };
        self.names.iter().map(parse).collect()
    }

    pub(crate) fn engine_options(&self) -> EngineOptions {
        let engine = &self.engine;
        EngineOptions {
            arbitrary_flags: engine.engine_opt.clone(),
            env: engine.engine_env.clone(),
            insecure_registry: engine.engine_insecure_registry.clone(),
            labels: engine.engine_label.clone(),
            registry_mirror: engine.engine_registry_mirror.clone(),
            storage_driver: engine.engine_storage_driver.clone().unwrap_or_default(),
            install_url: String::new(),
        }
    }

    pub(crate) fn swarm_options(&self) -> SwarmOptions {
        let swarm = &self.swarm;
        SwarmOptions {
            is_swarm: swarm.swarm || swarm.swarm_master,
            master: swarm.swarm_master,
            address: swarm.swarm_addr.clone().unwrap_or_default(),
            discovery: swarm.swarm_discovery.clone().unwrap_or_default(),
            host: swarm.swarm_host.clone(),
            image: swarm.swarm_image.clone(),
            strategy: swarm.swarm_strategy.clone(),
            arbitrary_flags: swarm.swarm_opt.clone(),
            arbitrary_join_flags: swarm.swarm_join_opt.clone(),
            is_experimental: swarm.swarm_experimental,
        }
    }
}

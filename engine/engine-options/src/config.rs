//! The settings with their types and defaults.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;

use serde_json::Value;

use crate::settings::check_support;
use crate::{BuilderConfig, GenericResource, Settings, generic_resources, values};

/// Where the API is served.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Host {
    Unix(PathBuf),
    Tcp(String),
    /// Sockets that the service manager has opened for the engine. `None` selects all of them, and `Some` selects one
    /// socket by its number.
    Passed(Option<i32>),
}

/// Certificates for tcp sockets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Tls {
    pub cert: PathBuf,
    pub key: PathBuf,
    /// The CA that must have issued each client's certificate.
    pub client_ca: Option<PathBuf>,
}

/// A source of subnets for new networks: `base` divided into subnets of prefix length `size`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AddressPool {
    pub base: String,
    pub size: u8,
}

/// A resource limit of a process. -1 means unlimited.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ulimit {
    pub name: String,
    pub soft: i64,
    pub hard: i64,
}

/// The proxies for reaching registries. An empty address means no proxy.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Proxies {
    pub http: String,
    pub https: String,
    /// A comma-separated list of the hosts and networks that bypass the proxy.
    pub except: String,
}

/// All settings of the engine, with defaults filled in.
#[derive(Debug, Clone)]
pub struct Config {
    pub hosts: Vec<Host>,
    pub data_root: PathBuf,
    pub exec_root: PathBuf,
    pub pidfile: PathBuf,
    pub group: Option<String>,
    /// The value of `Access-Control-Allow-Origin`. Without it, browsers have no access.
    pub cors: Option<String>,
    pub experimental: bool,
    pub debug: bool,
    pub log_level: String,
    pub labels: Vec<String>,
    /// The TLS settings. With `None`, TCP sockets use plain HTTP, which the user must request explicitly.
    pub tls: Option<Tls>,
    /// The default address to listen on for `--tlsverify` without `-H`, as in dockerd. There is no default for `--tls`
    /// alone, because clients are then not authenticated and any local user could connect.
    pub default_tls_address: Option<&'static str>,
    pub bridge: Option<String>,
    pub bip: Option<String>,
    pub fixed_cidr: Option<String>,
    /// Whether the default bridge has IPv6.
    pub ipv6: bool,
    pub bip6: Option<String>,
    pub fixed_cidr6: Option<String>,
    /// The IPv4 and IPv6 gateways that containers on the default bridge use instead of the bridge itself.
    pub default_gateways: [Option<IpAddr>; 2],
    pub icc: bool,
    pub ip: IpAddr,
    pub ip_forward: bool,
    pub ip_masq: bool,
    pub firewall: bool,
    /// Whether the engine manages IPv6 firewall rules.
    pub firewall6: bool,
    /// Whether the engine proxies the connections to published ports that the firewall cannot redirect
    /// (`--userland-proxy`).
    pub relay: bool,
    pub mtu: u32,
    pub dns: Vec<String>,
    pub dns_options: Vec<String>,
    pub dns_search: Vec<String>,
    /// The addresses of `host-gateway` in `--add-host`. If empty, the default bridge's addresses are used.
    pub host_gateways: Vec<IpAddr>,
    pub address_pools: Vec<AddressPool>,
    /// Options of new networks, by driver.
    pub network_opts: BTreeMap<String, BTreeMap<String, String>>,
    pub registry_mirrors: Vec<String>,
    pub insecure_registries: Vec<String>,
    pub downloads: usize,
    pub uploads: usize,
    /// The maximum number of attempts for each layer of a pull.
    pub attempts: u32,
    pub proxies: Proxies,
    pub log_driver: String,
    pub log_opts: BTreeMap<String, String>,
    pub shm_size: u64,
    pub ulimits: Vec<Ulimit>,
    pub no_new_privileges: bool,
    /// Whether `--seccomp-profile` is `unconfined`. Containers then run without a system call filter, unless they
    /// request a profile themselves.
    pub seccomp_unconfined: bool,
    /// The path of the default seccomp profile.
    pub seccomp_profile: Option<PathBuf>,
    pub init: bool,
    pub cgroup_parent: Option<String>,
    pub ipc_mode: String,
    pub cgroupns_mode: Option<String>,
    pub oom_score_adjust: Option<i64>,
    /// Whether containers keep running when the engine stops.
    pub live_restore: bool,
    /// The seconds that containers get to stop when they shut down with the engine. A negative value means no limit.
    pub shutdown_timeout: i64,
    /// An additional address on which Prometheus metrics are served.
    pub metrics: Option<std::net::SocketAddr>,
    /// The generic resources that swarm tasks can reserve on this machine.
    pub generic_resources: Vec<GenericResource>,
    /// The default of `--advertise-addr` for `swarm init` and `swarm join`.
    pub swarm_advertise_addr: Option<String>,
    /// Whether to only validate the settings, without starting.
    pub validate: bool,
    /// Log messages about settings that were accepted but have no effect.
    pub notes: Vec<String>,
}

impl Config {
    /// Reads the merged settings. `variable` looks up the engine's environment variables.
    ///
    /// # Errors
    /// Fails if the engine cannot start with these settings. The message says what to use instead.
    pub fn new(settings: &Settings, variable: &dyn Fn(&str) -> Option<String>) -> Result<Config, String> {
        let notes = check_support(settings)?;
        let get = Getter { settings, variable };
        let hosts = read_hosts(&get)?;
        let tls = read_tls(&get, &hosts)?;
        let log_level = get.text("log-level").unwrap_or("info".into());
        if !matches!(log_level.as_str(), "trace" | "debug" | "info" | "warn" | "error" | "fatal") {
            return Err(format!("unable to parse logging level: {log_level}"));
        }
        check_drivers(&get)?;
        check_features(&get)?;
        BuilderConfig::new(settings)?;
        for key in ["bip", "bip6", "fixed-cidr", "fixed-cidr-v6"] {
            get.text(key)
                .filter(|text| !text.is_empty())
                .map_or(Ok(()), |text| values::check_subnet(&text))?;
        }
        values::check_labels(&get.list("labels"))?;
        get.list("dns").iter().try_for_each(|server| values::check_ip(server))?;
        get.list("dns-search").iter().try_for_each(|domain| values::check_domain(domain))?;
        get.list("registry-mirrors").iter().try_for_each(|mirror| values::check_mirror(mirror))?;
        get.list("insecure-registries").iter().try_for_each(|host| values::check_registry(host))?;
        Ok(Config {
            hosts,
            tls,
            default_tls_address: (get.flag("tlsverify", false) && get.list("hosts").is_empty())
                .then_some("127.0.0.1:2376"),
            log_level,
            data_root: get.path("data-root", "/var/lib/docker"),
            exec_root: get.path("exec-root", "/var/run/docker"),
            pidfile: get.path("pidfile", "/var/run/docker.pid"),
            group: get.text("group"),
            cors: get.text("api-cors-header").filter(|origin| !origin.is_empty()),
            experimental: get.flag("experimental", false),
            debug: get.flag("debug", false),
            labels: get.list("labels"),
            bridge: get.text("bridge").filter(|b| !b.is_empty()),
            bip: get.text("bip").filter(|b| !b.is_empty()),
            fixed_cidr: get.text("fixed-cidr").filter(|b| !b.is_empty()),
            ipv6: get.flag("ipv6", false),
            bip6: get.text("bip6").filter(|b| !b.is_empty()),
            fixed_cidr6: get.text("fixed-cidr-v6").filter(|b| !b.is_empty()),
            default_gateways: [get.ip("default-gateway")?, get.ip("default-gateway-v6")?],
            icc: get.flag("icc", true),
            ip: get.ip("ip")?.unwrap_or(IpAddr::from([0, 0, 0, 0])),
            ip_forward: get.flag("ip-forward", true),
            ip_masq: get.flag("ip-masq", true),
            firewall: get.flag("iptables", true),
            firewall6: get.flag("ip6tables", true),
            relay: get.flag("userland-proxy", true),
            mtu: get.number("mtu", 1500, "default MTU")?,
            dns: get.list("dns"),
            dns_options: get.list("dns-opts"),
            dns_search: get.list("dns-search"),
            host_gateways: host_gateways(&get)?,
            address_pools: values::read_pools(settings.get("default-address-pools"))?,
            network_opts: network_opts(settings.get("default-network-opts")),
            registry_mirrors: get.list("registry-mirrors"),
            insecure_registries: get
                .list("insecure-registries")
                .iter()
                .map(|host| values::registry_name(host))
                .collect(),
            downloads: get.number("max-concurrent-downloads", 3, "max concurrent downloads")?,
            uploads: get.number("max-concurrent-uploads", 5, "max concurrent uploads")?,
            attempts: attempts(&get)?,
            proxies: Proxies {
                http: get.or_environment("http-proxy", "HTTP_PROXY"),
                https: get.or_environment("https-proxy", "HTTPS_PROXY"),
                except: get.or_environment("no-proxy", "NO_PROXY"),
            },
            log_driver: get.text("log-driver").unwrap_or("json-file".into()),
            log_opts: values::read_map(settings.get("log-opts")),
            shm_size: values::read_shm(settings.get("default-shm-size"))?,
            ulimits: values::read_ulimits(settings.get("default-ulimits"))?,
            no_new_privileges: get.flag("no-new-privileges", false),
            seccomp_unconfined: get.text("seccomp-profile").as_deref() == Some("unconfined"),
            seccomp_profile: get
                .text("seccomp-profile")
                .filter(|name| !matches!(name.as_str(), "" | "builtin" | "unconfined"))
                .map(PathBuf::from),
            init: get.flag("init", false),
            cgroup_parent: get.text("cgroup-parent").filter(|p| !p.is_empty()),
            ipc_mode: get
                .one_of("default-ipc-mode", ["shareable", "private"], "default IPC mode setting")?
                .unwrap_or("private".into()),
            cgroupns_mode: get.one_of(
                "default-cgroupns-mode",
                ["host", "private"],
                "default cgroup namespace mode",
            )?,
            oom_score_adjust: settings.get("oom-score-adjust").and_then(Value::as_i64),
            live_restore: get.flag("live-restore", true),
            shutdown_timeout: settings.get("shutdown-timeout").and_then(Value::as_i64).unwrap_or(15),
            metrics: read_metrics(&get)?,
            generic_resources: generic_resources::parse(&get.list("node-generic-resources"))?,
            swarm_advertise_addr: get.text("swarm-default-advertise-addr").filter(|text| !text.is_empty()),
            validate: false,
            notes,
        })
    }
}

struct Getter<'a> {
    settings: &'a Settings,
    variable: &'a dyn Fn(&str) -> Option<String>,
}

impl Getter<'_> {
    fn text(&self, key: &str) -> Option<String> {
        self.settings.get(key)?.as_str().map(str::to_owned)
    }

    fn path(&self, key: &str, default: &str) -> PathBuf {
        self.text(key).filter(|p| !p.is_empty()).unwrap_or_else(|| default.to_owned()).into()
    }

    fn flag(&self, key: &str, default: bool) -> bool {
        self.settings.get(key).and_then(Value::as_bool).unwrap_or(default)
    }

    fn list(&self, key: &str) -> Vec<String> {
        let items = self.settings.get(key).and_then(Value::as_array).map(Vec::as_slice).unwrap_or_default();
        items.iter().filter_map(Value::as_str).map(str::to_owned).collect()
    }

    /// Reads a numeric setting. Zero selects `default`, and a negative value is an error.
    fn number<T: TryFrom<i64>>(&self, key: &str, default: i64, what: &str) -> Result<T, String> {
        let n = self.settings.get(key).and_then(Value::as_i64).filter(|n| *n != 0).unwrap_or(default);
        T::try_from(n).map_err(|_| format!("invalid {what}: {n}"))
    }

    /// Reads a setting, falling back to the environment variable that other programs also use.
    fn or_environment(&self, key: &str, variable: &str) -> String {
        let read = |name: &str| (self.variable)(name).filter(|v| !v.is_empty());
        let own = self.text(key).filter(|v| !v.is_empty());
        let names = [variable.to_owned(), variable.to_ascii_lowercase()];
        // The default is the workstation's value. Setting the variable to an empty string disables that default.
        let is_set = names.iter().any(|name| (self.variable)(name).is_some());
        let default = || if is_set { None } else { read(&format!("ENGINED_DEFAULT_{variable}")) };
        own.or_else(|| names.iter().find_map(|name| read(name))).or_else(default).unwrap_or_default()
    }

    fn ip(&self, key: &str) -> Result<Option<IpAddr>, String> {
        let Some(text) = self.text(key).filter(|t| !t.is_empty()) else { return Ok(None) };
        text.parse().map(Some).map_err(|_| format!("{text} is not an ip address"))
    }

    fn one_of(&self, key: &str, allowed: [&str; 2], what: &str) -> Result<Option<String>, String> {
        match self.text(key) {
            Some(v) if !v.is_empty() && !allowed.contains(&v.as_str()) => {
                Err(format!("{what} ({v}) is invalid; use {:?} or {:?}", allowed[0], allowed[1]))
            }
            other => Ok(other.filter(|v| !v.is_empty())),
        }
    }
}

fn read_hosts(get: &Getter<'_>) -> Result<Vec<Host>, String> {
    let named = get.list("hosts");
    if named.is_empty() {
        return Ok(vec![Host::Unix("/var/run/docker.sock".into())]);
    }
    named.iter().map(|h| parse_host(h)).collect()
}

/// Parses `unix://PATH`, `tcp://HOST:PORT` or `fd://`. As in dockerd, a bare `HOST:PORT` means TCP.
pub(crate) fn parse_host(text: &str) -> Result<Host, String> {
    let wrong = || format!("Invalid bind address format: {text}");
    match text.split_once("://") {
        Some(("unix", "")) => Ok(Host::Unix("/var/run/docker.sock".into())),
        Some(("unix", path)) => Ok(Host::Unix(path.into())),
        Some(("tcp", address)) => Ok(Host::Tcp(with_port(address).ok_or_else(wrong)?)),
        Some(("fd", "" | "*")) => Ok(Host::Passed(None)),
        Some(("fd", number)) => match number.parse() {
            Ok(number) => Ok(Host::Passed(Some(number))),
            Err(_) => Err(format!("failed to parse systemd fd address: should be a number: {number}")),
        },
        Some(_) => Err(wrong()),
        None => Ok(Host::Tcp(with_port(text).ok_or_else(wrong)?)),
    }
}

fn with_port(address: &str) -> Option<String> {
    let (host, port) = match address.rsplit_once(':') {
        Some((host, port)) => (host, port.parse::<u16>().ok()?),
        None => (address, 0),
    };
    let host = if host.is_empty() { "0.0.0.0" } else { host };
    (!host.contains('/')).then(|| format!("{host}:{port}"))
}

fn read_tls(get: &Getter<'_>, hosts: &[Host]) -> Result<Option<Tls>, String> {
    let verify = get.flag("tlsverify", false);
    let wanted = verify || get.flag("tls", false);
    if !wanted {
        let plain_requested = get.settings.contains_key("tls") || get.settings.contains_key("tlsverify");
        return match hosts.iter().find(|h| matches!(h, Host::Tcp(_))) {
            Some(Host::Tcp(address)) if !plain_requested => Err(format!(
                "tcp://{address} without TLS gives root on this machine to everyone who reaches it: use --tlsverify with --tlscacert, --tlscert and --tlskey, or say --tls=false if that is what you want"
            )),
            _ => Ok(None),
        };
    }
    let dir = PathBuf::from((get.variable)("HOME").unwrap_or("/root".into())).join(".docker");
    let file = |key: &str, name: &str| get.text(key).map_or_else(|| dir.join(name), PathBuf::from);
    Ok(Some(Tls {
        cert: file("tlscert", "cert.pem"),
        key: file("tlskey", "key.pem"),
        client_ca: verify.then(|| file("tlscacert", "ca.pem")),
    }))
}

fn read_metrics(get: &Getter<'_>) -> Result<Option<std::net::SocketAddr>, String> {
    let Some(text) = get.text("metrics-addr").filter(|t| !t.is_empty()) else { return Ok(None) };
    let full = if text.starts_with(':') { format!("0.0.0.0{text}") } else { text.clone() };
    let parsed = full.parse().map(Some);
    parsed.map_err(|_| {
        format!("invalid metrics-addr {text:?}: write an IP address and a port, as 127.0.0.1:9323")
    })
}

fn check_drivers(get: &Getter<'_>) -> Result<(), String> {
    if let Some(driver) =
        get.text("storage-driver").filter(|d| !matches!(d.as_str(), "" | "overlay2" | "overlay"))
    {
        return Err(format!("--storage-driver {driver} is not supported: use overlay2"));
    }
    if let Some(driver) = get
        .text("log-driver")
        .filter(|d| !matches!(d.as_str(), "" | "json-file" | "local" | "journald" | "syslog" | "none"))
    {
        return Err(format!(
            "--log-driver {driver} is not supported: use json-file, local, journald, syslog or none"
        ));
    }
    for option in get.list("exec-opts") {
        if option != "native.cgroupdriver=cgroupfs" {
            return Err(format!(
                "--exec-opt {option} is not supported: engined manages cgroups itself (native.cgroupdriver=cgroupfs)"
            ));
        }
    }
    // This option is accepted, because it requests what the engine does anyway.
    let idle = |option: &String| option.starts_with("overlay2.override_kernel_check=");
    match get.list("storage-opts").iter().find(|option| !idle(option)) {
        Some(option) => Err(format!(
            "--storage-opt {option} is not supported: limit what containers write by the file system of the data root"
        )),
        None => Ok(()),
    }
}

/// Validates the `features` setting. Disabling a feature is always allowed.
fn check_features(get: &Getter<'_>) -> Result<(), String> {
    for (name, value) in values::read_map(get.settings.get("features")) {
        match (name.as_str(), value.as_str()) {
            (_, "false") | ("buildkit", "true") => {}
            (name, _) => {
                return Err(format!("the feature {name} is not supported: set it to false, or drop it"));
            }
        }
    }
    Ok(())
}

fn host_gateways(get: &Getter<'_>) -> Result<Vec<IpAddr>, String> {
    if let Some(one) = get.ip("host-gateway-ip")? {
        return Ok(vec![one]);
    }
    let listed = get.list("host-gateway-ips");
    listed.iter().try_for_each(|ip| values::check_ip(ip))?;
    Ok(listed.iter().filter_map(|ip| ip.parse().ok()).collect())
}

fn attempts(get: &Getter<'_>) -> Result<u32, String> {
    match get.settings.get("max-download-attempts").and_then(Value::as_i64) {
        None => Ok(5),
        Some(n) => match u32::try_from(n) {
            Ok(n) if n > 0 => Ok(n),
            _ => Err(format!("invalid max download attempts: {n}")),
        },
    }
}

fn network_opts(value: Option<&Value>) -> BTreeMap<String, BTreeMap<String, String>> {
    let drivers = value.and_then(Value::as_object).into_iter().flatten();
    drivers.map(|(driver, options)| (driver.clone(), values::read_map(Some(options)))).collect()
}

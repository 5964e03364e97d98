//! Maps each key of a stack file to the API field that it sets and to the syntax of its value.

use self::Form::{
    Aliases, Command, Env, External, Hosts, Ignored, Items, Map, One, Port, Section, Source, Test, Texts,
    Ulimits, Volume,
};
use crate::spec::Scalar::{self, Bytes, Count, Cpus, Duration, Integer, Ratio, Switch, Text};

/// A table of stack file keys. Each row has the key, the API field that it sets (relative to the enclosing section),
/// and the syntax of its value. Fields with lower-case names are internal to [`super::service`].
pub(super) type Keys = &'static [(&'static str, &'static str, Form)];

#[derive(Clone, Copy)]
pub(super) enum Form {
    One(Scalar),
    /// A mapping with the given keys. If the section has no API field, its keys set fields of the enclosing section.
    Section(Keys),
    /// A list of mappings with the given keys.
    Items(Keys),
    /// A string or a list of strings.
    Texts,
    /// A mapping, or a list of `KEY=VALUE`.
    Map,
    /// A mapping or a list of `KEY=VALUE`, in which a key may lack a value.
    Env,
    Command,
    Test,
    Hosts,
    Ulimits,
    Port,
    Volume,
    /// The secrets or configs of a service.
    Source,
    /// The networks of a service.
    Aliases,
    External,
    /// Valid in a Compose file, but without effect in a swarm.
    Ignored,
}

/// Keys of a service that are [`Ignored`].
pub(super) const NOT_IN_A_SWARM: &str = "build cgroup_parent cgroupns_mode container_name depends_on devices \
    domainname expose external_links ipc links mac_address network_mode oom_score_adj pid privileged security_opt \
    shm_size tmpfs userns_mode";

pub(super) const SERVICE: Keys = &[
    ("cap_add", "C.CapabilityAdd", Texts),
    ("cap_drop", "C.CapabilityDrop", Texts),
    ("command", "C.Args", Command),
    ("configs", "configs", Source),
    ("deploy", "", Section(DEPLOY)),
    ("dns", "C.DNSConfig.Nameservers", Texts),
    ("dns_search", "C.DNSConfig.Search", Texts),
    ("entrypoint", "C.Command", Command),
    ("env_file", "env_file", Texts),
    ("environment", "env", Env),
    ("extra_hosts", "C.Hosts", Hosts),
    ("healthcheck", "C.Healthcheck", Section(HEALTHCHECK)),
    ("hostname", "C.Hostname", One(Text)),
    ("image", "C.Image", One(Text)),
    ("init", "C.Init", One(Switch)),
    ("isolation", "C.Isolation", One(Text)),
    ("labels", "C.Labels", Map),
    ("logging", "T.LogDriver", Section(&[("driver", "Name", One(Text)), ("options", "Options", Map)])),
    ("networks", "networks", Aliases),
    ("ports", "EndpointSpec.Ports", Port),
    ("read_only", "C.ReadOnly", One(Switch)),
    ("restart", "restart", One(Text)),
    ("secrets", "secrets", Source),
    ("stdin_open", "C.OpenStdin", One(Switch)),
    ("stop_grace_period", "C.StopGracePeriod", One(Duration)),
    ("stop_signal", "C.StopSignal", One(Text)),
    ("sysctls", "C.Sysctls", Map),
    ("tty", "C.TTY", One(Switch)),
    ("ulimits", "ulimits", Ulimits),
    ("user", "C.User", One(Text)),
    ("volumes", "C.Mounts", Volume),
    ("working_dir", "C.Dir", One(Text)),
];

const DEPLOY: Keys = &[
    ("endpoint_mode", "EndpointSpec.Mode", One(Text)),
    ("labels", "Labels", Map),
    ("mode", "mode", One(Text)),
    ("placement", "T.Placement", Section(PLACEMENT)),
    ("replicas", "replicas", One(Count)),
    ("resources", "T.Resources", Section(RESOURCES)),
    ("restart_policy", "T.RestartPolicy", Section(RESTART)),
    ("rollback_config", "RollbackConfig", Section(UPDATE)),
    ("update_config", "UpdateConfig", Section(UPDATE)),
];

const PLACEMENT: Keys = &[
    ("constraints", "Constraints", Texts),
    ("max_replicas_per_node", "MaxReplicas", One(Count)),
    ("preferences", "Preferences", Items(&[("spread", "Spread.SpreadDescriptor", One(Text))])),
];

const RESOURCES: Keys =
    &[("limits", "Limits", Section(LIMITS)), ("reservations", "Reservations", Section(RESERVATIONS))];

const LIMITS: Keys =
    &[("cpus", "NanoCPUs", One(Cpus)), ("memory", "MemoryBytes", One(Bytes)), ("pids", "Pids", One(Integer))];

const RESERVATIONS: Keys = &[
    ("cpus", "NanoCPUs", One(Cpus)),
    (
        "generic_resources",
        "GenericResources",
        Items(&[("discrete_resource_spec", "DiscreteResourceSpec", Section(DISCRETE))]),
    ),
    ("memory", "MemoryBytes", One(Bytes)),
];

const DISCRETE: Keys = &[("kind", "Kind", One(Text)), ("value", "Value", One(Count))];

const RESTART: Keys = &[
    ("condition", "Condition", One(Text)),
    ("delay", "Delay", One(Duration)),
    ("max_attempts", "MaxAttempts", One(Count)),
    ("window", "Window", One(Duration)),
];

const UPDATE: Keys = &[
    ("delay", "Delay", One(Duration)),
    ("failure_action", "FailureAction", One(Text)),
    ("max_failure_ratio", "MaxFailureRatio", One(Ratio)),
    ("monitor", "Monitor", One(Duration)),
    ("order", "Order", One(Text)),
    ("parallelism", "Parallelism", One(Count)),
];

const HEALTHCHECK: Keys = &[
    ("disable", "disable", One(Switch)),
    ("interval", "Interval", One(Duration)),
    ("retries", "Retries", One(Count)),
    ("start_interval", "StartInterval", One(Duration)),
    ("start_period", "StartPeriod", One(Duration)),
    ("test", "Test", Test),
    ("timeout", "Timeout", One(Duration)),
];

pub(super) const PORT: Keys = &[
    ("mode", "PublishMode", One(Text)),
    ("protocol", "Protocol", One(Text)),
    ("published", "PublishedPort", One(Count)),
    ("target", "TargetPort", One(Count)),
];

pub(super) const MOUNT: Keys = &[
    ("bind", "BindOptions", Section(&[("propagation", "Propagation", One(Text))])),
    ("consistency", "Consistency", One(Text)),
    ("read_only", "ReadOnly", One(Switch)),
    ("source", "Source", One(Text)),
    ("target", "Target", One(Text)),
    ("tmpfs", "TmpfsOptions", Section(&[("size", "SizeBytes", One(Bytes))])),
    ("type", "Type", One(Text)),
    (
        "volume",
        "VolumeOptions",
        Section(&[("nocopy", "NoCopy", One(Switch)), ("subpath", "Subpath", One(Text))]),
    ),
];

pub(super) const REFERENCE: Keys = &[
    ("gid", "File.GID", One(Text)),
    ("mode", "File.Mode", One(Count)),
    ("source", "source", One(Text)),
    ("target", "File.Name", One(Text)),
    ("uid", "File.UID", One(Text)),
];

pub(super) const ULIMIT: Keys = &[("hard", "Hard", One(Integer)), ("soft", "Soft", One(Integer))];

pub(super) const ATTACHMENT: Keys = &[
    ("aliases", "Aliases", Texts),
    ("driver_opts", "DriverOpts", Map),
    ("ipv4_address", "", Ignored),
    ("ipv6_address", "", Ignored),
];

pub(super) const NETWORK: Keys = &[
    ("attachable", "Attachable", One(Switch)),
    ("driver", "Driver", One(Text)),
    ("driver_opts", "Options", Map),
    ("external", "external", External),
    ("internal", "Internal", One(Switch)),
    (
        "ipam",
        "IPAM",
        Section(&[
            ("config", "Config", Items(&[("subnet", "Subnet", One(Text))])),
            ("driver", "Driver", One(Text)),
        ]),
    ),
    ("labels", "Labels", Map),
    ("name", "Name", One(Text)),
];

pub(super) const VOLUME: Keys = &[
    ("driver", "DriverConfig.Name", One(Text)),
    ("driver_opts", "DriverConfig.Options", Map),
    ("external", "external", External),
    ("labels", "Labels", Map),
    ("name", "Name", One(Text)),
];

/// The keys of a secret or a config.
pub(super) const FILE: Keys = &[
    ("driver", "Driver.Name", One(Text)),
    ("driver_opts", "Driver.Options", Map),
    ("external", "external", External),
    ("file", "file", One(Text)),
    ("labels", "Labels", Map),
    ("name", "Name", One(Text)),
    ("template_driver", "Templating.Name", One(Text)),
];

//! A row for every key of the Compose specification. docs/reference/compose.md is generated from these rows.

use super::Rows;
use super::Treatment::{self, ByCompose, Field, Inherited, Meaningless, Nested, Refused, Translated};
use crate::fields::Form::{Cpus, Duration, Number, Same, Size, Texts};

/// The rows of each mapping. Mappings with the same rows have spaces between their patterns.
pub(super) const SECTIONS: &[(&str, Rows)] = &[
    ("", TOP),
    ("include", &[("path env_file project_directory", ByCompose)]),
    ("models.*", &[("name model context_size runtime_flags", Inherited)]),
    ("services.*", SERVICE),
    ("services.*.blkio_config", BLOCK_IO),
    (
        "services.*.blkio_config.device_read_bps services.*.blkio_config.device_read_iops \
         services.*.blkio_config.device_write_bps services.*.blkio_config.device_write_iops",
        &[("path rate", Inherited)],
    ),
    ("services.*.blkio_config.weight_device", &[("path weight", Inherited)]),
    ("services.*.build", BUILD),
    ("services.*.build.secrets", &[("source target uid gid mode", ByCompose)]),
    ("services.*.build.ulimits.*", &[("hard soft", ByCompose)]),
    ("services.*.configs services.*.secrets", REFERENCE),
    ("services.*.credential_spec", &[("config file registry", Inherited)]),
    ("services.*.depends_on.*", &[("condition required restart", Translated)]),
    ("services.*.deploy", DEPLOY),
    ("services.*.deploy.placement", PLACEMENT),
    ("services.*.deploy.placement.preferences", &[("spread", Field("Spread.SpreadDescriptor", Same))]),
    ("services.*.deploy.resources", &[("limits reservations", Nested)]),
    ("services.*.deploy.resources.limits", LIMITS),
    ("services.*.deploy.resources.reservations", RESERVATIONS),
    ("services.*.deploy.resources.reservations.devices services.*.gpus", DEVICE_REQUEST),
    ("services.*.deploy.resources.reservations.generic_resources", &[("discrete_resource_spec", Nested)]),
    ("services.*.deploy.resources.reservations.generic_resources.discrete_resource_spec", DISCRETE),
    ("services.*.deploy.restart_policy", RESTART),
    ("services.*.deploy.rollback_config services.*.deploy.update_config", UPDATE),
    ("services.*.develop", &[("watch", Inherited)]),
    ("services.*.develop.watch", &[("action exec ignore include initial_sync path target", Inherited)]),
    ("services.*.develop.watch.exec services.*.post_start services.*.pre_start services.*.pre_stop", HOOK),
    ("services.*.devices", DEVICE),
    ("services.*.env_file", &[("path format required", ByCompose)]),
    ("services.*.extends", &[("file service", ByCompose)]),
    ("services.*.healthcheck", HEALTHCHECK),
    ("services.*.logging", LOGGING),
    ("services.*.models.*", &[("endpoint_var model_var", Inherited)]),
    ("services.*.networks.*", ATTACHMENT),
    ("services.*.ports", PORT),
    ("services.*.pre_start", &[("image per_replica", Inherited)]),
    ("services.*.provider", &[("type options", Inherited)]),
    ("services.*.ulimits.*", &[("hard soft", Translated)]),
    ("services.*.volumes", MOUNT),
    ("services.*.volumes.bind", BIND),
    ("services.*.volumes.image", &[("subpath", Inherited)]),
    ("services.*.volumes.tmpfs", TMPFS),
    ("services.*.volumes.volume", &[("labels nocopy subpath", Translated)]),
    ("networks.*", NETWORK),
    ("networks.*.ipam", IPAM),
    ("networks.*.ipam.config", SUBNET),
    ("volumes.*", &[("driver driver_opts external labels name", Translated)]),
    ("configs.* secrets.*", &[("environment external file labels name template_driver", Translated)]),
    ("configs.*", &[("content", Translated)]),
    (
        "secrets.*",
        &[("driver driver_opts", Refused("secret drivers are not supported", "use `file` or `environment`"))],
    ),
    ("configs.*.external networks.*.external secrets.*.external volumes.*.external", &[("name", ByCompose)]),
];

const MODELS: Treatment = Refused("a cluster has no model runner", "run the model's server as a service");
const GPUS: Treatment = Refused(
    "the engine does not assign GPUs",
    "list the device files under `devices`, and choose the machine in `deploy.placement`",
);
const MAC_ADDRESS: Treatment = Meaningless("an overlay network derives the MAC address from the IP address");

const TOP: Rows = &[
    ("name services networks volumes configs secrets", Translated),
    ("include version", ByCompose),
    ("models", MODELS),
];

const SERVICE: Rows = &[
    ("blkio_config deploy healthcheck logging", Nested),
    ("cgroup", Field("S.CgroupnsMode", Same)),
    ("cgroup_parent", Field("S.CgroupParent", Same)),
    ("command", Field("C.Args", Texts)),
    ("cpu_period", Field("S.CpuPeriod", Number)),
    ("cpu_quota", Field("S.CpuQuota", Number)),
    ("cpu_shares", Field("S.CpuShares", Number)),
    ("cpus", Field("T.Resources.Limits.NanoCPUs", Cpus)),
    ("cpuset", Field("S.CpusetCpus", Same)),
    ("device_cgroup_rules", Field("S.DeviceCgroupRules", Texts)),
    ("dns", Field("C.DNSConfig.Nameservers", Texts)),
    ("dns_opt", Field("C.DNSConfig.Options", Texts)),
    ("dns_search", Field("C.DNSConfig.Search", Texts)),
    ("domainname", Field("S.Domainname", Same)),
    ("group_add", Field("C.Groups", Texts)),
    ("init", Field("C.Init", Same)),
    ("isolation", Field("C.Isolation", Same)),
    ("labels", Field("C.Labels", Same)),
    ("mem_limit", Field("T.Resources.Limits.MemoryBytes", Size)),
    ("mem_reservation", Field("S.MemoryReservation", Size)),
    ("mem_swappiness", Field("T.Resources.MemorySwappiness", Number)),
    ("oom_kill_disable", Field("S.OomKillDisable", Same)),
    ("oom_score_adj", Field("C.OomScoreAdj", Number)),
    ("pids_limit", Field("T.Resources.Limits.Pids", Number)),
    ("privileged", Field("S.Privileged", Same)),
    ("read_only", Field("C.ReadOnly", Same)),
    ("shm_size", Field("S.ShmSize", Size)),
    ("stdin_open", Field("C.OpenStdin", Same)),
    ("stop_grace_period", Field("C.StopGracePeriod", Duration)),
    ("stop_signal", Field("C.StopSignal", Same)),
    ("sysctls", Field("C.Sysctls", Same)),
    ("tty", Field("C.TTY", Same)),
    ("user", Field("C.User", Same)),
    ("working_dir", Field("C.Dir", Same)),
    (
        "build cap_add cap_drop configs container_name depends_on devices entrypoint environment extra_hosts hostname \
         image ipc links memswap_limit network_mode networks pid platform ports pull_policy restart runtime scale \
         secrets security_opt tmpfs ulimits userns_mode uts volumes volumes_from",
        Translated,
    ),
    ("env_file extends label_file profiles", ByCompose),
    ("annotations", Meaningless("the engine's runtime reads no annotations")),
    ("attach", Meaningless("a deployment does not follow logs")),
    ("cpu_count cpu_percent", Meaningless("it is for Windows containers")),
    ("develop", Meaningless("it is for `docker compose watch`")),
    ("expose", Meaningless("services on one network reach all of each other's ports")),
    (
        "external_links",
        Meaningless("a service of another stack is reached by its own name, on a shared network"),
    ),
    ("mac_address", MAC_ADDRESS),
    ("pull_refresh_after", Meaningless("each deployment pins the image's digest")),
    ("cpu_rt_period cpu_rt_runtime", Refused("real-time scheduling is not supported", "use `cpu_shares`")),
    ("credential_spec", Refused("it is for Windows containers", "remove it")),
    ("gpus", GPUS),
    ("models", MODELS),
    (
        "post_start pre_stop",
        Refused("a cluster runs no hooks in a container", "move the command into the image's entrypoint"),
    ),
    (
        "pre_start",
        Refused(
            "a cluster runs no hooks before a container",
            "make it a service, and depend on that with `condition: service_completed_successfully`",
        ),
    ),
    (
        "provider",
        Refused(
            "a provider runs on the workstation",
            "create the resource yourself, and put its address into `environment`",
        ),
    ),
    (
        "storage_opt",
        Refused("a container's disk cannot be limited", "remove it, or use `read_only` and `tmpfs`"),
    ),
    (
        "use_api_socket",
        Refused(
            "the workstation's credentials stay on the workstation",
            "mount /var/run/docker.sock in `volumes`",
        ),
    ),
];

const BLOCK_IO: Rows = &[
    ("weight", Field("S.BlkioWeight", Number)),
    (
        "device_read_bps device_read_iops device_write_bps device_write_iops weight_device",
        Refused("machines differ in their devices", "use `blkio_config.weight`"),
    ),
];

const BUILD: Rows = &[(
    "additional_contexts args cache_from cache_to context dockerfile dockerfile_inline entitlements extra_hosts \
     isolation labels network no_cache no_cache_filter platforms privileged provenance pull sbom secrets shm_size ssh \
     tags target ulimits",
    ByCompose,
)];

const REFERENCE: Rows = &[("gid mode source target uid", Translated)];

const DEPLOY: Rows = &[
    ("placement resources restart_policy", Nested),
    ("endpoint_mode", Field("EndpointSpec.Mode", Same)),
    ("labels", Field("Labels", Same)),
    ("mode replicas rollback_config update_config", Translated),
];

const PLACEMENT: Rows = &[
    ("constraints", Field("T.Placement.Constraints", Texts)),
    ("max_replicas_per_node", Field("T.Placement.MaxReplicas", Number)),
    ("preferences", Translated),
];

const LIMITS: Rows = &[
    ("cpus", Field("T.Resources.Limits.NanoCPUs", Cpus)),
    ("memory", Field("T.Resources.Limits.MemoryBytes", Size)),
    ("pids", Field("T.Resources.Limits.Pids", Number)),
];

const RESERVATIONS: Rows = &[
    ("cpus", Field("T.Resources.Reservations.NanoCPUs", Cpus)),
    ("memory", Field("T.Resources.Reservations.MemoryBytes", Size)),
    ("generic_resources", Translated),
    ("devices", GPUS),
];

const DEVICE_REQUEST: Rows = &[("capabilities count device_ids driver options", Inherited)];

const DISCRETE: Rows = &[
    ("kind", Field("DiscreteResourceSpec.Kind", Same)),
    ("value", Field("DiscreteResourceSpec.Value", Number)),
];

const RESTART: Rows = &[
    ("condition", Field("T.RestartPolicy.Condition", Same)),
    ("delay", Field("T.RestartPolicy.Delay", Duration)),
    ("max_attempts", Field("T.RestartPolicy.MaxAttempts", Number)),
    ("window", Field("T.RestartPolicy.Window", Duration)),
];

const UPDATE: Rows = &[
    ("delay", Field("Delay", Duration)),
    ("failure_action", Field("FailureAction", Same)),
    ("max_failure_ratio", Field("MaxFailureRatio", Same)),
    ("monitor", Field("Monitor", Duration)),
    ("order", Field("Order", Same)),
    ("parallelism", Field("Parallelism", Number)),
];

const HOOK: Rows = &[("command environment privileged user working_dir", Inherited)];

const DEVICE: Rows = &[
    ("permissions", Field("CgroupPermissions", Same)),
    ("source", Field("PathOnHost", Same)),
    ("target", Field("PathInContainer", Same)),
];

const HEALTHCHECK: Rows = &[
    ("disable", Translated),
    ("interval", Field("C.Healthcheck.Interval", Duration)),
    ("retries", Field("C.Healthcheck.Retries", Number)),
    ("start_interval", Field("C.Healthcheck.StartInterval", Duration)),
    ("start_period", Field("C.Healthcheck.StartPeriod", Duration)),
    ("test", Field("C.Healthcheck.Test", Texts)),
    ("timeout", Field("C.Healthcheck.Timeout", Duration)),
];

const LOGGING: Rows =
    &[("driver", Field("T.LogDriver.Name", Same)), ("options", Field("T.LogDriver.Options", Same))];

const ATTACHMENT: Rows = &[
    ("aliases driver_opts ipv4_address ipv6_address", Translated),
    ("gw_priority priority", Meaningless("a container reaches other hosts through its machine's bridge")),
    ("mac_address", MAC_ADDRESS),
    ("interface_name", Refused("the engine names a container's interfaces", "remove it, and use eth0")),
    ("link_local_ips", Refused("the cluster assigns all addresses", "use the service's name")),
];

const PORT: Rows = &[
    ("host_ip mode name protocol published target", Translated),
    ("app_protocol", Meaningless("ports are forwarded without regard to their protocol")),
];

const MOUNT: Rows = &[
    ("bind read_only source target type volume", Translated),
    ("tmpfs", Nested),
    ("consistency", Meaningless("it is for Docker Desktop")),
    ("image", Refused("an image cannot be mounted", "copy its files with `COPY --from` in a Dockerfile")),
];

const BIND: Rows = &[
    ("create_host_path propagation recursive", Translated),
    ("selinux", Meaningless("the engine has no SELinux")),
];

const TMPFS: Rows =
    &[("mode", Field("TmpfsOptions.Mode", Number)), ("size", Field("TmpfsOptions.SizeBytes", Size))];

const NETWORK: Rows = &[
    ("attachable", Field("Attachable", Same)),
    ("internal", Field("Internal", Same)),
    ("labels", Field("Labels", Same)),
    ("driver driver_opts enable_ipv4 external ipam name", Translated),
    ("enable_ipv6", Meaningless("overlay networks carry IPv4 only")),
];

const IPAM: Rows =
    &[("config driver", Translated), ("options", Meaningless("the only IPAM driver has no options"))];

const SUBNET: Rows = &[
    ("gateway", Field("Gateway", Same)),
    ("ip_range", Field("IPRange", Same)),
    ("subnet", Field("Subnet", Same)),
    ("aux_addresses", Refused("addresses cannot be reserved", "leave them out of `ip_range`")),
];

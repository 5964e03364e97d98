//! Tests that every dockerd flag either takes effect or is rejected with a message that names the alternative.
//! `tests/it/settings.rs` tests the effects on containers.

use std::collections::BTreeSet;
use std::path::Path;

use engine_options::{FILE_ONLY, Kind, OPTIONS, Opt, Support};
use serde_json::{Value, json};

use super::*;

/// The flags of dockerd from release 20.10 to 28, including hidden flags.
const DOCKERD: &str = "add-runtime allow-direct-routing allow-nondistributable-artifacts api-cors-header \
    authorization-plugin bip bip6 bridge bridge-accept-fwmark cdi-spec-dir cgroup-parent cluster-advertise \
    cluster-store cluster-store-opt config-file containerd containerd-namespace \
    containerd-plugins-namespace cpu-rt-period cpu-rt-runtime cri-containerd data-root debug \
    default-address-pool default-cgroupns-mode default-gateway default-gateway-v6 default-ipc-mode \
    default-network-opt default-runtime default-shm-size default-ulimit deprecated-key-path \
    disable-legacy-registry dns dns-opt dns-search exec-opt exec-root experimental feature \
    firewall-backend fixed-cidr fixed-cidr-v6 graph group host host-gateway-ip http-proxy https-proxy icc \
    init init-path insecure-registry ip ip-forward ip-forward-no-drop ip-masq ip6tables iptables ipv6 label \
    live-restore log-driver log-format log-level log-opt max-concurrent-downloads max-concurrent-uploads \
    max-download-attempts metrics-addr mtu network-control-plane-mtu network-diagnostic-port \
    no-new-privileges no-proxy node-generic-resource oom-score-adjust pidfile raw-logs registry-mirror \
    restart rootless seccomp-profile selinux-enabled shutdown-timeout storage-driver storage-opt \
    swarm-default-advertise-addr tls tlscacert tlscert tlskey tlsverify userland-proxy \
    userland-proxy-path userns-remap validate";

enum Outcome {
    Effect(fn(&Config) -> bool),
    Builds(fn(&BuilderConfig) -> bool),
    /// The flag is accepted, and the log says why it has no effect.
    Note(&'static str),
    Refused(&'static str),
    /// The flag requests what engined does anyway.
    Same,
}
use Outcome::{Builds, Effect, Note, Refused, Same};

fn list(items: &[String], want: &[&str]) -> bool {
    items.iter().map(String::as_str).eq(want.iter().copied())
}

/// Each flag with a value and the expected outcome.
const WALK: &[(&str, &str, Outcome)] = &[
    ("add-runtime", "crun=/usr/bin/crun", Refused("engined runs containers itself")),
    ("allow-direct-routing", "false", Same),
    ("allow-direct-routing", "true", Refused("publish them with -p")),
    ("allow-nondistributable-artifacts", "x", Refused("foreign layers are never pushed")),
    ("api-cors-header", "*", Effect(|c| c.cors.as_deref() == Some("*"))),
    ("authorization-plugin", "x", Refused("restrict access with client certificates (--tlsverify)")),
    ("bip", "10.9.0.1/24", Effect(|c| c.bip.as_deref() == Some("10.9.0.1/24"))),
    ("bip6", "fd00::1/64", Effect(|c| c.bip6.as_deref() == Some("fd00::1/64"))),
    ("bridge", "none", Effect(|c| c.bridge.as_deref() == Some("none"))),
    ("bridge-accept-fwmark", "1", Refused("publish the port with -p")),
    ("cdi-spec-dir", "/etc/cdi", Refused("give containers their devices with --device")),
    ("cgroup-parent", "/p", Effect(|c| c.cgroup_parent.as_deref() == Some("/p"))),
    ("cluster-advertise", "x", Refused("use kv")),
    ("cluster-store", "x", Refused("use kv")),
    ("cluster-store-opt", "a=b", Refused("use kv")),
    ("containerd", "/run/c.sock", Note("containers run without containerd")),
    ("containerd-namespace", "x", Note("containers run without containerd")),
    ("containerd-plugins-namespace", "x", Note("containers run without containerd")),
    ("cpu-rt-period", "1000", Refused("use --cpu-shares or --cpus of the container")),
    ("cpu-rt-period", "0", Same),
    ("cpu-rt-runtime", "1000", Refused("use --cpu-shares or --cpus of the container")),
    ("cri-containerd", "true", Refused("needs no containerd")),
    ("data-root", "/d", Effect(|c| c.data_root == Path::new("/d"))),
    ("debug", "true", Effect(|c| c.debug)),
    (
        "default-address-pool",
        "base=10.10.0.0/16,size=24",
        Effect(|c| c.address_pools[0].base == "10.10.0.0/16" && c.address_pools[0].size == 24),
    ),
    ("default-cgroupns-mode", "private", Effect(|c| c.cgroupns_mode.as_deref() == Some("private"))),
    ("default-cgroupns-mode", "x", Refused("default cgroup namespace mode (x) is invalid; use \"host\" or")),
    ("default-gateway", "10.0.0.1", Effect(|c| c.default_gateways == ["10.0.0.1".parse().ok(), None])),
    ("default-gateway-v6", "fd00::1", Effect(|c| c.default_gateways == [None, "fd00::1".parse().ok()])),
    ("default-ipc-mode", "shareable", Effect(|c| c.ipc_mode == "shareable")),
    ("default-ipc-mode", "host", Refused("use \"shareable\" or \"private\"")),
    (
        "default-network-opt",
        "bridge=com.docker.network.driver.mtu=1400",
        Effect(|c| c.network_opts["bridge"]["com.docker.network.driver.mtu"] == "1400"),
    ),
    ("default-network-opt", "x", Refused("it is written name=key=value")),
    ("default-runtime", "runc", Same),
    ("default-runtime", "crun", Refused("engined runs containers itself")),
    ("default-shm-size", "8m", Effect(|c| c.shm_size == 8 << 20)),
    ("default-shm-size", "abc", Refused("for \"--default-shm-size\" flag: invalid size: 'abc'")),
    ("default-ulimit", "nofile=5:9", Effect(|c| (c.ulimits[0].soft, c.ulimits[0].hard) == (5, 9))),
    ("default-ulimit", "nope=1", Refused("invalid ulimit type: nope")),
    ("deprecated-key-path", "/k", Note("the engine's id needs no key")),
    ("disable-legacy-registry", "true", Same),
    ("disable-legacy-registry", "false", Refused("registries of version 1 are gone")),
    ("dns", "9.9.9.9", Effect(|c| list(&c.dns, &["9.9.9.9"]))),
    ("dns-opt", "ndots:2", Effect(|c| list(&c.dns_options, &["ndots:2"]))),
    ("dns-search", "example.com", Effect(|c| list(&c.dns_search, &["example.com"]))),
    ("dns-search", "ex..com", Refused("ex..com is not a valid domain")),
    ("exec-opt", "native.cgroupdriver=cgroupfs", Same),
    ("exec-opt", "native.cgroupdriver=systemd", Refused("engined manages cgroups itself")),
    ("exec-root", "/e", Effect(|c| c.exec_root == Path::new("/e"))),
    ("experimental", "true", Effect(|c| c.experimental)),
    ("feature", "buildkit=false", Builds(|b| b.buildkit == Some(false))),
    ("feature", "buildkit=true", Builds(|b| b.buildkit == Some(true))),
    ("feature", "containerd-snapshotter=true", Refused("set it to false, or drop it")),
    ("firewall-backend", "nftables", Same),
    ("firewall-backend", "iptables", Refused("rules go to nftables; drop the option")),
    ("fixed-cidr", "172.17.1.0/24", Effect(|c| c.fixed_cidr.as_deref() == Some("172.17.1.0/24"))),
    ("fixed-cidr-v6", "fd00::/64", Effect(|c| c.fixed_cidr6.as_deref() == Some("fd00::/64"))),
    ("graph", "/g", Effect(|c| c.data_root == Path::new("/g"))),
    ("group", "staff", Effect(|c| c.group.as_deref() == Some("staff"))),
    ("host", "unix:///s", Effect(|c| c.hosts == [Host::Unix("/s".into())])),
    ("host", "fd://", Effect(|c| c.hosts == [Host::Passed(None)])),
    ("host", "fd://4", Effect(|c| c.hosts == [Host::Passed(Some(4))])),
    ("host", "fd://web", Refused("should be a number: web")),
    ("host", "tcp://0.0.0.0:2375", Refused("use --tlsverify with --tlscacert, --tlscert and --tlskey")),
    ("host-gateway-ip", "10.0.0.7", Effect(|c| c.host_gateways == [std::net::IpAddr::from([10, 0, 0, 7])])),
    ("http-proxy", "http://p:3128", Effect(|c| c.proxies.http == "http://p:3128")),
    ("https-proxy", "http://q:3128", Effect(|c| c.proxies.https == "http://q:3128")),
    ("icc", "false", Effect(|c| !c.icc)),
    ("init", "true", Effect(|c| c.init)),
    ("init-path", "/i", Refused("the init is built in; use --init alone")),
    ("insecure-registry", "http://r:5000", Effect(|c| list(&c.insecure_registries, &["r:5000"]))),
    ("ip", "127.0.0.1", Effect(|c| c.ip.is_loopback())),
    ("ip", "x", Refused("invalid argument \"x\" for \"--ip\" flag: x is not an ip address")),
    ("ip-forward", "false", Effect(|c| !c.ip_forward)),
    ("ip-forward-no-drop", "true", Note("the policy of the forward chain is never touched")),
    ("ip-masq", "false", Effect(|c| !c.ip_masq)),
    ("ip6tables", "false", Effect(|c| !c.firewall6)),
    ("iptables", "false", Effect(|c| !c.firewall)),
    ("ipv6", "true", Effect(|c| c.ipv6)),
    ("label", "a=b", Effect(|c| list(&c.labels, &["a=b"]))),
    ("live-restore", "true", Same),
    ("live-restore", "false", Effect(|c| !c.live_restore)),
    ("log-driver", "none", Effect(|c| c.log_driver == "none")),
    ("log-driver", "local", Effect(|c| c.log_driver == "local")),
    ("log-driver", "syslog", Effect(|c| c.log_driver == "syslog")),
    ("log-driver", "gelf", Refused("use json-file, local, journald, syslog or none")),
    ("log-format", "text", Same),
    ("log-format", "json", Refused("journalctl -o json")),
    ("log-level", "warn", Effect(|c| c.log_level == "warn")),
    ("log-opt", "max-size=5m", Effect(|c| c.log_opts["max-size"] == "5m")),
    ("max-concurrent-downloads", "7", Effect(|c| c.downloads == 7)),
    ("max-concurrent-downloads", "-1", Refused("invalid max concurrent downloads: -1")),
    ("max-concurrent-uploads", "7", Effect(|c| c.uploads == 7)),
    ("max-download-attempts", "9", Effect(|c| c.attempts == 9)),
    ("max-download-attempts", "0", Refused("invalid max download attempts: 0")),
    ("metrics-addr", "127.0.0.1:9323", Effect(|c| c.metrics.is_some_and(|m| m.port() == 9323))),
    ("mtu", "1400", Effect(|c| c.mtu == 1400)),
    ("mtu", "-5", Refused("invalid default MTU: -5")),
    ("network-control-plane-mtu", "1400", Note("discovers the MTU")),
    ("network-diagnostic-port", "9999", Refused("look at docker network inspect")),
    ("no-new-privileges", "true", Effect(|c| c.no_new_privileges)),
    ("no-proxy", "a,10.0.0.0/8", Effect(|c| c.proxies.except == "a,10.0.0.0/8")),
    ("node-generic-resource", "gpu=1", Effect(|c| c.generic_resources.len() == 1)),
    ("oom-score-adjust", "-5", Effect(|c| c.oom_score_adjust == Some(-5))),
    ("pidfile", "/p", Effect(|c| c.pidfile == Path::new("/p"))),
    ("raw-logs", "true", Note("logs have no colours")),
    ("registry-mirror", "https://m", Effect(|c| list(&c.registry_mirrors, &["https://m"]))),
    ("restart", "true", Same),
    ("restart", "false", Refused("use docker run --restart")),
    ("rootless", "true", Refused("run engined as root")),
    ("seccomp-profile", "builtin", Effect(|c| !c.seccomp_unconfined)),
    ("seccomp-profile", "unconfined", Effect(|c| c.seccomp_unconfined)),
    ("seccomp-profile", "/p.json", Effect(|c| c.seccomp_profile == Some("/p.json".into()))),
    ("selinux-enabled", "true", Refused("SELinux labels are not served")),
    ("shutdown-timeout", "5", Effect(|c| c.shutdown_timeout == 5)),
    ("storage-driver", "overlay2", Same),
    ("storage-driver", "btrfs", Refused("use overlay2")),
    ("storage-opt", "overlay2.override_kernel_check=true", Same),
    ("storage-opt", "overlay2.size=1G", Refused("by the file system of the data root")),
    ("swarm-default-advertise-addr", "x", Effect(|c| c.swarm_advertise_addr.as_deref() == Some("x"))),
    ("tls", "true", Effect(|c| c.default_tls_address.is_none())),
    ("tlsverify", "true", Effect(|c| c.default_tls_address == Some("127.0.0.1:2376"))),
    ("tls", "true", Effect(|c| c.tls.as_ref().is_some_and(|t| t.client_ca.is_none()))),
    ("tlsverify", "true", Effect(|c| c.tls.as_ref().is_some_and(|t| t.client_ca.is_some()))),
    ("userland-proxy", "false", Effect(|c| !c.relay)),
    ("userland-proxy-path", "/p", Refused("the engine relays by itself")),
    ("userns-remap", "default", Refused("run containers with --user")),
    ("validate", "true", Effect(|c| c.validate)),
];

fn try_load(flags: &[String], file: &Value) -> Result<(Config, BuilderConfig), String> {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("daemon.json");
    std::fs::write(&path, file.to_string()).unwrap();
    let mut args = vec!["engined".to_owned(), format!("--config-file={}", path.display())];
    args.extend(flags.iter().cloned());
    load(args.into_iter().map(Into::into).collect()).map_err(|e| e.to_string())
}

fn check_outcome(what: &str, got: Result<(Config, BuilderConfig), String>, wanted: &Outcome) {
    match (got, wanted) {
        (Ok((config, _)), Effect(there)) => assert!(there(&config), "{what}: no effect"),
        (Ok((_, builder)), Builds(there)) => assert!(there(&builder), "{what}: {builder:?}"),
        (Ok((config, _)), Note(text)) => {
            assert!(config.notes.iter().any(|n| n.contains(text)), "{what}: {:?}", config.notes);
        }
        (Ok((config, _)), Same) => assert!(config.notes.is_empty(), "{what}: {:?}", config.notes),
        (Ok(_), Refused(_)) => panic!("{what} is taken"),
        (Err(said), Refused(text)) => {
            assert!(said.contains(text), "{what}: {said}");
            let sentence = said.trim_end_matches("\nSee 'engined --help'.");
            assert!(!sentence.contains('\n'), "{what} is refused in more than one line: {said}");
        }
        (Err(said), _) => panic!("{what} is refused: {said}"),
    }
}

#[test]
fn every_flag_works_or_says_what_to_use() {
    for (flag, value, wanted) in WALK {
        check_outcome(
            &format!("--{flag}={value}"),
            try_load(&[format!("--{flag}={value}")], &json!({})),
            wanted,
        );
    }
}

#[test]
fn every_key_of_the_file_does_as_its_flag() {
    let option = |flag: &str| OPTIONS.iter().find(|o| o.flag == flag).unwrap();
    for (flag, value, wanted) in WALK {
        let option = option(flag);
        // Skip the cases whose error message is specific to the flag. The same mistake in the file is worded
        // differently.
        let own_words =
            matches!(wanted, Refused(text) if text.contains("flag:") || text.contains("name=key"));
        if option.key.is_empty() || own_words {
            continue;
        }
        let file = json!({ option.key: in_file(option, value) });
        check_outcome(&file.to_string(), try_load(&[], &file), wanted);
    }
}

fn in_file(option: &Opt, value: &str) -> Value {
    let object = |text: &str| {
        let (key, value) = text.split_once('=').unwrap_or((text, ""));
        json!({ key: value })
    };
    match (option.flag, option.kind) {
        ("default-address-pool", _) => json!([{ "base": "10.10.0.0/16", "size": 24 }]),
        (_, Kind::Bool) => json!(value == "true"),
        (_, Kind::Number) => json!(value.parse::<i64>().unwrap()),
        (_, Kind::Text) => json!(value),
        (_, Kind::List) => json!([value]),
        (_, Kind::Map) => object(value),
        (_, Kind::Nested) => {
            let (name, rest) = value.split_once('=').unwrap();
            json!({ name: object(rest) })
        }
    }
}

#[test]
fn keys_that_are_no_flags() {
    let gc = |gc: Value| json!({ "builder": { "gc": gc } });
    let cases: [(Value, Outcome); 12] = [
        (json!({ "proxies": { "http-proxy": "http://p" } }), Effect(|c| c.proxies.http == "http://p")),
        (json!({ "proxies": { "x": "y" } }), Refused("don't match any configuration option: x")),
        (
            json!({ "host-gateway-ips": ["fd00::1", "10.0.0.9"] }),
            Effect(|c| format!("{:?}", c.host_gateways) == "[fd00::1, 10.0.0.9]"),
        ),
        (
            gc(json!({ "enabled": true, "defaultKeepStorage": "20GB" })),
            Builds(|b| !b.gc_disabled && b.reserved_space == 20 << 30),
        ),
        (
            gc(json!({
                "defaultKeepStorage": "9k", "DefaultReservedSpace": "1k",
                "defaultMaxUsedSpace": "2k", "defaultMinFreeSpace": "3k",
            })),
            Builds(|b| [b.reserved_space, b.max_used_space, b.min_free_space] == [1024, 2048, 3072]),
        ),
        (gc(json!({ "enabled": false, "policy": null })), Builds(|b| b.gc_disabled)),
        (gc(json!({ "policy": [{ "all": true }] })), Refused("builder.gc.policy is not supported: use")),
        (
            gc(json!({ "defaultKeepStorage": "10%" })),
            Refused(r#"invalid builder.gc.defaultKeepStorage "10%""#),
        ),
        (gc(json!(true)), Refused("invalid builder.gc true: write an object")),
        (json!({ "builder": { "entitlements": {} } }), Refused("builder.entitlements is not supported")),
        (json!({ "builder": {}, "runtimes": {}, "containerd": "" }), Same),
        (
            json!({ "default-ulimits": { "nofile": { "Name": "nofile", "Soft": 5, "Hard": 9 } } }),
            Effect(|c| c.ulimits[0].hard == 9),
        ),
    ];
    for (file, wanted) in cases {
        check_outcome(&file.to_string(), try_load(&[], &file), &wanted);
    }
}

#[test]
fn no_flag_is_forgotten() {
    let known: BTreeSet<&str> = OPTIONS.iter().map(|o| o.flag).collect();
    let theirs: BTreeSet<&str> = DOCKERD.split_whitespace().collect();
    let missing: Vec<_> = theirs.difference(&known).collect();
    assert!(missing.is_empty(), "flags of dockerd that are unknown here: {missing:?}");
    // These flags are tested together with `--tls`, or in other tests.
    let elsewhere = ["config-file", "tlscacert", "tlscert", "tlskey", "daemon"];
    let walked: BTreeSet<&str> = WALK.iter().map(|w| w.0).chain(elsewhere).collect();
    let left: Vec<_> = known.difference(&walked).collect();
    assert!(left.is_empty(), "flags without a test: {left:?}");
    for option in OPTIONS.iter().chain(FILE_ONLY) {
        if let Support::Refused(sentence) | Support::Only(_, sentence) = option.support {
            assert!(sentence.len() > 20, "{}: what is to be used instead?", option.flag);
        }
    }
}

//! Example-based tests of the translation from CRI messages.

use engine_host::host::LocalSystem;
use engine_types::RunConfig;
use engine_types::run_config::Empty;
use engine_types::spec::{Namespace, Propagation, Spec};

use super::container::Surroundings;
use super::process::Filter;
use super::*;
use crate::proto::*;

type Security = LinuxContainerSecurityContext;

fn words(text: &str) -> Vec<String> {
    text.split_whitespace().map(str::to_owned).collect()
}

fn modes(network: NamespaceMode, pid: NamespaceMode, ipc: NamespaceMode) -> Option<NamespaceOption> {
    Some(NamespaceOption { network: network.into(), pid: pid.into(), ipc: ipc.into(), ..Default::default() })
}

fn pod(namespace_options: Option<NamespaceOption>, sysctl: Option<&str>) -> PodSandboxConfig {
    let linux = LinuxPodSandboxConfig {
        security_context: Some(LinuxSandboxSecurityContext { namespace_options, ..Default::default() }),
        sysctls: sysctl.map(|name| (name.to_owned(), "1".to_owned())).into_iter().collect(),
        ..Default::default()
    };
    let metadata = Some(PodSandboxMetadata::default());
    PodSandboxConfig { metadata, hostname: "web".into(), linux: Some(linux), ..Default::default() }
}

fn config(security: Security) -> ContainerConfig {
    let linux = Some(LinuxContainerConfig { security_context: Some(security), resources: None });
    ContainerConfig { metadata: Some(ContainerMetadata::default()), linux, ..Default::default() }
}

fn spec_in(sandbox: &PodSandboxConfig, config: &ContainerConfig) -> Result<Spec> {
    let image = RunConfig {
        entrypoint: Some(words("entry")),
        cmd: Some(words("default")),
        env: Some(words("PATH=/bin A=image B=image")),
        working_dir: "/app".into(),
        ..RunConfig::default()
    };
    let around = Surroundings {
        sandbox,
        sandbox_pid: 7,
        target_pid: container::target_id(&security(config)).map(|_| 9),
        files: "/run/pod".as_ref(),
        hostname: "web",
        is_cgroup2: true,
    };
    container::spec(config, &image, &LinuxContainerUser::default(), &around)
}

fn spec(config: &ContainerConfig) -> Result<Spec> {
    spec_in(&pod(None, None), config)
}

#[test]
fn command_replaces_the_entrypoint_and_args_only_the_arguments() {
    for (command, args, expected) in
        [("", "", "entry default"), ("", "a", "entry a"), ("c", "", "c"), ("c", "a", "c a")]
    {
        let config =
            ContainerConfig { command: words(command), args: words(args), ..config(Security::default()) };
        assert_eq!(spec(&config).unwrap().process.args, words(expected));
    }
}

#[test]
fn the_pods_variables_override_those_of_the_image() {
    let envs = vec![KeyValue { key: "A".into(), value: String::new() }];
    let process = spec(&ContainerConfig { envs, ..config(Security::default()) }).unwrap().process;
    assert_eq!((process.env, process.cwd.as_str()), (words("PATH=/bin HOSTNAME=web A= B=image"), "/app"));
}

#[test]
fn all_is_applied_before_single_capabilities() {
    let granted = |add, drop| {
        let wanted =
            Capability { add_capabilities: words(add), drop_capabilities: words(drop), ..Default::default() };
        spec(&config(Security { capabilities: Some(wanted), ..Default::default() }))
            .map(|it| it.process.capabilities)
    };
    assert_eq!(granted("NET_ADMIN", "all").unwrap(), ["CAP_NET_ADMIN"]);
    assert_eq!(granted("ALL", "ALL").unwrap().len(), 0);
    assert_eq!(granted("ALL", "CHOWN").unwrap().len(), 40);
    assert_eq!(granted("NET_RAW", "NET_RAW").unwrap().len(), 13);
    assert_eq!(granted("CHOWN", "FLY").unwrap().len(), 14);
    assert!(granted("FLY", "").unwrap_err().message.contains("\"FLY\" is not a capability"));
}

#[test]
fn a_container_joins_its_pod_except_for_its_processes() {
    use NamespaceMode as Mode;
    let join = |path: &str| Namespace::Join(path.into());
    for (mode, expected) in [
        (Mode::Pod, join("/proc/7/ns/pid")),
        (Mode::Container, Namespace::New),
        (Mode::Node, Namespace::Host),
        (Mode::Target, join("/proc/9/ns/pid")),
    ] {
        let config =
            config(Security { namespace_options: modes(Mode::Pod, mode, Mode::Pod), ..Default::default() });
        let namespaces = spec(&config).unwrap().namespaces;
        assert_eq!((namespaces.pid, namespaces.net), (expected, join("/proc/7/ns/net")));
    }
    let on_host =
        spec_in(&pod(modes(Mode::Node, Mode::Pod, Mode::Node), None), &config(Security::default())).unwrap();
    assert_eq!([on_host.namespaces.net, on_host.namespaces.uts], [Namespace::Host, Namespace::Host]);
    assert_eq!(
        (on_host.standard_mounts.shm_from, on_host.standard_mounts.shm_of),
        (Some("/dev/shm".into()), None)
    );
}

#[test]
fn a_sandbox_sets_no_sysctl_of_the_host() {
    use NamespaceMode::{Node, Pod};
    let allowed = |options, name| sandbox::spec(&pod(options, Some(name)), &LocalSystem).is_ok();
    assert!(allowed(None, "net.ipv4.ip_forward") && allowed(None, "kernel/shm_rmid_forced"));
    assert!(!allowed(modes(Node, Pod, Pod), "net.ipv4.ip_forward"));
    assert!(!allowed(modes(Pod, Pod, Node), "fs.mqueue.msg_max"));
    assert!(!allowed(None, "vm.swappiness"));
}

#[test]
fn what_is_unsupported_is_refused_by_name() {
    let own_users = NamespaceOption { userns_options: Some(UserNamespace::default()), ..Default::default() };
    let profile = SecurityProfile { profile_type: ProfileType::Localhost.into(), localhost_ref: "p".into() };
    for (security, name) in [
        (Security { namespace_options: Some(own_users), ..Default::default() }, "hostUsers"),
        (Security { apparmor: Some(profile), ..Default::default() }, "AppArmor"),
        (Security { privileged: true, ..Default::default() }, "privileged sandbox"),
    ] {
        assert!(spec(&config(security)).unwrap_err().message.contains(name), "{name}");
    }
}

#[test]
fn only_a_profile_confines_and_never_a_privileged_container() {
    let with = |kind: ProfileType, path: &str| Security {
        seccomp: Some(SecurityProfile { profile_type: kind.into(), localhost_ref: path.into() }),
        ..Default::default()
    };
    assert_eq!(process::filter(&Security::default()), Ok(Filter::Unconfined));
    assert_eq!(process::filter(&with(ProfileType::RuntimeDefault, "")), Ok(Filter::Default));
    assert_eq!(process::filter(&with(ProfileType::Localhost, "/p")), Ok(Filter::File("/p")));
    assert!(process::filter(&with(ProfileType::Localhost, "p")).is_err());
    let privileged = Security { privileged: true, ..with(ProfileType::Localhost, "/p") };
    assert_eq!(process::filter(&privileged), Ok(Filter::Unconfined));
}

#[test]
fn users_and_groups_come_from_the_pod_or_else_the_image() {
    let accounts = user::Accounts { passwd: "app:x:10:20::/:\n".into(), group: "staff:x:50:app\n".into() };
    let resolve = |security: &Security, of_image| {
        user::resolve(security, of_image, &accounts).map(|it| (it.uid, it.gid, it.supplemental_groups)).ok()
    };
    let number = |value| Some(Int64Value { value });
    let plain = Security::default();
    assert_eq!(resolve(&plain, ""), Some((0, 0, vec![0])));
    assert_eq!(resolve(&plain, "app"), Some((10, 20, vec![20, 50])));
    assert_eq!(resolve(&plain, "11:staff"), Some((11, 50, vec![50])));
    assert_eq!(resolve(&plain, "stranger"), None);
    assert_eq!(
        resolve(&Security { run_as_user: number(0), ..plain.clone() }, "app:staff"),
        Some((0, 0, vec![0]))
    );
    assert_eq!(resolve(&Security { run_as_user: number(-1), ..plain.clone() }, ""), None);
    assert_eq!(resolve(&Security { run_as_group: number(1), ..plain.clone() }, "app"), None);
    let mut own = Security {
        run_as_user: number(10),
        run_as_group: number(30),
        supplemental_groups: vec![40],
        ..plain
    };
    assert_eq!(resolve(&own, ""), Some((10, 30, vec![30, 40, 50])));
    own.set_supplemental_groups_policy(SupplementalGroupsPolicy::Strict);
    assert_eq!(resolve(&own, ""), Some((10, 30, vec![30, 40])));
}

#[test]
fn mounts_replace_the_pods_files_and_come_after_their_parents() {
    let bind =
        |target: &str| Mount { host_path: "/h".into(), container_path: target.into(), ..Default::default() };
    let shared = Mount { propagation: MountPropagation::PropagationBidirectional.into(), ..bind("/data/") };
    let own = [bind("/data/a/b"), bind("/etc/hosts"), shared.clone()].map(|it| mounts::mount(&it).unwrap());
    let volumes = ["/data/db", "/database"].map(|path| (path.to_owned(), Empty {}));
    let image = RunConfig { volumes: Some(volumes.into()), ..RunConfig::default() };
    assert_eq!(mounts::uncovered_volumes(&image, &own), ["/database"]);

    let mut spec = spec(&config(Security::default())).unwrap();
    mounts::add(&mut spec, own.into());
    let targets: Vec<_> = spec.mounts.iter().map(|mount| mount.target.as_str()).collect();
    assert_eq!(targets, ["/data", "/etc/resolv.conf", "/etc/hostname", "/etc/hosts", "/data/a/b"]);
    assert_eq!(spec.root_propagation, Propagation::Shared);

    assert!(mounts::mount(&Mount { recursive_read_only: true, ..bind("/a") }).is_err());
    assert!(mounts::mount(&Mount { recursive_read_only: true, readonly: true, ..shared }).is_err());
}

#[test]
fn an_update_keeps_what_it_does_not_name() {
    let memory = |bytes| LinuxContainerResources { memory_limit_in_bytes: bytes, ..Default::default() };
    let before = LinuxContainerResources { cpu_quota: 5000, memory_swap_limit_in_bytes: 100, ..memory(100) };
    let after = resources::limits(&resources::updated(before, memory(200)));
    assert_eq!((after.cpu_quota, after.memory, after.memory_swap), (Some(5000), Some(200), Some(200)));
}

#[test]
fn signals_have_positions() {
    for (position, name) in [(1, "ABRT"), (8, "HUP"), (18, "QUIT"), (23, "TERM"), (34, "XFSZ"), (65, "RTMAX")]
    {
        let number = process::stop_signal(0, name).unwrap();
        assert_eq!(
            (process::stop_signal(position, ""), process::signal_position(number)),
            (Ok(number), position)
        );
    }
}

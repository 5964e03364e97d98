//! Tests the behaviour that critest needs but kubelet does not. Unlike kubelet, critest configures nothing, leaves most
//! fields empty, and never closes its connections.

use std::fs;
use std::io::{Read, Write};
use std::os::unix::net::UnixStream;

use engine_cri::proto::*;

use super::node::{Node, PATIENCE, bind, image, security};
use super::pods::{WEB_SERVER, address, fetch, publish};

/// Configures a container without its own PID namespace, as critest does.
fn bare(config: &mut ContainerConfig) {
    config.linux = None;
}

/// Runs a script in a container, and returns its exit code and combined output.
fn exec(node: &Node, id: &str, script: &str) -> (i32, String) {
    let cmd = ["/bin/sh", "-c", script].map(str::to_owned).into();
    let answer: ExecSyncResponse =
        node.must("ExecSync", &ExecSyncRequest { container_id: id.into(), cmd, timeout: 30 });
    (answer.exit_code, String::from_utf8([answer.stdout, answer.stderr].concat()).unwrap())
}

#[test]
fn an_engine_without_a_kubelet_runs_pods_for_a_client_with_many_connections() {
    let Some(node) = Node::start_without_range(&[]) else { return };
    let connect = |_| {
        let mut socket = UnixStream::connect(node.engine.in_exec_root(engine_cri::SOCKET)).unwrap();
        socket.set_read_timeout(Some(PATIENCE / 3)).unwrap();
        socket.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0").unwrap();
        socket.read_exact(&mut [0; 9]).expect("the engine's settings");
        socket
    };
    let _idle: Vec<UnixStream> = (0..300).map(connect).collect();
    let verbose = StateValue { state: 1 };
    let conditions = node.must::<StatusResponse>("Status", &verbose).status.unwrap().conditions;
    assert!(conditions.iter().all(|condition| condition.status), "{conditions:?}");

    let pod = node.pod(|config| {
        (config.hostname, config.log_directory) = Default::default();
        config.linux.get_or_insert_default().sysctls.insert("fs.mqueue.msg_max".into(), "100".into());
        publish(config);
    });
    let directory = node.path("directory");
    let link = node.path("link");
    fs::create_dir_all(directory.join("flag")).unwrap();
    std::os::unix::fs::symlink(directory, &link).unwrap();
    let top = node.launch(&pod, "top", |config| {
        bare(config);
        config.mounts = vec![Mount { selinux_relabel: true, ..bind(&link, "/tmp/new/link") }];
    });
    assert_eq!(
        exec(&node, &top, "ls /tmp/new/link; cat /proc/sys/fs/mqueue/msg_max"),
        (0, "flag\n100\n".into())
    );
    assert_eq!(exec(&node, &top, "grep ' / ' /proc/mounts | grep -c nosuid"), (1, "0\n".into()));

    node.launch(&pod, WEB_SERVER, bare);
    let ip = address(&node, &pod);
    assert!(ip.starts_with("10.88."), "{ip}");
    test_kit::eventually("the pod answers", PATIENCE, || fetch(&node, &ip) == "hello");
    assert_eq!(fetch(&node, "127.0.0.1:8080"), "hello");
    node.stop(&top, 30);
    assert_ne!(node.status(&top).exit_code, 137, "it ends at its stop signal");
}

#[test]
fn commands_in_a_container_are_confined_as_its_program_is() {
    let Some(node) = Node::start_without_range(&[]) else { return };
    let pod = node.pod(|_| {});
    let with = |context: LinuxContainerSecurityContext, script: &str| {
        exec(&node, &node.launch(&pod, "exec /bin/sleep 300", |config| *security(config) = context), script)
    };
    let plain = LinuxContainerSecurityContext::default;
    let capable = |added: &str, dropped: &str| {
        let list = |names: &str| names.split_whitespace().map(str::to_owned).collect();
        let wanted = Capability {
            add_capabilities: list(added),
            drop_capabilities: list(dropped),
            ..Default::default()
        };
        LinuxContainerSecurityContext { capabilities: Some(wanted), ..plain() }
    };
    assert_ne!(with(plain(), "brctl addbr own").0, 0);
    assert_eq!(with(capable("NET_ADMIN", ""), "brctl addbr own"), (0, String::new()));
    assert_eq!(with(capable("ALL", ""), "hostname other; hostname"), (0, "other\n".into()));
    let bounds = "awk '/^CapBnd/ {print $2}' /proc/self/status";
    assert_eq!(with(capable("", "NET_RAW"), bounds).1, "00000000a80405fb\n");

    let path = node.path("profile.json");
    let rule = r#"{"names": ["sethostname"], "action": "SCMP_ACT_ERRNO"}"#;
    fs::write(&path, format!(r#"{{"defaultAction": "SCMP_ACT_ALLOW", "syscalls": [{rule}]}}"#)).unwrap();
    let profile = SecurityProfile {
        profile_type: ProfileType::Localhost.into(),
        localhost_ref: path.display().to_string(),
    };
    let filtered = LinuxContainerSecurityContext { seccomp: Some(profile), ..capable("SYS_ADMIN", "") };
    assert!(with(filtered, "hostname other").1.contains("Operation not permitted"));

    node.engine.must(
        "printf 'FROM busybox\\nRUN echo staff:x:50000:nobody >>/etc/group && rm /bin/ls && cp /bin/busybox /bin/ls\\n' \
         | docker build -t groups -",
    );
    for (policy, expected) in [(0, "65534 1234 50000"), (1, "65534 1234")] {
        let id = node.launch(&pod, "echo; id -G >/dev/stdout; exec sleep 300", |config| {
            config.image = image("groups");
            let context = security(config);
            context.run_as_user = Some(Int64Value { value: 65534 });
            context.supplemental_groups = vec![1234];
            context.supplemental_groups_policy = policy;
            context.masked_paths = vec!["/bin/ls".into()];
        });
        node.wait_for_log(&id, "65534");
        assert_eq!(node.log(&id), format!("\n{expected}"));
        assert_eq!(exec(&node, &id, "id -G"), (0, format!("{expected}\n")));
        assert!(exec(&node, &id, "/bin/ls").1.contains("Permission denied"));
    }
}

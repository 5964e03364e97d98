//! Tests the pod life cycle alongside Docker containers, across an engine crash and across a reboot.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt;

use engine_cri::proto::*;
use engine_grpc::Code;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use test_kit::eventually;

use super::node::{Node, PATIENCE, SERVER, bind, pod_security, security, text};

pub(super) const WEB_SERVER: &str = "echo hello >/tmp/index.html; httpd -p 80 -h /tmp; echo up; sleep 300";

pub(super) fn address(node: &Node, pod: &str) -> String {
    node.pod_status(pod).network.expect("a network").ip
}

pub(super) fn fetch(node: &Node, address: &str) -> String {
    let mut client = node.engine.inside("busybox");
    let output = client
        .args(["wget", "-Y", "off", "-qO-", &format!("http://{address}/")])
        .output()
        .expect("wget runs");
    String::from_utf8_lossy(&output.stdout).trim().to_owned()
}

pub(super) fn publish(config: &mut PodSandboxConfig) {
    config.port_mappings = vec![PortMapping { container_port: 80, host_port: 8080, ..Default::default() }];
}

/// Asserts that no pod has left anything in the data root, the exec root or the cgroups.
pub(super) fn assert_clean(node: &Node) {
    let engine = &node.engine;
    let data = node.engine.data_root();
    let directories = [
        data.join("pods/records"),
        data.join("pods/network/attachments"),
        data.join("image/rw"),
        engine.in_exec_root("pod-netns"),
        engine.in_exec_root("pods"),
        engine.in_exec_root("shim"),
    ];
    let cgroups =
        ["", "pids/"].map(|hierarchy| format!("/sys/fs/cgroup/{hierarchy}{}", engine.cgroup()).into());
    for directory in directories.iter().chain(&cgroups) {
        let left = fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.file_name());
        assert_eq!(left.filter(|name| name.len() == 64).count(), 0, "{}", directory.display());
    }
}

#[test]
fn a_pod_lives_as_kubelet_expects() {
    let Some(node) = Node::start(&[]) else { return };
    let socket = fs::metadata(node.engine.in_exec_root(engine_cri::SOCKET)).unwrap();
    assert_eq!(socket.permissions().mode() & 0o777, 0o600);
    assert_eq!(node.must::<VersionResponse>("Version", &text("0.1.0")).runtime_api_version, "v1");
    let conditions = node.must::<StatusResponse>("Status", &()).status.unwrap().conditions;
    assert_eq!(conditions.iter().filter(|condition| condition.status).count(), 2, "{conditions:?}");
    assert!(node.call::<()>("CheckpointContainer", &()).unwrap_err().is(Code::Unimplemented));

    let labels = BTreeMap::from([("app".to_owned(), "web".to_owned())]);
    let request = node.pod_request(|config| {
        let [servers, searches, options] =
            ["10.96.0.10", "svc.local", "ndots:5"].map(|word| vec![word.to_owned()]);
        config.dns_config = Some(DnsConfig { servers, searches, options });
        config.labels.clone_from(&labels);
        config.linux.get_or_insert_default().sysctls.insert("kernel.shm_rmid_forced".into(), "1".into());
        publish(config);
    });
    let pod = node.must::<Text>("RunPodSandbox", &request).text;
    assert_eq!(node.must::<ListPodSandboxResponse>("StreamPodSandboxes", &()).items[0].id, pod);
    assert!(node.call::<Text>("RunPodSandbox", &request).unwrap_err().is(Code::AlreadyExists));
    let other = node.pod(|_| {});
    assert_eq!(node.pods(PodSandboxFilter { label_selector: labels, ..Default::default() }), [pod.as_str()]);
    let script =
        "hostname; cat /etc/resolv.conf /proc/sys/kernel/shm_rmid_forced; echo shared >/dev/shm/note";
    assert_eq!(
        node.run(&pod, script, |_| {}),
        "web\nsearch svc.local\nnameserver 10.96.0.10\noptions ndots:5\n1"
    );
    assert_eq!(node.run(&pod, "cat /dev/shm/note", |_| {}), "shared");
    assert_eq!(node.run(&other, "ls /dev/shm", |_| {}), "");

    let server = node.launch(&pod, WEB_SERVER, |_| {});
    node.wait_for_log(&server, "up");
    let ip = address(&node, &pod);
    assert!(ip.starts_with("10.244.3."), "{ip}");
    assert_eq!([fetch(&node, &ip), fetch(&node, "127.0.0.1:8080")], ["hello", "hello"]);
    assert_eq!(node.run(&other, &format!("wget -qO- {ip}"), |_| {}), "hello");

    for _ in 0..2 {
        node.must::<()>("StopPodSandbox", &text(&pod));
    }
    assert_eq!(node.status(&server).exit_code, 137);
    let ready = PodSandboxFilter { state: Some(StateValue::default()), ..Default::default() };
    assert_eq!(node.pods(ready), [other.as_str()]);
    assert!(node.create(&pod, "true", |_| {}).unwrap_err().is(Code::FailedPrecondition));
    // The port is free again. A sandbox that fails late in its setup also leaves nothing behind.
    let successor = node.pod(publish);
    let broken = node
        .pod_request(|it| drop(it.linux.get_or_insert_default().sysctls.insert("net.no".into(), "1".into())));
    assert!(node.call::<Text>("RunPodSandbox", &broken).unwrap_err().message.contains("sys/net/no"));
    for id in [&pod, &pod, &other, &successor] {
        node.must::<()>("RemovePodSandbox", &text(id));
    }
    for method in ["StopPodSandbox", "StopContainer", "RemoveContainer"] {
        node.must::<()>(method, &text(&server));
    }
    assert!(node.call::<()>("ContainerStatus", &text(&server)).unwrap_err().is(Code::NotFound));
    assert_clean(&node);
}

#[test]
fn containers_share_the_namespaces_that_they_ask_for() {
    let Some(node) = Node::start(&[]) else { return };
    let pids = |mode: NamespaceMode, target: &str| {
        let options = NamespaceOption { pid: mode.into(), target_id: target.into(), ..Default::default() };
        move |config: &mut ContainerConfig| security(config).namespace_options = Some(options)
    };
    let pod = node.pod(|_| {});
    assert_eq!(node.run(&pod, "echo $$", |_| {}), "1");
    let target = node.launch(&pod, "exec sleep 300", |_| {});
    let script = "until grep -x sleep /proc/1/comm; do sleep 0.1; done";
    assert_eq!(node.run(&pod, script, pids(NamespaceMode::Target, &target)), "sleep");
    // Processes that a container leaves in the pod's PID namespace end with the container.
    assert_eq!(node.run(&pod, "sleep 301 & cat /proc/1/comm", pids(NamespaceMode::Pod, "")), "pause");
    eventually("the orphan is gone", PATIENCE, || {
        node.run(&pod, "pidof sleep", pids(NamespaceMode::Pod, "")).is_empty()
    });

    let on_node = NamespaceMode::Node.into();
    let options = NamespaceOption { network: on_node, pid: on_node, ipc: on_node, ..Default::default() };
    let pod = node.pod(|config| pod_security(config).namespace_options = Some(options));
    let names = ["net", "pid", "ipc", "uts"];
    let of_engine =
        names.map(|name| fs::read_link(format!("/proc/{}/ns/{name}", node.engine.pid())).unwrap());
    let script = format!("for name in {}; do readlink /proc/self/ns/$name; done", names.join(" "));
    let seen = node.run(&pod, &script, pids(NamespaceMode::Node, ""));
    assert_eq!(seen, of_engine.map(|link| link.display().to_string()).join("\n"));
    assert_eq!(address(&node, &pod), "");
}

#[test]
fn pods_outlive_the_engine_and_dockers_cleaning_but_not_a_reboot() {
    let Some(mut node) = Node::start(&[]) else { return };
    let pod = node.pod(publish);
    let web = node.launch(&pod, WEB_SERVER, |_| {});
    let server = node.launch(&pod, SERVER, |_| {});
    let secret = |config: &mut ContainerConfig| {
        config.envs = vec![KeyValue { key: "KEY".into(), value: "s3cret".into() }]
    };
    let waiting = node.create(&pod, "echo $KEY", secret).unwrap();
    let flags = node.path("flags");
    let script = "until [ -e /flags/go ]; do sleep 0.05; done; exit 3";
    let job = node.launch(&pod, script, |config| config.mounts = vec![bind(&flags, "/flags")]);
    node.wait_for_log(&web, "up");
    node.wait_for_log(&server, "up");
    let before = (node.pod_status(&pod), node.status(&server));
    assert!(
        !node
            .engine
            .shell(&format!("grep -r s3cret {}/pods", node.engine.data_root().display()))
            .status
            .success()
    );

    node.engine.kill();
    fs::write(flags.join("go"), "").unwrap();
    eventually("the job ends", PATIENCE, || {
        node.engine.in_exec_root(&format!("shim/{job}/exit.json")).exists()
    });
    node.engine.start_again().unwrap();
    assert_eq!(node.exit(&job), (3, "Error".into()));
    assert_eq!(node.engine.must("docker system prune -af >/dev/null; docker ps -aq"), "");
    assert!(node.engine.must("! docker rmi busybox 2>&1").contains("is using its referenced image"));
    // The signal goes to the engine alone, as a service manager sends it.
    kill(Pid::from_raw(node.engine.pid() as i32), Signal::SIGTERM).unwrap();
    eventually("the engine ends", PATIENCE, || !node.path("pid").exists());
    node.engine.kill();
    node.engine.start_again().unwrap();
    assert_eq!((node.pod_status(&pod), node.status(&server)), before);
    assert_eq!(fetch(&node, "127.0.0.1:8080"), "hello");
    assert_ne!(address(&node, &node.pod(|_| {})), address(&node, &pod));
    node.must::<()>("StartContainer", &text(&waiting));
    node.wait_for_log(&waiting, "s3cret");
    node.stop(&server, 30);
    assert_eq!(node.status(&server).exit_code, 7);

    // A reboot: the exec root is empty, and no process is left.
    let pods = node.pods(PodSandboxFilter::default());
    let pids = pods.iter().chain([&web]).map(|id| {
        let noted = fs::read(node.engine.in_exec_root(&format!("shim/{id}/started.json"))).unwrap();
        serde_json::from_slice::<engine_runtime::Started>(&noted).unwrap().pid
    });
    let pids: Vec<i32> = pids.collect();
    node.engine.kill();
    node.engine.mounted(&format!("umount -l {0} && mount -t tmpfs exec {0}", node.path("exec").display()));
    for pid in pids {
        kill(Pid::from_raw(pid), Signal::SIGKILL).unwrap();
    }
    node.engine.start_again().unwrap();
    assert_eq!(node.pod_status(&pod).state(), PodSandboxState::SandboxNotready);
    assert_eq!([node.exit(&web), node.exit(&job)], [(255, "Unknown".into()), (3, "Error".into())]);
    node.must::<()>("StopPodSandbox", &text(&pod));
    for id in pods.into_iter().chain([node.pod(publish)]) {
        node.must::<()>("RemovePodSandbox", &Text { text: id });
    }
    assert_clean(&node);
}

#[test]
fn pods_end_in_order_when_the_machine_goes_down_and_do_not_count_as_completed() {
    let Some(mut node) = Node::start(&[]) else { return };
    let pod = node.pod(|_| {});
    let annotated = |config: &mut ContainerConfig| {
        let hook = r#"{"exec":{"command":["sh","-c","echo hook >/note"]}}"#;
        config.annotations.insert("io.kubernetes.container.preStopHandler".into(), hook.into());
        config.annotations.insert("io.kubernetes.pod.terminationGracePeriod".into(), "300".into());
    };
    let script = "trap 'sleep 1; cat /note; exit 0' TERM; echo up; while :; do sleep 300 & wait; done";
    let database = node.launch(&pod, script, annotated);
    let deaf = node.launch(&pod, "echo up; exec sleep 300", annotated);
    node.wait_for_log(&database, "up");
    node.wait_for_log(&deaf, "up");
    let log = node.status(&database).log_path;

    node.engine.mounted(
        "mount -t tmpfs programs /usr/sbin && printf '#!/bin/sh\necho stopping' >/usr/sbin/systemctl \
         && chmod +x /usr/sbin/systemctl",
    );
    kill(Pid::from_raw(node.engine.pid() as i32), Signal::SIGTERM).unwrap();
    eventually("the engine ends", PATIENCE, || !node.path("pid").exists());
    assert!(fs::read_to_string(log).unwrap().ends_with(" hook\n"));

    node.engine.kill();
    let exec_root = node.path("exec");
    node.engine.mounted(&format!("umount /usr/sbin && rm -r {}/shim/{database}", exec_root.display()));
    node.engine.start_again().unwrap();
    assert_eq!(node.exit(&database), (255, "Unknown".into()));
}

#[test]
fn a_host_path_that_cannot_be_created_is_explained() {
    let Some(node) = Node::start(&[]) else { return };
    let directory = node.path("");
    node.engine.mounted(&format!(
        "cd {} && mkdir fixed && mount -t tmpfs -o ro fixed fixed && ln -s unplugged link",
        directory.display()
    ));
    let pod = node.pod(|_| {});
    for (source, reason) in [("fixed/db", "below /var"), ("link/a/db", "link leads to unplugged")] {
        let mounts = vec![bind(&node.path(source), "/db")];
        let message = node.create(&pod, "true", |config| config.mounts = mounts).unwrap_err().message;
        assert!(message.contains(source) && message.contains(reason), "{message}");
    }
}

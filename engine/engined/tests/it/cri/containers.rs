//! Tests the exit, identity, confinement, limits and mounts of a pod's container.

use std::fs;

use engine_cri::proto::*;

use super::node::{Node, SERVER, bind, image, pod_security, security, text};

fn memory(bytes: i64) -> Option<LinuxContainerResources> {
    Some(LinuxContainerResources { memory_limit_in_bytes: bytes, ..Default::default() })
}

#[test]
fn every_ending_has_its_code_and_reason() {
    let Some(node) = Node::start(&[]) else { return };
    let pod = node.pod(|_| {});
    let done = node.launch(&pod, "true", |config| drop(config.annotations.insert("hash".into(), "1".into())));
    assert_eq!(node.exit(&done), (0, "Completed".into()));
    let status = node.status(&done);
    assert!(
        0 < status.created_at
            && status.created_at < status.started_at
            && status.started_at < status.finished_at
    );
    assert_eq!(status.annotations["hash"], "1");
    assert_eq!(status.image.unwrap().image, "docker.io/library/busybox:latest");
    assert!(node.call::<()>("StartContainer", &text(&done)).is_err());

    let broken = node.create(&pod, "", |config| config.command = vec!["nosuch".into()]).unwrap();
    assert!(node.call::<()>("StartContainer", &text(&broken)).unwrap_err().message.contains("nosuch"));
    assert_eq!(node.exit(&broken), (128, "StartError".into()));

    let limit =
        |config: &mut ContainerConfig| config.linux.get_or_insert_default().resources = memory(15 << 20);
    let greedy = node.launch(&pod, "dd if=/dev/zero of=/dev/null bs=20M", limit);
    assert_eq!(node.exit(&greedy), (137, "OOMKilled".into()));

    let deaf = node.launch(&pod, "sleep 300", |_| {});
    node.stop(&deaf, 1);
    assert_eq!(node.status(&deaf).exit_code, 137);

    let server = node.launch(&pod, SERVER, limit);
    node.wait_for_log(&server, "up");
    let state = Some(StateValue { state: ContainerState::ContainerRunning.into() });
    let filter = Some(ContainerFilter { state, pod_sandbox_id: pod.clone(), ..Default::default() });
    let running: ListContainersResponse = node.must("ListContainers", &ListContainersRequest { filter });
    assert_eq!(Vec::from_iter(running.containers.iter().map(|container| &container.id)), [&server]);
    let filter = Some(ContainerFilter { state, ..Default::default() });
    assert_eq!(
        node.must::<ListContainersResponse>("StreamContainers", &ListContainersRequest { filter }),
        running
    );

    let resize = UpdateContainerResourcesRequest { container_id: server.clone(), linux: memory(32 << 20) };
    node.must::<()>("UpdateContainerResources", &resize);
    assert_eq!(node.status(&server).resources.unwrap().linux, resize.linux);
    let group = format!("{}/{server}", node.engine.cgroup());
    let v1 = fs::read_to_string(format!("/sys/fs/cgroup/memory/{group}/memory.limit_in_bytes"));
    assert_eq!(
        v1.or_else(|_| fs::read_to_string(format!("/sys/fs/cgroup/{group}/memory.max"))).unwrap(),
        "33554432\n"
    );

    fs::rename(node.status(&server).log_path, node.path("rotated")).unwrap();
    node.must::<()>("ReopenContainerLog", &text(&server));
    assert_eq!(node.log(&server), "");
    node.stop(&server, 30);
    assert_eq!(node.status(&server).exit_code, 7);
}

#[test]
fn the_security_context_is_applied() {
    let Some(node) = Node::start(&[]) else { return };
    let pod = node.pod(|config| pod_security(config).privileged = true);
    let run = |script: &str, context: LinuxContainerSecurityContext| {
        node.run(&pod, script, |it| *security(it) = context)
    };
    let plain = LinuxContainerSecurityContext::default;
    let number = |value| Some(Int64Value { value });

    let numbered = LinuxContainerSecurityContext {
        run_as_user: number(1001),
        run_as_group: number(1002),
        supplemental_groups: vec![5678],
        ..plain()
    };
    assert_eq!(run("id -u; id -G", numbered), "1001\n1002 5678");
    let named =
        node.create(&pod, "true", |config| security(config).run_as_username = "nobody".into()).unwrap();
    let expected = LinuxContainerUser { uid: 65534, gid: 65534, supplemental_groups: vec![65534] };
    assert_eq!(node.status(&named).user.unwrap().linux, Some(expected));
    assert!(node.create(&pod, "true", |config| security(config).run_as_group = number(1)).is_err());

    let fields = "echo $(awk '/^(CapBnd|NoNewPrivs|Seccomp):/ {print $2}' /proc/self/status)";
    assert_eq!(run(fields, plain()), "00000000a80425fb 0 0");
    let restricted = LinuxContainerSecurityContext {
        capabilities: Some(Capability { drop_capabilities: vec!["ALL".into()], ..Default::default() }),
        no_new_privs: true,
        seccomp: Some(SecurityProfile::default()),
        ..plain()
    };
    assert_eq!(run(fields, restricted), "0000000000000000 1 2");

    let path = node.path("profile.json");
    let profile = SecurityProfile {
        profile_type: ProfileType::Localhost.into(),
        localhost_ref: path.display().to_string(),
    };
    let own = LinuxContainerSecurityContext { seccomp: Some(profile), ..plain() };
    let refusal = node.create(&pod, "true", |config| *security(config) = own.clone()).unwrap_err();
    assert!(refusal.message.contains("profile.json"), "{refusal:?}");
    let rule = r#"{"names": ["chmod", "fchmodat"], "action": "SCMP_ACT_ERRNO"}"#;
    fs::write(&path, format!(r#"{{"defaultAction": "SCMP_ACT_ALLOW", "syscalls": [{rule}]}}"#)).unwrap();
    assert_eq!(run("chmod 700 /tmp", own.clone()), "chmod: /tmp: Operation not permitted");
    let privileged = LinuxContainerSecurityContext { privileged: true, ..own };
    assert_eq!(run("chmod 700 /tmp && mount -t tmpfs own /tmp && echo done", privileged), "done");

    let paths = LinuxContainerSecurityContext {
        masked_paths: vec!["/etc/group".into()],
        readonly_paths: vec!["/tmp".into()],
        ..plain()
    };
    assert_eq!(run("cat /etc/group; touch /root/a /tmp/a", paths), "touch: /tmp/a: Read-only file system");
    let readonly = LinuxContainerSecurityContext { readonly_rootfs: true, ..plain() };
    assert_eq!(run("touch /root/a", readonly), "touch: /root/a: Read-only file system");
}

#[test]
fn mounts_are_as_writable_and_as_shared_as_requested() {
    let Some(node) = Node::start(&[]) else { return };
    let pod = node.pod(|config| pod_security(config).privileged = true);
    let message = node.path("message");
    fs::write(&message, "").unwrap();
    node.run(&pod, "echo bye >/dev/termination-log", |it| {
        it.mounts = vec![bind(&message, "/dev/termination-log")]
    });
    assert_eq!(fs::read_to_string(&message).unwrap(), "bye\n");

    let volume = node.path("volume");
    let on_host = |line: &str| node.engine.mounted(&format!("V={}; {line}", volume.display()));
    on_host(
        "mkdir $V && mount -t tmpfs v $V && mount --make-shared $V && mkdir $V/sub && mount -t tmpfs s $V/sub",
    );
    for (recursive_read_only, expected) in [(false, "1"), (true, "2")] {
        let mount = Mount { readonly: true, recursive_read_only, ..bind(&volume, "/v") };
        assert_eq!(
            node.run(&pod, "touch /v/a /v/sub/a 2>&1 | grep -c Read-only", |it| it.mounts = vec![mount]),
            expected
        );
    }
    for (propagation, enters, leaves) in [(0, "no", "!"), (1, "yes", "!"), (2, "yes", "")] {
        let inward = format!("in{propagation}");
        let outward = format!("out{propagation}");
        on_host(&format!("mkdir $V/{inward} $V/{outward}"));
        let script = format!(
            "until [ -e /v/{inward}.go ]; do sleep 0.02; done; mount -t tmpfs o /v/{outward}; touch /v/{outward}/flag; \
             [ -e /v/{inward}/flag ] && echo yes || echo no"
        );
        let id = node.launch(&pod, &script, |config| {
            config.mounts = vec![Mount { propagation, ..bind(&volume, "/v") }];
            security(config).privileged = true;
        });
        on_host(&format!("mount -t tmpfs i $V/{inward} && touch $V/{inward}/flag $V/{inward}.go"));
        node.exit(&id);
        assert_eq!(node.log(&id), enters, "propagation {propagation}");
        on_host(&format!("[ {leaves} -e $V/{outward}/flag ]"));
    }

    let of_image = |path: &str| {
        let container_path = "/other".to_owned();
        let image_sub_path = path.to_owned();
        vec![Mount {
            image: image("busybox"),
            readonly: true,
            container_path,
            image_sub_path,
            ..Default::default()
        }]
    };
    assert_eq!(node.run(&pod, "head -c 4 /other/passwd", |config| config.mounts = of_image("etc")), "root");
    assert!(node.create(&pod, "true", |config| config.mounts = of_image("nosuch")).is_err());

    node.engine.must("printf 'FROM busybox\\nRUN mkdir /data && echo seed >/data/a\\nVOLUME /data\\n' | docker build -t db -");
    let output = node.run(&pod, "echo more >>/data/a; cat /data/a", |config| {
        config.image = image("db");
        security(config).readonly_rootfs = true;
    });
    assert_eq!(output, "seed\nmore");

    node.engine.must(
        "printf 'FROM busybox\\nRUN mkdir -p /pg/data && chown 70 /pg/data\\nVOLUME /pg/data\\n' | docker build -t pg -",
    );
    for expected in ["70\nrow", "70\nrow\nrow"] {
        let output = node.run(&pod, "cd /pg/data && stat -c %u . && echo row >>a && cat a", |config| {
            config.image = image("pg");
            config.mounts = vec![bind(&node.path("claim"), "/pg")];
        });
        assert_eq!(output, expected, "a VOLUME below a mount is a directory of that mount");
    }
}

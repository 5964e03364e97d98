//! Tests behaviour that a transcript of dockerd 20.10 cannot cover: newer features, and the engine's own files.

use test_kit::{contains, equal};

use crate::engine::Engine;
use crate::killed::{eventually, set_up};

/// Runs a shell command in the engine's directory, with the newest API version.
fn run(engine: &Engine, line: &str) -> String {
    engine.must(&format!("set -e; cd {}; unset DOCKER_API_VERSION; {line}", engine.dir.path().display()))
}

fn build(engine: &Engine, tag: &str, instructions: &str) {
    run(
        engine,
        &format!(
            "mkdir -p context; cd context; echo data >file; printf 'FROM busybox\n{instructions}' >Dockerfile; docker build -q -t {tag} ."
        ),
    );
}

#[test]
fn recent_dockerfile_flags_take_effect() {
    let Some(engine) = set_up(&["busybox"]) else { return };
    let instructions = "COPY --link --chown=7 file /app/copied
        ADD --link=true file /app/added
        RUN mv /app /srv
        HEALTHCHECK --interval=1h --start-period=1h --start-interval=50ms CMD ulimit -n";
    build(&engine, "app", instructions);
    run(&engine, "docker run -d --name app --ulimit nofile=777 app sleep 999");
    assert_eq!(run(&engine, "docker exec app stat -c '%u %s' /srv/copied /srv/added"), "7 5\n0 5");
    let inspect = |field: &str| run(&engine, &format!("docker inspect -f '{{{{{field}}}}}' app"));
    assert_eq!(inspect(".Config.Healthcheck.StartInterval"), "50ms");
    eventually("a probe passes", || equal!(inspect(".State.Health.Status"), "healthy"));
    assert_eq!(inspect("(index .State.Health.Log 0).Output"), "777", "probes have the container's limits");
}

#[test]
fn an_image_is_mounted_read_only_and_stays_while_it_is_used() {
    let Some(engine) = set_up(&["busybox"]) else { return };
    build(&engine, "tools", "COPY file /opt/\nRUN rm /bin/vi");
    let mounts =
        "--mount type=image,src=tools,dst=/all --mount type=image,src=busybox,dst=/part,image-subpath=etc";
    let script = "cat /all/opt/file; ls /part; ls /all/bin/vi || touch /all/x || echo read-only";
    run(&engine, &format!("docker create --name user {mounts} busybox sh -c '{script}'"));
    for _ in 0..2 {
        assert_eq!(run(&engine, "docker start -a user"), "data\ngroup\npasswd\nread-only");
    }
    let options =
        run(&engine, "docker inspect -f '{{(index .HostConfig.Mounts 1).ImageOptions.Subpath}}' user");
    assert_eq!(options, "etc");
    assert!(run(&engine, "! docker rmi tools 2>&1").contains("is using its referenced image"));
    assert!(
        run(&engine, "! docker create --mount type=image,src=nosuch,dst=/i busybox 2>&1")
            .contains("No such image: nosuch")
    );
    run(&engine, "docker rm user; docker rmi tools");
    assert!(!std::fs::read_to_string(engine.mount_table()).unwrap().contains("image-mounts"));
}

#[test]
fn cgroups_are_writable_on_request() {
    let Some(engine) = set_up(&["busybox"]) else { return };
    let script = "cd /sys/fs/cgroup; cd pids; mkdir child && rmdir child && echo writable || echo read-only";
    for (flag, expected) in [
        ("", "read-only"),
        ("--security-opt writable-cgroups=true", "writable"),
        ("--security-opt writable-cgroups=false", "read-only"),
    ] {
        assert_eq!(
            run(&engine, &format!("docker run --rm {flag} busybox sh -c '{script}'")),
            expected,
            "{flag}"
        );
    }
}

#[test]
fn monitoring_programs_find_layers_and_their_sizes() {
    let Some(engine) = set_up(&["busybox"]) else { return };
    build(&engine, "app", "COPY file /");
    let sizes = run(
        &engine,
        "docker system df -v --format '{{range .Images}}{{.Repository}} {{println .UniqueSize}}{{end}}'",
    );
    assert!(sizes.lines().any(|line| line == "app 5B"), "{sizes}");

    let id = run(&engine, "docker run -d --name app app sleep 999");
    run(&engine, "docker exec app cp /file /written");
    let mount_id = run(&engine, &format!("cat root/image/overlay2/layerdb/mounts/{id}/mount-id"));
    assert_eq!(run(&engine, &format!("cat root/overlay2/{mount_id}/diff/written")), "data");
    assert_eq!(run(&engine, "cat $(docker inspect -f '{{.GraphDriver.Data.MergedDir}}' app)/file"), "data");
    // cAdvisor accepts three numbers and no more.
    let version = run(&engine, "docker version -f '{{.Server.Version}}'");
    assert_eq!(version.matches('.').count(), 2, "{version}");
}

#[test]
fn the_name_of_an_exited_rm_container_is_free_at_once() {
    let Some(engine) = set_up(&["busybox"]) else { return };
    for _ in 0..6 {
        // The container may be gone before the client waits.
        run(&engine, "docker run -d --rm --name job busybox true; docker wait job || true");
    }
}

#[test]
fn an_endpoint_has_its_sysctls_and_the_loopback_has_ipv6() {
    let Some(engine) = set_up(&["busybox"]) else { return };
    run(&engine, "docker network create app");
    let option = "com.docker.network.endpoint.sysctls=net.ipv4.conf.IFNAME.arp_ignore=2";
    run(
        &engine,
        &format!("docker run -d --name app --network name=app,driver-opt={option} busybox sleep 999"),
    );
    let read = |name| run(&engine, &format!("docker exec app cat /proc/sys/net/ipv4/conf/{name}/arp_ignore"));
    assert_eq!(read("eth0"), "2");
    run(
        &engine,
        &format!("docker network create late; docker network connect --driver-opt {option} late app"),
    );
    assert_eq!(read("eth1"), "2");
    run(&engine, "docker restart -t 0 app");
    assert_eq!([read("eth0"), read("eth1")], ["2", "2"]);
    run(&engine, "docker exec app ping -6 -c1 -W5 localhost");
}

#[test]
fn forwarding_is_on_at_the_first_response_and_a_foreign_dnat_keeps_the_source() {
    let Some(mut engine) = set_up(&["busybox", "nft"]) else { return };
    engine.kill();
    engine.mounted("echo 0 >/proc/sys/net/ipv4/ip_forward");
    engine.start_again().unwrap();
    engine.mounted("grep 1 /proc/sys/net/ipv4/ip_forward");

    run(&engine, "docker run -d --name web busybox httpd -f -v -p 0.0.0.0:80 -h /etc");
    run(&engine, "docker run -d --name client busybox sleep 999");
    engine.mounted(
        "nft 'add table ip user; add chain ip user in { type nat hook prerouting priority -100; };
        add rule ip user in ip daddr 10.96.0.1 dnat to 172.30.0.2'",
    );
    let fetch = "docker exec client timeout 5 wget -qO- http://10.96.0.1/hostname";
    eventually("the server responds", || engine.shell(fetch).status.success());
    eventually("it logs the client", || contains(&run(&engine, "docker logs web 2>&1"), "172.30.0.3:"));
}

/// The assembly source of a program that exits with the result of `socketcall(SYS_SOCKET, {AF_INET, SOCK_STREAM, 0})`,
/// which is how glibc creates a socket on i386.
#[cfg(target_arch = "x86_64")]
const SOCKETCALL: &str = ".globl _start; _start:
    push $0; push $1; push $2; mov %esp, %ecx; mov $1, %ebx; mov $102, %eax; int $0x80
    mov %eax, %ebx; mov $1, %eax; int $0x80";

#[test]
#[cfg(target_arch = "x86_64")]
fn a_32_bit_program_gets_a_socket() {
    let Some(engine) = set_up(&["busybox", "as", "ld"]) else { return };
    run(&engine, &format!("echo '{SOCKETCALL}' | as --32 -o socket.o; ld -m elf_i386 -o socket socket.o"));
    assert_eq!(run(&engine, "docker run -v $PWD/socket:/socket busybox /socket || echo $?"), "3");
}

#[test]
fn edits_of_hosts_and_resolv_conf_survive_a_change_of_networks() {
    let Some(engine) = set_up(&["busybox"]) else { return };
    run(
        &engine,
        "docker network create --subnet 10.7.0.0/24 app; docker run -d --name app busybox sleep 999",
    );
    run(
        &engine,
        "docker exec app sh -c 'echo 10.1.1.1 own >>/etc/hosts; echo nameserver 10.2.2.2 >/etc/resolv.conf'",
    );
    let found = |change: &str| {
        let files =
            run(&engine, &format!("docker {change} app; docker exec app cat /etc/hosts /etc/resolv.conf"));
        ["10.1.1.1 own", "10.2.2.2", "10.7.0.2"].map(|text| files.contains(text))
    };
    assert_eq!(found("network connect app"), [true, true, true]);
    assert_eq!(found("network disconnect app"), [true, true, false]);
    assert_eq!(found("restart -t 0"), [false, false, false]);
}

#[test]
fn behind_systemd_resolved_a_container_gets_the_real_name_servers() {
    let Some(engine) = set_up(&["busybox"]) else { return };
    engine.mounted(&format!(
        "cd {} && echo nameserver 127.0.0.53 >stub && mount --bind stub /etc/resolv.conf && mount -t tmpfs run /run &&
        mkdir -p /run/systemd/resolve && echo nameserver 10.3.3.3 >/run/systemd/resolve/resolv.conf",
        engine.dir.path().display()
    ));
    assert_eq!(run(&engine, "docker run busybox cat /etc/resolv.conf"), "nameserver 10.3.3.3");
}

#[test]
fn options_of_networks_take_effect_or_are_refused() {
    let Some(engine) = set_up(&["busybox"]) else { return };
    let create =
        |options: &str| format!("docker network create {}", options.replace('@', "-o com.docker.network."));
    run(&engine, &create("@bridge.name=bare @bridge.inhibit_ipv4=true @container_iface_prefix=net bare"));
    run(&engine, &create("@bridge.name=shut @bridge.gateway_mode_ipv4=isolated --internal shut"));
    engine.mounted("addresses=$(ip -4 addr show bare && ip -4 addr show shut) && test -z \"$addresses\"");
    let networks = "--network bare --network name=shut,driver-opt=com.docker.network.endpoint.ifname=lan";
    assert_eq!(run(&engine, &format!("docker run {networks} busybox ls /sys/class/net")), "lan\nlo\nnet0");
    for (options, reason) in [
        ("@bridge.name=bare", "networks have same bridge name"),
        ("@bridge.name=lo", "existing interface lo is not a bridge"),
        ("--subnet 10.7.0.0/24 --gateway 10.7.0.0", "failed to allocate gateway"),
        ("--subnet 10.7.0.0/24 --aux-address a=10.7.0.1", "failed to allocate secondary ip address"),
        ("@bridge.gateway_mode_ipv4=routed", "routed is not supported"),
        ("--subnet 10.7.0.0/24 --ip-range 10.7.0.0/16", "bigger than its associated subnet"),
    ] {
        let error = run(&engine, &format!("! {} wrong 2>&1", create(options)));
        assert!(error.contains(reason), "{error}");
    }
    engine.mounted("ip link add own type bridge");
    run(&engine, &format!("{}; docker network rm own shut", create("@bridge.name=own own")));
    engine.mounted("ip link show own && ! ip link show shut");
}

#[test]
fn options_of_local_volumes_take_effect() {
    let Some(engine) = set_up(&["busybox"]) else { return };
    run(
        &engine,
        "mkdir empty; docker volume create -o type=none -o o=bind -o device=$PWD/empty filled
        docker volume create -o type=none -o o=bind,ro -o device=$PWD/empty readonly
        docker volume create -o type=tmpfs -o o=size=1m,noexec -o device=tmpfs memory",
    );
    let mounts =
        run(&engine, "docker run -v filled:/etc -v readonly:/r -v memory:/m busybox cat /proc/mounts");
    let has = |target: &str, option: &str| {
        mounts.lines().any(|line| line.contains(target) && line.split([' ', ',']).any(|own| own == option))
    };
    assert!(has(" /r ", "ro") && has(" /m ", "noexec") && has(" /m ", "size=1024k"), "{mounts}");
    run(&engine, "grep root empty/passwd");
}

#[test]
fn a_tmpfs_has_the_mode_of_the_directory_it_covers() {
    let Some(engine) = set_up(&["busybox"]) else { return };
    build(&engine, "app", "RUN mkdir -m 710 /a /b");
    run(
        &engine,
        "docker create --name app --tmpfs /a --tmpfs /b:mode=777 --tmpfs /new app stat -c %a /a /b /new",
    );
    for _ in 0..2 {
        assert_eq!(run(&engine, "docker start -a app"), "710\n777\n1777");
    }
}

#[test]
fn a_platform_selects_stored_images() {
    let Some(engine) = set_up(&["busybox"]) else { return };
    run(&engine, "tar c daemon.json | docker import --platform linux/s390x - localhost:1/foreign");
    let warning =
        run(&engine, "docker create --name foreign localhost:1/foreign true 2>&1; docker rm foreign");
    assert!(warning.contains("(linux/s390x) does not match the detected host platform"), "{warning}");
    for command in ["save -o none.tar", "history", "image inspect", "push", "rmi"] {
        let error =
            run(&engine, &format!("! docker {command} --platform linux/riscv64 localhost:1/foreign 2>&1"));
        assert!(error.contains("does not match the specified platform"), "{command}: {error}");
    }
    run(&engine, "docker save -o both.tar busybox localhost:1/foreign");
    let loaded = run(&engine, "docker load --platform linux/s390x -qi both.tar");
    assert_eq!(loaded, "Loaded image: localhost:1/foreign:latest");
}

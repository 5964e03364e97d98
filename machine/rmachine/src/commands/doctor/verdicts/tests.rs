//! Tests one fault at a time on an otherwise healthy workstation.

use time::{Duration, OffsetDateTime};

use super::super::distribution::Distribution;
use super::super::facts::Stored;
use super::*;

const SOCKET: &str = "unix:///s/machines/dev/docker.sock";
const TCP: &str = "tcp://127.0.0.1:20001";

fn printed(line: &str) -> Answer {
    Answer::Printed(line.into())
}

fn healthy() -> Facts {
    let dev = MachineFacts {
        state: State::Running,
        is_local: true,
        arch: Arch::NATIVE,
        emulation_reason: None,
        urls: vec![TCP.into(), SOCKET.into()],
        problem: None,
        engine: Some(Ok(-2)),
        serves_socket: true,
        port_warnings: Vec::new(),
        out_of_memory: None,
        subnets: vec![("bridge".into(), "172.17.0.0/16".parse().unwrap())],
    };
    let now = OffsetDateTime::UNIX_EPOCH + Duration::days(20_000);
    Facts {
        distribution: Distribution::Other,
        is_docker_a_snap: false,
        routes: vec!["10.0.0.0/8".parse().unwrap()],
        qemu: printed("QEMU emulator version 10.0.2 (Debian 1:10.0.2+ds-2)"),
        foreign_qemus: vec![(Arch::Arm64, printed("QEMU emulator version 10.0.2"))],
        kvm: Kvm::Works,
        docker: printed("Docker version 29.5.2, build 1"),
        buildx: printed("github.com/docker/buildx v0.34.1"),
        compose: printed("Docker Compose version v5.5.1"),
        context: printed(&format!("rmachine-dev {SOCKET}")),
        docker_host: None,
        first_port: 1024,
        now,
        store: "/s".into(),
        stored: Ok(Stored { free_bytes: 5 * GB, is_writable: true, created: Some(now), names: Vec::new() }),
        machines: vec![("dev".parse().unwrap(), Ok(dev))],
    }
}

fn dev(facts: &mut Facts) -> &mut MachineFacts {
    facts.machines[0].1.as_mut().unwrap()
}

fn stored(facts: &mut Facts) -> &mut Stored {
    facts.stored.as_mut().unwrap()
}

#[test]
fn each_fault_is_one_verdict_with_its_remedy() {
    use Level::{Error, Warning};
    assert!(judge(&healthy()).iter().all(|it| it.status == Level::Ok && it.remedy.is_empty()));
    let cases: &[(fn(&mut Facts), &str, Level, &str)] = &[
        (|it| it.qemu = Answer::NotInstalled, "qemu", Error, "apt install qemu-system-x86"),
        (|it| it.foreign_qemus[0].1 = Answer::NotInstalled, "qemu", Error, "apt install qemu-system-arm"),
        (|it| (it.qemu, dev(it).is_local) = (Answer::NotInstalled, false), "qemu", Warning, "install"),
        (|it| it.qemu = printed("QEMU emulator version 6.2.0 (Debian)"), "qemu", Warning, "7.2 or newer"),
        (|it| it.kvm = Kvm::Denied, "kvm", Warning, "usermod -aG kvm"),
        (|it| dev(it).emulation_reason = Some("no access".into()), "kvm", Warning, "rmachine restart dev"),
        (|it| it.kvm = Kvm::Missing, "kvm", Warning, "firmware"),
        (
            |it| (it.docker, it.buildx) = (Answer::NotInstalled, Answer::NotInstalled),
            "docker",
            Error,
            "docker-ce-cli",
        ),
        (|it| it.docker = printed("podman version 5.4.2"), "docker", Warning, "docker-ce-cli"),
        (
            |it| it.buildx = Answer::Failed("docker: unknown command".into()),
            "buildx",
            Warning,
            "docker-buildx",
        ),
        (|it| it.compose = Answer::TimedOut, "compose", Warning, "too busy"),
        (|it| it.qemu = Answer::TimedOut, "qemu", Warning, "too busy"),
        (|it| it.kvm = Kvm::TimedOut, "kvm", Warning, "too busy"),
        (|it| it.docker = Answer::TimedOut, "docker", Warning, "too busy"),
        (|it| it.context = Answer::TimedOut, "context", Warning, "too busy"),
        (|it| it.machines[0].1 = Err(ProbeError::TimedOut), "machine", Error, "too busy"),
        (|it| dev(it).engine = Some(Err(ProbeError::TimedOut)), "machine", Error, "too busy"),
        (|it| it.stored = Err(ProbeError::TimedOut), "disk", Warning, "too busy"),
        (
            |it| (it.is_docker_a_snap, it.distribution) = (true, Distribution::Ubuntu),
            "docker",
            Error,
            "docker.io",
        ),
        (|it| it.routes.push("172.17.9.0/24".parse().unwrap()), "network", Warning, "bip="),
        (|it| it.routes.push("10.0.2.0/24".parse().unwrap()), "network", Warning, "forward a port"),
        (
            |it| it.context = printed("default unix:///run/docker.sock"),
            "context",
            Warning,
            "run `rmachine use dev`",
        ),
        (|it| it.context = Answer::Failed("context not found".into()), "context", Error, "rmachine use dev"),
        (|it| it.docker_host = Some("tcp://elsewhere:2376".into()), "context", Warning, "unset DOCKER_HOST"),
        (|it| it.docker_host = Some(TCP.into()), "context", Warning, "unset DOCKER_HOST"),
        (|it| dev(it).state = State::Stopped, "context", Error, "rmachine start dev"),
        (|it| dev(it).state = State::Paused, "context", Error, "rmachine resume dev"),
        (|it| dev(it).serves_socket = false, "context", Error, "rmachine use dev"),
        (
            |it| dev(it).problem = Some(("its disk is full".into(), "remove images".into())),
            "machine",
            Error,
            "remove images",
        ),
        (
            |it| dev(it).engine = Some(Err(ProbeError::Certificate("invalid peer certificate".into()))),
            "machine",
            Error,
            "regenerate-certs dev",
        ),
        (
            |it| dev(it).engine = Some(Err(ProbeError::Failed("refused".into()))),
            "machine",
            Error,
            "restart dev",
        ),
        (|it| dev(it).port_warnings.push("port 80 is closed".into()), "ports", Warning, "port ls dev"),
        (|it| dev(it).port_warnings.push("only root may open port 80".into()), "ports", Warning, "sysctl"),
        (
            |it| dev(it).port_warnings.push("no process serves the shares".into()),
            "ports",
            Warning,
            "start dev",
        ),
        (|it| dev(it).engine = Some(Ok(-3600)), "clock", Warning, "restart dev"),
        (|it| (dev(it).engine, dev(it).is_local) = (Some(Ok(7200)), false), "clock", Warning, "save-clock"),
        (|it| it.now -= Duration::days(400), "clock", Error, "set-ntp"),
        (|it| stored(it).free_bytes = 5 * GB - 1, "disk", Warning, "rmachine prune"),
        (|it| stored(it).free_bytes = GB - 1, "disk", Error, "rmachine prune"),
        (|it| stored(it).is_writable = false, "disk", Error, "owner"),
    ];
    for (fault, check, level, remedy) in cases {
        let mut facts = healthy();
        fault(&mut facts);
        let found: Vec<_> = judge(&facts).into_iter().filter(|it| it.status != Level::Ok).collect();
        assert!(
            matches!(&found[..], [it] if (it.check, it.status) == (*check, *level) && it.remedy.contains(remedy)),
            "{check}, {remedy}: {found:#?}"
        );
    }
}

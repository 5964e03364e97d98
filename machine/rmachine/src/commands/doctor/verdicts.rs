//! Evaluates the facts that `doctor` collected. An error means that machines or `docker` cannot work, and a warning
//! means that they work less well.

#[cfg(test)]
mod tests;

use hostos_api::Arch;
use machine_core::emulator;
use machine_types::{MachineName, State};
use machine_workstation::ports::NEEDS_ROOT;
use machine_workstation::revival::UNSERVED;
use machine_workstation::settings::network::{USER_NETWORK, overlaps};
use serde::Serialize;

use super::facts::{Answer, Facts, Kvm, MachineFacts, ProbeError, QEMU};

const QEMU_FOR_CLUSTERS: (u32, u32) = (7, 2);
/// The tolerated clock offset in seconds. An unsynchronised clock drifts less than this in a day.
const MAX_CLOCK_OFFSET: i64 = 5;
const GB: u64 = 1_000_000_000;
const SYNCHRONIZE: &str = "synchronize this workstation's clock: `sudo timedatectl set-ntp true`";

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Level {
    Ok,
    Warning,
    Error,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Verdict {
    pub(super) check: &'static str,
    pub(super) status: Level,
    pub(super) detail: String,
    pub(super) remedy: String,
}

fn ok(check: &'static str, detail: impl Into<String>) -> Verdict {
    verdict(Level::Ok, check, detail, "")
}

fn verdict(
    status: Level,
    check: &'static str,
    detail: impl Into<String>,
    remedy: impl Into<String>,
) -> Verdict {
    Verdict { check, status, detail: detail.into(), remedy: remedy.into() }
}

/// Returns the verdict for a check that timed out. A timeout does not show that anything is wrong with the checked
/// `subject`.
fn too_busy(check: &'static str, subject: &str) -> Verdict {
    let remedy = "this workstation may be too busy: run `rmachine doctor` again when it is idle";
    verdict(Level::Warning, check, format!("{subject} does not answer in time"), remedy)
}

pub(super) fn judge(facts: &Facts) -> Vec<Verdict> {
    let mut all = vec![qemu(facts), kvm(&facts.kvm), client(facts)];
    all.extend(facts.foreign_qemus.iter().filter_map(|(arch, answer)| foreign_qemu(*arch, answer)));
    if matches!(facts.docker, Answer::Printed(_)) {
        all.push(plugin(facts, "buildx", &facts.buildx, "`docker build` has no BuildKit features"));
        all.push(plugin(facts, "compose", &facts.compose, "`docker compose` does not work"));
        all.push(context(facts));
    }
    all.extend(facts.machines.iter().map(|(name, found)| machine(name, found)));
    all.extend(emulated_despite_kvm(facts));
    all.extend(ports(facts));
    all.extend(clocks(facts));
    all.extend(memory(facts));
    all.extend(networks(facts));
    all.push(disk(facts));
    all
}

fn machines(facts: &Facts) -> impl Iterator<Item = (&MachineName, &MachineFacts)> {
    facts.machines.iter().filter_map(|(name, found)| Some((name, found.as_ref().ok()?)))
}

/// Describes how a program failed, in words that follow the program's name in a sentence.
fn failure(answer: &Answer) -> String {
    match answer {
        Answer::NotInstalled => "is not installed".into(),
        Answer::TimedOut => "does not answer".into(),
        Answer::Failed(text) | Answer::Printed(text) => format!("fails: {text}"),
    }
}

fn qemu(facts: &Facts) -> Verdict {
    if matches!(facts.qemu, Answer::TimedOut) {
        return too_busy("qemu", &format!("`{QEMU}`"));
    }
    let Answer::Printed(line) = &facts.qemu else {
        let all_remote = !facts.machines.is_empty() && machines(facts).all(|(_, it)| !it.is_local);
        return verdict(
            if all_remote { Level::Warning } else { Level::Error },
            "qemu",
            format!("`{QEMU}` {}; no machine can run on this workstation", failure(&facts.qemu)),
            emulator::install_hint(Arch::NATIVE),
        );
    };
    let version = line.split_once("version ").and_then(|(_, rest)| rest.split(' ').next()).unwrap_or(line);
    let mut numbers = version.split('.').map(str::parse::<u32>);
    match (numbers.next(), numbers.next()) {
        (Some(Ok(major)), Some(Ok(minor))) if (major, minor) < QEMU_FOR_CLUSTERS => {
            let (major, minor) = QEMU_FOR_CLUSTERS;
            let detail = format!("QEMU {version} runs single machines, but no clusters");
            verdict(Level::Warning, "qemu", detail, format!("install QEMU {major}.{minor} or newer"))
        }
        _ => ok("qemu", format!("QEMU {version}")),
    }
}

fn foreign_qemu(arch: Arch, answer: &Answer) -> Option<Verdict> {
    if matches!(answer, Answer::TimedOut) {
        return Some(too_busy("qemu", &format!("`{}`", arch.qemu_program())));
    }
    let detail = format!("`{}` {}; your {arch} machines cannot start", arch.qemu_program(), failure(answer));
    (!matches!(answer, Answer::Printed(_)))
        .then(|| verdict(Level::Error, "qemu", detail, emulator::install_hint(arch)))
}

fn emulated_despite_kvm(facts: &Facts) -> impl Iterator<Item = Verdict> {
    machines(facts).filter_map(move |(name, found)| {
        if !matches!(facts.kvm, Kvm::Works) {
            return None;
        }
        let detail = format!("`{name}` was started emulated: {}", found.emulation_reason.as_ref()?);
        if found.arch != Arch::NATIVE {
            return Some(ok("kvm", detail));
        }
        let remedy =
            format!("`rmachine restart {name}` uses KVM, unless it was created with `--qemu-accel tcg`");
        Some(verdict(Level::Warning, "kvm", detail, remedy))
    })
}

fn kvm(kvm: &Kvm) -> Verdict {
    let (cause, remedy) = match kvm {
        Kvm::Works => return ok("kvm", "machines that start now run at the speed of the hardware"),
        Kvm::Missing if Arch::NATIVE == Arch::Arm64 => (
            "there is no /dev/kvm",
            "the firmware must start Linux at EL2; in a virtual machine, enable nested virtualization",
        ),
        Kvm::Missing => (
            "there is no /dev/kvm",
            "enable VT-x or AMD-V in the firmware; in a virtual machine, enable nested virtualization",
        ),
        Kvm::Denied => ("you may not open /dev/kvm", "run `sudo usermod -aG kvm $USER`, then log in again"),
        Kvm::TimedOut => return too_busy("kvm", "KVM"),
        Kvm::Unusable(reason) => (
            reason.as_str(),
            "stop other hypervisors, such as VirtualBox; in a virtual machine, enable nested virtualization",
        ),
    };
    verdict(Level::Warning, "kvm", format!("machines are emulated, and slow: {cause}"), remedy)
}

fn client(facts: &Facts) -> Verdict {
    let remedy = format!("{}; Docker's daemon is not needed", facts.distribution.install_client());
    match &facts.docker {
        _ if facts.is_docker_a_snap => verdict(
            Level::Error,
            "docker",
            "`docker` is a snap, which sees neither the context nor the socket of `rmachine use`",
            remedy,
        ),
        Answer::TimedOut => too_busy("docker", "`docker`"),
        Answer::Printed(line) if line.starts_with("podman") => verdict(
            Level::Warning,
            "docker",
            format!("`docker` is {line}, which ignores Docker's contexts"),
            remedy,
        ),
        Answer::Printed(line) => ok("docker", line),
        other => verdict(Level::Error, "docker", format!("`docker` {}", failure(other)), remedy),
    }
}

fn plugin(facts: &Facts, name: &'static str, answer: &Answer, effect: &str) -> Verdict {
    let detail = match answer {
        Answer::Printed(line) => return ok(name, line),
        Answer::TimedOut => return too_busy(name, &format!("`docker {name} version`")),
        Answer::Failed(text) if text.contains("not a docker command") || text.contains("unknown command") => {
            format!("the plugin is not installed, so {effect}")
        }
        other => format!("`docker {name} version` {}", failure(other)),
    };
    verdict(Level::Warning, name, detail, facts.distribution.install_plugin(name))
}

fn context(facts: &Facts) -> Verdict {
    let select = match &facts.machines[..] {
        [] => "`rmachine create dev`, then `rmachine use dev`".to_owned(),
        [(name, _)] => format!("`rmachine use {name}`"),
        _ => "`rmachine use NAME`".to_owned(),
    };
    let (source, url, select) = match (&facts.docker_host, &facts.context) {
        (Some(url), _) => (
            "DOCKER_HOST, which overrides any context,".to_owned(),
            url.as_str(),
            format!("`unset DOCKER_HOST`, then {select}"),
        ),
        (None, Answer::Printed(line)) => {
            let (name, url) = line.split_once(' ').unwrap_or((line, ""));
            (format!("the context `{name}`"), url, select)
        }
        (None, Answer::TimedOut) => return too_busy("context", "`docker context inspect`"),
        (None, other) => {
            let detail = format!("`docker context inspect` {}", failure(other));
            return verdict(Level::Error, "context", detail, format!("run {select}"));
        }
    };
    let Some((name, machine)) = machines(facts).find(|(_, it)| it.urls.iter().any(|own| own == url)) else {
        if matches!(facts.stored, Err(ProbeError::TimedOut))
            || facts.machines.iter().any(|(_, found)| matches!(found, Err(ProbeError::TimedOut)))
        {
            return ok("context", format!("{source} points to {url}"));
        }
        let detail = format!("{source} points to {url}, which is not one of your machines");
        return verdict(Level::Warning, "context", detail, format!("run {select}"));
    };
    let detail = format!("{source} points to `{name}`");
    let broken = |what: &str, verb: &str| {
        verdict(Level::Error, "context", format!("{detail}, {what}"), format!("run `rmachine {verb} {name}`"))
    };
    match machine.state {
        State::Paused => broken("which is paused", "resume"),
        State::Stopped | State::Saved => broken("which is stopped", "start"),
        State::Running if url.starts_with("unix:") && !machine.serves_socket => {
            broken("whose socket is not served", "use")
        }
        State::Running if !url.starts_with("unix:") && machine.is_local => verdict(
            Level::Warning,
            "context",
            format!("{detail} by TCP, so bind mounts are not shared on demand"),
            format!(
                "run {}`rmachine use {name}`",
                if facts.docker_host.is_some() { "`unset DOCKER_HOST`, then " } else { "" }
            ),
        ),
        _ => ok("context", detail),
    }
}

fn machine(name: &MachineName, found: &Result<MachineFacts, ProbeError>) -> Verdict {
    let broken = |detail, remedy: String| verdict(Level::Error, "machine", detail, remedy);
    let found = match found {
        Ok(found) => found,
        Err(ProbeError::TimedOut) => return silent(name),
        Err(ProbeError::Certificate(error) | ProbeError::Failed(error)) => {
            return broken(
                format!("`{name}`: {error}"),
                format!("see `rmachine status {name}`; `rmachine rm -f {name}` removes it"),
            );
        }
    };
    let state = found.state.to_string().to_lowercase();
    match (&found.problem, &found.engine, found.state) {
        (Some((cause, remedy)), ..) => broken(format!("`{name}`: {cause}"), remedy.to_owned()),
        (_, Some(Err(ProbeError::TimedOut)), _) => silent(name),
        (.., State::Timeout) => silent(name),
        (_, Some(Err(ProbeError::Certificate(error))), _) => broken(
            format!("`{name}`: {error}"),
            format!("check this workstation's date; if it is right, run `rmachine regenerate-certs {name}`"),
        ),
        (_, Some(Err(ProbeError::Failed(error))), _) => broken(
            format!("`{name}`: {error}"),
            format!("check the way to it, or run `rmachine restart {name}`"),
        ),
        (.., State::Error) => broken(
            format!("`{name}` is in the state {state}"),
            format!("see `rmachine ls` and `rmachine logs {name}`"),
        ),
        _ => ok("machine", format!("`{name}` is {state}")),
    }
}

/// Returns the verdict for a machine that did not answer in time. It is an error, since the machine may hang.
fn silent(name: &MachineName) -> Verdict {
    let busy = too_busy("machine", &format!("`{name}`"));
    let remedy = format!("{}; if it stays, see `rmachine status {name}`", busy.remedy);
    Verdict { status: Level::Error, remedy, ..busy }
}

fn memory(facts: &Facts) -> impl Iterator<Item = Verdict> {
    let shortages = machines(facts).filter_map(|(_, found)| found.out_of_memory.as_ref());
    shortages.map(|(cause, remedy)| verdict(Level::Warning, "memory", cause, remedy))
}

fn networks(facts: &Facts) -> Vec<Verdict> {
    let mut all = Vec::new();
    for (name, found) in machines(facts) {
        for (network, subnet) in &found.subnets {
            let Some(route) = facts.routes.iter().find(|route| overlaps(route, subnet)) else { continue };
            let detail = format!(
                "the network `{network}` of `{name}` ({subnet}) hides this workstation's route to {route}"
            );
            let remedy = if network == "bridge" {
                format!("move it with `rmachine set {name} --engine-opt bip=ADDRESS/24`")
            } else {
                "remove the network and create it again, as `docker compose down` and `up` do".to_owned()
            };
            all.push(verdict(Level::Warning, "network", detail, remedy));
        }
    }
    // Ignore wide routes. A route to all of 10.0.0.0/8 is common, and does not suggest that any host has one of the
    // addresses that QEMU hides.
    if let Some(route) = facts.routes.iter().find(|it| it.prefix_len() >= 16 && overlaps(it, &USER_NETWORK)) {
        let detail = format!(
            "QEMU's network hides 10.0.2.2, 10.0.2.3 and 10.0.2.15 of this workstation's route to {route}"
        );
        let remedy = "if containers need those hosts, forward a port of the workstation to them";
        all.push(verdict(Level::Warning, "network", detail, remedy));
    }
    all
}

fn ports(facts: &Facts) -> Vec<Verdict> {
    let warnings =
        machines(facts).flat_map(|(name, it)| it.port_warnings.iter().map(move |text| (name, text)));
    let warning = |(name, text): (&MachineName, &String)| {
        if text.starts_with(UNSERVED) {
            return verdict(Level::Warning, "ports", text, format!("rmachine start {name}"));
        }
        let otherwise = if text.contains(NEEDS_ROOT) {
            "allow low ports with `sudo sysctl net.ipv4.ip_unprivileged_port_start=0`"
        } else {
            "free this one (`ss -ltnp` names its owner)"
        };
        let remedy = format!("publish another port, or {otherwise}; `rmachine port ls {name}` lists all");
        verdict(Level::Warning, "ports", text, remedy)
    };
    let all: Vec<_> = warnings.map(warning).collect();
    if !all.is_empty() {
        return all;
    }
    let privileged = if facts.first_port > 80 { "; those that need root move: 80 opens as 8080" } else { "" };
    vec![ok("ports", format!("no published port is in conflict{privileged}"))]
}

fn clocks(facts: &Facts) -> Vec<Verdict> {
    if let Some(created) = facts.stored.as_ref().ok().and_then(|it| it.created).filter(|it| *it > facts.now) {
        let detail = format!(
            "it is {} here, but the certificates are valid from {}",
            facts.now.date(),
            created.date()
        );
        return vec![verdict(Level::Error, "clock", detail, SYNCHRONIZE)];
    }
    let offsets: Vec<_> =
        machines(facts).filter_map(|(name, it)| Some((name, *it.engine.as_ref()?.as_ref().ok()?))).collect();
    let warning = |(name, offset): &(&MachineName, i64)| {
        let direction = if *offset > 0 { "ahead of" } else { "behind" };
        let detail = format!("`{name}` is {} s {direction} this workstation", offset.abs());
        // Only a local machine gets this workstation's time when it starts.
        let remedy = if machines(facts).any(|(other, it)| other == *name && it.is_local) {
            format!("run `rmachine restart {name}`; if it stays, {SYNCHRONIZE}")
        } else {
            format!(
                "{SYNCHRONIZE}; if it stays, give `{name}` a time server, or set its clock with `date -s` and, on our \
                 image, `hostos save-clock`"
            )
        };
        verdict(Level::Warning, "clock", detail, remedy)
    };
    let all: Vec<_> =
        offsets.iter().filter(|(_, offset)| offset.abs() > MAX_CLOCK_OFFSET).map(warning).collect();
    match (all.is_empty(), offsets.is_empty()) {
        (false, _) => all,
        (true, true) => vec![ok("clock", "there is no running machine to compare it with")],
        (true, false) => vec![ok("clock", "the running machines agree with this workstation")],
    }
}

fn disk(facts: &Facts) -> Verdict {
    let store = facts.store.display();
    let move_it = "or keep machines elsewhere with `--storage-path`";
    let free = match &facts.stored {
        Ok(stored) if stored.is_writable => stored.free_bytes,
        Err(ProbeError::TimedOut) => return too_busy("disk", &format!("the file system of {store}")),
        other => {
            let cause = match other {
                Err(ProbeError::Failed(error)) => error.as_str(),
                _ => "you may not write to it",
            };
            return verdict(
                Level::Error,
                "disk",
                format!("{store}: {cause}"),
                format!("check its owner and its file system, {move_it}"),
            );
        }
    };
    let detail = format!("{:.1} GB are free for {store}", free as f64 / GB as f64);
    let remedy = format!("`rmachine df` shows what uses the disk and `rmachine prune` frees some; {move_it}");
    match free / GB {
        0 => verdict(Level::Error, "disk", detail, remedy),
        1..5 => verdict(Level::Warning, "disk", detail, remedy),
        _ => ok("disk", detail),
    }
}

//! The problems that running machines report about themselves: fleetd's `/health`, and the engine's `/info`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use fleet_api::health::{STORE_SILENT, is_store_timeout};
use machine_control::context::Context;
use machine_control::machine::Machine;
use machine_control::{engine, ssh};
use machine_core::cluster::Cluster;
use machine_pki::Certificate;
use machine_types::{MachineName, State};
use scaled_timeout::scaled;
use serde_json::Value;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use crate::kv::Kv;
use crate::liveness::Liveness;

/// The timeout for an engine's `/info`. A manager without a quorum takes up to three seconds.
const INFO_TIMEOUT: Duration = Duration::from_secs(4);
const SSH_TIMEOUT: Duration = Duration::from_secs(5);
/// The start of each warning in an engine's `/info`.
const WARNING_PREFIX: &str = "WARNING: ";

/// What the fleetd of each machine reports.
#[derive(Default)]
#[non_exhaustive]
pub struct Reports {
    /// The problems of each machine, with their remedies. Machines without a problem are left out.
    pub problems: BTreeMap<MachineName, Vec<String>>,
    /// The machines that have responded.
    pub answered: BTreeSet<MachineName>,
    /// Whether a machine cannot be queried because a certificate has expired or is not valid yet. The missing response
    /// then says nothing about the quorum.
    pub has_expired_certificate: bool,
    /// The clocks of the machines whose engines [`Self::add_indirect`] has queried.
    pub clocks: BTreeMap<MachineName, Clock>,
}

/// How far a machine's clock is ahead of this workstation's. The machine reads its clock at an unknown moment during a
/// request, so only a range of seconds is known.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Clock {
    least: i64,
    most: i64,
}

impl Clock {
    /// Creates a clock that is at least `least` and at most `most` seconds ahead.
    #[must_use]
    pub fn between(least: i64, most: i64) -> Self {
        Self { least: least.min(most), most: most.max(least) }
    }

    /// Reads the clock in an engine's `/info`, which was requested at `sent` and arrived at `received`.
    fn of(info: &Value, sent: OffsetDateTime, received: OffsetDateTime) -> Option<Self> {
        let shown = OffsetDateTime::parse(info["SystemTime"].as_str()?, &Rfc3339).ok()?;
        Some(Self::between((shown - received).whole_seconds(), (shown - sent).whole_seconds()))
    }

    /// Returns the seconds by which this clock is certainly ahead of another. They are negative if it is behind.
    #[must_use]
    pub fn ahead_of(self, other: Self) -> i64 {
        0.clamp(self.least - other.most, self.most - other.least)
    }

    /// Returns the seconds by which this clock is certainly ahead of this workstation's.
    #[must_use]
    pub fn offset(self) -> i64 {
        self.ahead_of(Self::between(0, 0))
    }
}

impl Reports {
    /// Queries all machines at once. It needs no quorum.
    pub fn fetch(kv: &Kv) -> Self {
        let mut reports = Self::default();
        for (name, answer) in kv.healths() {
            if answer.is_ok() {
                reports.answered.insert(name.clone());
            }
            let problems = match answer {
                Ok(health) => problems_in(&health),
                Err(error) => {
                    let expiry = invalid_certificate(
                        &name,
                        &error,
                        own_certificate(kv),
                        crate::keys::is_login(&kv.directory),
                    );
                    reports.has_expired_certificate |= expiry.is_some();
                    Vec::from_iter(expiry)
                }
            };
            if !problems.is_empty() {
                reports.problems.insert(name, problems);
            }
        }
        reports
    }

    /// Adds problems from two more sources. One is the engine of each running machine that has no problem listed yet.
    /// The other is the health report of each worker that joined by itself, whose fleetd can be reached only through
    /// the fleet. Call this only while the store has a leader.
    pub fn add_indirect(
        &mut self,
        context: &Context,
        kv: &Kv,
        cluster: &Cluster,
        probed: &BTreeMap<MachineName, Liveness>,
    ) {
        let query = &|name: &MachineName| {
            let machine = Machine::load(context, name).ok()?;
            let sent = OffsetDateTime::now_utc();
            let info = engine_info(&machine);
            let clock = Clock::of(&info, sent, OffsetDateTime::now_utc());
            let mut problems = of_engine(&info);
            // A store timeout here means only one slow request, because the store has a leader and this machine's
            // fleetd reports no lag.
            problems.retain(|it| !is_store_timeout(it) && !it.starts_with(STORE_SILENT));
            Some((name.clone(), problems, clock))
        };
        let running = probed.iter().filter(|(_, it)| it.state == Some(State::Running)).map(|(name, _)| name);
        let silent = running.filter(|name| !self.problems.contains_key(*name));
        let engines: Vec<_> = std::thread::scope(|scope| {
            let queries: Vec<_> = silent.map(|name| scope.spawn(move || query(name))).collect();
            queries.into_iter().filter_map(|query| query.join().ok()?).collect()
        });
        self.clocks.extend(engines.iter().filter_map(|(name, _, clock)| Some((name.clone(), (*clock)?))));
        let mut found: Vec<_> = engines.into_iter().map(|(name, problems, _)| (name, problems)).collect();
        let is_running_worker =
            |it: &Liveness| !it.machine.capabilities().may_serve_store && !it.is_unreachable;
        let joined =
            cluster.members.iter().filter(|(name, _)| probed.get(*name).is_some_and(is_running_worker));
        found.extend(joined.filter_map(|(name, member)| {
            let health = kv.health_of(member.machine?).ok()?;
            Some((name.clone(), problems_in(&health)))
        }));
        self.problems.extend(found.into_iter().filter(|(_, problems)| !problems.is_empty()));
    }
}

/// Returns the problems that a running machine's fleetd reports, or else those that its engine reports.
pub fn of_machine(context: &Context, machine: &Machine) -> Vec<String> {
    let name = &machine.record.name;
    let cluster = machine.record.host_options.cluster.as_ref();
    let of_fleet = cluster.and_then(|cluster| Kv::of(context, cluster).ok()).and_then(|mut kv| {
        kv.retain(|other| other == name);
        Reports::fetch(&kv).problems.remove(name)
    });
    of_fleet.unwrap_or_else(|| {
        let info = engine_info(machine);
        if info.is_null() {
            return Vec::from_iter(failed_disk(machine));
        }
        let repair = warnings(&info).filter(|it| it.starts_with(filesystem_errors::REPAIRED));
        repair.map(str::to_owned).chain(of_engine(&info)).collect()
    })
}

/// Returns the report of a machine whose state disk has failed. Such a machine has stopped its daemons, so this uses
/// ssh.
pub fn failed_disk(machine: &Machine) -> Option<String> {
    let command = format!("head -c 1000 {}", filesystem_errors::FAILURE_FILE);
    let text = ssh::output_as_root(machine, &command, SSH_TIMEOUT).ok()?;
    Some(text.lines().next()?.replace(char::is_control, " "))
}

/// Extracts the problems from fleetd's health report. Problems of the store are left out, because each store member
/// reports its own problems.
fn problems_in(health: &Value) -> Vec<String> {
    let problems = health["problems"].as_array().into_iter().flatten().filter(|it| it["kind"] != "store");
    problems.filter_map(|it| Some(format!("{}; {}", it["cause"].as_str()?, it["remedy"].as_str()?))).collect()
}

/// Returns the state of this workstation's certificate for the cluster.
fn own_certificate(kv: &Kv) -> Option<Validity> {
    let read = |file| std::fs::read_to_string(kv.directory.join(file)).ok();
    let own = Certificate::read(&read("cert.pem")?, &read("ca.pem")?).ok()?;
    let now = OffsetDateTime::now_utc();
    Some(if now < own.not_before {
        Validity::NotYet
    } else if now > own.not_after {
        Validity::Expired
    } else {
        Validity::Valid
    })
}

/// The state of a certificate by this workstation's clock.
#[derive(Clone, Copy)]
enum Validity {
    NotYet,
    Valid,
    Expired,
}

/// Explains a connection error that the dates of a certificate have caused. `own` is the state of this workstation's
/// certificate.
fn invalid_certificate(
    name: &MachineName,
    error: &str,
    own: Option<Validity>,
    is_login: bool,
) -> Option<String> {
    // Match the text of rustls' messages, because a connection error keeps only the text of its cause.
    let error = error.to_lowercase();
    let compare = format!("compare `date -u` here with `rmachine ssh {name} date -u`");
    let renew = format!("if the clocks are right, `rmachine regenerate-certs {name}` issues another");
    if error.contains("not valid yet") || error.contains("notvalidyet") {
        return Some(format!("its certificate for the cluster is not valid yet; {compare}"));
    }
    if !error.contains("expired") {
        return None;
    }
    if !error.contains("alert") {
        return Some(format!("its certificate for the cluster has expired; {renew}"));
    }
    // The machine has rejected this workstation's certificate. TLS has only one alert for both ends of the period.
    let problem = match own {
        Some(Validity::NotYet) => {
            "is not valid yet; this workstation's clock is behind, or that of the manager that \
                                   issued it is ahead, which an administrator's `status` shows"
                .to_owned()
        }
        Some(Validity::Valid) => {
            format!("is valid by this workstation's clock, but not by the machine's; {compare}")
        }
        _ if is_login => {
            "has expired; ask an administrator for a new token, and run `rmachine cluster login`".to_owned()
        }
        _ => format!("has expired; {renew}"),
    };
    Some(format!("this workstation's certificate for the cluster {problem}"))
}

/// Returns the engine's `/info`, or null if the engine does not answer.
pub fn engine_info(machine: &Machine) -> Value {
    let info =
        machine.url().and_then(|url| engine::get(&url, &machine.place.dir, "/info", scaled(INFO_TIMEOUT)));
    info.ok().and_then(|body| serde_json::from_slice(&body).ok()).unwrap_or_default()
}

fn warnings(info: &Value) -> impl Iterator<Item = &str> {
    let warnings = info["Warnings"].as_array().into_iter().flatten().filter_map(Value::as_str);
    warnings.filter_map(|it| it.strip_prefix(WARNING_PREFIX))
}

/// Returns the error of a machine's swarm node, and the warnings of full or damaged disks.
fn of_engine(info: &Value) -> Vec<String> {
    let disk_prefix = engine_node_api::DISK_FULL.trim_start_matches(WARNING_PREFIX);
    let disks = warnings(info).filter(|it| it.starts_with(disk_prefix));
    info["Swarm"]["Error"]
        .as_str()
        .filter(|it| !it.is_empty())
        .into_iter()
        .chain(disks)
        .map(str::to_owned)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_is_wrong_only_by_what_the_round_trip_cannot_explain() {
        let at = |time: &str| OffsetDateTime::parse(&format!("2027-01-04T{time}Z"), &Rfc3339).unwrap();
        let offset = |shown: &str| {
            let info = serde_json::json!({ "SystemTime": format!("2027-01-04T{shown}") });
            Clock::of(&info, at("10:00:00"), at("10:05:00")).map(Clock::offset)
        };
        assert_eq!(offset("10:04:00.5Z"), Some(0));
        assert_eq!(offset("12:04:00+02:00"), Some(0));
        assert_eq!(offset("10:06:00Z"), Some(60));
        assert_eq!(offset("09:59:00Z"), Some(-60));
        assert_eq!(offset("never"), None);
    }

    #[test]
    fn a_rejected_certificate_is_called_expired_only_if_it_is() {
        let explain = |own| {
            let alert = "received fatal alert: CertificateExpired";
            invalid_certificate(&"a".parse().unwrap(), alert, Some(own), true).unwrap()
        };
        assert!(explain(Validity::Expired).contains("has expired; ask an administrator for a new token"));
        for own in [Validity::NotYet, Validity::Valid] {
            assert!(explain(own).contains("clock") && !explain(own).contains("expired"), "{}", explain(own));
        }
    }
}

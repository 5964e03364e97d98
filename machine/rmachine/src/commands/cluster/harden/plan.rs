//! Decides from a cluster's [`Facts`] which safe settings it lacks. It does no I/O.

use std::fmt;

use access_core::stacks::Scope;
use engine_node_api::encryption::{OPTION, PLUGIN, is_public};
use machine_cluster::users::{Listed, Role, State};
use machine_types::MachineName;
use serde_json::{Value, json};

use super::facts::Facts;
use super::stacks::Owner;
use super::volumes;

/// The option with a network's VXLAN id, which the swarm assigns.
const VXLAN_ID: &str = "com.docker.network.driver.overlay.vxlanid_list";

/// A group of steps that the user can skip.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Setting {
    Workers,
    Machines,
    Keys,
    Volumes,
    Updates,
    Users,
    Encryption,
    Firewall,
    Creator,
}

/// A change that the command makes.
#[derive(Debug, PartialEq)]
pub(super) enum Step {
    /// End these kinds of access, which workers had up to 0.4.0.
    Confine(Vec<String>),
    MachineDefaults,
    OpenPrefixes(Vec<String>),
    /// Close all keys to workers' writes, except those below these prefixes.
    CloseKeys(Vec<String>),
    /// Give a service the volume policy of a new one.
    ProtectVolumes {
        service: String,
        risks: volumes::Risks,
    },
    UploadVolumes,
    UpdateTwoManagers,
    LimitUser(String, Scope),
    /// Remove the network with the id `old`, and create another from `request`.
    EncryptIngress {
        old: Option<String>,
        request: Value,
    },
    Firewall(Vec<MachineName>),
}

/// The difference between a cluster and a hardened one.
#[derive(Default)]
pub(super) struct Plan {
    /// The steps, in the order in which to perform them.
    pub(super) steps: Vec<Step>,
    /// What the command cannot do, with advice.
    pub(super) left: Vec<(Setting, String)>,
}

/// Plans the hardening. Workers are to keep writing below `worker_prefixes`, and `owners` to keep their stacks.
pub(super) fn of(facts: &Facts, worker_prefixes: &[String], owners: &[Owner]) -> Plan {
    let mut plan = Plan::default();
    if !facts.openings.is_empty() {
        plan.steps.push(Step::Confine(facts.openings.clone()));
    }
    if !facts.has_machine_defaults {
        plan.steps.push(Step::MachineDefaults);
    }
    if !facts.older.is_empty() {
        let advice = format!(
            "upgrade {}, whose release neither rotates logs, nor turns on the watchdog, nor closes keys",
            list(&facts.older)
        );
        plan.left.push((Setting::Machines, advice));
    }
    // Prefixes are opened before the keys are closed, so that no unit's write fails in between.
    let new = Vec::from_iter(worker_prefixes.iter().filter(|it| !facts.open_prefixes.contains(*it)).cloned());
    let all = facts.open_prefixes.iter().chain(&new).cloned().collect();
    if !new.is_empty() {
        plan.steps.push(Step::OpenPrefixes(new));
    }
    if !facts.are_keys_closed {
        plan.steps.push(Step::CloseKeys(all));
    }
    plan.add_volumes(facts);
    if facts.has_stuck_managers {
        plan.steps.push(Step::UpdateTwoManagers);
    }
    plan.add_users(facts, owners);
    plan.add_encryption(facts);
    plan.add_firewall(facts);
    plan.add_creator(facts);
    plan
}

/// Returns the note of `status --cluster`, if the cluster lacks a setting that matters to it now.
pub(in crate::commands) fn note(facts: &Facts, cluster: &MachineName) -> Option<String> {
    let plan = of(facts, &[], &[]);
    let mut settings = Vec::new();
    for setting in plan.steps.iter().map(Step::setting).chain(plan.left.iter().map(|(setting, _)| *setting)) {
        let matters = facts.has_workers || !matches!(setting, Setting::Workers | Setting::Keys);
        if matters && !settings.contains(&setting) {
            settings.push(setting);
        }
    }
    (!settings.is_empty()).then(|| {
        format!(
            "safer settings exist ({}): see `rmachine cluster harden --cluster {cluster} --dry-run`",
            list(&settings)
        )
    })
}

/// Returns whether a network is an overlay that is unencrypted although the user did not ask for that.
pub(super) fn is_plain(network: &Value) -> bool {
    network["Driver"] == "overlay" && network["Options"][OPTION].is_null()
}

impl Plan {
    fn add_volumes(&mut self, facts: &Facts) {
        let mut steps = Vec::new();
        for spec in facts.services.iter().map(|service| &service["Spec"]) {
            let service = spec["Name"].as_str().unwrap_or_default().to_owned();
            let risks = volumes::risks(spec, &facts.volume_notes);
            if risks.has_moved {
                let advice = format!(
                    "{service} has left data on another machine, which `docker service ps {service}` names; move it back \
                     with a constraint, or accept its present data with `--label-add rmachine.volumes=wait`"
                );
                self.left.push((Setting::Volumes, advice));
            } else if risks.moves || risks.overlaps {
                steps.push(Step::ProtectVolumes { service, risks });
            }
        }
        steps.extend(facts.omits_volumes.then_some(Step::UploadVolumes));
        if facts.older.is_empty() {
            self.steps.extend(steps);
        } else if !steps.is_empty() {
            let advice = format!("upgrade {}, and run this command again", list(&facts.older));
            self.left.push((Setting::Volumes, advice));
        }
    }

    fn add_users(&mut self, facts: &Facts, owners: &[Owner]) {
        for Listed { name, state, .. } in
            facts.users.iter().filter(|it| it.role == Role::Deploy && it.scope.is_none())
        {
            if let Some(owner) = owners.iter().find(|owner| owner.user == *name) {
                self.steps.push(Step::LimitUser(name.clone(), owner.scope(facts)));
            } else if matches!(state, State::Active | State::Invited) {
                let advice = format!(
                    "{name} may change every stack, and read its secrets; name its own with `--stacks-of {name}=STACK`"
                );
                self.left.push((Setting::Users, advice));
            }
        }
    }

    /// The hand-over is no step, because it needs a safe place for the recovery key, and locks out the creator's clients.
    fn add_creator(&mut self, facts: &Facts) {
        let is_colleague = |it: &Listed| it.role == Role::Admin && it.state == State::Active && !it.reusable;
        if facts.is_creator && facts.users.iter().any(is_colleague) {
            let advice = format!(
                "the other administrators cannot revoke this workstation's keys; exchange them for a login with \
                 `rmachine cluster hand-over --cluster {} YOUR-NAME --recovery-key FILE`",
                facts.cluster
            );
            self.left.push((Setting::Creator, advice));
        }
    }

    fn add_encryption(&mut self, facts: &Facts) {
        let ingress = facts.networks.iter().find(|network| network["Ingress"] == true);
        if let (None, Some(request)) = (ingress, &facts.next_ingress) {
            self.steps.push(Step::EncryptIngress { old: None, request: request.clone() });
        }
        if let Some(ingress) = ingress.filter(|ingress| is_plain(ingress)) {
            if let Some(advice) = obstacle_to_encryption(facts, ingress) {
                self.left.push((Setting::Encryption, advice));
                return;
            }
            let old = ingress["Id"].as_str().map(str::to_owned);
            self.steps.push(Step::EncryptIngress { old, request: encrypted(ingress) });
        }
        let others = facts.networks.iter().filter(|network| network["Ingress"] != true && is_plain(network));
        let names = Vec::from_iter(others.filter_map(|network| network["Name"].as_str()));
        if !names.is_empty() {
            let advice = format!("remove and create these unencrypted networks again: {}", list(&names));
            self.left.push((Setting::Encryption, advice));
        }
    }

    fn add_firewall(&mut self, facts: &Facts) {
        let machines = |own: bool| {
            let chosen = facts.without_firewall.iter().filter(|(_, is_own)| *is_own == own);
            Vec::from_iter(chosen.map(|(name, _)| name.clone()))
        };
        if facts.without_firewall.is_empty() {
            return;
        }
        if !facts.addresses.iter().all(|address| is_public((*address).into())) {
            let advice =
                "the members use a private network of yours, so add a firewall in the provider's console";
            self.left.push((Setting::Firewall, advice.to_owned()));
            return;
        }
        if !machines(true).is_empty() {
            self.steps.push(Step::Firewall(machines(true)));
        }
        if !machines(false).is_empty() {
            let advice =
                format!("run this command on the workstation that created {}", list(&machines(false)));
            self.left.push((Setting::Firewall, advice));
        }
    }
}

/// Returns why the ingress network cannot be replaced with an encrypted one now.
fn obstacle_to_encryption(facts: &Facts, ingress: &Value) -> Option<String> {
    let has = |items: &Value, field: &str, value: &Value| {
        items.as_array().into_iter().flatten().any(|item| item[field] == *value)
    };
    let unable =
        facts.nodes.iter().filter(|it| !has(&it["Description"]["Engine"]["Plugins"], "Name", &json!(PLUGIN)));
    let unable =
        Vec::from_iter(unable.map(|node| node["Description"]["Hostname"].as_str().unwrap_or("a node")));
    if !unable.is_empty() {
        return Some(format!("give {} a current release and the kernel module wireguard", list(&unable)));
    }
    let users =
        facts.services.iter().filter(|it| has(&it["Endpoint"]["VirtualIPs"], "NetworkID", &ingress["Id"]));
    let users = Vec::from_iter(users.filter_map(|service| service["Spec"]["Name"].as_str()));
    (!users.is_empty()).then(|| {
        format!(
            "remove the published ports of {}, and run this command again to encrypt the overlays",
            list(&users)
        )
    })
}

/// Returns the request for a network like `ingress`, but encrypted.
fn encrypted(ingress: &Value) -> Value {
    let mut options = ingress["Options"].as_object().cloned().unwrap_or_default();
    options.remove(VXLAN_ID);
    options.insert(OPTION.to_owned(), json!(""));
    json!({
        "Name": ingress["Name"],
        "Driver": "overlay",
        "Ingress": true,
        "IPAM": ingress["IPAM"],
        "Labels": ingress["Labels"],
        "Options": options,
    })
}

fn list(items: &[impl ToString]) -> String {
    Vec::from_iter(items.iter().map(ToString::to_string)).join(", ")
}

impl Step {
    pub(super) fn setting(&self) -> Setting {
        match self {
            Self::Confine(_) => Setting::Workers,
            Self::MachineDefaults => Setting::Machines,
            Self::OpenPrefixes(_) | Self::CloseKeys(_) => Setting::Keys,
            Self::ProtectVolumes { .. } | Self::UploadVolumes => Setting::Volumes,
            Self::UpdateTwoManagers => Setting::Updates,
            Self::LimitUser(..) => Setting::Users,
            Self::EncryptIngress { .. } => Setting::Encryption,
            Self::Firewall(_) => Setting::Firewall,
        }
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Confine(openings) => write!(f, "no longer let workers {}", openings.join(", or ")),
            Self::MachineDefaults => {
                f.write_str("keep 100 MB of each new container's log, and turn on the machines' hardware watchdogs")
            }
            Self::OpenPrefixes(prefixes) => write!(f, "let workers write below {}", list(prefixes)),
            Self::CloseKeys(open) if open.is_empty() => f.write_str(
                "refuse all writes of units on workers to the store; `--worker-prefix` keeps a prefix open",
            ),
            Self::CloseKeys(open) => write!(f, "refuse the writes of units on workers outside {}", list(open)),
            Self::ProtectVolumes { service, risks } => {
                let waiting = "wait for its volumes while their machine is down or drained";
                let order = "update with stop-first, which its stack file must then use too";
                let changes = [risks.moves.then_some(waiting), risks.overlaps.then_some(order)];
                let changes = Vec::from_iter(changes.into_iter().flatten()).join(", and ");
                write!(f, "make {service} {changes}; its tasks keep running")
            }
            Self::UploadVolumes => f.write_str(
                "upload the volumes to the bucket too; each backup briefly pauses the containers of a changed volume",
            ),
            Self::UpdateTwoManagers => f.write_str(
                "let the two managers update automatically; the store pauses while either of them restarts",
            ),
            Self::LimitUser(user, scope) => {
                write!(f, "limit {user} to `{scope}`, and to images named after these stacks; its credential stays valid")
            }
            Self::EncryptIngress { .. } => f.write_str(
                "encrypt `ingress` and all new overlay networks, which then need 4790/udp between the machines",
            ),
            Self::Firewall(machines) => write!(
                f,
                "put {} behind a firewall, which closes the ports of units and those that you publish later until \
                 `rmachine cluster port add`",
                list(machines)
            ),
        }
    }
}

impl fmt::Display for Setting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&format!("{self:?}").to_lowercase())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hardened() -> Facts {
        Facts { has_machine_defaults: true, are_keys_closed: true, has_workers: true, ..Facts::default() }
    }

    fn name(text: &str) -> MachineName {
        text.parse().unwrap()
    }

    fn with_plain_ingress() -> Facts {
        let options = json!({ VXLAN_ID: "4096", "com.docker.network.driver.mtu": "1400" });
        let ingress =
            json!({ "Id": "i", "Name": "ingress", "Driver": "overlay", "Ingress": true, "Options": options });
        let node =
            json!({ "Description": { "Hostname": "a", "Engine": { "Plugins": [{ "Name": PLUGIN }] } } });
        Facts { networks: vec![ingress], nodes: vec![node], ..hardened() }
    }

    #[test]
    fn the_note_names_only_what_matters_to_the_cluster() {
        assert_eq!(note(&hardened(), &name("prod")), None);
        let new = Facts { are_keys_closed: false, ..hardened() };
        assert_eq!(
            note(&new, &name("prod")).unwrap(),
            "safer settings exist (keys): see `rmachine cluster harden --cluster prod --dry-run`"
        );
        assert_eq!(note(&Facts { has_workers: false, ..new }, &name("prod")), None);
        let mixed = Facts { older: vec![name("old")], ..hardened() };
        assert!(note(&mixed, &name("prod")).unwrap().contains("(machines)"));
    }

    #[test]
    fn an_older_service_is_corrected_unless_it_has_left_its_data_or_a_machine_is_too_old() {
        let mut facts = Facts {
            services: ["db", "moved", "new"].map(|name| json!({ "Spec": { "Name": name } })).into(),
            volume_notes: json!({ "db": "starts empty", "moved": "starts empty", "moved.1": "data stayed on b" }),
            omits_volumes: true,
            ..hardened()
        };
        let plan = of(&facts, &[], &[]);
        let risks = volumes::Risks { moves: true, ..Default::default() };
        assert_eq!(plan.steps, [Step::ProtectVolumes { service: "db".into(), risks }, Step::UploadVolumes]);
        assert!(plan.left[0].1.starts_with("moved has left data"));
        assert!(note(&facts, &name("prod")).unwrap().contains("(volumes)"));
        facts.older.push(name("old"));
        assert_eq!(of(&facts, &[], &[]).steps, []);
    }

    #[test]
    fn users_without_stacks_and_a_creator_with_a_colleague_are_named() {
        let user = |name: &str, role: &str, is_job: bool| {
            let user =
                json!({ "name": name, "role": role, "state": "active", "reusable": is_job, "validUntil": 0 });
            serde_json::from_value::<Listed>(user).unwrap()
        };
        let users = vec![user("ci", "deploy", true), user("job", "admin", true)];
        let mut facts = Facts { users, is_creator: true, ..hardened() };
        assert!(note(&facts, &name("prod")).unwrap().contains("(users)"));
        let plan = of(&facts, &[], &["ci=shop".parse().unwrap()]);
        assert!(matches!(plan.steps[..], [Step::LimitUser(..)]) && plan.left.is_empty());
        facts.users.push(user("ann", "admin", false));
        assert!(note(&facts, &name("prod")).unwrap().contains("(users, creator)"));
    }

    #[test]
    fn prefixes_are_opened_once_and_before_the_keys_are_closed() {
        let prefixes = ["/a/".to_owned(), "/b/".to_owned()];
        let facts =
            Facts { are_keys_closed: false, open_prefixes: [prefixes[0].clone()].into(), ..hardened() };
        assert_eq!(
            of(&facts, &prefixes, &[]).steps,
            [Step::OpenPrefixes(prefixes[1..].to_vec()), Step::CloseKeys(prefixes.to_vec())]
        );
        assert_eq!(
            of(&Facts { open_prefixes: prefixes.clone().into(), ..hardened() }, &prefixes, &[]).steps,
            []
        );
    }

    #[test]
    fn the_ingress_keeps_its_options_even_through_an_interruption() {
        let plan = of(&with_plain_ingress(), &[], &[]);
        let [Step::EncryptIngress { old: Some(_), request }] = &plan.steps[..] else {
            panic!("{:?}", plan.steps)
        };
        assert_eq!(request["Options"], json!({ "encrypted": "", "com.docker.network.driver.mtu": "1400" }));
        let interrupted = Facts { next_ingress: Some(request.clone()), ..hardened() };
        assert_eq!(
            of(&interrupted, &[], &[]).steps,
            [Step::EncryptIngress { old: None, request: request.clone() }]
        );
        assert_eq!(of(&Facts { networks: vec![request.clone()], ..interrupted }, &[], &[]).steps, []);
    }

    #[test]
    fn an_ingress_that_is_in_use_or_plain_by_choice_stays() {
        let mut in_use = with_plain_ingress();
        in_use.services =
            vec![json!({ "Spec": { "Name": "web" }, "Endpoint": { "VirtualIPs": [{ "NetworkID": "i" }] } })];
        let mut unable = with_plain_ingress();
        unable.nodes.push(json!({ "Description": { "Hostname": "old" } }));
        for (facts, culprit) in [(in_use, "ports of web"), (unable, "give old")] {
            let plan = of(&facts, &[], &[]);
            assert!(plan.steps.is_empty() && plan.left[0].1.contains(culprit), "{:?}", plan.left);
        }
        let mut chosen = with_plain_ingress();
        chosen.networks[0]["Options"][OPTION] = json!("false");
        assert_eq!(note(&chosen, &name("prod")), None);
    }

    #[test]
    fn a_firewall_is_added_only_where_it_cannot_separate_the_members() {
        let without_firewall = vec![(name("a"), true), (name("b"), false)];
        let mut facts = Facts { without_firewall, addresses: vec![[192, 0, 2, 1].into()], ..hardened() };
        let plan = of(&facts, &[], &[]);
        assert_eq!(plan.steps, [Step::Firewall(vec![name("a")])]);
        assert!(plan.left[0].1.ends_with("created b"));
        facts.addresses.push([10, 0, 0, 2].into());
        assert_eq!(of(&facts, &[], &[]).steps, []);
    }
}

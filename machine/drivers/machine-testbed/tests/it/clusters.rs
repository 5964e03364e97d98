//! Tests the firewall, the network and the placement group of a cluster.

use std::net::IpAddr;
use std::sync::Mutex;
use std::thread;

use machine_core::driver::{Event, Observer, Protocol, Session};
use machine_core::firewall::{Ports, Rules, Source, admitting};
use machine_driver::DriverKind;
use machine_driver_digitalocean::DigitalOceanKind;
use machine_driver_hetzner::Hetzner;
use machine_testbed::{DigitalOceanMock, Fixture, HetznerMock, Mock, QUICK, Service};
use serde_json::{Value, json};

use crate::faults::collect_garbage;
use crate::{create, first_of_cluster, kind};

const OCEAN: &dyn DriverKind = &DigitalOceanKind(QUICK);

fn machines_share_one_of_each<S: Service>(kind: &dyn DriverKind) {
    let mock = &Mock::<S>::start();
    let mut first = first_of_cluster();
    first.hostos = false;
    let flag = &format!("--{}-cluster-network", kind.info().name);
    assert!(
        create(kind, mock, &Fixture::default(), flag).err().unwrap().message.contains("requires --cluster")
    );
    let mut plain = create(kind, mock, &first, "").unwrap();
    assert_eq!(mock.resources().len(), 2);
    plain.remove(&first.session()).unwrap();

    let fixtures = ["a", "b", "c"].map(|name| first.beside(name));
    let drivers = thread::scope(|scope| {
        let creates = fixtures
            .each_ref()
            .map(|fixture| scope.spawn(move || create(kind, mock, fixture, flag).unwrap()));
        creates.map(|create| create.join().unwrap())
    });
    let later = first.beside("later");
    let mut without_flag = create(kind, mock, &later, "").unwrap();
    assert!(without_flag.cluster_network().is_some());
    without_flag.remove(&later.session()).unwrap();
    assert_eq!(mock.resources().len(), 3 * 2 + 3);

    // Another store has a cluster of the same name.
    let colleague = first_of_cluster();
    let mut other = create(kind, mock, &colleague, "").unwrap();
    thread::scope(|scope| {
        for (fixture, mut driver) in fixtures.iter().zip(drivers) {
            scope.spawn(move || driver.remove(&fixture.session()).unwrap());
        }
    });
    assert_eq!(mock.resources().len(), 2 + 3);
    other.remove(&colleague.session()).unwrap();
    assert_eq!(mock.resources(), [""; 0]);
}

#[test]
fn the_first_machine_creates_what_is_shared_and_the_last_removes_it() {
    machines_share_one_of_each::<HetznerMock>(&kind::<Hetzner>());
    machines_share_one_of_each::<DigitalOceanMock>(OCEAN);
}

fn plain_machines_get_the_firewall_later<S: Service>(kind: &dyn DriverKind, is_protected: fn(&S) -> bool) {
    let mock = &Mock::<S>::start();
    let mut first = first_of_cluster();
    first.hostos = false;
    let fixtures = ["a", "b"].map(|name| first.beside(name));
    let plain = fixtures.each_ref().map(|fixture| create(kind, mock, fixture, "").unwrap());
    assert!(!is_protected(&mock.world().service));
    let cluster = "prod".parse().unwrap();
    let member = IpAddr::from([192, 0, 2, 1]);
    let web = admitting(&[Ports::one(Protocol::Tcp, 80)], &Source::ANYWHERE);
    let mut drivers = Vec::new();
    for (fixture, mut driver) in fixtures.iter().zip(plain) {
        assert!(driver.can_add_cluster_firewall());
        let session = fixture.session();
        // A command that is interrupted before it has saved the machine's record repeats the call.
        for _ in 0..2 {
            driver.add_cluster_firewall(&session, &cluster, &[member], &web).unwrap();
        }
        let saved = kind.load(session.place, driver.data()).unwrap();
        assert!(saved.cluster_network() == Some(&cluster) && !saved.can_add_cluster_firewall());
        drivers.push(driver);
    }
    assert!(is_protected(&mock.world().service));
    let rules = drivers[0].firewall_rules(&fixtures[0].session()).unwrap();
    assert!(rules.is_superset(&web) && rules.contains(&(Ports::all(Protocol::Udp), member.into())));
    for (fixture, mut driver) in fixtures.iter().zip(drivers) {
        driver.remove(&fixture.session()).unwrap();
    }
    assert_eq!(mock.resources(), [""; 0]);
}

#[test]
fn a_cluster_without_a_firewall_gets_one_and_the_last_machine_removes_it() {
    plain_machines_get_the_firewall_later::<HetznerMock>(&kind::<Hetzner>(), |mock| {
        mock.servers().iter().all(|it| it["firewalls"][0].is_object() && it["private_net"][0].is_object())
    });
    plain_machines_get_the_firewall_later::<DigitalOceanMock>(OCEAN, |mock| {
        mock.droplets().iter().all(|it| it["tags"].to_string().contains("rmachine-cluster:"))
    });
}

/// Checks the firewall while members join and leave. `entries` selects the mock's list of rules. The rules in `users`
/// are added to that list, as if by a user in the provider's console.
fn members_come_and_go<S: Service>(
    kind: &dyn DriverKind,
    entries: fn(&mut S) -> &mut Value,
    users: &[Value],
) {
    let mock = Mock::<S>::start();
    let fixture = first_of_cluster();
    let session = &fixture.session();
    let driver = create(kind, &mock, &fixture, "").unwrap();
    entries(&mut mock.world().service).as_array_mut().unwrap().extend_from_slice(users);
    let before = entries(&mut mock.world().service).clone();
    let count = driver.firewall_rules(session).unwrap().len();

    let members: Vec<IpAddr> = (1..=120).map(|host| [192, 0, 2, host].into()).collect();
    driver.set_cluster_peers(session, &members).unwrap();
    driver.set_cluster_peers(session, &[]).unwrap();
    assert_eq!(driver.firewall_rules(session).unwrap().len(), count + 2 * 120 - 1);
    driver.set_cluster_peers(session, &[[172, 16, 0, 2].into()]).unwrap();
    let after = entries(&mut mock.world().service).clone();
    assert_eq!(after, before);
}

#[test]
fn the_users_rules_survive_changes_of_the_members() {
    let at_hetzner = [
        json!({ "direction": "in", "protocol": "tcp", "port": "any", "source_ips": ["192.0.2.9/32"], "description": "CI" }),
        json!({ "direction": "out", "protocol": "udp", "port": "1-65535", "source_ips": [], "destination_ips": ["::/0"] }),
    ];
    members_come_and_go::<HetznerMock>(
        &kind::<Hetzner>(),
        |mock| &mut mock.first("firewall")["rules"],
        &at_hetzner,
    );
    let at_ocean = [
        json!({ "action": "deny", "protocol": "udp", "ports": "0", "sources": { "addresses": ["192.0.2.7"] } }),
        json!({ "action": "allow", "protocol": "tcp", "ports": "0", "sources": { "addresses": ["192.0.2.9"] } }),
        json!({ "action": "allow", "protocol": "udp", "ports": "0", "sources": { "addresses": [], "load_balancer_uids": ["lb"] } }),
    ];
    members_come_and_go::<DigitalOceanMock>(OCEAN, |mock| &mut mock.firewalls[0]["inbound_rules"], &at_ocean);
}

#[test]
fn ten_managers_are_spread_within_one_zone() {
    let mock = Mock::<HetznerMock>::start();
    let kind = &kind::<Hetzner>();
    let mut worker = first_of_cluster();
    worker.is_worker = true;
    let driver =
        create(kind, &mock, &worker, "--hetzner-networks internal --hetzner-disable-public").unwrap();
    assert_eq!([driver.address().unwrap(), driver.private_address().unwrap()], ["10.0.0.2", "172.16.0.3"]);
    for number in 0..11 {
        create(kind, &mock, &worker.beside(&format!("m{number}")), "").unwrap();
    }
    let servers = mock.world().service.servers();
    let spread: Vec<bool> = servers.iter().map(|server| server["placement_group"].is_u64()).collect();
    assert_eq!(spread, [vec![false], vec![true; 10], vec![false]].concat());
    assert!(
        servers[1..]
            .iter()
            .all(|server| server["location"]["name"] == "fsn1" && server["firewalls"][0].is_object())
    );

    let far = worker.beside("far");
    let error = create(kind, &mock, &far, "--hetzner-server-location ash").err().unwrap();
    assert_eq!(error.message, "the cluster's network is in the zone eu-central, and ash is not");
    create(kind, &mock, &far, "--hetzner-server-location ash --hetzner-no-cluster-network").unwrap();
}

#[test]
fn the_users_firewall_is_not_widened_and_a_network_in_use_stays() {
    let mock = Mock::<HetznerMock>::start();
    let kind = &kind::<Hetzner>();
    let fixture = first_of_cluster();
    let mut driver = create(kind, &mock, &fixture, "--hetzner-firewalls 12").unwrap();
    assert_eq!(driver.firewall_rules(&fixture.session()).unwrap(), Rules::new());
    assert!(create(kind, &mock, &fixture.beside("b"), "").err().unwrap().message.contains("has no rule for"));

    mock.world().service.first("network")["load_balancers"] = json!([1]);
    driver.remove(&fixture.session()).unwrap();
    assert_eq!(mock.resources(), ["network"]);
}

#[test]
fn a_deny_rule_is_reported_and_never_changed() {
    let mock = Mock::<DigitalOceanMock>::start();
    let fixture = first_of_cluster();
    let driver = create(OCEAN, &mock, &fixture, "").unwrap();
    let before = driver.firewall_rules(&fixture.session()).unwrap();
    let deny = |ports: &str, source: &str| json!({ "action": "deny", "protocol": "tcp", "ports": ports, "sources": { "addresses": [source] } });
    let denials = [deny("443", "203.0.113.0/24"), deny("25", "0.0.0.0/0")];
    for list in ["inbound_rules", "outbound_rules"] {
        mock.world().service.firewalls[0][list].as_array_mut().unwrap().splice(..0, denials.clone());
    }
    let tags = mock.world().service.firewalls[0]["tags"].clone();
    let office = [deny("400-500", "198.51.100.7")];
    let office =
        json!({ "id": "1", "name": "office", "status": "succeeded", "tags": tags, "inbound_rules": office });
    mock.world().service.firewalls.insert(0, office);
    assert_eq!(driver.firewall_rules(&fixture.session()).unwrap(), before);

    let observer = Warnings::default();
    let session = &Session { observer: &observer, ..fixture.session() };
    let https = [Ports::one(Protocol::Tcp, 443)];
    let web = admitting(&https, &Source::ANYWHERE);
    driver.change_firewall(session, &web, &admitting(&https, &["203.0.113.0/24".parse().unwrap()])).unwrap();
    assert_eq!(driver.firewall_rules(session).unwrap(), &before | &web);
    for list in ["inbound_rules", "outbound_rules"] {
        assert_eq!(mock.world().service.firewalls[1][list].as_array().unwrap()[..2], denials);
    }
    let warnings = observer.text();
    assert_eq!(warnings.matches("stays closed").count(), 2, "{warnings}");
    assert!(warnings.contains("443/tcp stays closed to 203.0.113.0/24"), "{warnings}");
    assert!(warnings.contains("400-500/tcp stays closed to 198.51.100.7/32"), "{warnings}");
}

#[test]
fn a_droplet_is_in_the_vpc_and_keeps_its_firewall() {
    let mock = Mock::<DigitalOceanMock>::start();
    let fixture = first_of_cluster();
    let session = &fixture.session();
    let mut driver = create(OCEAN, &mock, &fixture, "").unwrap();
    let web = admitting(&[Ports::one(Protocol::Tcp, 80)], &Source::ANYWHERE);
    driver.change_firewall(session, &web, &Rules::new()).unwrap();
    let droplet = mock.world().service.droplets().remove(0);
    let firewall = mock.world().service.firewalls[0].clone();
    assert!(droplet["tags"].as_array().unwrap().contains(&firewall["tags"][0]));
    assert_eq!(firewall["outbound_rules"].as_array().unwrap().len(), 3);
    assert_eq!(droplet["vpc_uuid"], mock.world().service.vpcs[1]["id"]);
    mock.world().service.firewalls[0]["status"] = "failed".into();
    assert!(
        driver.change_firewall(session, &web, &Rules::new()).unwrap_err().message.contains("could not apply")
    );

    let lost = fixture.beside("lost");
    let error = create(OCEAN, &mock, &lost, "--digitalocean-region fra1").err().unwrap();
    assert_eq!(error.hint, "use `--digitalocean-region nyc3`");
    create(OCEAN, &mock, &lost, "").unwrap();
    std::fs::remove_dir_all(&lost.machine.dir).unwrap();
    driver.remove(session).unwrap();
    assert_eq!(mock.resources(), ["droplet", "key", "firewall", "vpc", "tag"]);

    let users = json!({ "id": "1", "name": "office", "status": "succeeded", "tags": firewall["tags"] });
    mock.world().service.firewalls.push(users.clone());
    collect_garbage(OCEAN, &mock.flags());
    assert_eq!(mock.resources(), ["firewall"]);
    assert_eq!(mock.world().service.firewalls, [users]);
    mock.world().service.has_narrow_token = true;
    collect_garbage(OCEAN, &mock.flags());
}

#[test]
fn a_deleted_firewall_returns_for_all_servers() {
    let mock = Mock::<HetznerMock>::start();
    let fixture = first_of_cluster();
    let driver = create(&kind::<Hetzner>(), &mock, &fixture, "").unwrap();
    mock.world().service.delete_firewalls();
    assert!(driver.firewall_rules(&fixture.session()).unwrap_err().hint.contains("unprotected"));
    create(&kind::<Hetzner>(), &mock, &fixture.beside("b"), "").unwrap();
    assert_eq!(
        mock.world().service.first("firewall")["apply_to"],
        json!([{ "type": "server", "server": { "id": 2 } }])
    );
}

#[test]
fn a_leftover_is_not_the_last_machine_of_a_living_cluster() {
    let mock = Mock::<HetznerMock>::start();
    let mut fixture = first_of_cluster();
    let flags = "--hetzner-networks internal --hetzner-disable-public";
    let mut driver = create(&kind::<Hetzner>(), &mock, &fixture, flags).unwrap();
    create(&kind::<Hetzner>(), &mock, &fixture.beside("b"), flags).unwrap();
    let machine = &mut fixture.machine;
    machine.store.push(format!("leftovers/{}", machine.id));
    let dir = machine.store.join("machines/w1");
    std::fs::create_dir_all(&dir).unwrap();
    std::fs::rename(&machine.dir, &dir).unwrap();
    machine.dir = dir;
    driver.remove(&fixture.session()).unwrap();
    assert_eq!(mock.resources(), ["server", "key", "network", "firewall", "placement_group"]);
}

#[derive(Default)]
pub(crate) struct Warnings {
    text: Mutex<String>,
}

impl Warnings {
    pub(crate) fn text(self) -> String {
        self.text.into_inner().unwrap()
    }
}

impl Observer for Warnings {
    fn notice(&self, event: Event) {
        if let Event::Warning(text) = event {
            self.text.lock().unwrap().push_str(&text);
        }
    }
}

#[test]
fn a_server_without_the_firewall_is_reported() {
    let mock = Mock::<HetznerMock>::start();
    let fixture = first_of_cluster();
    let driver = create(&kind::<Hetzner>(), &mock, &fixture, "").unwrap();
    let warnings = || {
        let observer = Warnings::default();
        driver.firewall_rules(&Session { observer: &observer, ..fixture.session() }).unwrap();
        observer.text()
    };
    assert_eq!(warnings(), "");
    mock.world().service.detach_firewalls();
    assert!(warnings().contains("does not protect the server"));
}

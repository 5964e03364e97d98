//! Tests the driver's part of `cluster port` on EC2, where each machine has its own security group.

use std::net::IpAddr;

use machine_core::driver::{Driver, DriverError};
use machine_core::firewall::Rules;
use machine_driver_amazonec2::AmazonEc2;
use machine_testbed::{Ec2Mock, Fixture, Host, Mock};

use crate::{create, kind};

struct Member {
    fixture: Fixture,
    driver: Box<dyn Driver>,
}

impl Member {
    fn new(mock: &Mock<Ec2Mock>, flags: &str) -> Self {
        let fixture = Fixture::default();
        Self { driver: create(&kind::<AmazonEc2>(), mock, &fixture, flags).unwrap(), fixture }
    }

    fn rules(&self) -> Rules {
        self.driver.firewall_rules(&self.fixture.session()).unwrap()
    }

    fn change(&self, add: &[&str], remove: &[&str]) -> Result<(), DriverError> {
        self.driver.change_firewall(&self.fixture.session(), &rules(add), &rules(remove))
    }
}

/// Parses rules such as `80 0.0.0.0/0`. `SSH` stands for the mock's ssh port.
fn rules(texts: &[&str]) -> Rules {
    let parse = |text: &&str| {
        let text = text.replace("SSH", &Host::SSH_PORT.to_string());
        let (ports, source) = text.split_once(' ').unwrap();
        (ports.parse().unwrap(), source.parse().unwrap())
    };
    texts.iter().map(parse).collect()
}

/// Updates the groups of these members, as a join does.
fn form_cluster(members: &[&Member]) {
    let addresses: Vec<IpAddr> =
        members.iter().map(|it| it.driver.address().unwrap().parse().unwrap()).collect();
    for member in members {
        member.driver.set_cluster_peers(&member.fixture.session(), &addresses).unwrap();
    }
}

const NEEDED: [&str; 2] = ["SSH 0.0.0.0/0", "2376 0.0.0.0/0"];

#[test]
fn ports_are_opened_and_closed_and_survive_changes_of_the_members() {
    let mock = Mock::<Ec2Mock>::start();
    let a = Member::new(&mock, "");
    form_cluster(&[&a]);
    assert_eq!(a.rules(), rules(&NEEDED));
    let before = mock.world().service.open_ports();

    let added = ["80 0.0.0.0/0", "80 ::/0", "2379 0.0.0.0/0", "8000-8100/udp 198.51.100.0/24"];
    a.change(&added, &[]).unwrap();
    a.change(&added, &[]).unwrap();
    form_cluster(&[&a]);
    assert_eq!(a.rules(), &rules(&NEEDED) | &rules(&added));
    a.change(&[], &added).unwrap();
    assert_eq!(mock.world().service.open_ports(), before);
}

#[test]
fn a_later_member_gets_only_the_rules_of_its_whole_cluster() {
    let mock = Mock::<Ec2Mock>::start();
    let stranger = Member::new(&mock, "");
    form_cluster(&[&stranger]);
    stranger.change(&["25 0.0.0.0/0"], &[]).unwrap();
    let a = Member::new(&mock, "--amazonec2-open-port 80,81");
    form_cluster(&[&a]);
    let added = ["80 0.0.0.0/0", "80 ::/0", "SSH 198.51.100.0/24", "2376 198.51.100.0/24"];
    a.change(&added, &["SSH 0.0.0.0/0"]).unwrap();

    // Port 81 is only for `a`, and only ssh was restricted.
    let expected = &rules(&added) | &rules(&["2376 0.0.0.0/0"]);
    let b = Member::new(&mock, "");
    form_cluster(&[&a, &b]);
    assert_eq!(b.rules(), expected);

    // A machine that comes from another cluster does not pass on that cluster's rules.
    stranger.driver.set_cluster_peers(&stranger.fixture.session(), &[]).unwrap();
    let c = Member::new(&mock, "");
    form_cluster(&[&a, &stranger, &c]);
    assert_eq!(c.rules(), expected);

    // A rule that was removed from one member does not return.
    b.change(&[], &["80 ::/0"]).unwrap();
    form_cluster(&[&a, &b]);
    assert_eq!(b.rules(), &expected - &rules(&["80 ::/0"]));
}

#[test]
fn a_shared_group_is_listed_and_never_changed() {
    let mock = Mock::<Ec2Mock>::start();
    let a = Member::new(&mock, "--amazonec2-security-group shared --amazonec2-open-port 80");
    let before = a.rules();
    assert_eq!(before, &rules(&NEEDED) | &rules(&["80 0.0.0.0/0"]));
    let error = a.change(&["443 0.0.0.0/0"], &["80 0.0.0.0/0"]).unwrap_err();
    assert!(error.message.contains("opens 80/tcp to 0.0.0.0/0"), "{error}");
    assert_eq!(a.rules(), before);

    let readonly =
        Member::new(&mock, "--amazonec2-security-group shared --amazonec2-security-group-readonly");
    readonly.change(&["443 0.0.0.0/0"], &[]).unwrap_err();
}

//! Tests provider-specific behaviour and permanent errors.

use std::time::Duration;

use machine_cloud::{Cloud, CloudKind, Timing};
use machine_core::driver::{Driver, DriverError};
use machine_driver_amazonec2::AmazonEc2;
use machine_driver_hetzner::Hetzner;
use machine_driver_proxmox::Proxmox;
use machine_testbed::{Ec2Mock, Fault, Fixture, HetznerMock, Mock, ProxmoxMock, QUICK, SECRET, Service};
use machine_types::State;

use crate::{kind, launch};

/// Creates a machine and, like `rmachine create`, cleans up after a failure. `flags` are given without the driver's
/// prefix.
fn create<C: Cloud>(
    fixture: &Fixture,
    mock: &Mock<impl Service>,
    flags: &str,
) -> Result<Box<dyn Driver>, DriverError> {
    let flags = flags.split_whitespace().map(|flag| format!("--{}-{flag}", C::INFO.name));
    let mut driver = fixture.configure(&kind::<C>(), &[mock.flags(), flags.collect()].concat())?;
    driver.check(&fixture.session())?;
    launch(fixture, driver.as_mut()).inspect_err(|_| driver.remove(&fixture.session()).unwrap())?;
    assert!(!driver.data().to_string().contains(SECRET));
    Ok(driver)
}

fn assert_rejected<C: Cloud>(mock: &Mock<impl Service>, cases: &[(&str, &str)]) {
    for (flags, expected) in cases {
        let error = create::<C>(&Fixture::default(), mock, flags).err().expect(flags);
        assert!(format!("{error} {}", error.hint).contains(expected), "{flags}: {error:?}");
        assert_eq!(mock.resources(), [""; 0], "{flags}");
    }
}

#[test]
fn final_errors_are_explained_and_leave_nothing() {
    let ec2 = [
        ("secret-key=wrong", "clock"),
        ("zone=z", "no default subnet in us-east-1z"),
        ("instance-type=none.large", "another `--amazonec2-instance-type`"),
        ("instance-type=t3.tiny", "no instance type `t3.tiny`"),
        ("instance-type=mac2.metal", "do not run Linux"),
        ("instance-type=future.large", "no `hostbox` for arm64"),
        ("instance-type=t4g.small ami=ami-2026", "is for x86_64, and `t4g.small` instances are arm64"),
        ("ami=ami-arm64-2026", "is for arm64, and `t3.micro` instances are amd64"),
        ("security-group=new,sg-404", "no security group sg-404"),
        ("tags=odd", "requires pairs"),
        ("open-port=80/icmp", "PORT/udp"),
    ];
    assert_rejected::<AmazonEc2>(&Mock::<Ec2Mock>::start(), &ec2);
    let hetzner = [
        ("api-token=wrong", "check the API token"),
        ("server-type=cx11", "no server type `cx11`"),
        ("server-type=cax11", "no `hostbox` for arm64"),
        ("server-type=cax11 image=centos-7", "no image `centos-7` for arm64"),
        ("server-type=cax11 image-id=5", "is for amd64, and `cax11` servers are arm64"),
        ("image-id=64", "is for arm64, and `cx23` servers are amd64"),
        ("image-id=1000", "no image 1000"),
        ("existing-key-id=5", "requires --hetzner-existing-key-path"),
        ("networks=other", "no network `other`"),
        ("server-location=fsn9", "no location `fsn9`"),
        ("firewalls=13", "apply_firewall: Action failed"),
    ];
    assert_rejected::<Hetzner>(&Mock::<HetznerMock>::start(), &hetzner);
    let proxmox = [
        ("token-secret=wrong", "invalid token value"),
        ("node=other", "hostname lookup"),
        ("image-storage=local-lvm", "content type `import`"),
        ("bridge=vmbr9", "bridge does not exist"),
        ("address=127.0.0.255/24", "not a host address"),
    ];
    assert_rejected::<Proxmox>(&Mock::<ProxmoxMock>::start(), &proxmox);
}

#[test]
fn plain_http_is_for_loopback_only() {
    for url in ["http://cloud.example", "http://127.0.0.1:1@cloud.example", "cloud.example"] {
        assert!(machine_cloud::check_endpoint(url).is_err(), "{url}");
    }
}

#[test]
fn a_long_rate_limit_is_reported_at_once() {
    let mock = Mock::<HetznerMock>::start();
    mock.world().fault = Some((Fault::RateLimit(2400), 0));
    assert_rejected::<Hetzner>(&mock, &[("", "try again in 2400 s")]);
}

#[test]
fn hetzners_hourly_limit_is_waited_out_request_by_request() {
    let mock = Mock::<HetznerMock>::start();
    let fixture = Fixture::default();
    mock.world().service.over_limit = 4;
    let driver = create::<Hetzner>(&fixture, &mock, "disable-public-ipv4 existing-key-id=0").unwrap();
    assert_eq!(driver.engine_url().as_deref(), Some("tcp://[2001:db8::1]:2376"));
}

#[test]
fn a_server_that_lost_its_labels_is_not_forgotten() {
    let mock = Mock::<HetznerMock>::start();
    let fixture = Fixture::default();
    let mut driver = create::<Hetzner>(&fixture, &mock, "").unwrap();
    mock.world().service.remove_labels_of_servers();
    for _ in 0..2 {
        assert!(driver.remove(&fixture.session()).unwrap_err().message.contains("still exists"));
    }
}

#[test]
fn a_server_that_ignores_the_shutdown_is_powered_off() {
    let mock = Mock::<HetznerMock>::start();
    let fixture = Fixture::default();
    mock.world().service.ignores_shutdown = true;
    let kind = CloudKind::<Hetzner>::new(Timing { call: Duration::from_secs(1), ..QUICK });
    let mut driver = fixture
        .configure(&kind, &[mock.flags(), vec!["--hetzner-networks=internal".into()]].concat())
        .unwrap();
    launch(&fixture, driver.as_mut()).unwrap();
    assert_eq!(driver.private_address().as_deref(), Some("10.0.0.2"));
    driver.stop(&fixture.session()).unwrap();
    assert_eq!(driver.state(&fixture.machine, QUICK.call).unwrap(), State::Stopped);
}

#[test]
fn ec2_receives_the_flags_and_keeps_a_shared_group() {
    let mock = Mock::<Ec2Mock>::start();
    let fixture = Fixture::default();
    let flags =
        "request-spot-instance spot-price= tags=team,ci security-group=shared open-port=53/udp root-size=40";
    let mut driver = create::<AmazonEc2>(&fixture, &mock, flags).unwrap();
    let sent = mock.world().service.last_launch.clone();
    for (name, value) in [
        ("ImageId", Some("ami-2026")),
        ("InstanceMarketOptions.MarketType", Some("spot")),
        ("InstanceMarketOptions.SpotOptions.MaxPrice", None),
        ("BlockDeviceMapping.1.Ebs.VolumeSize", Some("40")),
        ("MetadataOptions.HttpTokens", Some("required")),
        ("TagSpecification.2.ResourceType", Some("volume")),
        ("TagSpecification.2.Tag.4.Value", Some("ci")),
    ] {
        assert_eq!(sent.get(name).map(String::as_str), value, "{name}");
    }
    driver.open_cluster_ports(&fixture.session()).unwrap();
    assert_eq!(
        mock.world().service.open_ports()[1..],
        ["2376/tcp", "53/udp", "2379/tcp", "2380/tcp", "49153/tcp"]
    );
    driver.remove(&fixture.session()).unwrap();
    assert_eq!(mock.resources(), ["security-group"]);

    let group = "NetworkInterface.1.SecurityGroupId.1";
    create::<AmazonEc2>(&Fixture::default(), &mock, &format!("security-group={}", sent[group])).unwrap();
    assert_eq!(mock.world().service.last_launch[group], sent[group]);
}

#[test]
fn proxmox_is_trusted_by_its_fingerprint_and_gets_the_image_once() {
    let (mock, fingerprint) = Mock::<ProxmoxMock>::start_with_tls();
    let other = format!("fingerprint={}", ["AB"; 32].join(":"));
    assert_rejected::<Proxmox>(&mock, &[("", "is not trusted"), (&other, &fingerprint)]);
    assert!(mock.world().requests.is_empty());
    for _ in 0..2 {
        create::<Proxmox>(&Fixture::default(), &mock, &format!("fingerprint={fingerprint}")).unwrap();
    }
    assert_eq!(mock.resources(), ["vm", "vm"]);
    assert_eq!(mock.world().service.image_uploads, 1);
    assert_eq!(mock.world().service.settings("onboot"), ["1", "1"]);
    assert_eq!(mock.world().service.settings("tags").len(), 2);
    assert_eq!(mock.world().service.settings("rng0"), ["source=/dev/urandom"; 2]);
}

#[test]
fn proxmox_takes_a_cpu_type_and_may_refuse_the_rng() {
    let mock = Mock::<ProxmoxMock>::start();
    mock.world().service.refuses_rng = true;
    create::<Proxmox>(&Fixture::default(), &mock, "cpu-type=x86-64-v3").unwrap();
    assert_eq!(mock.world().service.settings("cpu"), ["x86-64-v3"]);
}

#[test]
fn a_machine_under_proxmoxs_ha_is_killed_and_removed() {
    let mock = Mock::<ProxmoxMock>::start();
    let fixture = Fixture::default();
    let mut driver = create::<Proxmox>(&fixture, &mock, "").unwrap();
    mock.world().service.has_ha = true;
    driver.kill(&fixture.session()).unwrap();
    driver.start(&fixture.session()).unwrap();
    driver.remove(&fixture.session()).unwrap();
    assert_eq!(mock.resources(), [""; 0]);
}

#[test]
fn hetzner_gets_the_users_key_once_and_keeps_it() {
    let mock = Mock::<HetznerMock>::start();
    let user = Fixture::default();
    let path = user.machine.dir.join("id_ed25519");
    for _ in 0..2 {
        let fixture = Fixture::default();
        machine_provision::replace_login_key(&fixture.machine, &std::fs::read(&path).unwrap()).unwrap();
        let mut driver =
            create::<Hetzner>(&fixture, &mock, &format!("existing-key-path={}", path.display())).unwrap();
        driver.remove(&fixture.session()).unwrap();
        assert_eq!(mock.resources(), ["key"]);
    }
}

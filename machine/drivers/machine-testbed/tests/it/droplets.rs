//! Tests behaviour specific to DigitalOcean: images, actions, older records, and the library's asynchronous client.

use std::time::Duration;

use machine_core::driver::{Driver, DriverError, ErrorKind};
use machine_driver_digitalocean::{Api, ApiError, DigitalOceanDriver, DropletConfig, Timing, files};
use machine_testbed::{DigitalOceanMock, Fault, Fixture, Mock, QUICK, SECRET};
use machine_types::State;
use serde_json::json;

use crate::launch;

type Account = Mock<DigitalOceanMock>;

const DISK: &str = "https://releases.example/disk.qcow2.gz";
const UBUNTU: &str = "ubuntu-24-04-x64";

fn config(mock: &Account, fixture: &Fixture, image: &str) -> DropletConfig {
    DropletConfig { endpoint: mock.url.clone(), ..DropletConfig::new("w1", fixture.machine.id, image) }
}

fn driver(config: DropletConfig) -> DigitalOceanDriver {
    DigitalOceanDriver::new(config, Some(SECRET.into())).with_timing(QUICK)
}

fn create(mock: &Account, fixture: &Fixture, image: &str) -> Result<DigitalOceanDriver, DriverError> {
    let mut driver = driver(config(mock, fixture, image));
    launch(fixture, &mut driver).map(|()| driver)
}

#[test]
fn an_image_is_imported_once_even_if_the_response_is_lost() {
    let mock = Account::start();
    mock.world().fault = Some((Fault::ErrorAfter, 1));
    for _ in 0..2 {
        let driver = create(&mock, &Fixture::default(), DISK).unwrap();
        assert_eq!(driver.private_address().as_deref(), Some("10.10.0.5"));
    }
    assert_eq!(mock.world().service.images.len(), 1);
}

#[test]
fn final_errors_are_explained_and_leave_nothing() {
    for (image, region, token, expected) in [
        (UBUNTU, "nyc3", "wrong", "check DIGITALOCEAN_ACCESS_TOKEN"),
        ("4711", "nyc3", SECRET, "invalid image"),
        ("https://releases.example/index.html", "nyc3", SECRET, "unsupported format"),
        (UBUNTU, "stuck", SECRET, "timed out"),
        (UBUNTU, "offline", SECRET, "timed out"),
    ] {
        let mock = Account::start();
        let fixture = Fixture::default();
        let config = DropletConfig { region: region.into(), ..config(&mock, &fixture, image) };
        let boot = if region == "nyc3" { QUICK.boot } else { Duration::from_millis(200) };
        let mut failing =
            DigitalOceanDriver::new(config.clone(), Some(token.into())).with_timing(Timing { boot, ..QUICK });
        let error = launch(&fixture, &mut failing).unwrap_err();
        assert!(format!("{error:?}").contains(expected), "{error:?}");
        let patient = Timing { settle: QUICK.boot / 2, ..QUICK };
        driver(config).with_timing(patient).remove(&fixture.session()).unwrap();
        assert!(mock.resources().is_empty() && mock.world().service.images.is_empty(), "{expected}");
    }
}

#[test]
fn user_data_is_measured_before_anything_is_created() {
    let mock = Account::start();
    let mut fixture = Fixture::default();
    fixture.ignition.resize(65_537, b' ');
    let error = create(&mock, &fixture, DISK).err().unwrap();
    assert!(error.message.contains("65537") && error.message.contains("65536"), "{error}");
    assert_eq!((error.kind, mock.world().requests.len()), (ErrorKind::Check, 0));
    fixture.ignition.pop();
    create(&mock, &fixture, DISK).unwrap();
}

#[test]
fn a_busy_droplet_is_waited_for_and_keys_are_never_listed() {
    let mock = Account::start();
    let fixture = Fixture::default();
    let mut driver = create(&mock, &fixture, UBUNTU).unwrap();
    let session = &fixture.session();
    mock.world().service.begin_snapshot();
    driver.restart(session).unwrap();
    assert_eq!(mock.world().service.actions, ["shutdown", "power_on"]);
    mock.world().service.begin_snapshot();
    driver.remove(session).unwrap();
    assert!(mock.resources().is_empty() && mock.world().service.key_lists == 0);
}

#[test]
fn a_droplet_that_ignores_the_shutdown_is_powered_off() {
    let mock = Account::start();
    let fixture = Fixture::default();
    mock.world().service.ignores_shutdown = true;
    let timing = Timing { call: Duration::from_secs(1), ..QUICK };
    let mut driver = create(&mock, &fixture, UBUNTU).unwrap().with_timing(timing);
    driver.stop(&fixture.session()).unwrap();
    assert_eq!(mock.world().service.actions, ["shutdown", "power_off"]);
    assert_eq!(driver.state(&fixture.machine, QUICK.call).unwrap(), State::Stopped);
}

#[test]
fn a_droplet_of_docker_machine_is_removed_by_its_ids_and_with_its_own_token() {
    for (fingerprint, left) in [("", &[][..]), ("of a key that the account had", &["key"])] {
        let mock = Account::start();
        let mut data = create(&mock, &Fixture::default(), UBUNTU).unwrap().data();
        data["AccessToken"] = SECRET.into();
        data["SSHKeyID"] = 1.into();
        data["SSHKeyFingerprint"] = fingerprint.into();
        let mut adopted = DigitalOceanDriver::load(data.clone()).unwrap().with_timing(QUICK);
        assert_eq!(adopted.data(), data);
        adopted.remove(&Fixture::default().session()).unwrap();
        assert_eq!(mock.resources(), left);
    }
}

/// The test makes the same API calls, and stores the same two files, as the first release did.
#[test]
fn a_droplet_of_the_first_release_is_used_and_removed() {
    let mock = Account::start();
    let fixture = Fixture::default();
    let config = config(&mock, &fixture, UBUNTU);
    let api = Api::new(&mock.url, SECRET, QUICK).unwrap();
    let tag = config.tag();
    let dir = &fixture.machine.dir;
    let public = std::fs::read_to_string(dir.join(files::PUBLIC_KEY)).unwrap();
    let id = tokio::runtime::Runtime::new().unwrap().block_on(async {
        let key = api.key(&tag, &public).await.unwrap();
        let id = api.create_droplet(&config, key, "").await.unwrap().id;
        assert!(matches!(api.droplet(id + 1).await, Err(ApiError::Gone(_))));
        assert_eq!(api.find_key(&tag).await.unwrap(), Some(key));
        api.act(id, "power_on").await.unwrap();
        let rejected = Api::new(&mock.url, "wrong", QUICK).unwrap().droplets(&tag).await;
        assert!(matches!(rejected, Err(ApiError::Refused { status: 401, .. })));
        id
    });
    let cleanup = json!({ "endpoint": mock.url, "droplet_tag": tag, "key_name": tag });
    std::fs::write(dir.join(files::CLEANUP), cleanup.to_string()).unwrap();
    let record = json!({
        "IPAddress": "127.0.0.1", "MachineName": "w1", "SSHUser": "core", "SSHPort": 22,
        "SSHKeyPath": "machines/w1/id_ed25519", "DropletID": id, "Image": "4711", "Region": "nyc3",
        "Size": "s-1vcpu-1gb", "IPv6": false, "Backups": false, "Monitoring": false, "Tags": [],
        "Endpoint": mock.url, "Id": fixture.machine.id,
    });
    assert_eq!(DigitalOceanDriver::load(record.clone()).unwrap().data(), record);
    let mut driver = driver(serde_json::from_value(record).unwrap());
    assert_eq!(driver.state(&fixture.machine, QUICK.call).unwrap(), State::Running);
    driver.stop(&fixture.session()).unwrap();
    driver.remove(&fixture.session()).unwrap();
    assert!(mock.resources().is_empty() && !dir.join(files::CLEANUP).exists());
}

#[test]
fn a_token_alone_gives_ubuntu() {
    let mock = Account::start();
    let mut fixture = Fixture::default();
    fixture.is_docker_machine = false;
    let mut driver = fixture.configure(machine_driver_digitalocean::DRIVER, &mock.flags()).unwrap();
    driver.check(&fixture.session()).unwrap();
    assert_eq!(driver.data()["Image"], UBUNTU);
}

//! What a droplet boots: our imported disk image, or a distribution. With the mock's custom images.

use std::collections::BTreeMap;

use machine_cloud::Timing;
use machine_core::driver::{Cancel, Driver, DriverError};
use machine_driver::Inventory;
use machine_driver_digitalocean::{DigitalOceanDriver, DigitalOceanKind, DropletConfig};
use machine_testbed::{Fixture, Host, QUICK};
use serde_json::{Value, json};

use crate::mock::{Fault, Mock};

const TIMING: Timing = Timing { settle: std::time::Duration::from_millis(20), ..QUICK };

/// An import is pending for some requests, and the response to the first is lost.
#[derive(Default)]
pub(crate) struct Images {
    all: BTreeMap<u64, Value>,
    imports: u64,
}

impl Images {
    pub(crate) fn can_boot(&self, image: &Value) -> bool {
        let custom = image.as_u64().and_then(|id| self.all.get(&id));
        image == 4711 || image == "ubuntu-24-04-x64" || custom.is_some_and(|it| it["status"] == "available")
    }

    pub(crate) fn handle(&mut self, method: &str, path: &str, body: &str) -> (u16, Value) {
        match (method, path.strip_prefix("/v2/images/").map(|id| id.parse::<u64>().unwrap())) {
            ("GET", None) => (200, json!({ "images": self.all.values().collect::<Vec<_>>() })),
            (_, None) => {
                let mut image: Value = serde_json::from_str(body).unwrap();
                self.imports += 1;
                (image["id"], image["status"], image["error_message"]) =
                    (self.imports.into(), "NEW".into(), " ".into());
                self.all.insert(self.imports, image.clone());
                (if self.imports == 1 { 502 } else { 202 }, json!({ "image": image }))
            }
            ("GET", Some(id)) => {
                let image = self.all.get_mut(&id).unwrap();
                match (image["status"] == "NEW", image["url"].as_str().unwrap().ends_with(".qcow2.gz")) {
                    (true, _) => image["status"] = "pending".into(),
                    (false, true) => image["status"] = "available".into(),
                    (false, false) => image["error_message"] = "unsupported format".into(),
                }
                (200, json!({ "image": image }))
            }
            (_, Some(id)) => (self.all.remove(&id).map_or(404, |_| 204), Value::Null),
        }
    }
}

fn create(mock: &Mock, fixture: &Fixture, url: &str) -> Result<DigitalOceanDriver, DriverError> {
    let config =
        DropletConfig { endpoint: mock.url.clone(), ..DropletConfig::new("w1", fixture.machine.id, url) };
    let mut driver = DigitalOceanDriver::new(config, Some("token".into())).with_timing(TIMING);
    driver.create(&fixture.session(), b"{}").map(|()| driver)
}

#[test]
fn an_image_is_imported_once_and_gc_finds_what_machines_own() {
    let (mock, fixtures) = (Mock::start(Fault::None), [Fixture::default(), Fixture::default()]);
    let [_, driver] =
        fixtures.each_ref().map(|it| create(&mock, it, "https://releases.example/disk.qcow2.gz").unwrap());
    assert_eq!(mock.world().images.imports, 1);
    assert_eq!(driver.private_address().as_deref(), Some("10.10.0.5"));
    let resources = driver.list(&Cancel::default()).unwrap();
    assert_eq!(resources.len(), 4);
    for resource in resources.iter().filter(|it| it.machine == fixtures[0].machine.id && it.store.is_some()) {
        driver.delete(&Cancel::default(), resource).unwrap();
    }
    let world = mock.world();
    assert_eq!((world.droplets.len(), world.keys.len(), world.images.all.len()), (1, 1, 1));
}

#[test]
fn a_failed_import_is_reported_and_leaves_nothing() {
    let mock = Mock::start(Fault::None);
    let error = create(&mock, &Fixture::default(), "https://releases.example/index.html").err().unwrap();
    assert!(format!("{error:?}").contains("unsupported format"), "{error:?}");
    let world = mock.world();
    assert!(world.images.all.is_empty() && world.keys.is_empty() && world.droplets.is_empty());
}

#[test]
fn a_droplet_with_a_distribution_passes_the_conformance_suite() {
    let (mock, fixture) = (Mock::start(Fault::None), Fixture::default());
    let host = Host::start("root", &machine_provision::generate_login_key(&fixture.machine).unwrap());
    mock.world().address = Some(host.address.to_string());
    let flags = [
        format!("--digitalocean-endpoint={}", mock.url),
        format!("--digitalocean-ssh-port={}", Host::SSH_PORT),
        "--digitalocean-access-token=token".into(),
        "--digitalocean-image=ubuntu-24-04-x64".into(),
    ];
    fixture.check_conformance(&DigitalOceanKind(TIMING), &flags);
    assert!(host.file("/opt/rmachine/bin/hostbox").is_some() && mock.world().droplets.is_empty());
}

//! Tests the right result of each of the providers' [`HABITS`], and the choice of a server's location.

use machine_core::driver::{Driver, DriverError, Session};
use machine_driver::DriverKind;
use machine_driver_amazonec2::AmazonEc2;
use machine_driver_digitalocean::DigitalOceanKind;
use machine_driver_hetzner::Hetzner;
use machine_testbed::{
    DigitalOceanMock, Ec2Mock, Fault, Fixture, HABITS, Habits, HetznerMock, Mock, QUICK, Service,
};
use machine_types::Record;
use serde_json::{Value, json};

use crate::clusters::Warnings;
use crate::{first_of_cluster, kind, launch};

const FULL: &str = "hetzner: a location is full";
const NOT_SOLD: &str = "hetzner: a listed type is not sold to this account";
const ZONE_LACKS_TYPE: &str = "amazonec2: a zone lacks the type";
const REGION_LACKS_TYPE: &str = "amazonec2: the region lacks the type";
const REGION_LACKS_SIZE: &str = "digitalocean: a region lacks the size";

/// The name of a habit, the locations of the requests for one server, and a part of the error if the create fails.
type Expectation = (&'static str, &'static str, Option<&'static str>);

const EXPECTED: &[Expectation] = &[
    (FULL, "fsn1 nbg1", None),
    ("hetzner: locations are closed", "fsn1 nbg1 hel1", None),
    ("hetzner: a type is retired in a location", "fsn1 nbg1", None),
    ("hetzner: a placement fails", "fsn1 nbg1", None),
    (NOT_SOLD, "fsn1 nbg1 hel1", Some("a `cx23` server is not available in fsn1, nbg1, hel1")),
    ("hetzner: a type is marked as unavailable everywhere", "fsn1", None),
    ("hetzner: a resource changes during the request", "fsn1 fsn1 fsn1 fsn1", None),
    ("hetzner: the project is at its limit", "fsn1", Some("raise the project's limit")),
    ("hetzner: a server is billed although an action fails", "fsn1", Some("Action failed")),
    ("amazonec2: the account lacks zone a", "b", None),
    (ZONE_LACKS_TYPE, "a b", None),
    ("amazonec2: zones are full", "a b c", None),
    (REGION_LACKS_TYPE, "a b c", Some("`--amazonec2-instance-type` or `--amazonec2-region`")),
    ("amazonec2: a subnet is full", "a b", None),
    ("amazonec2: a refused request uses up its token", "a b", None),
    ("amazonec2: a new instance profile is unknown at first", "a a a a", None),
    ("amazonec2: a new account is not verified yet", "a", Some("when AWS has sent its email")),
    ("amazonec2: a free account gets only some types", "a", Some("upgrade the account's plan")),
    ("amazonec2: the account is at its limit", "a", Some("Service Quotas")),
    ("digitalocean: a region is closed to new customers", "nyc3 nyc1", None),
    (REGION_LACKS_SIZE, "nyc3 nyc1", None),
    ("digitalocean: the team is at its limit", "nyc3", Some("raise the team's droplet limit")),
    ("digitalocean: a size is locked", "nyc3", Some("unlock this one")),
];

/// A driver with its mock.
struct Cloud<S> {
    kind: Box<dyn DriverKind>,
    mock: Mock<S>,
    habits: fn(&mut S) -> &mut Habits,
}

fn hetzner(habit: &str) -> Cloud<HetznerMock> {
    Cloud::new(kind::<Hetzner>(), |mock| &mut mock.habits, habit)
}

fn ec2(habit: &str) -> Cloud<Ec2Mock> {
    Cloud::new(kind::<AmazonEc2>(), |mock| &mut mock.habits, habit)
}

fn ocean(habit: &str) -> Cloud<DigitalOceanMock> {
    Cloud::new(DigitalOceanKind(QUICK), |mock| &mut mock.habits, habit)
}

impl<S: Service> Cloud<S> {
    fn new(kind: impl DriverKind + 'static, habits: fn(&mut S) -> &mut Habits, habit: &str) -> Self {
        let cloud = Self { kind: Box::new(kind), mock: Mock::start(), habits };
        cloud.show(habit);
        cloud
    }

    /// Replaces the mock's habits with this one, or with none if the name is empty.
    fn show(&self, habit: &str) {
        let mut world = self.mock.world();
        let habits = (self.habits)(&mut world.service);
        *habits = Habits::default();
        if !habit.is_empty() {
            habits.add(habit);
        }
    }

    fn configure(&self, fixture: &Fixture, flags: &str) -> Box<dyn Driver> {
        let flags = flags.split_whitespace().map(|flag| format!("--{}-{flag}", self.kind.info().name));
        fixture.configure(self.kind.as_ref(), &[self.mock.flags(), flags.collect()].concat()).unwrap()
    }

    /// Creates a machine, and returns its driver's data. Like `rmachine create`, it cleans up after a failure.
    fn create(&self, fixture: &Fixture, flags: &str) -> Result<Value, DriverError> {
        let mut driver = self.configure(fixture, flags);
        driver.check(&fixture.session())?;
        launch(fixture, driver.as_mut()).inspect_err(|_| driver.remove(&fixture.session()).unwrap())?;
        Ok(driver.data())
    }

    /// Returns the locations that were requested since the last call, with EC2's zones as letters.
    fn attempts(&self) -> String {
        let attempts = std::mem::take(&mut (self.habits)(&mut self.mock.world().service).attempts);
        attempts.join(" ").replace("us-east-1", "")
    }

    /// Creates a machine, and checks the result that is expected with the mock's habit.
    fn check(&self, (name, attempts, problem): Expectation, fixture: &Fixture) {
        let result = self.create(fixture, "");
        assert_eq!(self.attempts(), attempts, "{name}: {result:?}");
        if let Some(problem) = problem {
            let error = result.expect_err(name);
            assert!(format!("{error} {}", error.hint).contains(problem), "{name}: {error:?}");
            assert_eq!(self.mock.resources(), [""; 0], "{name}");
        } else {
            let data = result.expect(name);
            let settings = &data["ProviderSettings"];
            let stored = [&settings["ServerLocation"], &settings["Zone"], &data["Region"]]
                .into_iter()
                .find_map(Value::as_str);
            assert_eq!(stored, attempts.rsplit(' ').next(), "{name}");
            crate::faults::assert_one_of_each(&self.mock);
        }
    }
}

#[test]
fn each_habit_has_an_expectation() {
    let names: Vec<&str> = HABITS.iter().map(|habit| habit.name).collect();
    assert_eq!(names, EXPECTED.iter().map(|row| row.0).collect::<Vec<_>>());
}

fn rows_of(driver: &str) -> impl Iterator<Item = Expectation> {
    EXPECTED.iter().copied().filter(move |row| row.0.starts_with(driver))
}

#[test]
fn hetzners_habits_have_the_right_results() {
    for row in rows_of("hetzner") {
        hetzner(row.0).check(row, &Fixture::default());
        hetzner(row.0).check(row, &first_of_cluster());
    }
}

#[test]
fn ec2s_habits_have_the_right_results() {
    for row in rows_of("amazonec2") {
        let cloud = ec2(row.0);
        if row.0.contains("token") {
            cloud.mock.world().service.habits.add(ZONE_LACKS_TYPE);
        }
        cloud.check(row, &Fixture::default());
    }
}

#[test]
fn digitaloceans_habits_have_the_right_results() {
    for row in rows_of("digitalocean") {
        ocean(row.0).check(row, &Fixture::default());
        ocean(row.0).check(row, &first_of_cluster());
    }
}

#[test]
fn later_servers_follow_the_first_into_its_location_and_its_network() {
    let cloud = hetzner(FULL);
    let first = first_of_cluster();
    let observer = Warnings::default();
    cloud.configure(&first, "").allocate(&Session { observer: &observer, ..first.session() }).unwrap();
    assert_eq!(observer.text(), "fsn1 refused a `cx23` server, so nbg1 is tried: error during placement");

    cloud.show("");
    cloud.create(&first.beside("b"), "").unwrap();
    assert_eq!(cloud.attempts(), "nbg1");
    // One server that has to go elsewhere does not move the cluster.
    cloud.show("hetzner: locations are closed");
    let elsewhere = cloud.create(&first.beside("c"), "").unwrap();
    assert_eq!(cloud.attempts(), "nbg1 fsn1 hel1");
    assert!(elsewhere["PrivateIPAddress"].as_str().unwrap().starts_with("172.16."));
    cloud.show("");
    cloud.create(&first.beside("d"), "").unwrap();
    assert_eq!(cloud.attempts(), "nbg1");
    assert_eq!(cloud.mock.resources().len(), 4 * 2 + 3);
}

#[test]
fn a_lost_response_in_the_second_location_leaves_one_server() {
    let undisturbed = hetzner(FULL);
    launch_only(&undisturbed, &Fixture::default()).unwrap();
    let last_change = undisturbed.mock.world().requests.iter().rposition(|is_change| *is_change).unwrap();

    let cloud = hetzner(FULL);
    let fixture = Fixture::default();
    cloud.mock.world().fault = Some((Fault::Abort, last_change));
    launch_only(&cloud, &fixture).unwrap_err();
    // The first location has room again when the create is resumed.
    cloud.mock.world().fault = None;
    cloud.show("");
    assert_eq!(launch_only(&cloud, &fixture).unwrap()["ProviderSettings"]["ServerLocation"], "nbg1");
    assert_eq!(cloud.mock.resources(), ["server", "key"]);
}

fn launch_only(cloud: &Cloud<HetznerMock>, fixture: &Fixture) -> Result<Value, DriverError> {
    let mut driver = cloud.configure(fixture, "");
    launch(fixture, driver.as_mut()).map(|()| driver.data())
}

#[test]
fn hetzners_attempts_respect_the_flags_the_stock_and_the_price() {
    let cloud = hetzner(NOT_SOLD);
    for (flags, attempts) in [
        ("server-location=nbg1", "nbg1"),
        ("server-location=", "fsn1 nbg1 hel1"),
        ("volumes=data", "hel1"),
        ("networks=america", "ash"),
        // It is marked as sold out in fsn1.
        ("server-type=cpx22", "nbg1 hel1 fsn1"),
        // It has only a price in fsn1, and costs more in hel1.
        ("server-type=cpx21", "nbg1"),
        ("server-type=cpx22 networks=america", ""),
        ("server-location=fsn1 networks=america", ""),
        ("server-location=fsn9", ""),
    ] {
        cloud.create(&Fixture::default(), flags).unwrap_err();
        assert_eq!(cloud.attempts(), attempts, "{flags}");
    }
}

#[test]
fn a_refusal_lists_what_is_in_stock_with_its_price() {
    let cloud = hetzner(NOT_SOLD);
    let error = cloud.create(&Fixture::default(), "").unwrap_err();
    assert_eq!(error.evidence[2], "hel1: we are unable to provision servers");
    let expected = [
        "  cx23 (2 vCPU, 4 GB) in ash: 6.99 a month",
        "  cpx21 (2 vCPU, 4 GB) in nbg1: 9.49 a month",
        "  cpx21 (2 vCPU, 4 GB) in hel1: 10.49 a month",
        "  cpx22 (2 vCPU, 4 GB) in nbg1, hel1: 19.49 a month",
    ];
    assert_eq!(error.hint.lines().skip(1).collect::<Vec<_>>(), expected);

    // A cluster's later machine cannot leave the zone of its network.
    let first = first_of_cluster();
    cloud.show("");
    cloud.create(&first, "").unwrap();
    cloud.show(NOT_SOLD);
    let error = cloud.create(&first.beside("b"), "").unwrap_err();
    assert_eq!(error.hint.lines().skip(1).collect::<Vec<_>>(), expected[1..]);
    assert_eq!(cloud.mock.resources().len(), 2 + 3);

    let error = ocean(REGION_LACKS_SIZE).create(&Fixture::default(), "region=nyc3").unwrap_err();
    let expected = [
        "  s-1vcpu-1gb (1 vCPU, 1 GB) in ams3, fra1, nyc1, sfo3: $6.00 a month",
        "  s-1vcpu-2gb (1 vCPU, 2 GB) in nyc3: $12.00 a month",
    ];
    assert_eq!(error.hint.lines().skip(1).collect::<Vec<_>>(), expected);
}

#[test]
fn ec2s_attempts_respect_the_flags() {
    let cloud = ec2(REGION_LACKS_TYPE);
    for (flags, attempts, hint) in [
        ("zone=a", "a", "--amazonec2-zone"),
        ("zone=", "a b c", "--amazonec2-region"),
        ("zone=us-east-1-bos-1a", "-bos-1a", "--amazonec2-zone"),
        ("subnet-id=subnet-2", "b", "--amazonec2-subnet-id"),
        // Its subnet in zone b is private.
        ("vpc-id=vpc-2", "a c", "--amazonec2-region"),
        ("request-spot-instance", "a b c", "--amazonec2-spot-price"),
    ] {
        let error = cloud.create(&Fixture::default(), flags).unwrap_err();
        assert_eq!(cloud.attempts(), attempts, "{flags}");
        assert!(error.hint.contains(hint), "{flags}: {error:?}");
    }
}

#[test]
fn a_later_instance_prefers_the_zone_of_its_cluster() {
    let cloud = ec2(ZONE_LACKS_TYPE);
    let mut first = first_of_cluster();
    first.hostos = false;
    let data = cloud.create(&first, "").unwrap();
    save_as_member(&first, "amazonec2", &data);
    cloud.show("");
    cloud.create(&first.beside("b"), "").unwrap();
    let mut other = first.beside("other");
    other.cluster = Some("test");
    cloud.create(&other, "").unwrap();
    assert_eq!(cloud.attempts(), "b a");
}

#[test]
fn a_later_droplet_is_offered_no_other_region() {
    let cloud = ocean("");
    let first = first_of_cluster();
    let data = cloud.create(&first, "").unwrap();
    save_as_member(&first, "digitalocean", &data);
    cloud.show(REGION_LACKS_SIZE);
    let hint = cloud.create(&first.beside("b"), "").unwrap_err().hint;
    assert!(hint.contains("s-1vcpu-2gb") && !hint.contains("region") && !hint.contains("ams3"), "{hint}");
}

/// Stores the record that a finished `create --cluster` leaves.
fn save_as_member(fixture: &Fixture, driver: &str, data: &Value) {
    let machine = &fixture.machine;
    let record = json!({
        "ConfigVersion": 4, "Name": machine.name, "Id": machine.id, "Created": "", "Progress": "done",
        "DriverName": driver, "Driver": data, "HostOptions": { "Cluster": fixture.cluster },
    });
    let record = Record::from_json(record.to_string().as_bytes()).unwrap();
    machine_store::Store::at(&machine.store).unwrap().save(&record).unwrap();
}

#[test]
fn a_cluster_of_droplets_takes_its_network_and_its_image_to_the_region_that_accepts() {
    let cloud = ocean(REGION_LACKS_SIZE);
    let first = first_of_cluster();
    let flag = "image=https://releases.example/disk.qcow2.gz";
    let data = cloud.create(&first, flag).unwrap();
    assert_eq!(cloud.attempts(), "nyc3 nyc1");
    save_as_member(&first, "digitalocean", &data);
    cloud.show("");
    assert_eq!(cloud.create(&first.beside("b"), flag).unwrap()["Region"], "nyc1");
    assert_eq!(cloud.attempts(), "nyc1");
    assert!(cloud.create(&first.beside("c"), "region=nyc3").unwrap_err().hint.contains("region nyc1"));

    let world = cloud.mock.world();
    let own_vpcs = world.service.vpcs.iter().filter(|vpc| vpc["description"].is_string());
    let regions: Vec<&Value> =
        own_vpcs.chain(world.service.images.values()).map(|it| &it["region"]).collect();
    assert_eq!(regions, ["nyc1", "nyc1"]);
}

#[test]
fn a_droplet_is_requested_only_where_its_size_is_listed() {
    let cloud = ocean(REGION_LACKS_SIZE);
    let error = cloud.create(&Fixture::default(), "size=s-1vcpu-2gb").unwrap_err();
    assert_eq!(cloud.attempts(), "nyc3");
    assert!(error.hint.contains("in ams3: $12.00"), "{error:?}");
}

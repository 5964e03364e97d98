//! Tests of claims, staging directories and directories that are set aside.

use super::*;

struct Root {
    directory: tempfile::TempDir,
    volumes: Volumes,
}

impl Root {
    /// Creates the volume `db`, whose file `f` holds "old".
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let volumes = Volumes::open(directory.path().to_owned()).unwrap();
        volumes.create(Volume { name: "db".into(), ..Volume::default() }).unwrap();
        fs::write(volumes.data_dir("db").join("f"), "old").unwrap();
        Self { directory, volumes }
    }

    fn restart(&mut self) {
        self.volumes = Volumes::open(self.directory.path().to_owned()).unwrap();
    }

    fn change(&self, change: Change) -> Result<Changed, String> {
        self.volumes.change(&change, &["stopped".to_owned()].into()).map_err(|error| error.message)
    }

    fn claim(&self, claim: Claim) -> Result<Changed, String> {
        self.change(Change::Claim { name: "db".into(), claim })
    }

    fn stage(&self) {
        fs::write(self.volumes.stage("copy").unwrap().join("f"), "new").unwrap();
    }

    fn install(&self, generation: u64) -> Result<Changed, String> {
        self.change(Change::Install {
            name: "db".into(),
            staging: "copy".into(),
            claim: claim(generation, &["shop"]),
            labels: BTreeMap::new(),
            is_anonymous: false,
        })
    }

    fn remove(&self) -> Result<(), String> {
        self.volumes.remove_unused("db", &|_| true).map_err(|error| error.message)
    }

    fn holdings(&self) -> Holdings {
        self.volumes.holdings(&BTreeSet::new()).unwrap()
    }

    fn content(&self) -> String {
        fs::read_to_string(self.volumes.data_dir("db").join("f")).unwrap()
    }

    fn contents_set_aside(&self) -> Vec<String> {
        let file = |name| self.volumes.cluster_dir(SET_ASIDE).join(name).join("_data/f");
        let names = self.volumes.names_in(SET_ASIDE).unwrap();
        names.into_iter().map(|name| fs::read_to_string(file(name)).unwrap()).collect()
    }
}

fn claim(generation: u64, users: &[&str]) -> Claim {
    Claim::new(Mark::new("id", generation), users.iter().map(ToString::to_string).collect())
}

#[test]
fn a_volume_that_services_use_is_kept_and_a_removed_one_is_remembered() {
    let mut root = Root::new();
    root.claim(claim(1, &["web", "worker"])).unwrap();
    root.restart();
    assert_eq!(root.remove().unwrap_err(), "remove db: volume is in use by the services web, worker");
    assert_eq!(root.claim(claim(2, &[])).unwrap_err(), "volume db already has another mark");
    root.claim(claim(1, &[])).unwrap();
    root.remove().unwrap();
    root.restart();
    assert_eq!(root.holdings().removed, [Mark::new("id", 1)]);
    root.change(Change::ForgetRemoval { mark: Mark::new("id", 1) }).unwrap();
    root.restart();
    assert_eq!(root.holdings(), Holdings::default());
}

#[test]
fn leaving_the_swarm_keeps_the_mark_only() {
    let mut root = Root::new();
    root.claim(claim(1, &["web"])).unwrap();
    root.stage();
    root.volumes.lapse_claims().unwrap();
    root.restart();
    let holdings = root.holdings();
    let kept = holdings.volumes["db"].claim.clone().unwrap();
    assert!(kept.has_lapsed && kept.mark == Mark::new("id", 1) && holdings.staging.is_empty());
    root.remove().unwrap();
}

#[test]
fn an_install_waits_for_running_containers_and_keeps_the_old_data_for_a_week() {
    let mut root = Root::new();
    root.claim(claim(1, &[])).unwrap();
    assert!(root.install(2).unwrap_err().ends_with("is gone"));
    root.stage();
    root.volumes.add_reference("db", "stopped");
    root.volumes.add_reference("db", "running");
    assert!(root.install(2).unwrap_err().ends_with("`docker stop running`"));
    assert_eq!(root.content(), "old");
    root.volumes.remove_reference("db", "running");
    assert_eq!(root.install(2), Ok(Changed { was_removed: true, was_created: true }));
    root.restart();
    root.stage();
    assert_eq!(root.install(2), Ok(Changed::default()));
    assert!(root.install(1).unwrap_err().contains("is newer"));
    assert_eq!(root.content(), "new");
    assert_eq!(root.holdings().set_aside, [Mark::new("id", 1)]);

    let day = 24 * 3600 * SECOND;
    let wait = root.volumes.sweep(clock::now() + 6 * day).unwrap().unwrap();
    assert!(wait <= KEPT / 7 && wait > KEPT / 8, "{wait:?}");
    assert_eq!(root.contents_set_aside(), ["old"]);
    assert_eq!(root.volumes.sweep(clock::now() + 7 * day).unwrap(), None);
    assert!(root.contents_set_aside().is_empty() && root.volumes.names_in(TRASH).unwrap().is_empty());
}

#[test]
fn an_install_that_was_interrupted_between_its_renames_can_be_repeated() {
    let mut root = Root::new();
    root.claim(claim(1, &[])).unwrap();
    root.stage();
    let set_aside = |generation| Change::SetAside { name: "db".into(), mark: Mark::new("id", generation) };
    assert!(!root.change(set_aside(2)).unwrap().was_removed);
    assert!(root.change(set_aside(1)).unwrap().was_removed);
    root.restart();
    root.install(2).unwrap();
    assert_eq!(root.content(), "new");
    assert_eq!(root.contents_set_aside(), ["old"]);
}

#[test]
fn older_engines_take_the_cluster_directory_for_an_unreadable_volume() {
    let root = Root::new();
    root.stage();
    assert!(durable::read::<Volume>(&root.volumes.cluster_dir("volume.json")).is_err());
    assert!(root.volumes.stage("../db").is_err());
}

#[test]
fn options_change_only_while_the_volume_has_no_local_data() {
    let mut root = Root::new();
    let bind = |device: &str| {
        let options = [("type", "none"), ("o", "bind"), ("device", device)];
        let options = options.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
        Change::SetOptions { name: "db".into(), options }
    };
    assert_eq!(root.change(bind("/old")).unwrap_err(), "volume db holds data on this machine");
    fs::remove_file(root.volumes.data_dir("db").join("f")).unwrap();
    root.change(bind("/old")).unwrap();
    root.volumes.add_reference("db", "running");
    root.change(bind("/old")).unwrap();
    assert!(root.change(bind("/new")).unwrap_err().contains("running container"));
    root.restart();
    root.change(bind("/new")).unwrap();
    assert_eq!(root.holdings().volumes["db"].options["device"], "/new");
}

#[test]
fn a_directory_that_was_deleted_by_hand_is_missing_and_not_removed() {
    let root = Root::new();
    root.claim(claim(1, &["web"])).unwrap();
    fs::remove_dir_all(root.directory.path().join("db")).unwrap();
    assert!(root.holdings().volumes.is_empty() && root.holdings().removed.is_empty());
    root.volumes.create(Volume { name: "db".into(), ..Volume::default() }).unwrap();
    assert!(root.volumes.data_dir("db").is_dir() && root.holdings().volumes["db"].claim.is_none());
}

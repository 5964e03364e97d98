//! Tests concurrent pulls and pushes, such as Compose sends.

use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use engine_image::registry::Auth;
use engine_image::{Digest, Reference, Store};
use tokio::task::JoinHandle;

use crate::mock::{Answer, Mock};
use crate::{Fixture, fixture, image, layer};

const IMAGES: u8 = 5;
const LIMIT: Duration = Duration::from_secs(30);

/// A test registry whose images each have a shared base layer and a layer of their own. The registry withholds the base
/// layer until `gate` is set.
struct World {
    fixture: Fixture,
    mock: Mock,
    store: Store,
    /// Requests for the base layer block until this is set. If it is set to false, the request from `app0` is then
    /// refused with status 403.
    gate: Arc<OnceLock<bool>>,
    base_requests: Arc<Mutex<usize>>,
}

impl World {
    fn new() -> Option<Self> {
        let fixture = fixture()?;
        let gate = Arc::new(OnceLock::<bool>::new());
        let base_requests = Arc::new(Mutex::new(0));
        let opened = gate.clone();
        let requests = base_requests.clone();
        let base = OnceLock::new();
        let mock = Mock::serve(move |request| {
            if request.is("PUT", "/v2/base/blobs/") {
                base.get_or_init(|| Digest::of(&request.body).to_string());
            }
            if !request.is("GET", base.get()?) {
                return None;
            }
            *requests.lock().expect("not poisoned") += 1;
            let is_allowed = *opened.wait() || !request.is("GET", "/app0/");
            (!is_allowed).then(|| Answer::text("403 Forbidden", ""))
        });
        let source = fixture.store("source");
        let publish = |name: &str, tars: &[Vec<u8>]| {
            image(&source, tars, &mock.name(name));
            fixture.push(&source, &mock.name(name), &Auth::default()).expect("pushed");
        };
        publish("base:1", &layers(0)[..1]);
        (0..IMAGES).for_each(|number| publish(&format!("app{number}:1"), &layers(number)));
        Some(Self { store: fixture.store("pulled"), fixture, mock, gate, base_requests })
    }

    /// Starts a pull. Returns once the pull has downloaded the image's own layer and is waiting for the shared base
    /// layer.
    fn pull(&self, number: u8) -> JoinHandle<bool> {
        let pull = self.fixture.start_pull(&self.store, &self.mock.name(&format!("app{number}:1")));
        self.fixture.wait_for("Pull complete");
        test_kit::eventually("the base is requested", LIMIT, || self.base_requests() > 0);
        pull
    }

    fn open_and_finish(&self, allows_app0: bool, pulls: Vec<JoinHandle<bool>>) -> Vec<bool> {
        self.gate.set(allows_app0).expect("closed");
        pulls.into_iter().map(|pull| self.fixture.runtime.block_on(pull).expect("no panic")).collect()
    }

    fn base_requests(&self) -> usize {
        *self.base_requests.lock().expect("not poisoned")
    }
}

impl Fixture {
    fn start_pull(&self, store: &Store, name: &str) -> JoinHandle<bool> {
        let client = self.client.clone();
        let store = store.clone();
        let sink = self.sink();
        let reference = Reference::parse(name).expect("fine");
        self.runtime.spawn(async move {
            client.pull(&store, &reference, &Auth::default(), None, &sink).await.is_ok()
        })
    }

    fn wait_for(&self, status: &str) {
        test_kit::eventually(status, LIMIT, || self.reported().concat().contains(status));
    }

    fn abandon(&self, pull: JoinHandle<bool>) {
        pull.abort();
        self.runtime.block_on(pull).expect_err("aborted");
    }
}

fn layers(number: u8) -> [Vec<u8>; 2] {
    [layer(&[("base", vec![7; 1000])]), layer(&[("own", vec![number])])]
}

#[test]
fn a_base_comes_once_and_outlives_the_pull_that_began_it() {
    let Some(world) = World::new() else { return };
    let mut pulls: Vec<_> = (0..IMAGES).map(|number| world.pull(number)).collect();
    world.fixture.abandon(pulls.remove(0));
    assert_eq!(world.open_and_finish(true, pulls), [true; 4]);
    assert_eq!(world.base_requests(), 1);
    assert_eq!(world.fixture.reported().concat().matches("Download complete").count(), 4);
}

#[test]
fn a_pull_does_not_fail_for_the_rights_of_another() {
    let Some(world) = World::new() else { return };
    assert_eq!(world.open_and_finish(false, vec![world.pull(0), world.pull(1)]), [false, true]);
}

#[test]
fn the_limit_counts_all_pulls_and_an_abandoned_download_frees_its_slot() {
    let Some(world) = World::new() else { return };
    let fixture = &world.fixture;
    fixture.reported();
    // Each pull uses its own store, so that the pulls do not share a download.
    let pull = |store: &str| fixture.start_pull(&fixture.store(store), &world.mock.name("base:1"));
    let mut pulls = vec![pull("a"), pull("b"), pull("c")];
    test_kit::eventually("three run", LIMIT, || world.base_requests() == 3);
    pulls.push(pull("d"));
    fixture.wait_for("Waiting");
    assert_eq!(world.base_requests(), 3);
    fixture.abandon(pulls.remove(0));
    test_kit::eventually("the fourth runs", LIMIT, || world.base_requests() == 4);
    assert_eq!(world.open_and_finish(true, pulls), [true; 3]);
}

#[test]
fn pushes_send_their_base_once() {
    let Some(fixture) = fixture() else { return };
    let mock = Mock::serve(|_| None);
    let store = fixture.store("one");
    let sink = fixture.sink();
    let auth = Auth::default();
    let references = [0, 1, 2].map(|number| {
        let name = mock.name(&format!("app{number}:1"));
        image(&store, &layers(number), &name);
        Reference::parse(&name).expect("fine")
    });
    let pushes = references.iter().map(|reference| fixture.client.push(&store, reference, &auth, &sink));
    fixture.runtime.block_on(futures_util::future::try_join_all(pushes)).expect("pushed");
    let uploads = mock.requests().iter().filter(|request| request.is("PUT", "/blobs/")).count();
    assert_eq!(uploads, 1 + 3 * 2, "the base, and a layer and a configuration each");
}

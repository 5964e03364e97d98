//! Tests the restart lock against a real etcd. The tests simulate the scheduler and the agents by writing their keys.

use std::collections::BTreeMap;
use std::time::Duration;

use fleet_lock::upgrade::{Action, Event, Outcome, Report, Step, Timer, Upgrade};
use fleet_lock::{Coordinator, Request, Slots};
use fleet_registry::Registry;
use fleet_testbed::Etcd;
use http::{HeaderMap, Method};
use kv_client::{Client, Config};
use serde_json::{Value, json};
use swarm_api::TaskState::{self, Pending, Running, Shutdown, Starting};
use swarm_api::volumes::Volume;
use swarm_core::{State, TaskRecord};

const SEMAPHORE: &str = "com.coreos.airlock/groups/default/v1/semaphore";
const UNIT: &str = r#"{"options":[],"target":"launched"}"#;
const ACTIVE: &str = r#"{"active":"active"}"#;

struct Cluster {
    registry: Registry,
    headers: HeaderMap,
    caller: Option<&'static str>,
    now: u64,
    swarm: Option<State>,
    last_copies: BTreeMap<String, Vec<Volume>>,
    _etcd: Etcd,
}

impl Cluster {
    fn start() -> Option<Self> {
        let etcd = Etcd::start()?;
        let registry = Registry::new(Client::new(Config::new([etcd.endpoint()])).unwrap(), "/f");
        let mut headers = HeaderMap::new();
        headers.insert("fleet-lock-protocol", "true".parse().unwrap());
        Some(Self {
            registry,
            headers,
            caller: None,
            now: 0,
            swarm: Some(State::default()),
            last_copies: BTreeMap::new(),
            _etcd: etcd,
        })
    }

    /// Sends a request, and returns `200` on success, or else the error's status and kind.
    async fn call(&self, method: Method, path: &str, body: &str) -> String {
        let request = Request {
            method: &method,
            path,
            headers: &self.headers,
            body: body.as_bytes(),
            machine: self.caller,
        };
        let slots =
            self.swarm.as_ref().map(|state| Slots::of(state).with_last_copies(self.last_copies.clone()));
        let (status, body) =
            Coordinator::new(&self.registry, self.now).with_swarm(slots).answer(request).await;
        let body: Value = serde_json::from_str(&body).unwrap();
        format!("{} {}", status.as_u16(), body["kind"].as_str().unwrap_or_default()).trim().to_owned()
    }

    async fn lock(&self, id: &str) -> String {
        self.call(Method::POST, "v1/pre-reboot", &body(id, "default")).await
    }

    async fn unlock(&self, id: &str) -> String {
        self.call(Method::POST, "v1/steady-state", &body(id, "default")).await
    }

    async fn put(&self, key: &'static str, value: &'static str) {
        self.registry.client().put(key, value).await.unwrap();
    }

    /// Creates the machines `a` and `b`, with a unit on `a`.
    async fn populate(&self) {
        self.put("/f/machine/a", r#"{"public_ip":"127.0.0.1","hostname":"alpha"}"#).await;
        self.put("/f/machine/b", r#"{"public_ip":"127.0.0.2"}"#).await;
        self.put("/f/unit/web.service", UNIT).await;
        self.put("/f/schedule/a/web.service", UNIT).await;
        self.put("/f/state/a/web.service", ACTIVE).await;
    }

    async fn unschedule(&self) {
        for key in ["/f/schedule/a/web.service", "/f/state/a/web.service"] {
            self.registry.client().delete(key).await.unwrap();
        }
    }

    /// Sets the tasks of a service's only slot, oldest first. All but the last task are marked as evicted.
    fn set_tasks(&mut self, tasks: &[(Option<&str>, TaskState)]) {
        let mut state = State::default();
        state.services.insert(String::new(), Box::default());
        state.nodes.extend(["a", "b"].map(|machine| (machine.to_owned(), Default::default())));
        for (index, (machine, reached)) in tasks.iter().enumerate() {
            let evicted = index + 1 < tasks.len();
            let desired = if evicted { Shutdown } else { Running };
            let mut task =
                TaskRecord { machine: machine.map(str::to_owned), desired, evicted, ..Default::default() };
            task.status.state = *reached;
            state.tasks.insert(index.to_string(), Box::new(task));
        }
        self.swarm = Some(state);
    }

    async fn draining(&self) -> Vec<String> {
        self.registry.snapshot().await.unwrap().draining.into_iter().collect()
    }
}

fn body(id: &str, group: &str) -> String {
    json!({ "client_params": { "id": id, "group": group } }).to_string()
}

#[tokio::test]
async fn it_speaks_fleetlock_and_shares_airlocks_semaphore() {
    let Some(mut cluster) = Cluster::start() else { return };
    assert_eq!([cluster.lock("x").await, cluster.lock("x").await, cluster.unlock("y").await], ["200"; 3]);
    cluster.now = 1 << 30;
    assert_eq!(cluster.lock("y").await, "423 lock_held");
    assert_eq!(cluster.call(Method::POST, "v1/pre-reboot", &body("y", "db")).await, "200");
    let stored = cluster.registry.client().get(SEMAPHORE).await.unwrap().unwrap().value;
    assert_eq!(stored, r#"{"total_slots":1,"holders":["x"]}"#);
    cluster.put(SEMAPHORE, r#"{"total_slots":3,"holders":["of-airlock","x"]}"#).await;
    assert_eq!([cluster.lock("y").await, cluster.lock("z").await], ["200", "423 lock_held"]);
    assert_eq!([cluster.unlock("of-airlock").await, cluster.lock("z").await], ["200"; 2]);

    for wrong in ["{".to_owned(), body("", "default"), body("x", "a/b")] {
        assert_eq!(cluster.call(Method::POST, "v1/pre-reboot", &wrong).await, "400 decode_error");
    }
    assert_eq!(cluster.call(Method::GET, "v1/pre-reboot", "").await, "405 method_not_allowed");
    cluster.caller = Some("y");
    assert_eq!(
        [cluster.unlock("x").await, cluster.call(Method::DELETE, "lock/x", "").await],
        ["403 forbidden"; 2]
    );
    cluster.headers.clear();
    assert_eq!(cluster.lock("y").await, "400 missing_header");
}

#[tokio::test]
async fn the_last_current_copy_of_a_volume_in_use_is_never_restarted() {
    let Some(mut cluster) = Cluster::start() else { return };
    cluster.populate().await;
    let volume =
        |users: Value| vec![serde_json::from_value(json!({ "name": "data", "users": users })).unwrap()];
    cluster.last_copies.insert("a".into(), volume(json!(["db"])));
    assert_eq!(cluster.lock("a").await, "423 volume_at_risk");
    assert!(cluster.draining().await.is_empty());

    // The other copy can also become stale during the drain, and no timeout overrides that.
    cluster.last_copies.insert("a".into(), volume(json!([])));
    assert_eq!(cluster.lock("a").await, "423 draining");
    cluster.last_copies.insert("a".into(), volume(json!(["db"])));
    cluster.now = 1 << 30;
    assert_eq!(cluster.lock("a").await, "423 volume_at_risk");
    cluster.last_copies.clear();
    assert_eq!(cluster.lock("a").await, "200");
}

#[tokio::test]
async fn one_of_many_concurrent_clients_gets_the_lock() {
    let Some(cluster) = Cluster::start() else { return };
    let ids: Vec<String> = (0..20).map(|id| id.to_string()).collect();
    let answers = futures_util::future::join_all(ids.iter().map(|id| cluster.lock(id))).await;
    assert_eq!(answers.iter().filter(|answer| *answer == "200").count(), 1, "{answers:?}");
}

#[tokio::test]
async fn a_machine_restarts_once_its_units_run_elsewhere() {
    let Some(cluster) = Cluster::start() else { return };
    cluster.populate().await;
    assert_eq!(cluster.lock("a").await, "423 draining");
    assert_eq!(cluster.draining().await, ["a"]);
    cluster.unschedule().await;
    cluster.put("/f/schedule/b/web.service", UNIT).await;
    assert_eq!(cluster.lock("a").await, "423 draining");
    cluster.put("/f/state/b/web.service", ACTIVE).await;
    assert_eq!([cluster.lock("a").await, cluster.unlock("a").await], ["200"; 2]);
    assert!(cluster.draining().await.is_empty());

    cluster.registry.set_draining("a", true).await.unwrap();
    assert_eq!([cluster.lock("a").await, cluster.unlock("a").await], ["200"; 2]);
    assert_eq!(cluster.draining().await, ["a"], "an administrator's drain stays");
}

#[tokio::test]
async fn the_next_machine_waits_for_a_unit_that_could_not_move() {
    let Some(mut cluster) = Cluster::start() else { return };
    cluster.populate().await;
    cluster.lock("a").await;
    cluster.unschedule().await;
    cluster.now = 10;
    assert_eq!(cluster.lock("a").await, "200");
    assert_eq!([cluster.unlock("a").await, cluster.lock("b").await], ["423 resuming", "423 lock_held"]);
    cluster.populate().await;
    assert_eq!([cluster.unlock("a").await, cluster.lock("b").await], ["200"; 2]);
}

#[tokio::test]
async fn one_dead_holder_blocks_the_others_for_a_day_and_two_for_ever() {
    let Some(mut cluster) = Cluster::start() else { return };
    cluster.populate().await;
    cluster.unschedule().await;
    assert_eq!(cluster.lock("a").await, "200");
    cluster.now = 86_400;
    assert_eq!(cluster.lock("b").await, "423 lock_held", "`a` is still up");
    cluster.registry.client().delete("/f/machine/a").await.unwrap();
    cluster.now -= 1;
    assert_eq!(cluster.lock("b").await, "423 lock_held");
    cluster.now += 1;
    assert_eq!([cluster.lock("b").await, cluster.lock("c").await], ["200", "423 lock_held"]);
    cluster.registry.client().delete("/f/machine/b").await.unwrap();
    cluster.now *= 3;
    assert_eq!(cluster.lock("c").await, "423 lock_held");
}

#[tokio::test]
async fn a_restart_waits_for_a_kubernetes_node_to_drain_and_to_return_but_not_for_ever() {
    let Some(mut cluster) = Cluster::start() else { return };
    cluster.populate().await;
    cluster.put("/_rmachine/kubernetes/node/beta", "b").await;
    assert_eq!(cluster.lock("b").await, "423 draining");
    cluster.put("/_rmachine/kubernetes/drained/b", "").await;
    assert_eq!([cluster.lock("b").await, cluster.unlock("b").await], ["200", "423 resuming"]);
    cluster.registry.client().delete("/_rmachine/kubernetes/drained/b").await.unwrap();
    assert_eq!([cluster.unlock("b").await, cluster.lock("b").await], ["200", "423 draining"]);
    cluster.now = 300;
    assert_eq!(cluster.lock("b").await, "200");
}

#[tokio::test]
async fn a_machine_restarts_once_its_swarm_tasks_run_elsewhere() {
    let Some(mut cluster) = Cluster::start() else { return };
    cluster.populate().await;
    cluster.set_tasks(&[(Some("b"), Running)]);
    assert_eq!(cluster.lock("b").await, "423 draining");
    cluster.set_tasks(&[(Some("b"), Shutdown), (Some("a"), Starting)]);
    assert_eq!(cluster.lock("b").await, "423 draining");
    cluster.set_tasks(&[(Some("b"), Shutdown), (Some("a"), Running)]);
    assert_eq!([cluster.lock("b").await, cluster.unlock("b").await], ["200"; 2]);
}

#[tokio::test]
async fn the_next_machine_waits_for_a_swarm_task_that_could_not_move() {
    let Some(mut cluster) = Cluster::start() else { return };
    cluster.populate().await;
    cluster.set_tasks(&[(Some("b"), Running)]);
    cluster.lock("b").await;
    cluster.set_tasks(&[(Some("b"), Shutdown), (None, Pending)]);
    assert_eq!([cluster.lock("b").await, cluster.unlock("b").await], ["200", "423 resuming"]);
    cluster.swarm = None;
    assert_eq!(cluster.unlock("b").await, "503 unhealthy");

    // Rewrite the record in the format of release 0.3.0, which has no `slots`.
    let store = cluster.registry.client();
    let key = "/f/update/restarts";
    let mut restarts: Value = serde_json::from_slice(&store.get(key).await.unwrap().unwrap().value).unwrap();
    restarts[0].as_object_mut().unwrap().remove("slots").unwrap();
    store.put(key, restarts.to_string()).await.unwrap();
    cluster.set_tasks(&[(Some("b"), Shutdown), (Some("b"), Starting)]);
    assert_eq!(cluster.unlock("b").await, "423 resuming");
    cluster.now = 300;
    assert_eq!(cluster.unlock("b").await, "200");
}

#[tokio::test]
async fn the_drain_of_a_restart_is_told_from_an_operators() {
    let Some(cluster) = Cluster::start() else { return };
    cluster.populate().await;
    let by_operator = async || fleet_lock::is_drained_by_operator(&cluster.registry, "b").await.unwrap();
    assert_eq!(cluster.lock("b").await, "200");
    assert!(!by_operator().await);
    assert_eq!(cluster.unlock("b").await, "200");
    assert!(!by_operator().await);
    cluster.registry.set_draining("b", true).await.unwrap();
    assert_eq!(cluster.lock("b").await, "200");
    assert!(by_operator().await);
}

#[tokio::test]
async fn a_clock_that_is_set_back_lengthens_no_wait() {
    let Some(mut cluster) = Cluster::start() else { return };
    cluster.populate().await;
    for (now, expected) in [(20_000, "423 draining"), (1000, "423 draining"), (1300, "200")] {
        cluster.now = now;
        assert_eq!(cluster.lock("a").await, expected);
    }
    cluster.unschedule().await;
    for (now, expected) in [(20_000, "423 resuming"), (2000, "423 resuming"), (2300, "200")] {
        cluster.now = now;
        assert_eq!(cluster.unlock("a").await, expected);
    }
}

#[tokio::test]
async fn a_stored_upgrade_holds_the_lock_for_a_machine_which_can_only_report() {
    let Some(mut cluster) = Cluster::start() else { return };
    cluster.populate().await;
    let upgrade = |id: &str| {
        let step = Step::new("b".into(), "beta".into(), Action::Restart, true, 600);
        json!(Upgrade::new(id.into(), vec![step])).to_string()
    };
    let advance = async |cluster: &Cluster| {
        let coordinator = Coordinator::new(&cluster.registry, 0);
        for _ in 0..3 {
            coordinator.advance_upgrade(&mut Timer::default(), Duration::ZERO).await.unwrap();
        }
    };
    for (id, expected) in [("", "400 decode_error"), ("1", "200"), ("1", "200"), ("2", "423 upgrading")] {
        assert_eq!(cluster.call(Method::PUT, "upgrade", &upgrade(id)).await, expected);
    }
    advance(&cluster).await;
    assert_eq!(cluster.draining().await, ["b"]);
    assert_eq!(cluster.lock("x").await, "423 lock_held");

    cluster.caller = Some("b");
    let report = json!(Report::new("1".into(), Event::Ended(Outcome::Upgraded("done".into())))).to_string();
    for (method, path) in [
        (Method::PUT, "upgrade"),
        (Method::DELETE, "upgrade"),
        (Method::POST, "upgrade/continue"),
        (Method::PUT, "upgrade-report/a"),
    ] {
        assert_eq!(cluster.call(method, path, &report).await, "403 forbidden");
    }
    assert_eq!(cluster.call(Method::PUT, "upgrade-report/b", &report).await, "200");
    cluster.caller = None;
    advance(&cluster).await;
    assert!(cluster.draining().await.is_empty());
    assert_eq!(
        [cluster.lock("x").await, cluster.call(Method::PUT, "upgrade", &upgrade("2")).await],
        ["200"; 2]
    );
}

#[tokio::test]
async fn the_lock_of_a_lost_machine_ends_by_hand_or_with_its_removal() {
    let Some(cluster) = Cluster::start() else { return };
    cluster.populate().await;
    cluster.lock("a").await;
    assert_eq!([cluster.call(Method::DELETE, "lock/alpha", "").await, cluster.lock("b").await], ["200"; 2]);
    assert_eq!(cluster.draining().await, ["b"]);
    cluster.registry.remove_machine("b").await.unwrap();
    assert_eq!(cluster.lock("x").await, "200");
}

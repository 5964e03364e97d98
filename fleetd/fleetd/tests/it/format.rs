//! Tests that a store in the format of a newer release is refused, and that its keys stay unchanged.

use fleet_testbed::eventually;
use kv_client::{Client, Config};
use test_kit::contains;

use crate::world::{PLAIN, SOON, World};

const KEY: &str = "/_coreos.com/fleet/format";

#[test]
fn a_newer_format_is_refused_untouched() {
    let Some(mut world) = World::start(1) else { return };
    world.put("a.service", PLAIN, "launched");
    world.runner("a.service");
    world.machines[0].kill();
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let store = Client::new(Config::new([world.etcd.endpoint()])).unwrap();
        assert_eq!(store.get(KEY).await.unwrap().unwrap().value, "1");
        // As if the newer release kept its schedule elsewhere.
        store.delete_prefix("/_coreos.com/fleet/schedule/").await.unwrap();
        let revision = store.put(KEY, "2").await.unwrap();
        world.machines[0].spawn();
        eventually("fleetd refuses", SOON, || {
            contains(&world.machines[0].log(), "error: the cluster's data has format 2")
        });
        assert!(store.get_prefix("/").await.unwrap().kvs.iter().all(|pair| pair.mod_revision <= revision));
    });
    assert_eq!(world.runners("a.service"), [0]);
}

//! Tests the records of Kubernetes' claims. The tests play kubed's part.

use swarm_api::volumes::{Clearance, KubernetesVolume, Phase};
use swarm_core::admit::nodes;

use super::transfers::{back_up, restore};
use super::{move_to, places, record};
use crate::world::World;

/// Creates a swarm whose `m0` has two claims of one namespace, and one of another.
fn cluster() -> World {
    let mut world = World::new(3);
    for (name, claim) in [("data", "shop/data"), ("log", "shop/log"), ("pages", "wiki/pages")] {
        let mut entry = KubernetesVolume::default();
        entry.claim = claim.into();
        entry.machine = "m0".into();
        world.catalog.kubernetes.insert(name.into(), entry);
        world.disks.create("m0", &format!("pv/{name}"));
    }
    world.run(3);
    world
}

fn phase(world: &World) -> Option<Phase> {
    record(world, "pv/data").transfer.map(|transfer| transfer.phase)
}

fn answer(world: &mut World) {
    for volume in world.catalog.volumes.values() {
        let entry = world.catalog.kubernetes.get_mut(volume.persistent_volume().unwrap()).unwrap();
        entry.clearance = volume.transfer.as_ref().map(Clearance::new);
    }
    world.elect();
}

#[test]
fn the_claims_of_a_namespace_move_together_and_only_after_their_pods_have_ended() {
    let mut world = cluster();
    world.disks.with_pod.insert("pv/log".into());
    move_to(&mut world, "pv/data", "m1").unwrap();
    world.run(30);
    assert_eq!(phase(&world), Some(Phase::Copying));
    answer(&mut world);
    world.run(30);
    assert_eq!(phase(&world), Some(Phase::Stopping));
    world.disks.with_pod.clear();
    world.run(5);
    assert_eq!((phase(&world), places(&world).as_str()), (None, "pv/data@m1 pv/log@m1 pv/pages@m0"));
}

#[test]
fn the_claims_of_a_lost_machine_come_back_together() {
    let mut world = cluster();
    let requests = ["pv/data", "pv/log"].map(|name| back_up(&mut world, name));
    world.disconnect("m0");
    world.write(nodes::removal("m0"));
    world.run(5);
    for request in &requests {
        restore(&mut world, request).unwrap();
        world.run(5);
    }
    assert_eq!(places(&world), "pv/data@m1 pv/log@m1 pv/pages@m0");
}

#[test]
fn only_kubernetes_deletes_a_claims_volume_and_its_backup_fills_another_claim() {
    let mut world = cluster();
    world.disks.directories.get_mut(&("m0".into(), "pv/pages".into())).unwrap().rows.insert(7);
    let mut request = back_up(&mut world, "pv/pages");
    let id = record(&world, "pv/pages").id;
    let refusal = world.request(|requests| requests.forget_volume(&id)).unwrap_err();
    assert!(refusal.contains("`kubectl delete -n wiki pvc/pages`"), "{refusal}");

    world.catalog.kubernetes.remove("pages");
    world.disks.directories.remove(&("m0".into(), "pv/pages".into()));
    world.run(3);
    assert_eq!(places(&world), "pv/data@m0 pv/log@m0");
    assert!(restore(&mut world, &request).unwrap_err().contains("Kubernetes no longer has wiki/pages"));
    request.new_name = "shop/data".into();
    restore(&mut world, &request).unwrap();
    answer(&mut world);
    world.run(5);
    assert_eq!(Vec::from_iter(world.disks.rows("m0", "pv/data")), [&7]);
}

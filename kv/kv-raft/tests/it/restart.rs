//! Tests serializable reads from a member that has just restarted after a crash.

use std::time::Duration;

use tokio::time::timeout;

use crate::{
    simulation::simulate,
    slow::{put, start},
};

#[test]
fn a_read_does_not_go_back_in_time() {
    simulate(async {
        let (mut cluster, leader) = start().await;
        put(&leader).await.expect("there is a quorum");
        let revision = leader.revision();
        cluster.crash(leader.id()).await;
        cluster.boot(leader.id()).await;
        let restarted = cluster.nodes().into_iter().find(|node| node.id() == leader.id()).expect("it is up");
        assert!(restarted.revision() < revision, "the crash must lose the commit");
        assert_eq!(restarted.serializable().await.revision(), revision);
    });
}

#[test]
fn without_a_quorum_reads_wait_only_at_first() {
    simulate(async {
        let (mut cluster, _) = start().await;
        cluster.crash_all(&[1, 2, 3]).await;
        cluster.boot(1).await;
        for limit in [Duration::from_secs(4), Duration::ZERO] {
            assert!(timeout(limit, cluster.nodes()[0].serializable()).await.is_ok());
        }
    });
}

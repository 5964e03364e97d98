//! Tests firewalls that drop a member's incoming or outgoing calls but let responses through.

use std::time::Duration;

use tokio::time::{sleep, timeout};

use crate::{
    simulation::simulate,
    slow::{assert_all_serve, put, start},
};

#[test]
fn a_leader_that_cannot_be_called_hands_over() {
    simulate(async {
        let (cluster, leader) = start().await;
        let mut followers = cluster.nodes();
        followers.retain(|node| !node.is_leader());
        followers.iter().for_each(|node| cluster.drop_calls(node.id(), leader.id()));
        let read = timeout(Duration::from_secs(4), followers[0].linearizable()).await;
        assert!(matches!(read, Ok(Ok(_))));
        let term = followers[0].term();
        for _ in 0..5 {
            sleep(Duration::from_secs(3)).await;
            assert_eq!(put(&followers[1]).await, Ok(()));
            assert!(!leader.has_leader(), "its health checks must fail");
        }
        assert_eq!(followers[0].term(), term);
        cluster.heal();
        sleep(Duration::from_secs(3)).await;
        assert_all_serve(&cluster, "without the firewall").await;
    });
}

#[test]
fn a_follower_that_cannot_call_out_leaves_the_leader_alone() {
    simulate(async {
        let (cluster, leader) = start().await;
        let term = leader.term();
        let follower = cluster.nodes().into_iter().find(|node| !node.is_leader()).expect("there are three");
        (1..=3).for_each(|id| cluster.drop_calls(follower.id(), id));
        for _ in 0..2 {
            assert!(put(&follower).await.is_err());
            assert_eq!((put(&leader).await, leader.term()), (Ok(()), term));
        }
    });
}

//! Tests that clients with a password survive token expiry and restarts of the store.

use std::time::Duration;

use kv_client::{Client, Config, Error, ErrorKind, WatchOptions, pb};

use crate::{
    cluster::{text, three},
    kvctl::alone,
    process::{Layout, has, serves},
};

fn enable_authentication(endpoint: &str) {
    for line in ["user add root:secret", "user grant-role root root", "auth enable"] {
        text(endpoint, &Vec::from_iter(line.split(' ')));
    }
}

fn config(endpoint: &str) -> Config {
    Config { request_timeout: Duration::from_secs(30), ..Config::new([endpoint]) }
}

#[tokio::test]
async fn calls_leases_and_watches_log_in_again() {
    if !has("etcdctl") {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let mut member = alone(&Layout::new("one", dir.path()), &[]);
    let early = Client::new(config(&member.client)).unwrap();
    let refusal = early.stay_logged_in("root", "secret").await;
    assert!(matches!(refusal, Err(Error::Etcd(ErrorKind::AuthNotEnabled))), "{refusal:?}");
    enable_authentication(&member.client);
    let [writer, holder, observer] = [(); 3].map(|()| Client::new(config(&member.client)).unwrap());
    let mut token = None;
    for client in [&writer, &holder, &observer] {
        token = Some(client.stay_logged_in("root", "secret").await.unwrap());
    }
    let lease = holder.lease_grant(Duration::from_secs(600), 0).await.unwrap().id;
    assert_eq!(early.lease_keep_alive_once(lease).await.unwrap(), 600);
    let mut watcher = observer.watch(WatchOptions { key: "key".into(), ..Default::default() }).await.unwrap();

    // This ends all tokens, without a wait.
    text(&member.client, &["--user", "root:secret", "auth", "disable"]);
    text(&member.client, &["auth", "enable"]);
    let without_password = Client::new(Config { token, ..config(&member.client) }).unwrap();
    let refusal = without_password.put("key", "refused").await;
    assert!(matches!(refusal, Err(Error::Etcd(ErrorKind::InvalidAuthToken))), "{refusal:?}");

    writer.put("other", "value").await.unwrap();
    assert_eq!(holder.lease_renew(lease).await.unwrap().ttl, 600);
    member.restart();
    writer.get("other").await.unwrap();
    writer.put("key", "value").await.unwrap();
    let watched = tokio::time::timeout(Duration::from_secs(30), watcher.next()).await.unwrap().unwrap();
    assert_eq!(watched.events[0].kv.as_ref().unwrap().value, "value");
}

/// A login must wait for a leader, because etcd's client ends a watch if its login is rejected.
#[tokio::test]
async fn a_login_waits_for_the_first_election() {
    if !has("etcdctl") {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let (_, mut members) = three(dir.path(), &[]);
    members.iter().for_each(|member| serves(&member.client));
    enable_authentication(&members[0].client);
    let follower = members.iter().position(|member| !crate::cluster::leads(member)).unwrap();
    members.swap(0, follower);
    members.iter_mut().for_each(|member| member.kill());
    members[0].restart();

    let channel = Client::new(config(&members[0].client)).unwrap().reach_any().await.unwrap();
    let mut request =
        tonic::Request::new(pb::AuthenticateRequest { name: "root".into(), password: "secret".into() });
    request.metadata_mut().insert("hasleader", "true".parse().unwrap());
    let login =
        tokio::spawn(async move { pb::auth_client::AuthClient::new(channel).authenticate(request).await });
    tokio::time::sleep(Duration::from_millis(200)).await;
    members[1..].iter_mut().for_each(|member| member.restart());
    assert!(!login.await.unwrap().unwrap().into_inner().token.is_empty());
}

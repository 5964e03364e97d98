//! Tests a store that stalls for longer than the request timeout.

use std::time::Duration;

use kv_client::{Client, Config};
use serde_json::Value;
use swarm_control::Control;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{Instant, sleep};

use crate::swarm::{Swarm, post, send, service};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

#[tokio::test]
async fn a_read_waits_for_a_stalled_store() {
    let Some(mut swarm) = Swarm::start() else { return };
    let endpoint = swarm.client.endpoints()[0].clone();
    swarm.manager().await;
    let control = impatient_manager(&mut swarm, endpoint).await;
    let etcd = swarm.etcd.as_ref().expect("this test needs its own store");
    etcd.pause();
    let resume = async {
        sleep(REQUEST_TIMEOUT * 2).await;
        etcd.resume();
    };
    let (listed, ()) = tokio::join!(send(&control, "GET", "/services", Value::Null), resume);
    assert_eq!(listed.0, 200, "{listed:?}");
}

#[tokio::test]
async fn a_write_whose_answer_is_late_succeeds_once() {
    let Some(mut swarm) = Swarm::start() else { return };
    swarm.manager().await;
    let endpoint = stalling_at(b"belated", &swarm.client.endpoints()[0]).await;
    let control = impatient_manager(&mut swarm, endpoint).await;
    let began = Instant::now();
    let created = post(control.clone(), "/services/create", service("belated", 1)).await;
    assert_eq!(created.0, 201, "{created:?}");
    assert!(began.elapsed() > REQUEST_TIMEOUT, "the answer was not late");
    let (_, listed) = send(&control, "GET", "/services", Value::Null).await;
    assert_eq!(Vec::from_iter(listed.as_array().unwrap().iter().map(|it| &it["ID"])), [&created.1["ID"]]);
}

async fn impatient_manager(swarm: &mut Swarm, endpoint: String) -> Control {
    swarm.client =
        Client::new(Config { request_timeout: REQUEST_TIMEOUT, ..Config::new([endpoint]) }).unwrap();
    swarm.manager().await
}

/// A relay for one connection. It passes on the first request that contains `word`, and then stalls.
async fn stalling_at(word: &'static [u8], endpoint: &str) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let mut store = TcpStream::connect(endpoint.trim_start_matches("http://")).await.unwrap();
    tokio::spawn(async move {
        let (mut client, _) = listener.accept().await.unwrap();
        let mut request = vec![0; 1 << 16];
        let mut answer = vec![0; 1 << 16];
        let mut stall = REQUEST_TIMEOUT * 2;
        loop {
            tokio::select! {
                Ok(count @ 1..) = client.read(&mut request) => {
                    store.write_all(&request[..count]).await.unwrap();
                    if request[..count].windows(word.len()).any(|part| part == word) {
                        sleep(std::mem::take(&mut stall)).await;
                    }
                }
                Ok(count @ 1..) = store.read(&mut answer) => client.write_all(&answer[..count]).await.unwrap(),
                else => return,
            }
        }
    });
    address
}

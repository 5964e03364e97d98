//! Tests the client against a scripted server.

use std::time::Duration;

use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;

use crate::Client;
use crate::objects::{Node, Object};

async fn server() -> (Client, TcpListener) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    (Client::new(&format!("http://{}", listener.local_addr().unwrap()), None, None), listener)
}

/// Responds to the next request, whose path must end in `expected`.
async fn respond(listener: &TcpListener, expected: &str, code: u16, lines: &[Value]) {
    let accepted = tokio::time::timeout(Duration::from_secs(30), listener.accept()).await;
    let mut stream = BufReader::new(accepted.unwrap().unwrap().0);
    let mut head = String::new();
    while stream.read_line(&mut head).await.unwrap() > 2 {}
    assert!(head.split(' ').nth(1).unwrap().ends_with(expected), "{head}");
    let mut response = format!("HTTP/1.1 {code} X\r\nconnection: close\r\n\r\n");
    response.extend(lines.iter().map(|line| format!("{line}\n")));
    stream.write_all(response.as_bytes()).await.unwrap();
}

fn node(name: &str, version: &str) -> Value {
    json!({"metadata": {"name": name, "resourceVersion": version}})
}

#[tokio::test]
async fn a_cache_pages_follows_bookmarks_and_lists_again_after_410() {
    let (client, server) = server().await;
    let (mut cache, task) = client.cache::<Node>(Node::PATH);
    let _task = tokio::spawn(task);
    let event = |kind: &str, object: Value| json!({"type": kind, "object": object});
    let mut news = || {
        let has_changed = cache.has_changed().unwrap();
        let names: String = cache.borrow_and_update().iter().map(|it| it.metadata.name.as_str()).collect();
        has_changed.then_some(names)
    };

    respond(&server, "limit=100", 200, &[json!({"metadata": {"continue": "x="}, "items": [node("a", "1")]})])
        .await;
    let last_page = json!({"metadata": {"resourceVersion": "5"}, "items": [node("b", "2")]});
    respond(&server, "continue=x%3D", 200, &[last_page]).await;
    respond(&server, "Version=5", 200, &[event("DELETED", node("a", "6")), event("ADDED", node("c", "7"))])
        .await;
    respond(
        &server,
        "Version=7",
        200,
        &[event("MODIFIED", node("c", "8")), event("BOOKMARK", node("", "9"))],
    )
    .await;
    assert_eq!(news().as_deref(), Some("bc"));
    respond(&server, "Version=9", 200, &[event("ERROR", json!({"code": 410}))]).await;
    respond(&server, "limit=100", 500, &[]).await;
    assert_eq!(news(), None);
    respond(
        &server,
        "limit=100",
        200,
        &[json!({"metadata": {"resourceVersion": "20"}, "items": [node("d", "1")]})],
    )
    .await;
    respond(&server, "Version=20", 200, &[]).await;
    assert_eq!(news().as_deref(), Some("d"));
}

#[tokio::test]
async fn errors_name_the_request_and_silence_is_one() {
    let (client, server) = server().await;
    let status = [json!({"reason": "Forbidden", "message": "no access"})];
    let (denied, ()) = tokio::join!(client.get("/a?b"), respond(&server, "/a?b", 403, &status));
    assert_eq!(denied.unwrap_err().to_string(), "GET /a: no access (403)");
    let (deleted, ()) = tokio::join!(client.delete("/a"), respond(&server, "/a", 404, &[]));
    deleted.unwrap();
    let silent = client.with_timeout(Duration::from_millis(50)).get("/a").await.unwrap_err();
    assert_eq!(error_causes::with_causes(&silent), "GET /a: no response from Kubernetes: timed out");
}

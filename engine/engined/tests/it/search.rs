//! Tests `docker search` against a private index, which is busybox httpd serving one file in the engine's network.

use std::fs;
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use crate::engine;
use crate::own_client::{engine, programs};

const FOUND: &str = r#"{"results": [
    {"name": "me/app", "star_count": 7, "is_official": false, "is_automated": false,
     "description": "An app that does a good many things for a good many people, and more"},
    {"name": "busy", "star_count": 70, "is_official": true, "is_automated": false, "description": "x\ny"}
]}"#;

struct Index {
    server: Child,
}

impl Drop for Index {
    fn drop(&mut self) {
        // It may have ended by itself.
        let _ = self.server.kill();
        let _ = self.server.wait();
    }
}

#[test]
fn a_registry_is_searched() {
    if let Err(reason) = engine::needs(&["busybox", "nsenter"]) {
        return must_run::skip(&reason);
    }
    let Some(own) = programs() else { return };
    let engine = engine();
    let pages = engine.dir.path().join("index");
    fs::create_dir_all(pages.join("v1")).expect("the directory is new");
    fs::write(pages.join("v1/search"), FOUND).expect("the directory is there");
    let server = Command::new("nsenter")
        .arg(format!("--net={}", engine.net().display()))
        .args(["busybox", "httpd", "-f", "-p", "127.0.0.1:5010", "-h"])
        .arg(&pages)
        .spawn()
        .expect("nsenter runs");
    let table = format!("/proc/{}/net/tcp", server.id());
    let _index = Index { server };
    let end = Instant::now() + Duration::from_secs(30);
    while !fs::read_to_string(&table).is_ok_and(|table| table.contains(":1392 00000000:0000 0A")) {
        assert!(Instant::now() < end, "the index does not listen");
        std::thread::sleep(Duration::from_millis(20));
    }
    let term = "127.0.0.1:5010/app";
    for (flags, expected) in [
        ("--format '{{.Name}} {{.StarCount}}'", "me/app 7\nbusy 70\n"),
        ("--format '{{.Name}}' --filter stars=10", "busy\n"),
        ("--format '{{.Name}}' --filter is-official=false", "me/app\n"),
        ("", ""),
        ("--no-trunc", ""),
        ("--format '{{json .}}'", ""),
        ("--limit 200", "Error response from daemon: Limit 200 is outside the range of [1, 100]\n"),
        ("--filter stars=x", "Error response from daemon: Invalid filter 'stars=x'\n"),
        ("--filter nope=x", "Error response from daemon: Invalid filter 'nope'\n"),
    ] {
        let line = format!("docker search {flags} {term} 2>&1");
        let [stock, own] = [None, Some(own.path())].map(|programs| {
            let done = engine.shell_with(&line, programs);
            String::from_utf8_lossy(&done.stdout).into_owned()
        });
        assert_eq!(stock, own, "{line}");
        assert!(expected.is_empty() || stock == expected, "{line}: {stock}");
        assert!(!stock.is_empty(), "{line}");
    }
}

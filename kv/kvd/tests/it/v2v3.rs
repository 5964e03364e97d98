//! Tests `--experimental-enable-v2v3` with multiple clients and with authentication. `plain` compares its responses
//! with etcd's.

use crate::{
    cluster::text,
    kvctl::alone,
    process::{Layout, has},
    proxies::{curl, set_v2},
};

#[test]
fn concurrent_changes_are_atomic_and_users_protect_the_keys() {
    if !has("etcdctl") {
        return;
    }
    let dir = tempfile::tempdir().expect("temporary directory");
    let member =
        alone(&Layout::new("one", dir.path()), &["--experimental-enable-v2v3=/p", "--bcrypt-cost=4"]);
    let url = member.client.as_str();
    let race = |request: &(dyn Fn() -> String + Sync)| {
        std::thread::scope(|scope| {
            let clients = [(); 8].map(|()| scope.spawn(request));
            clients.map(|client| client.join().expect("ends")).iter().filter(|it| it.ends_with("201")).count()
        })
    };
    assert_eq!(race(&|| set_v2(url, "lock", "value=mine&prevExist=false")), 1);
    assert_eq!(race(&|| curl(url, "/v2/keys/queue", &["-d", "value=job"])), 8);
    assert_eq!(text(url, &["get", "--prefix", "/p/003/k//1/queue/"]).matches("job").count(), 8);
    assert!(set_v2(url, "t", "value=1&ttl=5").contains("TTLs are unsupported"));
    let deleted = curl(url, "/v2/keys/queue?recursive=true", &["-XDELETE"]);
    assert_eq!(curl(url, "/v2/keys/queue/x?wait=true&waitIndex=1", &[]), deleted);

    text(url, &["user", "add", "root:secret"]);
    text(url, &["auth", "enable"]);
    assert!(curl(url, "/v2/keys/lock", &[]).ends_with("401"));
    assert!(curl(url, "/v2/keys/lock", &["-u", "root:secret", "-XPUT", "-d", "value=root"]).ends_with("200"));
}

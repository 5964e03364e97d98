//! Tests an application certificate's access over gRPC and JSON.

use std::{
    path::Path,
    time::{Duration, SystemTime},
};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use http::Method;
use net_tls::Application;
use rcgen::{BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair};
use serde_json::{Value, json};

use super::{Identity, start_trusting, start_with};
use crate::process::has;

const DENIED: &str = "a certificate that is limited to the prefix `/app/` may not";
const HOUR: Duration = Duration::from_secs(3600);

/// Returns a CA's certificate, and the CA.
fn authority() -> (String, Issuer<'static, KeyPair>) {
    let mut params = CertificateParams::default();
    let key = KeyPair::generate().expect("a key");
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    (params.self_signed(&key).expect("signed").pem(), Issuer::new(params, key))
}

fn issue(dir: &Path, ca: &Issuer<'_, KeyPair>, name: &str, prefix: &str, life: Duration) -> Identity {
    let mut params = CertificateParams::default();
    let key = KeyPair::generate().expect("a key");
    params.distinguished_name.push(DnType::CustomDnType(Application::PREFIX_ATTRIBUTE.to_vec()), prefix);
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::Other(Application::USAGE.to_vec())];
    params.not_after = (SystemTime::now() + life).into();
    let pem = params.signed_by(&key, ca).expect("signed").pem() + &key.serialize_pem();
    std::fs::write(dir.join(name), pem).expect("written");
    Identity { ca: dir.join("ca.pem"), cert: dir.join(name), key: dir.join(name) }
}

#[test]
fn an_application_cannot_fill_the_store() {
    if !has("etcdctl") {
        return;
    }
    let dir = tempfile::tempdir().expect("a directory");
    let (root, ca) = authority();
    let (_member, layout, _, manager) = start_with(dir.path(), &root, &["--quota-backend-bytes=1000000"]);
    let app = issue(dir.path(), &ca, "app", "/app/", HOUR);
    let put = |who: &Identity, key: &str, size: usize| {
        who.etcdctl(&layout.client, &format!("put {key}"), &"x".repeat(size))
    };
    put(&app, "/app/a", 850_000).expect("there is room");
    let error = put(&app, "/app/b", 80_000).expect_err("the rest is reserved");
    assert!(error.contains("database space exceeded"), "{error}");
    put(&manager, "/cluster", 80_000).expect("the cluster uses its reserve");
    app.etcdctl(&layout.client, "del /app/a", "").expect("an application can free space");
    assert_eq!(manager.etcdctl(&layout.client, "alarm list", "").expect("listed").trim(), "");
}

#[test]
fn an_application_has_its_prefix_and_its_leases_and_nothing_else() {
    if !has("etcdctl") {
        return;
    }
    let dir = tempfile::tempdir().expect("a directory");
    let (root, ca) = authority();
    let (_member, layout, _, manager) = start_trusting(dir.path(), &root);
    let [app, renewed, neighbour, unlimited] =
        [("app", "/app/"), ("renewed", "/app/"), ("neighbour", "/app2/"), ("unlimited", "")]
            .map(|(name, prefix)| issue(dir.path(), &ca, name, prefix, HOUR));
    manager.etcdctl(&layout.client, "put /_rmachine/closed//app/ ''", "").expect("closed to others");
    for command in ["put /app/a 1", "get /app/ --prefix", "lock /app/lock true", "member list"] {
        app.etcdctl(&layout.client, command, "").expect(command);
    }
    for command in ["put /app0 1", "get /app --prefix", "watch /app2/a", "lease list", "alarm list"] {
        let error = app.etcdctl(&layout.client, command, "").expect_err(command);
        assert!(error.contains(DENIED), "{command}: {error}");
    }

    let post = |who: &Identity, path: &str, body: &Value| {
        who.fetch(Method::POST, &format!("{}/v3/{path}", layout.client), &body.to_string()).expect(path)
    };
    let expect = |is_allowed: bool, path: &str, body: Value| {
        let (status, text) = post(&app, path, &body);
        let holds =
            if is_allowed { status == 200 && !text.contains("\"error\"") } else { text.contains(DENIED) };
        assert!(holds, "{path} {body}: {status} {text}");
    };
    for (key, is_own) in [("/app/b", true), ("/app2/b", false)] {
        for path in ["kv/put", "kv/range", "kv/deleterange"] {
            expect(is_own, path, json!({"key": STANDARD.encode(key)}));
        }
        expect(is_own, "lock/lock", json!({"name": STANDARD.encode(key)}));
    }
    let key = STANDARD.encode("/app/c");
    for (owner, is_own) in [(&renewed, true), (&neighbour, false), (&manager, false)] {
        let granted: Value =
            serde_json::from_str(&post(owner, "lease/grant", &json!({"TTL": 600})).1).expect("JSON");
        let put = json!({"key": key, "lease": granted["ID"]});
        expect(is_own, "kv/txn", json!({"success": [{"requestTxn": {"failure": [{"requestPut": put}]}}]}));
        expect(is_own, "kv/put", put);
        expect(is_own, "election/campaign", json!({"name": key, "lease": granted["ID"]}));
        for path in ["lease/keepalive", "lease/timetolive", "lease/revoke"] {
            expect(is_own, path, json!({"ID": granted["ID"]}));
        }
    }
    expect(false, "lease/grant", json!({"ID": 7, "TTL": 600}));
    for path in
        ["kv/compaction", "maintenance/status", "maintenance/snapshot", "cluster/member/add", "auth/enable"]
    {
        expect(false, path, json!({}));
    }

    let get =
        |who: &Identity, url: &str, path| who.fetch(Method::GET, &format!("{url}{path}"), "").map(|it| it.0);
    assert_eq!(get(&app, &layout.client, "/version"), Ok(200));
    for path in ["/v2/keys/app/a", "/v2/members", "/new", "/metrics", "/debug/vars"] {
        assert_eq!(get(&app, &layout.client, path), Ok(403), "{path}");
    }
    assert!(get(&app, &layout.peer, "/version").is_err());
    assert!(get(&unlimited, &layout.client, "/version").is_err());

    // A watch never ends by itself, so the server must end it when the certificate expires.
    let expiring = issue(dir.path(), &ca, "expiring", "/app/", Duration::from_secs(2));
    let watch = json!({"create_request": {"key": key}});
    let began = std::time::Instant::now();
    let ended = expiring.fetch(Method::POST, &format!("{}/v3/watch", layout.client), &watch.to_string());
    assert!(ended.is_err() && began.elapsed() < super::LIMIT, "{ended:?}");
}

//! Tests that an invitation admits one machine, once, with the invited names.

use fleet_join::{Identity, JoinError, JoinToken, MemberRole};
use fleet_testbed::free_port;
use serde_json::json;
use x509_parser::pem::parse_x509_pem;

use crate::join::{join, one, socket_call};
use crate::tls::Caller;

fn invited(dir: &std::path::Path, id: &str, seconds: u32) -> JoinToken {
    let params = json!({
        "machineID": id, "role": "worker", "names": ["metal1", "10.0.0.9"], "validSeconds": seconds,
    });
    let answer = socket_call(dir, "POST", "/join/invitations", &params.to_string());
    answer.json()["token"].as_str().unwrap_or_else(|| panic!("{answer:?}")).parse().expect("a token")
}

fn refusal(joined: Result<fleet_join::Joined, JoinError>) -> String {
    match joined {
        Ok(joined) => panic!("it was admitted: {joined:?}"),
        Err(error) => error.to_string(),
    }
}

#[test]
fn an_invited_machine_gets_in_once_and_as_nobody_else() {
    let port = free_port();
    let Some(world) = one(port) else { return };
    let dir = &world.machines[0].dir;
    let token = invited(dir, "m7", 60);
    assert!(refusal(join(port, &token, "m8", &[])).ends_with("the join token invites another machine"));
    // The requested names are ignored, so someone who intercepts the token cannot use it to impersonate a manager.
    let joined = join(port, &token, "m7", &["10.0.0.10", "manager.demo"]).expect("it is admitted");
    assert_eq!((joined.role, joined.authority_key.is_none()), (MemberRole::Worker, true));
    let (_, pem) = parse_x509_pem(joined.certificate.as_bytes()).expect("PEM");
    let certificate = pem.parse_x509().expect("a certificate");
    let names = format!("{:?}", certificate.subject_alternative_name());
    assert!(names.contains("metal1") && !names.contains("manager.demo"), "{names}");
    assert!(refusal(join(port, &token, "m7", &[])).contains("its secret is not one of this cluster"));

    // A machine that has lost the answer repeats its request, which works until the machine is removed.
    let token = invited(dir, "m9", 60);
    let signing = fleet_join::SigningRequest::create("m9").expect("a key").request;
    let body = json!({ "token": token.to_string(), "machineID": "m9", "names": [], "request": signing });
    let is_admitted =
        || socket_call(dir, "POST", "/join", &body.to_string()).json()["certificate"].is_string();
    assert!(is_admitted() && is_admitted());
    assert!(refusal(join(port, &token, "m9", &[])).contains("its secret is not one of this cluster"));
    socket_call(dir, "DELETE", "/machines/m9", "");
    assert!(!is_admitted());

    // The machine reboots, and its new invitation replaces an unused one.
    let unused = invited(dir, "m7", 60);
    let next = invited(dir, "m7", 60);
    assert!(refusal(join(port, &unused, "m7", &[])).contains("its secret is not one of this cluster"));
    // An invited id may still be registered as alive, by the same machine before its reboot.
    join(port, &next, "m7", &[]).expect("it is admitted again");
    let alive = invited(dir, "m1", 60);
    join(port, &alive, "m1", &[]).expect("it is admitted although it lives");

    let late = invited(dir, "m9", 0);
    assert!(refusal(join(port, &late, "m9", &[])).contains("the join token expired at "));
    // The store holds the invited machine's id, but not the secret.
    let open = invited(dir, "m10", 60);
    let kept = kept(world.etcd.endpoint());
    assert!(kept.contains("\"machineID\":\"m10\""), "{kept}");
    assert!(!kept.contains(&open.secret.text()) && !kept.contains("SWMTKN"), "{kept}");
}

/// Returns all of the store's keys and values under the join prefix, as text.
fn kept(endpoint: &str) -> String {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    runtime.block_on(async {
        let client = kv_client::Client::new(kv_client::Config::new([endpoint])).expect("an endpoint");
        let found = client.get_prefix("/_coreos.com/fleet/join/").await.expect("it answers");
        let text = |pair: kv_client::KeyValue| [&pair.key[..], b" ", &pair.value[..], b"\n"].concat();
        String::from_utf8_lossy(&found.kvs.into_iter().flat_map(text).collect::<Vec<u8>>()).into_owned()
    })
}

#[test]
fn only_an_administrator_invites() {
    let port = free_port();
    let Some(world) = one(port) else { return };
    let dir = &world.machines[0].dir;
    let token = invited(dir, "m7", 60);
    let joined = join(port, &token, "m7", &[]).expect("it is admitted");
    let own = Identity::at(dir.join("m7"));
    own.save(&joined).expect("saves");
    let params = json!({ "machineID": "m8", "role": "manager", "names": [], "validSeconds": 60 }).to_string();
    for caller in [Caller::member(&dir.join("m7")), Caller::anonymous(&dir.join("tls"))] {
        let answer = caller.call(port, "POST", "/fleet/v1/join/invitations", &params);
        assert_eq!(answer.status, 403, "{answer:?}");
    }
}

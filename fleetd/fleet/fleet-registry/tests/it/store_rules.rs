//! Checks which keys a worker may read and write. The test uses the store's access rules for rmachine's clusters (kvd's
//! `--client-cert-rules-file`). When you add a kind of key, specify here whether workers may read and write it.

use fleet_join::{MemberRole, READ_ONLY};
use fleet_registry::{DEFAULT_PREFIX, Key, Keys};
use fleet_unit::UnitName;
use serde_json::Value;

const RULES: &str = include_str!("../../../../../machine/machine-core/src/store-rules.json");

/// Returns whether a certificate may read `key`, and whether it may write `key`. The certificate has the organisational
/// unit `unit` and the common name `m1`.
fn may(unit: &str, key: &str) -> (bool, bool) {
    let rules: Vec<Value> = serde_json::from_str(RULES).expect("JSON");
    let rule = rules.iter().find(|rule| rule["organizational_unit"] == unit).expect("a rule for the unit");
    let names = |list: &Value| {
        let patterns = list.as_array().into_iter().flatten();
        let mut patterns = patterns.map(|it| it.as_str().expect("a key").replace("{common_name}", "m1"));
        patterns.any(|pattern| match pattern.strip_suffix('*') {
            Some(prefix) => key.starts_with(prefix),
            None => key == pattern,
        })
    };
    let may = |keys: &Value| !names(&keys["closed"]) || names(&keys["open"]);
    (may(&rule["read"]), may(&rule["write"]))
}

/// Returns whether a worker needs to read a key, and whether it needs to write it.
fn should(key: &Key) -> (bool, bool) {
    match key {
        // A unit runs as root anywhere: managers decide whether a worker may submit one.
        Key::Unit(_) | Key::Global(_) | Key::Previous(_) => (true, false),
        Key::Machine(id) | Key::State(id, _) => (true, id == "m1"),
        Key::Schedule(..) | Key::Metadata(..) | Key::Drain(_) | Key::Removed(_) => (true, false),
        Key::Token(_) | Key::Invitation(_) | Key::Member(_) | Key::Revoked(_) => (false, false),
    }
}

#[test]
fn a_worker_may_do_with_each_key_what_its_daemon_needs() {
    let keys = Keys::new(DEFAULT_PREFIX);
    let worker = MemberRole::Worker.organizational_unit();
    let unit = || "a.service".parse::<UnitName>().expect("a name");
    for key in ["m1", "m10", "m2"].into_iter().flat_map(|id| {
        let id = || id.to_owned();
        [
            Key::Unit(unit()),
            Key::Global(unit()),
            Key::Previous(unit()),
            Key::Schedule(id(), unit()),
            Key::Machine(id()),
            Key::State(id(), unit()),
            Key::Metadata(id(), "region".into()),
            Key::Drain(id()),
            Key::Removed(id()),
            Key::Token("manager".into()),
            Key::Invitation("0123".into()),
            Key::Member(id()),
            Key::Revoked("0a0b".into()),
        ]
    }) {
        assert_eq!(may(worker, &keys.text(&key)), should(&key), "{key:?}");
        // A unit's variables may be passwords.
        let is_unit = matches!(key, Key::Unit(_) | Key::Global(_) | Key::Previous(_));
        assert_eq!(may(READ_ONLY, &keys.text(&key)), (should(&key).0 && !is_unit, false), "{key:?}");
        // Workers also fetch the fleet with a single range read, so the range must contain no key that they may not
        // read.
        let (first, end) = keys.fleet();
        let text = keys.text(&key);
        let is_in_fleet = first <= text && text < end;
        assert_eq!(is_in_fleet, should(&key).0 && !matches!(key, Key::Global(_)), "{key:?}");
    }
    assert_eq!(
        may(worker, &format!("{}/123", keys.scheduler())),
        (true, false),
        "the election of the scheduler"
    );
    for key in ["/_rmachine/secrets/a", "/_rmachine/new/a", "/registry/secrets/default/s", "compact_rev_key"]
    {
        assert_eq!([may(worker, key), may(READ_ONLY, key)], [(false, false); 2], "{key}");
    }
    assert_eq!(may(worker, "/services/web/1"), (true, true), "units announce what they serve");
}

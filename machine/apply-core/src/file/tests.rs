//! Tests parsing of valid and invalid cluster files, on a workstation whose only driver is `cloud`.

use clap::{Arg, ArgAction, value_parser};

use super::flags::Setting;
use super::{GROUP_KEYS, Host, KEYS, STACK_KEYS, UNIT_KEYS, USER_KEYS, parse, schema};

const HEAD: &str = "name: home\nmachines:\n- names: [a, b]\n  driver: cloud\n";

struct Workstation;

impl Host for Workstation {
    fn machine_flags(&self, driver: &str) -> Result<Vec<Arg>, String> {
        if driver != "cloud" {
            return Err("no such driver".into());
        }
        let flag = |name: &'static str| Arg::new(name).long(name);
        Ok(vec![
            flag("cpus").value_parser(value_parser!(u8)),
            flag("hostos").action(ArgAction::SetTrue),
            flag("ignition").value_name("FILE"),
            flag("cloud-tag").action(ArgAction::Append),
            flag("cloud-token"),
        ])
    }

    fn kubernetes_flags(&self) -> Vec<Arg> {
        vec![Arg::new("network").long("kubernetes-network").value_parser(["builtin", "cni"])]
    }

    fn backup_flags(&self) -> Vec<Arg> {
        vec![Arg::new("secret").long("secret-access-key")]
    }

    fn variable(&self, name: &str) -> Option<String> {
        (name == "TOKEN").then(|| "hunter2".into())
    }

    fn path(&self, written: &str) -> String {
        format!("/git/{written}")
    }

    fn read(&self, path: &str) -> Result<String, String> {
        if path == "/git/tag" { Ok("blue\r\n".into()) } else { Err(format!("{path} is missing")) }
    }
}

#[test]
fn every_form_of_a_file_gives_the_same_flags() {
    let text = format!(
        "x-size: &size {{ cpus: 2 }}\n{HEAD}  <<: *size\n  hostos: no\n  ignition: host.bu\n  \
         cloud-tag: [007, {{ file: tag }}]\n  cloud-token: {{ env: TOKEN }}\n\
         release: images/next\nstacks: {{ shop: compose.yaml }}\nunits: [{{ file: a.service, state: loaded }}]\n"
    );
    let windows = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    let wide: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for bytes in [text.as_bytes(), windows.as_bytes(), &wide] {
        let file = parse(bytes, &Workstation).unwrap();
        let group = &file.groups[0];
        assert_eq!(
            group.settings.iter().flat_map(Setting::words).collect::<Vec<_>>().join(" "),
            "--cpus=2 --hostos=false --ignition=/git/host.bu --cloud-tag=007 --cloud-tag=blue --cloud-token=hunter2"
        );
        let (release, at) = group.release.as_ref().unwrap();
        assert_eq!((release.as_str(), at.error("").line), ("/git/images/next", 11));
        assert_eq!(file.stacks.unwrap()[0].files, ["/git/compose.yaml"]);
        assert!(!file.units.unwrap()[0].is_launched && file.addresses.is_none());
    }
}

#[test]
fn a_mistake_is_reported_at_its_line_and_without_secrets() {
    for (tail, line, expected) in [
        ("stack: {}", 5, "unknown key `stack`; did you mean `stacks`?"),
        ("stacks:", 5, "`stacks` has no value"),
        ("name: other", 5, "appears twice"),
        ("  tag: x", 5, "did you mean `cloud-tag`?"),
        ("  role: master", 5, "expected manager or worker"),
        ("  role: worker", 2, "at least one manager"),
        ("  cpus: many", 5, "`many` is not a valid `cpus`"),
        ("  cpus: [1, 2]", 5, "found a list"),
        ("  cpus: { env: TOKEN }", 5, "refers to a value that is not valid"),
        ("  hostos: maybe", 5, "true or false"),
        ("  cloud-token: hunter2", 5, "is a secret"),
        ("  cloud-token: { env: OTHER }", 5, "OTHER is not set"),
        ("  cloud-token: { file: x }", 5, "/git/x is missing"),
        ("  cloud-token: { env: TOKEN, file: tag }", 5, "expected a value"),
        ("- names: [c]\n  driver: other", 6, "no such driver"),
        ("- driver: cloud\n  names: [c, a]", 6, "`a` is listed twice"),
        ("- driver: cloud\n  names: [c_d]", 6, "not a valid machine name"),
        ("- driver: cloud", 5, "`names` is missing"),
        ("kubernetes:\n  network: flannel", 6, "use builtin or cni"),
        ("kubernetes: false", 5, "cannot be turned off"),
        ("addresses:\n- 10.0.0.1\n- 10.0.0", 7, "IPv4"),
        ("stacks:\n  --prune: a.yaml", 6, "not a valid stack name"),
        ("stacks:\n  shop: { file: a.yaml }", 6, "did you mean `files`?"),
        ("units:\n- { file: a.service, state: on }", 6, "launched or loaded"),
        ("backups:\n  secret-access-key: hunter2", 6, "is a secret"),
        ("users:\n  ada: root", 6, "read or deploy or admin"),
    ] {
        let error = parse(format!("{HEAD}{tail}\n").as_bytes(), &Workstation).err().expect(tail);
        let text = format!("{}; {}", error.message, error.hint);
        assert!(
            error.line == line && text.contains(expected) && !text.contains("hunter2"),
            "{tail}: {error:?}"
        );
    }
}

#[test]
fn the_schema_has_the_keys_of_the_parser() {
    let schema = schema(&Workstation, &["cloud"]).unwrap();
    for (pointer, keys) in [
        ("", KEYS),
        ("/properties/users/additionalProperties/anyOf/1", USER_KEYS),
        ("/properties/machines/items/else", GROUP_KEYS),
        ("/properties/stacks/additionalProperties/anyOf/1", STACK_KEYS),
        ("/properties/units/items/anyOf/1", UNIT_KEYS),
    ] {
        let properties = schema.pointer(pointer).unwrap()["properties"].as_object().unwrap();
        assert!(
            properties.len() == keys.len() && keys.iter().all(|key| properties.contains_key(*key)),
            "{pointer}"
        );
    }
}

//! Tests that need no swarm. `swarm-tests` compares whole specs with the stock client's.

use super::*;

struct Fake {
    is_strict: bool,
}

impl Host for Fake {
    fn is_strict(&self) -> bool {
        self.is_strict
    }

    fn variable(&self, name: &str) -> Option<String> {
        [("SET", "x"), ("EMPTY", "")].iter().find(|pair| pair.0 == name).map(|pair| pair.1.to_owned())
    }

    fn lines(&self, path: &Path) -> Result<Vec<String>, String> {
        Ok(vec![format!("FROM={}", path.display())])
    }
}

fn first_service(files: &[&str]) -> Result<Value, String> {
    let mut stack = Stack::new("s", "/srv/app".into());
    files.iter().try_for_each(|file| stack.add(file, &Fake { is_strict: false }))?;
    Ok(stack.services(&|_, name| Ok(name.to_owned()))?.remove(0))
}

#[test]
fn variables_anchors_and_a_second_file() {
    let base = "x-a: &a {image: i, env_file: ../e}\nservices:\n  w:\n    <<: *a\n    dns: 1.1.1.1\n    command: a b\n    \
        environment: {A: '$$ $SET ${EMPTY:-d}${EMPTY-e}', B: 010, SET: , UNSET: }\n    deploy: {replicas: 2}";
    let second = "services: {w: {dns: [2.2.2.2], command: c, deploy: {replicas: 0}}}";
    let mut spec = first_service(&[base, second]).unwrap();
    assert_eq!(*at(&mut spec, "C.Env"), json!(["A=$ x d", "B=8", "FROM=/srv/e", "SET=x", "UNSET"]));
    assert_eq!(*at(&mut spec, "C.DNSConfig.Nameservers"), json!(["1.1.1.1", "2.2.2.2"]));
    assert_eq!(*at(&mut spec, "C.Args"), json!(["c"]));
    assert_eq!(spec["Mode"], json!({ "Replicated": { "Replicas": 0 } }));
}

#[test]
fn mistakes_are_named_with_their_place() {
    for (service, expected) in [
        ("{imgae: i}", "services.w.imgae: this key is not supported in a stack file; did you mean image?"),
        ("{image: '${A:?set it}'}", "line 2: required variable A is missing a value: set it"),
        ("{image: $1}", "line 2: invalid interpolation format"),
        ("{image: i, image: j}", "line 2: the key `image` appears twice"),
        ("{image: i, ports: 80}", "services.w.ports: expected a list"),
        ("{image: i, ports: [{published: 1}]}", "services.w.ports.0: target is required"),
        ("{image: i, deploy: {replicas: many}}", "services.w.deploy.replicas: expected a number"),
        ("{image: i, deploy: {mode: global, replicas: 1}}", "service w: replicas can only be used"),
        ("{image: i, volumes: ['v:/v']}", "service w: undefined volume \"v\""),
        ("{image: i, secrets: [p]}", "service w: undefined secret \"p\""),
        ("{image: i, ports: !override []}", "line 2: the YAML tag `!override` is not supported"),
        ("", "service w: image is required"),
        ("[i]", "services.w: expected a mapping"),
    ] {
        let error = first_service(&[&format!("services:\n  w: {service}")]).unwrap_err();
        assert!(error.starts_with(expected), "{service}: {error}");
    }
}

#[test]
fn a_host_address_is_refused_only_in_strict_mode() {
    let load = |file: &str, is_strict| {
        let mut stack = Stack::new("s", "/srv/app".into());
        stack.add(file, &Fake { is_strict }).map(|()| stack.warnings)
    };
    let with_port = |port: &str| format!("services: {{db: {{image: i, ports: [80, {port}]}}}}");
    for (port, address) in [
        ("'127.0.0.1:5432:5432'", "127.0.0.1"),
        ("'127.0.0.1::5432'", "127.0.0.1"),
        ("'192.0.2.1:5000-5002:6000-6002/udp'", "192.0.2.1"),
        ("'${BIND:-127.0.0.1}:5432:5432'", "127.0.0.1"),
        ("'localhost:5432:5432'", "localhost"),
        ("'[::1]:5432:5432'", "::1"),
        ("'[::1]:5432'", "::1"),
        ("'::1:5432:5432'", "::1"),
        ("{target: 5432, published: 5432, host_ip: 127.0.0.1, mode: host}", "127.0.0.1"),
    ] {
        let error = load(&with_port(port), true).unwrap_err();
        let expected = format!("services.db.ports.1: a swarm cannot limit a port to {address},");
        assert!(error.starts_with(&expected), "{error}");
    }
    for port in ["'5432:5432'", "':5432:5432'", "'0.0.0.0:5432:5432'", "'[::]:5432:5432'", "{target: 5432}"] {
        assert_eq!(load(&with_port(port), true), Ok(Vec::new()), "{port}");
    }
    let warning = "Ignoring 127.0.0.1 in services.db.ports.1: a service listens on all addresses";
    assert_eq!(load(&with_port("'127.0.0.1:5432:5432'"), false).unwrap(), [warning]);

    let network = format!("networks: {{default: {{driver_opts: {{{HOST_BINDING}: 127.0.0.1}}}}}}");
    assert!(load(&network, true).unwrap_err().starts_with("networks.default.driver_opts: a swarm cannot"));
    assert_eq!(load(&network, false), Ok(Vec::new()));
}

#[test]
fn expansion_is_bounded() {
    let level = |n: usize| format!("x-{n}: &a{n} [{}]\n", format!("*a{}, ", n - 1).repeat(9));
    let bomb = format!("x-0: &a0 a\n{}", (1..20).map(level).collect::<String>());
    for (file, limit) in [(bomb, "more than 64 MiB"), ("[".repeat(200), "more than 32 levels")] {
        assert!(first_service(&[&file]).unwrap_err().contains(limit));
    }
}

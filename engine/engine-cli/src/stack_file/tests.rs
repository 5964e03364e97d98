//! Tests that need no swarm. `swarm-tests` compares whole specs with the stock client's.

use super::*;

struct Fake;

impl Host for Fake {
    fn variable(&self, name: &str) -> Option<String> {
        [("SET", "x"), ("EMPTY", "")].iter().find(|pair| pair.0 == name).map(|pair| pair.1.to_owned())
    }

    fn lines(&self, path: &Path) -> Result<Vec<String>, String> {
        Ok(vec![format!("FROM={}", path.display())])
    }
}

fn first_service(files: &[&str]) -> Result<Value, String> {
    let mut stack = Stack::new("s", "/srv/app".into());
    files.iter().try_for_each(|file| stack.add(file, &Fake))?;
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
        ("{image: i, image: j}", "line 2: the key image appears twice"),
        ("{image: i, ports: 80}", "services.w.ports: expected a list"),
        ("{image: i, ports: [{published: 1}]}", "services.w.ports.0: target is required"),
        ("{image: i, deploy: {replicas: many}}", "services.w.deploy.replicas: expected a number"),
        ("{image: i, deploy: {mode: global, replicas: 1}}", "service w: replicas can only be used"),
        ("{image: i, volumes: ['v:/v']}", "service w: undefined volume \"v\""),
        ("{image: i, secrets: [p]}", "service w: undefined secret \"p\""),
        ("{image: i, ports: !override []}", "line 2: the YAML tag !override is not supported"),
        ("", "service w: image is required"),
        ("[i]", "services.w: expected a mapping"),
    ] {
        let error = first_service(&[&format!("services:\n  w: {service}")]).unwrap_err();
        assert!(error.starts_with(expected), "{service}: {error}");
    }
}

#[test]
fn expansion_is_bounded() {
    let level = |n: usize| format!("x-{n}: &a{n} [{}]\n", format!("*a{}, ", n - 1).repeat(9));
    let bomb = format!("x-0: &a0 a\n{}", (1..20).map(level).collect::<String>());
    for file in [bomb, "[".repeat(200)] {
        assert!(first_service(&[&file]).unwrap_err().contains("expands to over"));
    }
}

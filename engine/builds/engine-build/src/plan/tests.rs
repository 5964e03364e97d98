//! Tests the plans of whole Dockerfiles. The tests of engined compare the resulting images with BuildKit's.

use super::*;
use crate::dockerfile::document::Document;

/// Plans a Dockerfile, using an empty configuration for each image. Also returns the names of the images that the
/// planner requested.
fn planned(text: &str, options: &BuildOptions) -> (Result<Plan, PlanError>, Vec<String>) {
    let document = Document::parse(text).unwrap();
    let contexts = BTreeMap::from([("files".to_owned(), ContextKind::Files)]);
    let mut images = BTreeMap::new();
    loop {
        let host = Platform::parse("linux/amd64").unwrap();
        let no_cache_stages = &BTreeSet::new();
        let settings = Settings {
            options,
            no_cache_stages,
            allow_host_network: false,
            contexts: &contexts,
            images: &images,
            host,
        };
        let result = match plan(&document, &settings) {
            Err(Unplanned::NeedsImages(names)) => {
                images.extend(names.into_keys().map(|name| (name, ImageConfig::default())));
                continue;
            }
            Err(Unplanned::Invalid(error)) => Err(error),
            Ok(plan) => Ok(plan),
        };
        return (result, images.into_keys().map(|image| image.name).collect());
    }
}

fn plan_of(text: &str) -> Plan {
    planned(text, &BuildOptions::default()).0.unwrap()
}

#[test]
fn only_the_stages_that_the_target_reaches_are_planned() {
    let text = "FROM a AS test\nRUN false\nFROM b AS tools\nRUN make $TARGETARCH\nFROM c AS files\nFROM d AS prod\n\
        ARG TARGETARCH\nRUN --mount=from=tools,target=/t echo $TARGETARCH\nCOPY --from=files x y\nFROM e";
    let (plan, images) = planned(text, &BuildOptions { target: "PROD".into(), ..BuildOptions::default() });
    let names: Vec<String> =
        plan.unwrap().stages.into_iter().flat_map(|it| it.steps).map(|it| it.name).collect();
    let expected = [
        "[tools 2/2] RUN make $TARGETARCH",
        "[prod 2/3] RUN --mount=from=tools,target=/t echo amd64",
        "[prod 3/3] COPY --from=files x y",
    ];
    assert_eq!(names, expected);
    assert_eq!(images, ["b", "d"]);
}

#[test]
fn a_client_is_asked_for_the_paths_that_steps_read() {
    let text = "FROM a\nCOPY ./a/../b *.txt /\nRUN --mount=source=/c,target=/c x\nCOPY --parents d/./**/e /\n\
        COPY --from=files x . /";
    let expected = [("", vec!["*.txt", "b", "c", "d"]), ("files", vec![])];
    let expected =
        expected.map(|(name, paths)| (name.to_owned(), paths.into_iter().map(str::to_owned).collect()));
    assert_eq!(plan_of(text).contexts(), BTreeMap::from(expected));
    assert!(plan_of("FROM a\nCOPY <<E /f\nE\nADD http://h/f /").contexts().is_empty());
}

#[test]
fn proxies_are_no_part_of_a_key() {
    let key = |text: &str, name: &str, value: &str| {
        let build_args = [(name.to_owned(), Some(value.to_owned()))].into();
        let plan = planned(text, &BuildOptions { build_args, ..BuildOptions::default() }).0.unwrap();
        plan.stages[0].steps[0].op.key(&engine_image::Digest::of(b""), &[])
    };
    assert_eq!(key("FROM a\nRUN x", "HTTP_PROXY", "1"), key("FROM a\nRUN x", "HTTP_PROXY", "2"));
    let declared = "FROM a\nARG HTTP_PROXY\nRUN x";
    assert_ne!(key(declared, "HTTP_PROXY", "1"), key(declared, "HTTP_PROXY", "2"));
}

#[test]
fn options_that_a_command_can_observe_are_part_of_its_key() {
    let key = |name: &str, value: &str| {
        let plan = planned("FROM a\nRUN x", &BuildOptions::from_query([(name, value)]).unwrap()).0.unwrap();
        plan.stages[0].steps[0].op.key(&engine_image::Digest::of(b""), &[])
    };
    let usual = key("networkmode", "default");
    assert_eq!(usual, key("cpushares", "2"));
    assert_eq!(key("extrahosts", "db:10.0.0.1"), key("extrahosts", "db:10.0.0.2"));
    for (name, value) in [
        ("networkmode", "none"),
        ("networkmode", "host"),
        ("extrahosts", "db:10.0.0.1"),
        ("shmsize", "4096"),
        ("ulimits", r#"[{"Name":"nofile","Soft":9,"Hard":9}]"#),
    ] {
        assert_ne!(usual, key(name, value), "{name}");
    }
}

#[test]
fn the_names_of_steps_hide_credentials() {
    let plan = plan_of("FROM scratch\nARG T=secret\nADD https://me:$T@h/r.git /r");
    assert_eq!(plan.stages[0].steps[0].name, "[1/1] ADD https://h/r.git /r");
}

#[test]
fn errors_have_their_lines() {
    for (text, message, lines) in [
        ("FROM a AS x\nCOPY --from=y a b\nFROM x AS y", "circular dependency detected on stage: y", 3..=3),
        ("FROM a\nCOPY --from=7 a b", "invalid stage index 7", 2..=2),
        ("FROM a\nRUN --mount=type=nfs,target=/x \\\n x", "unsupported mount type \"nfs\"", 2..=3),
        ("FROM a\nRUN --mount=type=cache,target=/x,size=1 <<E\nx\nE", "unexpected key 'size'", 2..=4),
        ("FROM a\nRUN --mount=type=cache x", "invalid mount target", 2..=2),
        ("FROM a\nRUN --mount=type=secret x", "invalid secret mount", 2..=2),
        ("FROM a\nRUN --mount=type=ssh,mode=9 x", "invalid value 9 for mode", 2..=2),
        ("FROM a\nRUN --network=host x", "network.host is not allowed", 2..=2),
        ("FROM a\nRUN --security=insecure x", "RUN --security=insecure is not supported", 2..=2),
        ("FROM a\nADD --checksum=sha256:0 https://h/r.git /r", "invalid checksum", 2..=2),
        ("FROM a\nADD --keep-git-dir git://h/r?keep-git-dir=0 /r", "keep-git-dir conflicts", 2..=2),
        ("FROM a\nCOPY --from=$UNSET a b", "from=$UNSET expands to nothing", 2..=2),
        ("FROM a\nRUN --mount=type=cach x", "unsupported mount type \"cach\" (did you mean cache?)", 2..=2),
        ("FROM a\nCOPY --chmod=9 a b", "invalid chmod parameter", 2..=2),
        ("FROM a\nCOPY a <<E\nE", "the destination cannot be a here-document", 2..=3),
        ("ARG A\nFROM $A", "base name ($A) should not be blank", 2..=2),
    ] {
        let error = planned(text, &BuildOptions::default()).0.err().expect(text);
        assert!(error.message.starts_with(message), "{text}: {}", error.message);
        assert_eq!(error.lines, Some(lines), "{text}");
    }
    let chain =
        |length| (0..length).map(|number| format!("FROM s{number} AS s{}\n", number + 1)).collect::<String>();
    assert_eq!(plan_of(&chain(1000)).stages.len(), 1000);
    let error = planned(&chain(1001), &BuildOptions::default()).0.err().unwrap();
    assert_eq!(error.message, "the Dockerfile has more than 1000 stages");
}

#[test]
fn only_dockers_frontend_is_built_in() {
    for image in [
        "docker/dockerfile:1",
        "docker.io/docker/dockerfile-upstream:master-labs",
        "mirror.example/docker/dockerfile",
    ] {
        assert_eq!(translate::check_frontend(image), Ok(()));
    }
    assert!(translate::check_frontend("example.com/nix:1").unwrap_err().contains("example.com/nix:1"));
}

//! Tests the translation of JSON create and update requests into records and specs.

use std::path::Path;

use engine_api::container::ExecConfig;
use engine_api::host_config::HostConfig;
use engine_types::Result;
use engine_types::spec::{Log, Process};
use http::StatusCode;
use serde_json::{Value, json};

use super::engine;
use crate::create::{Assigned, CreateRequest, Plan};
use crate::spec::{self, ProcessContext, Resolved, Seccomp};
use crate::system::FakeSystem;
use crate::update::Update;

/// Plans a create request for an image with an entry point, a variable and a volume.
fn plan(body: Value) -> Result<Plan> {
    let image =
        json!({ "Entrypoint": ["run"], "Cmd": ["all"], "Env": ["A=image"], "Volumes": { "/data": {} } });
    let mut request = CreateRequest::parse(String::new(), &body)?;
    request.check(&FakeSystem)?;
    request.complete(&serde_json::from_value(image).unwrap(), &engine("{}"), &FakeSystem)?;
    let assigned = Assigned {
        id: "0123456789abcdef".into(),
        networks: request.networks(str::to_owned)?,
        ..Assigned::default()
    };
    request.plan(assigned, &engine("{}"), &FakeSystem)
}

fn with_host(host: Value) -> Result<Plan> {
    plan(json!({ "Image": "x", "HostConfig": host }))
}

#[test]
fn a_request_becomes_a_spec() {
    let host = json!({ "Binds": ["/srv/hosts:/etc/hosts:ro"], "CapDrop": ["ALL"], "Memory": 1 << 30, "PidsLimit": 5 });
    let Plan { record, mounts, warnings } =
        plan(json!({ "Cmd": ["one"], "Env": ["A=own"], "HostConfig": host })).unwrap();
    assert!(matches!(&warnings[..], [only] if only.contains("PIDs limit")), "{warnings:?}");
    assert_eq!(Vec::from_iter(record.networks.keys()), ["bridge"]);
    assert_eq!(spec::resources(&record.host).memory_swap, Some(2 << 30));

    let process = ProcessContext { config: &engine("{}"), links: &[], compile: &|_, _| Ok(vec![6]) }
        .main(&record)
        .unwrap();
    let resolved = Resolved {
        mounts: mounts.iter().map(|planned| spec::mount(&planned.mount)).collect(),
        files: ["/etc/hosts", "/etc/hostname"]
            .map(|target| spec::file_mount(Path::new("/own"), target, false))
            .into(),
        ..Resolved::default()
    };
    let spec = spec::build(&record, process, resolved, &FakeSystem).unwrap();
    assert_eq!(spec.process.args, ["run", "one"]);
    assert_eq!(spec.process.env[1..], ["HOSTNAME=0123456789ab", "A=own"]);
    assert_eq!((spec.process.capabilities.len(), spec.process.seccomp), (0, vec![6]));
    let mounted: Vec<_> = spec.mounts.iter().map(|mount| (mount.target.as_str(), mount.readonly)).collect();
    assert_eq!(mounted, [("/data", false), ("/etc/hosts", true), ("/etc/hostname", false)]);
    assert!(spec.masked_paths.contains(&"/proc/kcore".to_owned()));
}

#[test]
fn invalid_requests_get_dockers_status_and_message() {
    for (host, status, message) in [
        (json!({ "Memory": "much" }), 400, "invalid JSON"),
        (json!({ "CapAdd": ["FLY"] }), 400, "unknown capability"),
        (json!({ "AutoRemove": true, "RestartPolicy": { "Name": "always" } }), 400, "with restart policy"),
        (
            json!({ "Mounts": [{ "Type": "bind", "Source": "/missing", "Target": "/x" }] }),
            400,
            "does not exist",
        ),
        (json!({ "CpuRealtimeRuntime": 1000 }), 400, "real-time"),
        (json!({ "VolumeDriver": "nfs" }), 404, "volume plugin nfs"),
    ] {
        let error = with_host(host).unwrap_err();
        assert!(error.status.as_u16() == status && error.message.contains(message), "{error:?}");
    }
}

#[test]
fn the_containers_choice_of_a_filter_wins_over_the_engines() {
    let unconfined = r#"{"seccomp-profile": "unconfined"}"#;
    for (daemon, privileged, option, expected) in [
        ("{}", false, "label=x", Seccomp::EngineDefault),
        ("{}", true, "label=x", Seccomp::Unconfined),
        ("{}", true, "seccomp={}", Seccomp::Profile("{}")),
        ("{}", false, "seccomp:unconfined", Seccomp::Unconfined),
        (unconfined, false, "label=x", Seccomp::Unconfined),
        (unconfined, false, "seccomp=builtin", Seccomp::Builtin),
    ] {
        let host =
            HostConfig { privileged, security_opt: Some(vec![option.into()]), ..HostConfig::default() };
        assert_eq!(Seccomp::of(&host, &engine(daemon)), expected, "{daemon} {privileged} {option}");
    }
}

#[test]
fn an_update_changes_only_what_it_names() {
    let record = with_host(json!({ "Memory": 1 << 28, "NanoCpus": 500_000_000 })).unwrap().record;
    let update = |body| serde_json::from_value::<Update>(body).unwrap().plan(&record, &FakeSystem);
    assert_eq!(
        update(json!({ "CpuShares": 5 })).unwrap().0,
        HostConfig { cpu_shares: 5, ..record.host.clone() }
    );
    assert!(update(json!({ "CpuRealtimePeriod": 1000 })).unwrap_err().message.contains("real-time"));
    for conflicting in [json!({ "Memory": 1 << 30 }), json!({ "CpuQuota": 2000 })] {
        assert_eq!(update(conflicting).unwrap_err().status, StatusCode::CONFLICT);
    }
}

#[test]
fn a_limit_that_cannot_be_enforced_is_discarded_with_a_warning() {
    let plain = with_host(json!({ "OomKillDisable": null })).unwrap().record.host;
    for (host, word) in [
        (json!({ "PidsLimit": 5 }), "PIDs limit"),
        (json!({ "MemorySwappiness": 0 }), "swappiness"),
        (json!({ "OomKillDisable": true }), "OomKillDisable"),
        (json!({ "BlkioWeightDevice": [{ "Path": "/dev/sda", "Weight": 100 }] }), "Weight-device"),
    ] {
        let Plan { mut record, warnings, .. } = with_host(host).unwrap();
        assert!(matches!(&warnings[..], [only] if only.contains(word)), "{warnings:?}");
        record.host.oom_kill_disable.get_or_insert(false);
        assert_eq!(record.host, plain, "{word}");
    }
}

#[test]
fn a_privileged_exec_keeps_the_containers_filter() {
    let record =
        with_host(json!({ "CapDrop": ["ALL"], "SecurityOpt": ["no-new-privileges=1"] })).unwrap().record;
    let compile = |choice: Seccomp<'_>, capabilities: &[String]| {
        Ok(vec![u64::from(choice == Seccomp::EngineDefault), capabilities.len() as u64])
    };
    let exec = ExecConfig { privileged: true, ..ExecConfig::default() };
    let context = ProcessContext { config: &engine("{}"), links: &[], compile: &compile };
    let process = context.exec(&record, &exec, None).unwrap();
    assert_eq!((process.seccomp, process.no_new_privileges), (vec![1, 0], true));
    assert!(process.capabilities.iter().any(|name| name.ends_with("SYS_ADMIN")));
}

#[test]
fn log_options_choose_attributes() {
    let attributes = |options: Value| -> Result<Value> {
        let host = json!({ "LogConfig": { "Config": options } });
        let body = json!({ "Image": "app", "Labels": { "a.x": "1", "b": "2" }, "Env": ["E1=3"], "HostConfig": host });
        let spec = spec::build(&plan(body)?.record, Process::default(), Resolved::default(), &FakeSystem)?;
        let Log::JsonFile { attrs, .. } = spec.log else { panic!("json-file is the default") };
        Ok(json!(attrs))
    };
    let options = json!({ "labels-regex": "^a", "env": "A", "env-regex": "^E", "tag": "{{ .ID }}/{{.ImageName | upper}}" });
    let expected = json!({ "a.x": "1", "A": "image", "E1": "3", "tag": "0123456789ab/APP" });
    assert_eq!(attributes(options).unwrap(), expected);
    for wrong in [json!({ "env-regex": "(" }), json!({ "tag": "{{.Missing}}" })] {
        assert!(attributes(wrong).unwrap_err().message.starts_with("failed to initialize logging driver"));
    }
}

#[test]
fn parent_directories_in_the_working_directory_are_resolved() {
    assert_eq!(plan(json!({ "WorkingDir": "/a/../b" })).unwrap().record.config.working_dir, "/b");
}

//! Create and update requests, from their JSON to the record and the spec.

use std::path::Path;

use engine_api::host_config::HostConfig;
use engine_types::Result;
use http::StatusCode;
use serde_json::{Value, json};

use super::engine;
use crate::create::{Assigned, CreateRequest, Plan};
use crate::spec::{self, ProcessContext, Resolved, Seccomp};
use crate::system::FakeSystem;
use crate::update::Update;

/// On an image with an entry point, a variable and a volume.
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
    for conflicting in [json!({ "Memory": 1 << 30 }), json!({ "CpuQuota": 2000 })] {
        assert_eq!(update(conflicting).unwrap_err().status, StatusCode::CONFLICT);
    }
}

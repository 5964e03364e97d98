//! Tests that a new build reaches a running service through `image push`, and that a support bundle of that cluster
//! contains none of its secrets.

use super::IMPORT_BUSYBOX;
use super::rig::Cloud;

const USE_A: &str = "eval \"$(rmachine env --shell sh a)\"";
const STACK: &str = r#"
version: "3.9"
services:
  web:
    image: localhost/web
    command: [busybox, sh, -c, "echo sesame; exec busybox sleep 600"]
    environment: { WORD: sesame }
    stop_grace_period: 0s
    deploy: { placement: { constraints: [node.hostname == b] } }
"#;
const UNIT: &str = "[Service]\nEnvironment=WORD=sesame\nExecStart=/bin/sh -c 'echo sesame; exec sleep 600'\n";

#[test]
#[ignore = "needs root and moto: `cargo xtask test` provides for it"]
fn a_new_build_is_deployed_and_a_bundle_has_no_secrets() {
    let Some(cloud) = Cloud::start() else { return };
    cloud.create_prod("--managers 1 a b");
    std::fs::write(cloud.path("home/stack.yml"), STACK).unwrap();
    cloud.ok(&format!("rmachine ssh a '{IMPORT_BUSYBOX}'"));
    assert!(release(&cloud, "first") > 1_000_000);
    assert!(release(&cloud, "second") < 200_000);
    let template = "docker service inspect -f '{{json .Spec.TaskTemplate}}' site_web";
    let before = cloud.ok(&format!("{USE_A}; {template}"));
    cloud.ok(&format!("{USE_A}; rmachine image push localhost/web --cluster prod"));
    deploy(&cloud);
    assert_eq!(cloud.ok(&format!("{USE_A}; {template}")), before);
    a_bundle_has_logs_and_no_secrets(&cloud);
}

/// Builds, pushes and deploys. Returns how many bytes `b` has received during the push.
fn release(cloud: &Cloud, build: &str) -> u64 {
    let received =
        || cloud.ok("rmachine ssh b cat /proc/net/dev | awk '/ eth0:/ { print $2 }'").parse::<u64>().unwrap();
    cloud.ok(&format!(
        "{USE_A}; docker run --name {build} box busybox touch /{build}; docker commit {build} localhost/web"
    ));
    let before = received();
    cloud.ok(&format!("{USE_A}; rmachine image push localhost/web:latest --cluster prod"));
    let bytes = received() - before;
    deploy(cloud);
    cloud.eventually(&format!("rmachine ssh b 'docker exec $(docker ps -q) busybox ls /{build}'"));
    bytes
}

fn deploy(cloud: &Cloud) {
    cloud.ok(&format!("{USE_A}; docker stack deploy -d --resolve-image never -c stack.yml site"));
}

fn a_bundle_has_logs_and_no_secrets(cloud: &Cloud) {
    std::fs::write(cloud.path("home/loud.service"), UNIT).unwrap();
    cloud.ok(&format!(
        "{USE_A}; echo sesame | docker secret create word -; rmachine kvctl put word sesame; rmachine fleetctl start loud.service"
    ));
    let collect = "rm -rf prod-support; tar -xf $(rmachine cluster support-bundle prod); cd prod-support";
    cloud.ok(&format!(
        "{collect}; grep '\"Healthy\": true' status.json; grep 'fleetd serves' machines/b/fleet.log
         grep site_web.1 machines/a/tasks.txt; grep loud.service machines/*/units.txt"
    ));
    assert_eq!(cloud.ok("grep -r 'exit status' prod-support/machines/a/*.txt || true"), "");
    let token = cloud.ok("rmachine cluster token prod");
    assert_eq!(cloud.ok(&format!("grep -r -e sesame -e 'PRIVATE KEY' -e {token} prod-support || true")), "");

    cloud.ok("rmachine stop -f b; rmachine ssh a sudo systemctl stop kv.service");
    cloud.ok(&format!(
        "{collect}; grep '\"Healthy\": false' status.json; ls machines/a/kv.log machines/b/error.txt"
    ));
}

//! Tests `rmachine apply` on the hosts behind `hetzner.py`. Each step edits the cluster file and states the expected
//! plan.

use super::IMPORT_BUSYBOX;
use super::interruptions::Cut;
use super::rig::Cloud;

/// The cluster file's machines. The YAML anchor `server` is prepended to this text.
const MACHINES: &str = "name: prod
release: current
machines:
  - { <<: *server, names: [a], labels: { disk: ssd } }
";
const WORK: &str = "stacks: { shop: { files: compose.yaml, resolve-image: never } }
units: [web@1.service, web@.service, main.service, { file: job.service, state: loaded }]
";
/// Services that are deployed although none of their tasks keeps running.
const WITHOUT_TASKS: &str = "once: { image: box, command: [busybox, echo], deploy: { restart_policy: { condition: on-failure } } }, \
    nowhere: { image: box, deploy: { mode: global, placement: { constraints: [node.hostname==z] } } }";
const COMPOSE: &str = "x-service: &service
  image: box
  command: [busybox, sleep, '${SECONDS_TO_SLEEP:-900}']
  stop_grace_period: 0s
  secrets: [password]
  deploy: { update_config: { monitor: 1s } }
secrets: { password: { file: password } }
services:
  web: *service
  extra: *service
";

#[test]
#[ignore = "needs root: `cargo xtask test` provides for it"]
fn machines_follow_their_file() {
    let Some(cloud) = start(MACHINES) else { return };
    assert!(cloud.ok("! rmachine apply git/cluster.yaml 2>&1").contains("`--yes` skips the question"));
    assert_eq!(cloud.ok("rmachine ls -q"), "");
    apply(&cloud, "", "create manager a; set the labels of a to disk=ssd");

    edit(
        &cloud,
        "$a\\  - { <<: *server, names: [b], role: manager }\\n  - { <<: *server, names: [c], role: worker }",
    );
    assert!(cloud.interrupt("apply -y git/cluster.yaml", Cut::kill_at("joining cluster")));
    apply(&cloud, "", "create manager b; create worker c");

    // Upgrading restarts the managers, which keeps the quorum with three managers but not with two.
    cloud.configure(&format!("echo '# the next release' >> {}", cloud.path("hostbox").display()));
    assert!(cloud.ok("! rmachine apply --dry-run git/cluster.yaml").contains("cannot upgrade a"));
    edit(&cloud, "s/role: worker/role: manager/");
    apply(&cloud, "", "make c a manager; upgrade a; upgrade b; upgrade c");
    assert_eq!(cloud.ok("rmachine ssh c tail -n 1 /opt/rmachine/bin/hostbox"), "# the next release");

    for zone in ["east", "west"] {
        edit(&cloud, &format!("s/ssd }}.*/ssd }}, engine-label: [{zone}=1] }}/"));
        apply(&cloud, "", "change engine-label of a");
    }
    let labels = cloud.ok("rmachine ssh a docker info --format {{.Labels}}");
    assert!(labels.contains("west=1") && !labels.contains("east"), "{labels}");
    edit(&cloud, "s/west=1]/&, tls-san: [a.example]/");
    assert!(apply(&cloud, "", "").contains("a keeps its tls-san"));
    exported_file_changes_nothing(&cloud);

    cloud.ok("printf 'variant: fcos\\nversion: 1.5.0\\n' > git/host.bu; rmachine kvctl put kept yes");
    edit(&cloud, r"s/\[b\]/[b], ignition: host.bu/");
    assert!(apply(&cloud, "", "").contains("`--prune` would remove machine b"));
    assert!(cloud.interrupt("apply -y --prune git/cluster.yaml", Cut::kill_at("Successfully removed b")));
    apply(&cloud, "--prune", "create manager b");
    exported_file_changes_nothing(&cloud);

    edit(&cloud, r"/\[a\]/d; /\[c\]/s/manager/worker/");
    apply(&cloud, "--prune", "make c a worker; remove machine a");
    assert_eq!(cloud.ok("rmachine ls -q; rmachine kvctl get kept --print-value-only"), "b\nc\nyes");
    cloud.eventually("rmachine status --cluster prod");
}

#[test]
#[ignore = "needs root: `cargo xtask test` provides for it"]
fn stacks_and_units_follow_their_files() {
    let Some(cloud) = start(&format!("{MACHINES}{WORK}")) else { return };
    std::fs::write(cloud.path("home/git/compose.yaml"), COMPOSE).unwrap();
    cloud.ok("cd git; echo first > password; printf '[Service]\\nExecStart=/bin/sleep 900\\n' | tee web@.service job.service main.service");
    apply(&cloud, "--machines-only", "create manager a; set the labels of a to disk=ssd");
    cloud.ok(&format!("rmachine ssh a '{IMPORT_BUSYBOX}'"));
    apply(
        &cloud,
        "",
        "add unit web@.service; add unit job.service; add unit web@1.service; add unit main.service; add stack shop",
    );
    let services = || cloud.ok("rmachine ssh a docker service ls --format {{.Name}}={{.Replicas}} | xargs");
    assert_eq!(services(), "shop_extra=1/1 shop_web=1/1");
    assert_eq!(
        cloud.ok("rmachine ssh a sudo systemctl is-active web@1 main job | xargs"),
        "active active inactive"
    );
    apply(&cloud, "--prune", "");
    exported_file_changes_nothing(&cloud);

    // Changes by hand are undone, except for further instances of a template.
    cloud.ok("rmachine ssh a docker service scale -d shop_web=0; rmachine fleetctl stop main; rmachine fleetctl start job web@2");
    apply(&cloud, "--prune", "update unit job.service; update unit main.service; update stack shop");
    assert_eq!(services(), "shop_extra=1/1 shop_web=1/1");

    cloud.ok("cd git; sed -i s/900/901/ web@.service; sed -i /extra/d compose.yaml");
    let output = apply(&cloud, "", "update unit web@.service; update unit web@1.service");
    assert!(output.contains("`--prune` would remove service shop_extra"), "{output}");
    assert!(cloud.ok("rmachine fleetctl cat web@2.service").contains("901"));
    apply(&cloud, "--prune", "remove service shop_extra");

    cloud.add_tool("docker-current", "docker");
    cloud.ok("eval \"$(rmachine env --shell sh a)\"; rmachine image push box --cluster prod");
    apply(&cloud, "", "update stack shop");

    // A deployment that fails or times out never counts as done.
    cloud.ok("echo second > git/password; rmachine apply --dry-run git/cluster.yaml | grep 'update stack'; echo first > git/password");
    let output = cloud.ok("! SECONDS_TO_SLEEP=902 rmachine apply -y --timeout 1 git/cluster.yaml 2>&1");
    assert!(output.contains("has not finished within 1 s"), "{output}");
    cloud.ok("SECONDS_TO_SLEEP=902 rmachine apply --dry-run git/cluster.yaml | grep 'update stack'");

    edit(&cloud, "s/^stacks.*/stacks: {}/; s/ main.service,//");
    apply(&cloud, "--prune", "remove stack shop; remove unit main.service");
    assert_eq!(cloud.ok("rmachine ssh a 'docker service ls -q; docker secret ls -q'"), "");
    what_does_not_run_is_a_problem(&cloud);
}

fn what_does_not_run_is_a_problem(cloud: &Cloud) {
    let service = "image: box, command: [busybox, sleep, 1h], stop_grace_period: 0s, volumes: [data:/data]";
    cloud.ok(&format!(
        "echo '{{ volumes: {{ data: {{}} }}, services: {{ db: {{ {service} }}, {WITHOUT_TASKS} }} }}' > git/db.yaml"
    ));
    edit(cloud, "s/^stacks.*/stacks: { s: { files: db.yaml, resolve-image: never } }/");
    apply(cloud, "", "add stack s");
    cloud.ok("sed -i 's/busybox, echo/&, again/' git/db.yaml");
    apply(cloud, "", "update stack s");
    cloud.ok("sed -i 's/ db:/ pg:/' git/db.yaml");
    cloud.prints("! rmachine apply -y git/cluster.yaml", "`s_pg` would write to volume s_data");
    cloud.ok("sed -i 's/ pg:/ db:/' git/db.yaml");
    cloud.prints("rmachine fleetctl drain a", "s_db.1 stops until it can return to its volume s_data");
    cloud.eventually("rmachine status --cluster prod | grep 'problem: s_db.1: waits for'");
    cloud.prints("! rmachine apply git/cluster.yaml", "note: s_db.1: waits for");
    cloud.eventually("rmachine apply git/cluster.yaml | grep 'service s_db does not run'");
    cloud.ok("rmachine fleetctl undrain a; sed -i s/sleep/absent/ git/main.service");
    edit(cloud, "s/web@.service,/& main.service,/");
    cloud.ok("! rmachine apply -y git/cluster.yaml");
    cloud.prints("! rmachine apply -y git/cluster.yaml", "unit main.service has failed");
}

#[test]
#[ignore = "needs root: `cargo xtask test` provides for it"]
fn backups_follow_the_file() {
    let Some(cloud) = start(&format!("{MACHINES}backups: {{ every: 6h }}\n")) else { return };
    apply(&cloud, "", "create manager a; set the labels of a to disk=ssd; add the backup settings");
    edit(&cloud, "s/every: 6h/keep: 3/");
    apply(&cloud, "", "update the backup settings");
    exported_file_changes_nothing(&cloud);
    assert_eq!(cloud.ok("grep -A 2 ^backups copy/cluster.yaml | xargs"), "backups: every: 12h keep: 3");
}

#[test]
#[ignore = "needs root: `cargo xtask test` provides for it"]
fn users_follow_the_file() {
    let users = "users: { ada: read, job: { role: deploy, ci: true, stacks: [shop], ports: [80, 8000-8010], use: 'network:a' } }\n";
    let Some(cloud) = start(&format!("{MACHINES}{users}")) else { return };
    apply(&cloud, "", "create manager a; set the labels of a to disk=ssd; add user ada; add user job");
    cloud.ok("rmachine cluster user ls prod | grep '^job .* shop *80,8000-8010 *network:a$'");
    exported_file_changes_nothing(&cloud);
    edit(&cloud, "s/^users.*/users: { ada: admin }/");
    assert!(apply(&cloud, "", "").contains("`--prune` would replace user ada"));
    apply(&cloud, "--prune", "remove user job; replace user ada, who must log in again");
    assert_eq!(cloud.ok("rmachine cluster user ls prod | awk 'NR > 1 { print $1, $2 }'"), "ada admin");
}

#[test]
#[ignore = "needs root: `cargo xtask test` provides for it"]
fn a_job_applies_the_file_with_nothing_but_its_token() {
    let rest = "  - { <<: *server, names: [w], role: worker }\nusers: { job: { role: admin, ci: true } }\n";
    let Some(cloud) = start(&format!("{MACHINES}{rest}")) else { return };
    cloud.ok("rmachine apply -y git/cluster.yaml > log; grep -v ' ' log > token");
    cloud.ok(&format!("for name in a w; do rmachine ssh $name '{IMPORT_BUSYBOX}'; done; rmachine ssh w docker volume create rows"));
    cloud.ok("mv .rmachine first");
    cloud.prints(
        "! RMACHINE_TOKEN=$(cat token) rmachine apply -y git/cluster.yaml",
        "no login to cluster `prod`",
    );
    cloud.ok("! rmachine apply -y --prune git/cluster.yaml");
    let next_job = || cloud.ok("rm -rf .rmachine; RMACHINE_TOKEN=$(cat token) rmachine cluster login");
    next_job();
    assert_eq!(apply(&cloud, "--prune", ""), "Cluster prod matches git/cluster.yaml.");

    let add_user = "sed 's/^users: {/users: { ada: read,/' git/cluster.yaml > git/more.yaml";
    cloud.ok(&format!("{add_user}; CI=true rmachine apply -y git/more.yaml > log 2>&1"));
    cloud.ok("grep -q 'cluster user add --cluster prod ada' log; ! grep -v ' ' log | grep .");
    cloud.ok("test -n \"$(rmachine cluster user add prod ada)\"; rmachine cluster user rm prod ada");

    cloud.ok("rmachine kill w");
    apply(&cloud, "", "start w");

    std::fs::write(cloud.path("home/git/compose.yaml"), COMPOSE).unwrap();
    cloud
        .ok("cd git; echo first > password; printf '[Service]\\nExecStart=/bin/sleep 900\\n' > main.service");
    edit(
        &cloud,
        "$a\\stacks: { shop: { files: compose.yaml, resolve-image: never } }\\nunits: [main.service]",
    );
    apply(&cloud, "", "add unit main.service; add stack shop");

    edit(&cloud, "s/role: worker/&, engine-label: [east=1]/");
    apply(&cloud, "", "change engine-label of w");
    cloud.ok("printf 'variant: fcos\\nversion: 1.5.0\\n' > git/host.bu");
    edit(&cloud, "s/role: worker/&, ignition: host.bu/");
    cloud.eventually("rmachine ssh w docker run --rm -v rows:/data box busybox cp /bin/busybox /data");
    cloud.prints("! rmachine apply -y --prune git/cluster.yaml", "`--destroy-volume rows@w`");
    let flags = "--prune --destroy-volume rows@w";
    let output = apply(&cloud, flags, "remove machine w to change its ignition; create worker w");
    assert!(output.contains("volumes of w is destroyed: rows"), "{output}");
    next_job();
    assert_eq!(apply(&cloud, "--prune", ""), "Cluster prod matches git/cluster.yaml.");

    // The first workstation still has the former `w`.
    cloud.ok("! rmachine -s first apply -y --prune git/cluster.yaml && rmachine -s first rm -f w");
    cloud.prints("rmachine -s first apply -y --prune git/cluster.yaml", "Cluster prod matches");
}

#[test]
#[ignore = "needs root: `cargo xtask test` provides for it"]
fn own_hosts_get_an_address_and_are_not_touched_blindly() {
    let Some(cloud) = Cloud::start_with("hetzner.py") else { return };
    super::moves::start_hosts(&cloud, &[("a", 1), ("w", 2)]);
    let file = format!(
        "x-host: &host {{ driver: generic, generic-ssh-user: core, generic-ssh-key: ~/key, engine-opt: [cgroup-parent={}] }}
name: prod
addresses: [10.7.0.50]
machines:
  - {{ <<: *host, names: [a], generic-ip-address: 10.7.0.1 }}
  - {{ <<: *host, names: [w], generic-ip-address: 10.7.0.2, role: worker }}
", cloud.cgroup());
    cloud.ok(&format!("mkdir git; echo '{file}' > git/cluster.yaml"));
    let output = apply(&cloud, "", "create manager a; create worker w; add floating address 10.7.0.50");
    assert!(output.contains("Cluster prod matches"), "{output}");
    edit(&cloud, "s/0.50]/0.51]/");
    apply(&cloud, "--prune", "remove floating address 10.7.0.50; add floating address 10.7.0.51");
    cloud.eventually("ssh-keyscan -t ed25519 10.7.0.51 | grep -q ed25519");
    exported_file_changes_nothing(&cloud);

    let from_empty = "! rmachine -s empty apply -y --prune git/cluster.yaml";
    cloud.prints(from_empty, "take-over");
    edit(&cloud, "s/driver: generic/&, generic-take-over: true/");
    cloud.prints(from_empty, "`a` may be running in it");
    cloud.eventually("rmachine status --cluster prod");

    // `w` becomes unreachable from the workstation only.
    edit(&cloud, "/role: worker/d");
    cloud.configure("ip -n w route add blackhole 10.7.0.254");
    cloud.prints("! rmachine apply -y --prune git/cluster.yaml", "w is left alone");
    cloud.configure("ip -n w route del blackhole 10.7.0.254");
    apply(&cloud, "--prune", "remove machine w");
}

#[test]
#[ignore = "needs root: `cargo xtask test` provides for it"]
fn a_dead_computer_makes_way_for_the_one_in_the_file() {
    let Some(cloud) = Cloud::start_with("hetzner.py") else { return };
    let hosts = [("a", 1), ("v", 2), ("w", 3)];
    super::moves::start_hosts(&cloud, &hosts);
    for (name, host) in hosts {
        cloud.ok(&format!(
            "rmachine create -d generic --generic-ip-address 10.7.0.{host} --generic-ssh-user core --generic-ssh-key key \
            --engine-opt cgroup-parent={} --cluster prod {} {name}",
            cloud.cgroup(),
            if name == "a" { "" } else { "--managers 0" },
        ));
    }
    // The workers get the records of computers that `create -d metal` has installed.
    for (name, host) in &hosts[1..] {
        let path = cloud.path(&format!("home/.rmachine/machines/{name}/config.json"));
        let mut record: serde_json::Value = serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
        record["DriverName"] = "metal".into();
        record["Driver"]["MACAddresses"] = serde_json::json!([format!("52:54:00:00:00:0{host}")]);
        std::fs::write(path, record.to_string()).unwrap();
    }
    let file = "name: prod
machines:
  - { names: [a], driver: generic, generic-ip-address: 10.7.0.1 }
  - { names: [v, w], driver: metal, role: worker, metal-mac: [\"52:54:00:00:00:02\", \"52:54:00:00:00:03\"] }";
    cloud.ok(&format!("mkdir git; echo '{file}' > git/cluster.yaml"));
    assert!(!apply(&cloud, "--prune", "").contains("metal-mac"));
    edit(&cloud, "s/00:03/00:09/");
    assert!(apply(&cloud, "--prune", "").contains("w keeps its metal-mac"));

    // Only the workstation cannot reach `w`.
    cloud.configure("ip -n w route add blackhole 10.7.0.254");
    cloud.prints("! rmachine apply -y --prune git/cluster.yaml", "w is left alone");

    cloud.configure("ip link set port-w down");
    cloud.eventually("rmachine ssh a docker node ls | grep Down");
    cloud.prints("! rmachine apply -y git/cluster.yaml", "`--prune` would remove machine w");
    // No installer answers here, so the run ends while it waits for the new computer.
    assert!(cloud.interrupt("apply -y --prune git/cluster.yaml", Cut::kill_at("52:54:00:00:00:09")));
    assert_eq!(cloud.ok("rmachine ssh a docker node ls --format {{.Hostname}} | sort | xargs"), "a v");
}

#[test]
#[ignore = "needs root and moto: `cargo xtask test` provides for it"]
fn kubernetes_follows_the_file() {
    if !["kube-apiserver", "docker-current"].into_iter().all(test_kit::has) {
        return;
    }
    let Some(cloud) = Cloud::start() else { return };
    super::kubernetes::add_tools(&cloud);
    let file = format!(
        "name: prod
machines: [{{ names: [a], driver: amazonec2, amazonec2-ami: {}, hostos: false }}]
kubernetes: {{ dir: ../../kubernetes }}",
        cloud.image()
    );
    cloud.ok(&format!("mkdir git; echo '{file}' > git/cluster.yaml"));
    apply(&cloud, "", "create manager a; add Kubernetes");
    assert_eq!(cloud.ok("kubectl get nodes -o name"), "node/a");
    exported_file_changes_nothing(&cloud);
    cloud.ok("token=$(rmachine cluster user add prod ops --role admin); mv .rmachine first; rmachine cluster login $token");
    assert_eq!(apply(&cloud, "", ""), "Cluster prod matches git/cluster.yaml.");
    edit(&cloud, "s/dir:/flag: [kubelet=--max-pod=50], &/");
    cloud.prints("! rmachine apply -y git/cluster.yaml", "nothing was changed: failed to parse kubelet flag");
    edit(&cloud, "s/kubelet=--max-pod=50/kube-apiserver=--event-tl=2h/");
    cloud.prints("! rmachine apply -y git/cluster.yaml", "nothing was changed: unknown flag: --event-tl");
    cloud.ok("rmachine status --cluster prod");
    // kubelet parses this value, and refuses it only when it starts.
    edit(&cloud, "s/kube-apiserver=--event-tl=2h/kubelet=--max-pods=-1/");
    assert!(cloud.interrupt("apply -y git/cluster.yaml", Cut::kill_at("kubelet: it has ended")));
    cloud.prints("rmachine apply --dry-run git/cluster.yaml", "update Kubernetes");
    edit(&cloud, "s/kubelet=--max-pods=-1//");
    cloud.prints("rmachine apply --dry-run git/cluster.yaml", "kubelet keeps `--max-pods=-1`");
    edit(&cloud, r"s/flag: \[/&kubelet=--max-pods=50/");
    cloud.prints("rmachine apply -y git/cluster.yaml", "kubelet loses `--max-pods=-1`");
    apply(&cloud, "", "");
}

/// Starts a workstation with this file in the directory `git`.
fn start(file: &str) -> Option<Cloud> {
    let cloud = Cloud::start_with("hetzner.py")?;
    let server = format!(
        "x-server: &server {{ driver: hetzner, hostos: false, hetzner-ssh-user: ubuntu, hetzner-server-type: cx23, \
         hetzner-api-token: {{ env: HCLOUD_TOKEN }}, engine-opt: [cgroup-parent={}] }}",
        cloud.cgroup()
    );
    cloud.ok("mkdir git");
    std::fs::write(cloud.path("home/git/cluster.yaml"), format!("{server}\n{file}")).unwrap();
    Some(cloud)
}

fn edit(cloud: &Cloud, script: &str) {
    cloud.ok(&format!("sed -i '{script}' git/cluster.yaml"));
}

/// Runs `rmachine apply`, and asserts that the plan's steps equal `expected`, ignoring the releases that they name.
/// Returns the command's output.
#[track_caller]
fn apply(cloud: &Cloud, flags: &str, expected: &str) -> String {
    let output = cloud.ok(&format!("rmachine apply -y --timeout 120 {flags} git/cluster.yaml"));
    let steps = output.lines().filter_map(|line| line.strip_prefix("  ")?.split(" from ").next());
    assert_eq!(steps.collect::<Vec<_>>().join("; "), expected);
    output
}

fn exported_file_changes_nothing(cloud: &Cloud) {
    cloud.ok("rm -rf copy; rmachine cluster export prod copy; cat copy/cluster.yaml; ! rmachine cluster export prod copy");
    assert_eq!(
        cloud.ok("rmachine apply --prune copy/cluster.yaml"),
        "Cluster prod matches copy/cluster.yaml."
    );
}

//! Tests `rmachine deploy` with the application in `shop/`, on the hosts behind `hetzner.py`. The same files first run
//! under `docker compose up`, and both must pass the same checks.

use std::path::Path;

use super::interruptions::Cut;
use super::rig::Cloud;

const DEPLOY: &str = "rmachine deploy -y --timeout 180";
/// Packs BusyBox and this computer's PostgreSQL as the image `runtime`, because the hosts cannot reach a registry.
pub(super) const IMPORT_RUNTIME: &str = r#"bin=$(ls -d /usr/lib/postgresql/*/bin | tail -n 1); mkdir -p root/bin root/etc root/usr/share/zoneinfo; cd root
programs="$bin/postgres $bin/initdb $bin/psql $bin/pg_isready"
cp -rL --parents $programs $(ldd $programs | grep -o '/[^ ]* (' | tr -d '(' | sort -u) /usr/share/postgresql .
cp --parents $bin/../lib/plpgsql.so $bin/../lib/dict_snowball.so .
cp /usr/bin/busybox bin; for name in $(busybox --list | grep -vx busybox); do ln -s busybox bin/$name; done
printf 'root:x:0:0::/:/bin/sh\nnobody:x:65534:65534::/:/bin/sh\n' > etc/passwd; mkdir -m 1777 tmp data
eval "$(rmachine env --shell sh a)"; tar --owner 0 --group 0 -c . | docker import -c "ENV PATH=$bin:/bin" - runtime
cd; rm -r root; rmachine image push --cluster prod runtime"#;
const VARIABLES: &str = "DB_USER=shop\nFALLBACK=hello\nTOKEN=sesame\n";

#[test]
#[ignore = "needs root and PostgreSQL: `cargo xtask test --long` provides for it"]
fn an_application_runs_as_under_compose_and_is_updated_under_load() {
    if !Path::new("/usr/lib/postgresql").exists() {
        return must_run::skip("PostgreSQL is not installed");
    }
    let Some(cloud) = start("  - { <<: *server, names: [b], role: worker }\n") else { return };
    cloud.ok(IMPORT_RUNTIME);
    it_runs_under_compose(&cloud);
    it_runs_on_the_cluster(&cloud);
    a_second_run_restarts_nothing(&cloud);
    an_update_loses_no_request(&cloud);
    a_broken_update_goes_back(&cloud);
}

/// Creates the cluster `prod` with the manager `a` and these further entries, and gives the workstation Compose.
fn start(machines: &str) -> Option<Cloud> {
    let cloud = Cloud::start_with("hetzner.py")?;
    cloud.add_compose();
    let file = format!(
        "x-server: &server {{ driver: hetzner, hostos: false, hetzner-ssh-user: ubuntu, hetzner-server-type: cx23, \
         hetzner-cluster-network: true, hetzner-api-token: {{ env: HCLOUD_TOKEN }}, engine-opt: [cgroup-parent={}] }}
name: prod
machines:
  - {{ <<: *server, names: [a] }}
{machines}",
        cloud.cgroup()
    );
    cloud.ok(&format!("printf %s '{file}' > cluster.yaml; rmachine apply -y --timeout 120"));
    Some(cloud)
}

fn copy_shop(cloud: &Cloud, name: &str) {
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/drivers/moto/shop");
    let copy = cloud.path("home").join(name);
    let copy = copy.display();
    cloud.configure(&format!(
        "cp -r {source} {copy}; printf '{VARIABLES}' > {copy}/.env; chown -R 65534 {copy}"
    ));
}

/// Returns the command that requests a path from the proxy.
fn get(path: &str) -> String {
    format!("curl -sSf -m 20 $(rmachine ip a):8080/{path}")
}

/// The checks that hold under Compose and on the cluster.
fn the_shop_works(cloud: &Cloud) {
    assert_eq!(cloud.ok(&get("")), "Welcome to the shop");
    assert_eq!(cloud.ok(&get("cgi-bin/app/settings")), "abc hello [] sesame tmpfs");
    assert_eq!(cloud.ok(&get("cgi-bin/app/migrations")), "1");
    assert_eq!(cloud.ok(&get("cgi-bin/app/upload?logo")), "from before the cluster");
    assert_eq!(cloud.ok(&get("cgi-bin/app/order?tea")), "tea");
    cloud.eventually(&format!("{} | grep 'receipt for tea'", get("cgi-bin/app/upload?tea")));
    let on_machines =
        |script: &str| cloud.ok(&format!("for name in a b; do rmachine ssh $name '{script}'; done"));
    let probe =
        |address| format!("if busybox nc -w 2 {address} 5432 < /dev/null 2> /dev/null; then echo open; fi");
    assert_eq!(on_machines(&probe("127.0.0.1")), "open");
    assert_eq!(on_machines(&probe("$(hostname -I | cut -d\" \" -f1)")), "");
    let limits = "docker ps -q -f publish=5432 | xargs -r docker inspect -f {{.HostConfig.ShmSize}},{{.HostConfig.Memory}}";
    assert_eq!(on_machines(limits), format!("{},{}", 96 << 20, 512 << 20));
}

fn it_runs_under_compose(cloud: &Cloud) {
    copy_shop(cloud, "trial");
    let compose = "eval \"$(rmachine env --shell sh a)\"; cd trial; docker compose";
    cloud.ok(&format!("rmachine cluster port add prod 8080; {compose} up -d --quiet-build"));
    cloud.eventually(&get(""));
    the_shop_works(cloud);
    cloud.ok(&format!("{compose} down -v -t 1; rmachine cluster port rm prod 8080"));
}

fn it_runs_on_the_cluster(cloud: &Cloud) {
    copy_shop(cloud, "shop");
    cloud.prints("cd shop; ! rmachine deploy", "volume: shop_pgdata starts empty");
    assert_eq!(docker(cloud, "config ls -q; docker service ls -q"), "");
    let output = cloud.ok(&format!("cd shop; {DEPLOY} 2>&1"));
    let address = cloud.ok("rmachine ip a");
    for text in [
        &format!("{address}:8080"),
        "127.0.0.1:5432 on ",
        "`rmachine cluster port add --cluster prod 8080/tcp`",
    ] {
        assert!(output.contains(text), "{output}");
    }
    assert!(!output.contains("port add --cluster prod 5432"), "{output}");
    cloud.prints("echo 'ports: [8080]' >> cluster.yaml; rmachine apply -y", "add public port 8080/tcp");
    the_shop_works(cloud);
}

fn a_second_run_restarts_nothing(cloud: &Cloud) {
    let before = tasks(cloud, "shop");
    // Docker's client sends the whole spec again, with its own spelling of the image.
    cloud.ok("eval \"$(rmachine env --shell sh a)\"; docker service scale shop_proxy=1 shop_web=2");
    cloud.prints(&format!("cd shop; {DEPLOY}"), "Stack shop is up to date.");
    assert_eq!(tasks(cloud, "shop"), before);
    assert_eq!(cloud.ok(&get("cgi-bin/app/migrations")), "1");
}

/// Runs a script while a client keeps requesting the version. Returns the script's output and the distinct answers.
fn under_load(cloud: &Cloud, script: &str) -> (String, String) {
    let output = cloud.ok(&format!(
        "address=$(rmachine ip a); rm -f done
         (for _ in $(seq 9000); do
              test ! -e done || break; curl -sS -m 20 $address:8080/cgi-bin/app/version 2>&1 || true; sleep 0.05
          done > answers) &
         trap 'touch ~/done; wait' EXIT; cd shop; {script} 2>&1"
    ));
    (output, cloud.ok("test $(wc -l < answers) -gt 20; sort -u answers | xargs"))
}

fn an_update_loses_no_request(cloud: &Cloud) {
    let (output, answers) = under_load(cloud, &format!("echo 2 > app/version; {DEPLOY}"));
    assert_eq!(answers, "1 2");
    assert!(
        !output.contains("Updating service shop_db") && !output.contains("Updating service shop_proxy"),
        "{output}"
    );
    assert_eq!(cloud.ok(&get("cgi-bin/app/migrations")), "1 2");
    assert_eq!(cloud.ok(&get("cgi-bin/app/upload?tea")), "receipt for tea");
}

fn a_broken_update_goes_back(cloud: &Cloud) {
    let worker = "service inspect shop_worker -f {{.Spec.TaskTemplate.ContainerSpec.Labels}}";
    let before = docker(cloud, worker);
    let (output, answers) =
        under_load(cloud, &format!("echo 3 > app/version; sed -i s/8000/8001/ app/serve; ! {DEPLOY}"));
    assert_eq!(answers, "2");
    for text in [
        "service shop_web has failed",
        "starting version 3",
        "Connection refused",
        "a migration, is not undone",
    ] {
        assert!(output.contains(text), "{output}");
    }
    assert_eq!(docker(cloud, worker), before);
    assert_eq!(cloud.ok(&get("cgi-bin/app/migrations")), "1 2 3");
}

const SITE: &str =
    "x-box: &box { image: box, command: [busybox, sleep, 1d], stop_grace_period: 0s, restart: always }
services:
  web: { <<: *box, configs: [page], secrets: [key], deploy: { update_config: { monitor: 2s } } }
configs: { page: { file: page } }
secrets: { key: { file: key } }
";

#[test]
#[ignore = "needs root: `cargo xtask test --long` provides for it"]
fn deployments_survive_mistakes_interruptions_and_each_other() {
    let Some(cloud) = start("") else { return };
    cloud.ok(&format!(
        "rmachine ssh a '{}'; mkdir site; cd site; echo 1 | tee page key",
        super::IMPORT_BUSYBOX
    ));
    cloud.ok(&format!("printf %s '{SITE}' > site/compose.yaml"));
    a_stack_of_the_old_reader_is_not_restarted(&cloud);
    edited_files_are_deployed_and_old_ones_removed(&cloud);
    a_project_is_read_from_another_directory(&cloud);
    all_problems_are_listed_before_any_change(&cloud);
    a_crash_loop_fails_early(&cloud);
    an_interrupted_deployment_is_finished(&cloud);
    a_cluster_file_and_deploy_keep_to_their_stacks(&cloud);
    the_role_deploy_deploys_what_it_may(&cloud);
}

fn a_stack_of_the_old_reader_is_not_restarted(cloud: &Cloud) {
    cloud.ok("eval \"$(rmachine env --shell sh a)\"; cd site
         docker stack deploy --detach=false --resolve-image never -c compose.yaml site");
    let before = tasks(cloud, "site");
    cloud.ok("(cat cluster.yaml; echo 'stacks: { site: { files: site/compose.yaml, resolve-image: never } }') > old.yaml");
    assert_eq!(cloud.ok("rmachine apply old.yaml"), "Cluster prod matches old.yaml.");
    assert_eq!(
        cloud.ok("DOCKER_CONFIG=/nonexistent rmachine apply old.yaml"),
        "Cluster prod matches old.yaml."
    );
    cloud.ok(&format!("cd site; {DEPLOY}"));
    assert_eq!(tasks(cloud, "site"), before);
}

fn a_project_is_read_from_another_directory(cloud: &Cloud) {
    cloud.ok("mkdir -p far/sub; echo A=1 > far/app.env
         echo 'services: { app: { image: box, pull_policy: never, env_file: app.env } }' > far/compose.yaml");
    for command in ["rmachine deploy --dry-run -f far/compose.yaml", "cd far/sub; rmachine deploy --dry-run"]
    {
        cloud.prints(command, "create far_app");
    }
}

fn edited_files_are_deployed_and_old_ones_removed(cloud: &Cloud) {
    for version in 2..=4 {
        cloud.prints(&format!("cd site; echo {version} | tee page key; {DEPLOY}"), "update site_web");
    }
    let read = "exec $(docker ps -qf name=site_web) busybox cat /page /run/secrets/key | xargs";
    assert_eq!(docker(cloud, read), "4 4");
    assert_eq!(docker(cloud, "secret ls -q -f name=site_key- | wc -l"), "2");
    docker(cloud, "service rollback site_web");
    assert_eq!(docker(cloud, read), "3 3");
    cloud.ok(&format!("cd site; {DEPLOY}"));
}

/// Writes `site/more.yaml`, and returns the command that deploys it together with the site's file.
fn with(cloud: &Cloud, more: &str) -> String {
    cloud.ok(&format!("echo '{more}' > site/more.yaml"));
    format!("{DEPLOY} -f site/compose.yaml -f site/more.yaml")
}

fn all_problems_are_listed_before_any_change(cloud: &Cloud) {
    let more = "{ services: { web: { networks: [edge], secrets: [tls] } }, networks: { edge: { external: true } }, \
                secrets: { tls: { external: true } } }";
    let output = cloud.ok(&format!("! {} 2>&1", with(cloud, more)));
    assert!(output.contains("external network edge") && output.contains("external secret tls"), "{output}");
    cloud.prints("cd site; ! DOCKER_CONFIG=/nonexistent rmachine deploy", "Compose plugin");
}

fn a_crash_loop_fails_early(cloud: &Cloud) {
    let more = "services: { web: { environment: { A: b } }, \
                new: { image: box, pull_policy: never, restart: always, depends_on: [web], command: [busybox, ls, /absent] } }";
    let output = cloud.ok(&format!("{} 2>&1 || echo status $?", with(cloud, more)));
    for text in
        ["site_new has failed 3 times", "/absent: No such file", "Restoring service site_web", "status 1"]
    {
        assert!(output.contains(text), "{output}");
    }
    assert_eq!(docker(cloud, "service ls --format {{.Name}}"), "site_web");
    cloud.prints("cd site; rmachine deploy", "Stack site is up to date.");
}

fn an_interrupted_deployment_is_finished(cloud: &Cloud) {
    let more = "services: { web: { depends_on: { job: { condition: service_completed_successfully } }, \
                environment: { A: c } }, job: { image: box, pull_policy: never, command: [busybox, sleep, \"3\"] } }";
    let deploy = with(cloud, more);
    assert!(
        cloud.interrupt(deploy.trim_start_matches("rmachine "), Cut::kill_at("Creating service site_job"))
    );
    // Both wait for the killed command's lock, and then for each other.
    cloud.ok(&format!("{deploy} > first 2>&1 & {deploy} > second 2>&1; wait $!; cat first second"));
    assert_eq!(cloud.ok("cat first second | grep -c 'Updating service'"), "1");
    assert_eq!(docker(cloud, "service ps -q site_job | wc -l"), "1");
    cloud.prints("cd site; rmachine deploy --dry-run", "`--prune` would remove service site_job");
}

fn a_cluster_file_and_deploy_keep_to_their_stacks(cloud: &Cloud) {
    cloud.ok("(cat cluster.yaml; echo 'stacks: {}') > none.yaml");
    assert_eq!(cloud.ok("rmachine apply --prune none.yaml"), "Cluster prod matches none.yaml.");
    cloud.prints("rmachine apply -y --prune old.yaml", "this file takes it over");
    cloud.prints(&format!("cd site; ! {DEPLOY}"), "is managed by the file of cluster `prod`");
    cloud.ok(&format!("cd site; {DEPLOY} --take-over; {DEPLOY}"));
}

fn the_role_deploy_deploys_what_it_may(cloud: &Cloud) {
    let token = cloud.ok("rmachine cluster user add prod job --role deploy --ci | grep ^RMUSER-");
    cloud.ok(&format!("rmachine -s job cluster login {token}"));
    let as_job = |more| with(cloud, more).replace("rmachine", "rmachine -s job");
    cloud.prints(&as_job("services: { web: { environment: { A: d } } }"), "Stack site is deployed.");
    cloud.prints(&as_job("services: { web: { environment: { A: d } } }"), "Stack site is up to date.");
    cloud.prints(
        &format!("! {}", as_job("services: { web: { cap_add: [SYS_TIME] } }")),
        "needs the role `admin`",
    );
}

fn docker(cloud: &Cloud, words: &str) -> String {
    cloud.ok(&format!("rmachine ssh a 'docker {words}'"))
}

fn tasks(cloud: &Cloud, stack: &str) -> String {
    docker(cloud, &format!("stack ps -q {stack} | sort | xargs"))
}

//! Runs the commands of the guides for a cloud and for a team, and compares their output with what the guides show.

#[path = "../../../../../../tests/tests/it/manual/markdown.rs"]
mod markdown;

use markdown::Block;

use super::IMPORT_BUSYBOX;
use super::rig::Cloud;

/// The script that gives each host a busybox web server as the image `nginx`, because the hosts cannot reach a
/// registry.
const IMPORT_NGINX: &str = r#"mkdir -p nginx/bin; cp /usr/bin/busybox nginx/bin
echo '<title>Welcome to nginx!</title>' > nginx/index.html
for name in a b c; do
    eval "$(rmachine env --shell sh $name)"
    tar -C nginx -c . | docker import -c 'CMD ["/bin/busybox", "httpd", "-f", "-h", "/"]' - nginx
done"#;
const STACK: &str = r#"services: { web: { image: "shop:1", command: [busybox, sleep, 1h] } }"#;

/// Checks that every command block of the cloud and team guides has a test step. Unlike the tests that run these
/// guides, this one runs in CI, so a new block cannot stay untested.
#[test]
fn every_block_has_its_step() {
    cloud_blocks();
    team_blocks();
}

/// Runs the cloud guide without `--hostos`, because these hosts cannot boot an image. The system test
/// `computers::takeover::cloud` runs the guide's `create` with `--hostos`.
#[test]
#[ignore = "needs root: `cargo xtask test` provides for it"]
fn the_cloud_guide_serves_a_page() {
    let [token, mut create, status, serve, remove] = cloud_blocks();
    let Some(cloud) = start() else { return };
    let owner = format!("unset HCLOUD_TOKEN; {}", token.script.replace('…', "t"));

    let flags = format!("--hetzner-cluster-network {}", host_flags(&cloud));
    create.script = create.script.replace("--hostos", &flags);
    create.shown = create.shown.replace("(a) … installing on …\n", "");
    run(&cloud, &owner, &create);
    run(&cloud, &owner, &status);

    cloud.ok(IMPORT_NGINX);
    run(&cloud, &owner, &serve);
    for name in ["b", "c"] {
        cloud.eventually(&format!("curl -s -m 5 $(rmachine ip {name}) | grep Welcome"));
    }

    run(&cloud, &format!("{owner}\necho y > answer; exec < answer"), &remove);
    for collection in ["servers", "firewalls", "networks"] {
        cloud.prints(&format!("curl -sS $HCLOUD_ENDPOINT/{collection}"), "[]");
    }
}

#[test]
#[ignore = "needs root: `cargo xtask test` provides for it"]
fn the_team_guide_grants_and_ends_access() {
    let [add_colleague, mut log_in, work, add_job, deploy, remove, audit, mut rescue] = team_blocks();
    let Some(cloud) = start() else { return };
    let create = format!("rmachine create -d hetzner {}", host_flags(&cloud));
    cloud.ok(&format!("{create} --hetzner-cluster-network --cluster prod a"));
    cloud.eventually("rmachine ssh a docker node ls");
    let owner = "";

    let colleague = other_workstation("colleague");
    log_in.script = log_in.script.replace("TOKEN", token_in(&run(&cloud, owner, &add_colleague)));
    run(&cloud, &colleague, &log_in);
    cloud.eventually(&format!("{colleague}; rmachine ssh a true"));
    run(&cloud, &colleague, &work);
    cloud.ok(&format!("{colleague}; docker node ls"));
    cloud.ok("rmachine cluster user ls prod | grep '^ops .* active'");

    // A machine outside the cluster stands in for the engine on which the job has built its image.
    cloud.ok(&format!("{create} builder; rmachine ssh builder '{IMPORT_BUSYBOX}; docker tag box shop:1'"));
    let builder = cloud.ok("rmachine env --shell sh builder");
    let output = run(&cloud, owner, &add_job);
    let job = format!("{builder}\n{}; export RMACHINE_TOKEN={}", other_workstation("job"), token_in(&output));
    cloud.ok(&format!("{job}; echo '{STACK}' > stack.yml"));
    run(&cloud, &job, &deploy);
    cloud.eventually("rmachine ssh a docker service ls | grep 'shop_web .* 1/1'");

    run(&cloud, owner, &remove);
    cloud.eventually(&format!("{colleague}; ! rmachine ssh a true && ! docker node ls"));
    cloud.eventually("rmachine cluster audit prod | grep shop_web");
    run(&cloud, owner, &audit);

    // The rules that two users share end with the second, and a repeated removal makes up for a missing token.
    let rules = || cloud.ok("rmachine cluster port ls prod").matches("198.51.100.0/24").count();
    cloud.prints("HCLOUD_TOKEN= rmachine cluster user rm prod ci", "may still have rules for `ci`");
    assert_eq!(rules(), 2);
    cloud.prints("rmachine cluster user rm prod ci", "49153/tcp from 198.51.100.0/24 is deleted");
    assert_eq!(rules(), 0);

    rescue.script = format!("rmachine ssh a sudo sh -e <<'END'\n{}END\n", rescue.script);
    run(&cloud, owner, &rescue);
}

fn cloud_blocks() -> [Block; 5] {
    blocks("docs/guides/cloud-cluster.md")
}

fn team_blocks() -> [Block; 8] {
    blocks("docs/guides/team.md")
}

fn blocks<const N: usize>(page: &str) -> [Block; N] {
    let mut blocks = markdown::read(page).unwrap();
    blocks.retain(|block| block.not_run.is_none());
    let count = blocks.len();
    blocks.try_into().unwrap_or_else(|_| panic!("{page} has {count} blocks to run, but its story has {N}"))
}

fn start() -> Option<Cloud> {
    let cloud = Cloud::start_with("hetzner.py")?;
    cloud.add_tool("docker-current", "docker");
    Some(cloud)
}

/// Returns the flags of `create` that hosts in namespaces need.
fn host_flags(cloud: &Cloud) -> String {
    format!("--hetzner-ssh-user ubuntu --engine-opt cgroup-parent={}", cloud.cgroup())
}

/// Returns shell commands that switch to a separate home directory, and drop the provider's token.
fn other_workstation(name: &str) -> String {
    format!("mkdir -p {name}; cd {name}; export HOME=$PWD; unset HCLOUD_TOKEN")
}

/// Runs the shell commands in `setup` and then the block. Checks the block's output, and returns it.
#[track_caller]
fn run(cloud: &Cloud, setup: &str, block: &Block) -> String {
    let printed = cloud.ok(&format!("exec 2>&1\n{setup}\n{}", block.script));
    if let Some(line) = markdown::missing_line(&block.shown, &printed) {
        panic!("\"{}\", line {}, did not print `{line}`:\n{printed}", block.section, block.line);
    }
    printed
}

fn token_in(output: &str) -> &str {
    output.lines().find(|line| line.starts_with("RMUSER-")).expect("`user add` prints a token")
}

//! Runs Kubernetes in namespaces outside a test, to provide a cluster for debugging, record a release's sample data, or
//! run the benchmark. It needs root.

mod bench;

use std::process::{Command, ExitCode};
use std::time::Duration;

use kube_tests::Cluster;
use test_kit::{Wait, released};

const USAGE: &str =
    "usage: kube-lab keep MINUTES [MANAGERS WORKERS] | kube-lab record RELEASE | kube-lab bench | kube-lab bench-policies
SWARM_TESTS_PROGRAMS names the directory of our programs, such as target/debug.";

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let numbers: Result<Vec<usize>, _> = args.iter().skip(1).map(|text| text.parse()).collect();
    let outcome = match (args.first().map(String::as_str), numbers.as_deref()) {
        (Some("keep"), Ok(&[minutes @ 1..=240])) => keep(minutes, 1, 1),
        (Some("keep"), Ok(&[minutes @ 1..=240, managers @ 1..=5, workers @ 0..=5])) => {
            keep(minutes, managers, workers)
        }
        (Some("record"), _) if args.len() == 2 => record(&args[1]),
        (Some("bench"), Ok(&[])) => bench::run(),
        (Some("bench-policies"), Ok(&[])) => bench::policies(),
        _ => {
            eprintln!("{USAGE}");
            return ExitCode::from(2);
        }
    };
    outcome.map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
}

/// Records a release's sample Kubernetes data, as the files `kubernetes.*` in the release's directory in
/// `tests/released`.
fn record(release: &str) -> Option<()> {
    let cluster = Cluster::start(1, 0, kube_tests::settings())?;
    let story = cluster.story();
    story.run(&["nodes", "before-upgrade"], 1);
    story.finish();
    cluster.power_off(&cluster.nodes[0]);
    let mut save = Command::new(released::file("record", "kubernetes"));
    save.arg(cluster.dir()).arg(released::file(release, "kubernetes"));
    save.status().expect("the script starts").success().then_some(())
}

fn keep(minutes: usize, managers: usize, workers: usize) -> Option<()> {
    let cluster = Cluster::start(managers, workers, kube_tests::quickly_compacting())?;
    let dir = cluster.dir().display();
    let steps = concat!(env!("CARGO_MANIFEST_DIR"), "/steps");
    println!(
        "sh {dir}/workstation kubectl get nodes
sh {dir}/workstation {steps}/run nodes          # then any other step, with a new namespace as second argument
sh {dir}/workstation on node1 'journalctl -u kubelet'
sh {dir}/workstation on node1 'systemctl restart kubernetes; kill $(cat /run/docker.pid)'   # new builds
touch {dir}/end"
    );
    let wait = Wait::up_to(Duration::from_secs(60 * minutes as u64)).every_ms(500);
    if wait.try_until("the end", || cluster.dir().join("end").exists()).is_err() {
        println!("the cluster's {minutes} minutes are over");
    }
    Some(())
}

//! Tests that template units scale with the resource usage of their instances, even if the work happens in a container.

use crate::{cluster, fleetctl, write};

/// A unit that is busy while the file `load/on` exists. Its CPU limit is so low that its usage reaches the autoscaler's
/// target even on a loaded computer.
const WEB: &str = "[Service]
ExecStart=/run/node/docker run --init --rm --name web-%i --cpus 0.1 -v /run/node/load:/load busybox \
sh -c 'while :; do [ -e /load/on ] || sleep 1; done'
";
const JOB: &str = "[Service]\nExecStart=/bin/sleep 600\n";
const UNNAMED: &str = "[Service]\nExecStart=/run/node/docker run --init busybox sleep 600\n";

#[test]
fn templates_follow_cpu_and_memory_and_explain_each_step() {
    let Some(nodes) = cluster::start() else { return };
    let [manager, worker] = &nodes;
    let instances =
        |name: &str| fleetctl(&format!("list-units --fields unit,sub | grep -c '^{name}.*running'"));
    worker.must(&format!("setsid -f {} >events 2>&1", fleetctl("events -f")));
    for (file, text) in [("web@.service", WEB), ("job@.service", JOB), ("unnamed@.service", UNNAMED)] {
        write(manager, file, text);
    }
    write(manager, "all@.service", &format!("{JOB}[X-Fleet]\nGlobal=true\n"));
    manager.refuses(&fleetctl("autoscale web@ --min 3 --max 2 --cpu 70"), "min (3) is greater than max (2)");
    manager.refuses(&fleetctl("autoscale web --max 2 --cpu 70"), "is not a template");
    manager.refuses(&fleetctl("autoscale all@ --max 2 --cpu 70"), "is global");

    nodes.iter().for_each(|node| write(node, "load/on", ""));
    manager.must(&fleetctl("autoscale web@ --min 2 --max 3 --cpu 25 --interval 1s --down-delay 2s"));
    manager.must(&fleetctl("autoscale job@ --max 2 --memory 16K --interval 1s"));
    manager.must(&fleetctl("autoscale unnamed@ --max 2 --cpu 70 --interval 1s"));
    worker.refuses(&fleetctl("autoscale web@ --remove"), "a worker cannot change autoscalers");
    manager.wait_for(&instances("web@"), "3");
    manager.wait_for(&instances("job@"), "2");
    worker.wait_for(&fleetctl("autoscale | grep -c '^job@.*memory .* MiB.*than the maximum of 2'"), "1");
    worker.wait_for(&fleetctl("autoscale | grep -c '^unnamed@.*run it with --name'"), "1");

    nodes.iter().for_each(|node| drop(node.must("rm load/on")));
    manager.wait_for(&instances("web@"), "2");
    for step in ["2 to 3: CPU .* is above the target of 25%", "3 to 2: CPU .* is below the target of 25%"] {
        worker.wait_for(&format!("grep -m1 -c 'autoscale scaled web@.service from {step}' events"), "1");
        worker.must(&fleetctl(&format!("autoscale web@ | grep 'scaled from {step}'")));
    }
    assert!(manager.must(&fleetctl("scale web@ 2 2>&1")).contains("web@.service is autoscaled"));
    manager.must(&fleetctl("autoscale web@ --remove"));
    manager.refuses(&fleetctl("autoscale web@ --remove"), "has no autoscaler");
    manager.wait_for(&instances("web@"), "2");
    manager.must(&fleetctl("destroy job@.service"));
    worker.wait_for(
        "grep -c 'autoscale problem job@.service template job@.service does not exist' events",
        "1",
    );
}

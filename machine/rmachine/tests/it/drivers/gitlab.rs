//! Replays the calls of GitLab Runner's docker+machine executor, for 20 machines at once in a new store.

use std::path::Path;

use machine_testbed::{Ec2Mock, Fault, Mock};

use super::Home;

const FIRST: &str = "--bugsnag-api-token=no-report";
const MACHINE_OPTIONS: &str = "--amazonec2-region=us-east-1 --amazonec2-zone=a --amazonec2-vpc-id=vpc-1 \
    --amazonec2-use-private-address=false --amazonec2-request-spot-instance=true --amazonec2-spot-price= \
    --amazonec2-tags=runner-manager-name,autoscaler --amazonec2-security-group=runners \
    --engine-registry-mirror=https://mirror.example";

#[test]
fn twenty_machines_come_and_go_and_none_is_left() {
    let home = &Home::new();
    let mock = Mock::<Ec2Mock>::start();
    mock.world().fault = Some((Fault::RateLimit(1), 60));
    let create = &format!("{FIRST} create --driver amazonec2 {} {MACHINE_OPTIONS}", mock.flags().join(" "));
    std::thread::scope(|scope| {
        for number in 0..20 {
            scope.spawn(move || {
                let name = &format!("runner-t0ken-ci-1700000000-{number:08x}");
                match number % 10 {
                    0 => home.fails(
                        &format!("{create} --amazonec2-instance-type=none.large {name}"),
                        1,
                        "Capacity",
                    ),
                    1 => home.fails(
                        &format!("{create} --amazonec2-ssh-user=other --timeout=1 {name}"),
                        1,
                        "log in",
                    ),
                    // The runner kills a create that takes too long.
                    2 => home.kill_when(
                        &format!("{create} {name}"),
                        &format!("{name}/cleanup.json"),
                        "instance",
                    ),
                    _ => {
                        home.ok(&format!("{create} {name}"));
                        run_job(home, name);
                    }
                }
                remove(home, name, number % 10 == 9);
            });
        }
    });
    assert_eq!(mock.resources(), ["security-group"], "only the shared group stays");
    assert_eq!(std::fs::read_dir(home.machine("")).unwrap().count(), 0);
}

fn run_job(home: &Home, name: &str) {
    home.ok(&format!("{FIRST} config {name}"));
    let url = home.ok(&format!("{FIRST} url {name}")).replace("tcp:", "https:") + "/version";
    let dir = home.ok(&format!("{FIRST} inspect {name} -f {{{{.HostOptions.AuthOptions.StorePath}}}}"));
    let [ca, cert, key] = ["ca.pem", "cert.pem", "key.pem"].map(|file| Path::new(&dir).join(file));
    let tls = kv_client::Tls::from_files(&ca, Some(&cert), Some(&key)).unwrap();
    let request =
        kv_client::fetch::fetch(http::Method::GET, &url, None, Some(&tls), machine_testbed::QUICK.call);
    assert_eq!(tokio::runtime::Runtime::new().unwrap().block_on(request).unwrap().0, 200);
}

/// Removes a machine as GitLab Runner does. The runner skips a machine that has no record or cannot be inspected.
fn remove(home: &Home, name: &str, is_draining: bool) {
    if !home.machine(name).join("config.json").exists()
        || home.run(&format!("{FIRST} inspect {name}")).code != 0
    {
        return;
    }
    if !is_draining {
        home.run(&format!("{FIRST} stop {name}"));
    }
    home.ok(&format!("{FIRST} rm {} {name}", if is_draining { "-f" } else { "-y" }));
}

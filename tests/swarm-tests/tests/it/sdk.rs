//! Docker's Python SDK against a swarm of two nodes; the checks are in `sdk.py`.

use swarm_tests::{Lab, installed};

#[test]
fn the_python_sdk_manages_a_swarm() {
    let Some(lab) = Lab::new() else { return };
    // Debian's SDK is unpacked beside its docker-compose.
    let Some(compose) = installed("docker-compose") else {
        return must_run::skip("no docker-compose in PATH");
    };
    let packages = compose.with_file_name("../lib/python3/dist-packages");
    let [manager, worker] = [lab.node(), lab.node()];
    std::fs::write(manager.dir().join("sdk.py"), include_str!("sdk.py")).unwrap();
    let arguments = format!("{} {}", manager.address, worker.socket().display());
    manager.must(&format!("PYTHONPATH='{}' /usr/bin/python3 -B sdk.py {arguments}", packages.display()));
}

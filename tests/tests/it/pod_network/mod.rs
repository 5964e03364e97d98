//! Tests the encrypted pod network on the image's kernel, because the host's kernel may lack WireGuard.
//!
//! The test runs its own executable on a machine, where the rig of `kube-network` builds three nodes in namespaces.
#![allow(dead_code, reason = "the tests of kube-network use the rest of the rig")]

#[path = "../../../../fleetd/kubernetes/kube-network/tests/it/api_server.rs"]
mod api_server;
#[path = "../../../../fleetd/kubernetes/kube-network/tests/it/objects.rs"]
mod objects;
#[path = "../../../../fleetd/kubernetes/kube-network/tests/it/rig.rs"]
mod rig;
mod story;

use std::process::Command;

use anyhow::{Result, ensure};
use system_tests::{Workstation, ran};

const ON_MACHINE: &str = "POD_NETWORK_ON_MACHINE";
/// The script that packs the rig's programs and their libraries into `root.tar`. `$0` is this executable.
const PACK: &str = r#"
    mkdir -p root/bin root/tmp
    cp "$0" root/bin/tests
    cp /bin/sh "$(command -v ip)" root/bin
    cp --parents $(ldd root/bin/* | grep -o '[[:space:]]/[^ ]*' | xargs -n 1 | sort -u) root
    tar -C root -cf root.tar .
"#;

#[test]
fn only_wireguard_passes_between_encrypted_nodes() -> Result<()> {
    if std::env::var_os(ON_MACHINE).is_some() {
        story::run();
        return Ok(());
    }
    let here = Workstation::new()?;
    let dir = tempfile::tempdir()?;
    ran(Command::new("sh").args(["-ec", PACK]).arg(std::env::current_exe()?).current_dir(&dir))?
        .stdout_if_ok(PACK)?;
    here.rmachine(&["create", "-d", "qemu", "--timeout=300", "m"])?;
    here.docker("m", &["import", &dir.path().join("root.tar").to_string_lossy(), "tests"])?;
    here.as_root("m", "modprobe br_netfilter")?;
    let run = format!("run --privileged -e {ON_MACHINE}=1 tests /bin/tests --nocapture pod_network::");
    let printed = here.docker("m", &run.split(' ').collect::<Vec<_>>())?;
    ensure!(printed.contains(" 1 passed"), "{printed}");
    Ok(())
}

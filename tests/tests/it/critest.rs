//! The cases of critest that start privileged containers, and so need a machine. kube-tests runs the others.

use anyhow::{Result, ensure};
use system_tests::Workstation;

/// The test image, which the suite pulls only if it is missing.
const IMAGE: &str = "registry.k8s.io/e2e-test-images/busybox:1.29-2";
const RUN: &str = "chmod +x /var/tmp/critest && /var/tmp/critest --ginkgo.no-color \
    --runtime-endpoint=unix:///run/docker/cri.sock --image-endpoint=unix:///run/docker/cri.sock \
    --ginkgo.focus='Mount Propagation|Privileged is true|when privileged'";

#[test]
fn critest_passes_with_privileges() -> Result<()> {
    let Ok(program) = std::env::var("CRITEST") else {
        must_run::skip("CRITEST does not name cri-tools' critest");
        return Ok(());
    };
    let here = Workstation::new()?;
    here.rmachine(&["create", "node"])?;
    let dir = tempfile::tempdir()?;
    here.docker("node", &["import", &system_tests::busybox(dir.path())?.to_string_lossy(), IMAGE])?;
    here.rmachine(&["scp", &program, "node:/var/tmp/critest"])?;
    let report = here.as_root("node", RUN)?;
    ensure!(report.contains("SUCCESS! -- 5 Passed"), "{report}");
    Ok(())
}

//! Runs the database's story in an account at a provider, for `cargo xtask test --real`. That command sets [`DRIVER`] and
//! runs the first test.
//!
//! Without that variable, the tests start the same program with the same variables inside the namespaces of `hetzner.py`,
//! where only the mock and SeaweedFS can be reached.

mod account;
mod session;

pub(super) use account::Account;
use machine_control::context::variable;

use super::rig::Cloud;

/// The variable that names the provider's driver.
const DRIVER: &str = "REAL_CLOUD_DRIVER";
const STORY: &str = "drivers::moto::real_account::the_story_passes_and_leaves_nothing";
const TOKEN: &str = "provider-secret";

#[test]
#[ignore = "needs root and PostgreSQL: `cargo xtask test --long` provides for it"]
fn the_story_passes_and_leaves_nothing() {
    if let Some(driver) = variable(DRIVER) {
        return session::run(driver)
            .unwrap_or_else(|error| panic!("{}", account::redact(&format!("{error:#}"))));
    }
    let Some(cloud) = start() else { return };
    let report = run(&cloud, "y", "wait $story");
    assert!(report.starts_with("story: passed\nservers: nothing is left"), "{report}");
    assert!(report.contains("Restored shop_pgdata") && !report.contains("bucket: 0 objects"), "{report}");
}

#[test]
#[ignore = "needs root: `cargo xtask test --long` provides for it"]
fn a_refusal_a_failure_and_an_interruption_leave_nothing() {
    let Some(cloud) = start() else { return };
    assert_eq!(run(&cloud, "n", "! wait $story"), "");

    // Ctrl-C reaches the whole process group, here while the servers are being set up.
    let interrupt =
        "for _ in $(seq 600); do curl -s $HCLOUD_ENDPOINT/servers | grep -q running && break; sleep 0.1; done
        kill -INT -$story; ! wait $story";
    let report = run(&cloud, "y", interrupt);
    assert!(report.starts_with("story: interrupted\nservers: nothing is left"), "{report}");

    // The story first needs `cp` once its servers run. This one fails, and prints a secret.
    cloud.configure(&format!(
        "cd {}; mkdir broken; printf '#!/bin/sh\\necho $HCLOUD_TOKEN >&2; exit 1' > broken/cp; chmod +x broken/*",
        cloud.path("").display()
    ));
    let report = run(&cloud, "y", "! wait $story");
    assert!(report.starts_with("story: failed") && report.contains("[redacted]"), "{report}");
    assert!(
        report.contains("Successfully removed a") && report.contains("servers: nothing is left"),
        "{report}"
    );
}

fn start() -> Option<Cloud> {
    if !std::path::Path::new("/usr/lib/postgresql").exists() {
        must_run::skip("PostgreSQL is not installed");
        return None;
    }
    let cloud = Cloud::start_with("hetzner.py")?;
    cloud.start_s3();
    Some(cloud)
}

/// Starts the story in the rig, types `answer`, and runs `script`, in which `$story` is the story's process. Checks that
/// nothing is left but a report without secrets, and returns that report.
fn run(cloud: &Cloud, answer: &str, script: &str) -> String {
    let options =
        format!("hostos=false\nhetzner-ssh-user=ubuntu\nengine-opt=cgroup-parent={}", cloud.cgroup());
    let directory = cloud.path("real");
    let mut command = cloud.enter();
    // With job control, the story gets a process group of its own, as at a terminal.
    let start = format!("set -m; \"$0\" --ignored --nocapture --exact {STORY} <<< {answer} & story=$!");
    command.args(["bash", "-ec", &format!("{start}\n{script}")]).arg(std::env::current_exe().unwrap());
    command.env("PATH", format!("{}:{}", cloud.path("broken").display(), variable("PATH").unwrap()));
    command.env("REAL_CLOUD_DIRECTORY", &directory).env("RMACHINE_HOSTBOX", cloud.path("hostbox")).envs([
        (DRIVER, "hetzner"),
        ("REAL_CLOUD_BUCKET", "s3://backups"),
        ("REAL_CLOUD_OPTIONS", &options),
        ("HCLOUD_ENDPOINT", "http://127.0.0.1:5000"),
        ("HCLOUD_TOKEN", TOKEN),
        ("AWS_ENDPOINT_URL_S3", "http://198.51.100.2:8333"),
        ("AWS_ACCESS_KEY_ID", "operator"),
        ("AWS_SECRET_ACCESS_KEY", "bucket-secret"),
    ]);
    let has_ended_well = command.status().unwrap().success();

    let mut report = String::new();
    let mut files = 0;
    for entry in std::fs::read_dir(&directory).into_iter().flatten() {
        // A directory that was left has no text.
        report += &std::fs::read_to_string(entry.unwrap().path()).unwrap_or_default();
        files += 1;
    }
    assert!(has_ended_well && files <= 1, "{report}");
    assert!(
        [TOKEN, "bucket-secret", "AGE-SECRET-KEY"].iter().all(|secret| !report.contains(secret)),
        "{report}"
    );
    for collection in ["servers", "ssh_keys", "firewalls", "networks", "placement_groups"] {
        cloud.prints(&format!("curl -sS $HCLOUD_ENDPOINT/{collection}"), "[]");
    }
    let objects = cloud.ok(super::volumes::LIST_BUCKET);
    assert!(objects.contains("<Key>ready<") && !objects.contains("rmachine-test-"), "{objects}");
    if directory.exists() {
        std::fs::remove_dir_all(directory).unwrap();
    }
    report
}

//! Loads the modules of iptables-legacy for containers that may use it.
//!
//! The kernel loads tables, matches and targets on demand, but not these two: elsewhere `iptables` runs `modprobe`
//! itself, which a container cannot.

use std::process::{Command, Stdio};
use std::time::Duration;

use engine_api::host_config::HostConfig;
use tokio::sync::OnceCell;

const TIMEOUT: Duration = Duration::from_secs(10);

static LOADED: OnceCell<()> = OnceCell::const_new();

pub(super) async fn load_for(host: &HostConfig) {
    let allows =
        |name: &String| matches!(name.to_ascii_uppercase().trim_start_matches("CAP_"), "NET_ADMIN" | "ALL");
    if host.privileged || host.cap_add.iter().flatten().any(allows) {
        LOADED.get_or_init(load).await;
    }
}

async fn load() {
    let mut modprobe = Command::new("/sbin/modprobe");
    modprobe.args(["-aq", "ip_tables", "ip6_tables"]).stdin(Stdio::null());
    // A host without them still runs the container.
    let _ = tokio::time::timeout(TIMEOUT, tokio::task::spawn_blocking(move || modprobe.status())).await;
}

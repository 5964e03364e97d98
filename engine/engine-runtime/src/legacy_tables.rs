//! Loads the kernel modules of iptables-legacy for containers that may use it.
//!
//! The kernel loads tables, matches and targets on demand, but not `ip_tables` and `ip6_tables`. On a host, `iptables`
//! runs `modprobe` to load these two modules, which a container cannot do.

use std::process::{Command, Stdio};
use std::time::Duration;

use engine_shim::caps;
use engine_shim::spec::Process;
use tokio::sync::OnceCell;

const TIMEOUT: Duration = Duration::from_secs(10);

static LOADED: OnceCell<()> = OnceCell::const_new();

pub(crate) async fn load_for(process: &Process) {
    let net_admin = caps::number("NET_ADMIN");
    if process.capabilities.iter().any(|name| caps::number(name) == net_admin) {
        LOADED.get_or_init(load).await;
    }
}

async fn load() {
    let mut modprobe = Command::new("/sbin/modprobe");
    modprobe.args(["-aq", "ip_tables", "ip6_tables"]).stdin(Stdio::null());
    // The container still runs if these modules cannot be loaded.
    let _ = tokio::time::timeout(TIMEOUT, tokio::task::spawn_blocking(move || modprobe.status())).await;
}

//! What BuildKit's protocol needs of the engine.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use engine_build::solve::Solver;
use engine_buildkit::{BuildKit, Engine};

use super::Daemon;

impl Daemon {
    pub(crate) fn buildkit(self: &Arc<Self>) -> BuildKit {
        BuildKit::new(self.buildkit.clone(), Arc::new(Backend(self.clone())))
    }
}

struct Backend(Arc<Daemon>);

impl Engine for Backend {
    fn solver(&self) -> Solver {
        self.0.solver()
    }

    fn host_gateways(&self) -> Vec<IpAddr> {
        self.0.host_gateways()
    }

    fn count_build(&self, succeeded: bool) {
        self.0.metrics.builds.fetch_add(1, Ordering::Relaxed);
        self.0.metrics.builds_failed.fetch_add(u64::from(!succeeded), Ordering::Relaxed);
    }
}

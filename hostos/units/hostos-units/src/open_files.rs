//! Manages the limit on open files. The kernel starts PID 1 with a hard limit of 4,096, which is too low for services
//! to inherit.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// The hard limit of a unit without `LimitNOFILE=`, as in systemd.
const DEFAULT_HARD: u64 = 524_288;

/// The limits of open files that the supervisor was started with.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OpenFiles {
    soft: u64,
    hard: u64,
}

impl OpenFiles {
    /// Records the current limits. Also raises the limit of PID 1, which holds a pipe for every running command.
    pub(crate) fn take_over(pid1: bool) -> Self {
        let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
        if pid1 {
            let raised = maximum.map(|hard| hard.max(DEFAULT_HARD));
            if let Err(error) = setrlimit(Resource::Nofile, Rlimit { current: raised, maximum: raised }) {
                tracing::debug!(%error, "could not raise the limit of open files");
            }
        }
        Self { soft: current.unwrap_or(u64::MAX), hard: maximum.unwrap_or(u64::MAX) }
    }

    /// Adds the limit on open files to a unit's limits. The value is capped at `fs.nr_open`, because the kernel rejects
    /// anything higher, including "infinity".
    pub(crate) fn apply(self, limits: &mut Vec<(u32, u64, u64)>, kernel_maximum: u64) {
        let own =
            limits.iter().position(|limit| limit.0 == libc::RLIMIT_NOFILE).map(|index| limits.remove(index));
        // The soft limit stays low, because select(2) cannot handle descriptors above 1,023.
        let (resource, soft, hard) =
            own.unwrap_or((libc::RLIMIT_NOFILE, self.soft, self.hard.max(DEFAULT_HARD)));
        limits.push((resource, soft.min(kernel_maximum), hard.min(kernel_maximum)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn units_do_not_inherit_the_hard_limit_of_pid_1() {
        let limit = |own: Option<u64>| {
            let mut limits = Vec::from_iter(own.map(|own| (libc::RLIMIT_NOFILE, own, own)));
            OpenFiles { soft: 1024, hard: 4096 }.apply(&mut limits, 1 << 20);
            (limits[0].1, limits[0].2)
        };
        assert_eq!(limit(None), (1024, 524_288));
        assert_eq!(limit(Some(libc::RLIM_INFINITY)), (1 << 20, 1 << 20));
        assert_eq!(limit(Some(100)), (100, 100));
    }
}

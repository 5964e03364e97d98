//! The default size of a machine. The guest returns free pages to the workstation, so unused memory costs little.

const MAX_CPUS: u32 = 4;
/// The largest default memory in MiB.
const MAX_MEMORY: u64 = 4096;
/// The step for default sizes, in MiB. The default memory size is rounded up to a multiple of this step. By default, a
/// machine also gets at most one CPU per step of memory.
const STEP: u32 = 512;

pub(crate) struct DefaultSize {
    /// The memory in MiB.
    pub(crate) memory: u32,
    cpus: u32,
}

impl DefaultSize {
    /// The size of a machine that is one of several.
    pub(crate) const SMALL: Self = Self { memory: 1024, cpus: 1 };

    /// Returns the default size for a machine that is used in place of a local Docker. It scales with this
    /// workstation's memory and CPUs.
    pub(crate) fn on_this_workstation() -> Self {
        let cpus = std::thread::available_parallelism().map_or(1, |count| count.get() as u32);
        Self::on(workstation_os::total_memory().unwrap_or_default(), cpus)
    }

    fn on(total_memory: u64, cpus: u32) -> Self {
        let quarter = (total_memory / 4).clamp(Self::SMALL.memory.into(), MAX_MEMORY) as u32;
        Self { memory: quarter.next_multiple_of(STEP), cpus: cpus.min(MAX_CPUS) }
    }

    /// Returns the number of CPUs for a machine with `memory` MiB.
    pub(crate) fn cpus_for(&self, memory: u32) -> u32 {
        (memory / STEP).clamp(1, self.cpus)
    }
}

#[test]
fn a_single_machine_follows_the_workstation() {
    for (total, cpus, expected) in [
        (0, 1, (1024, 1)),
        (3800, 8, (1024, 2)),
        (7700, 2, (2048, 2)),
        (15_600, 8, (4096, 4)),
        (1 << 20, 96, (4096, 4)),
    ] {
        let size = DefaultSize::on(total, cpus);
        assert_eq!((size.memory, size.cpus_for(size.memory)), expected, "{total} MiB, {cpus} CPUs");
        assert_eq!(size.cpus_for(256), 1);
    }
}

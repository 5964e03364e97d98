//! Checks that this workstation is large enough for the nodes that will run on it. A shortage causes only a warning,
//! because the nodes may just be slow.

/// Returns this workstation's number of CPUs if it is less than `managers`. Each manager runs a control plane, which
/// needs a CPU.
pub(crate) fn scarce_cpus(managers: usize) -> Option<usize> {
    std::thread::available_parallelism().ok().map(usize::from).filter(|cpus| *cpus < managers)
}

/// Warns if there are more control planes than CPUs.
pub fn check_cpus(managers: usize, hint: &str) {
    if let Some(cpus) = scarce_cpus(managers) {
        eprintln!(
            "warning: {managers} control planes need a CPU each, and this workstation has {cpus}; \
             without KVM they take many minutes to start, and stay slow"
        );
        eprintln!("hint: {hint}");
    }
}

/// Warns if the machines need more memory, in MiB, than this workstation has.
pub fn check_memory(needed: u64) {
    if let Some(total) = workstation_os::total_memory().filter(|total| *total < needed) {
        eprintln!(
            "warning: the machines get {needed} MiB of memory together, and this workstation has {total}"
        );
        eprintln!(
            "hint: create fewer machines, or smaller ones with `--memory`; Kubernetes also runs on one"
        );
    }
}

//! A machine's memory, CPUs and disk, and how they may change after its creation.

use std::fmt;

use crate::driver::DriverError;

/// The memory, CPUs and disk of a machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Resources {
    /// The memory, in MiB.
    pub memory: u32,
    /// Number of virtual CPUs.
    pub cpus: u32,
    /// The size of the state disk, in MB.
    pub disk: u64,
}

/// A change of resources. Fields that are `None` stay unchanged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Change {
    /// The new memory size, in MiB.
    pub memory: Option<u32>,
    /// Number of virtual CPUs.
    pub cpus: Option<u32>,
    /// The new size of the state disk, in MB.
    pub disk: Option<u64>,
}

/// The workstation's resources.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Capacity {
    /// The memory, in MiB.
    pub memory: u64,
    /// The number of CPUs.
    pub cpus: usize,
    /// The free space in the machine's directory, in MB.
    pub disk: u64,
}

impl Change {
    /// Returns whether nothing is to change.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Returns the resources after the change.
    ///
    /// # Errors
    /// The disk would shrink, and lose the data at its end.
    pub fn apply(&self, old: Resources) -> Result<Resources, DriverError> {
        let new = Resources {
            memory: self.memory.unwrap_or(old.memory),
            cpus: self.cpus.unwrap_or(old.cpus),
            disk: self.disk.unwrap_or(old.disk),
        };
        if new.disk < old.disk {
            let new = megabytes(new.disk);
            let old = megabytes(old.disk);
            return Err(DriverError::check(format!("the disk has {old} and cannot shrink to {new}")).hint(
                "create a new machine with a smaller disk, and copy what you need with `rmachine scp`",
            ));
        }
        Ok(new)
    }
}

impl Capacity {
    /// Returns a warning for each requested resource that exceeds the workstation's capacity. The machine may still
    /// work, since memory and disk are allocated only when used.
    #[must_use]
    pub fn warnings(&self, wanted: &Resources) -> Vec<String> {
        let mut warnings = Vec::new();
        if u64::from(wanted.memory) > self.memory {
            let wanted = mebibytes(wanted.memory.into());
            let there = mebibytes(self.memory);
            warnings.push(format!("{wanted} of memory are more than this workstation has ({there})"));
        }
        if wanted.cpus as usize > self.cpus {
            let wanted = wanted.cpus;
            let there = self.cpus;
            warnings.push(format!("{wanted} CPUs are more than this workstation has ({there})"));
        }
        if wanted.disk > self.disk {
            let wanted = megabytes(wanted.disk);
            let there = megabytes(self.disk);
            warnings
                .push(format!("a disk of {wanted} may fill up this workstation's, which has {there} free"));
        }
        warnings
    }
}

impl fmt::Display for Resources {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let cpus = if self.cpus == 1 { "processor" } else { "processors" };
        let memory = mebibytes(self.memory.into());
        let disk = megabytes(self.disk);
        write!(f, "{memory} of memory, {} {cpus}, a disk of {disk}", self.cpus)
    }
}

/// Formats a memory size, as `1536 MiB` or `2 GiB`.
#[must_use]
pub fn mebibytes(count: u64) -> String {
    if count >= 1024 && count.is_multiple_of(1024) {
        format!("{} GiB", count / 1024)
    } else {
        format!("{count} MiB")
    }
}

/// Formats a disk size, as `1500 MB` or `20 GB`.
#[must_use]
pub fn megabytes(count: u64) -> String {
    if count >= 1000 && count.is_multiple_of(1000) {
        format!("{} GB", count / 1000)
    } else {
        format!("{count} MB")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OLD: Resources = Resources { memory: 1024, cpus: 1, disk: 20_000 };

    #[test]
    fn a_change_leaves_the_rest_and_no_disk_shrinks() {
        let change = Change { memory: Some(1536), ..Change::default() };
        let new = change.apply(OLD).expect("fine");
        assert_eq!(new.to_string(), "1536 MiB of memory, 1 processor, a disk of 20 GB");
        let smaller = Change { disk: Some(10_500), ..Change::default() };
        let error = smaller.apply(OLD).expect_err("it would lose data");
        assert_eq!(error.to_string(), "the disk has 20 GB and cannot shrink to 10500 MB");
        assert_eq!(Change { disk: Some(20_000), ..Change::default() }.apply(OLD).expect("the same"), OLD);
    }

    #[test]
    fn more_than_there_is_is_a_warning_and_not_an_error() {
        let there = Capacity { memory: 1024, cpus: 1, disk: 20_000 };
        assert_eq!(there.warnings(&OLD), Vec::<String>::new());
        let large = Resources { memory: 2048, cpus: 2, disk: 20_001 };
        assert_eq!(there.warnings(&large).len(), 3);
        assert_eq!(there.warnings(&large)[0], "2 GiB of memory are more than this workstation has (1 GiB)");
    }
}

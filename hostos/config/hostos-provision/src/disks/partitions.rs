//! Computes a disk's new partition table from the old table and the config, without any I/O.
//!
//! A matching partition is kept. A partition that differs is an error, unless the config allows resizing or wiping it.
//! Positions are in sectors, and new partitions are aligned to 1 MiB.

use std::collections::BTreeMap;

use hostos_config::Partition;

/// The default partition type: Linux data.
const LINUX_DATA: &str = "0FC63DAF-8483-4772-8E79-3D69D8477DE4";
const MAX_PARTITIONS: u32 = 128;

/// An entry of a partition table. GUIDs are in upper case.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) first: u64,
    pub(super) last: u64,
    pub(super) flags: u64,
    pub(super) label: String,
    pub(super) type_guid: String,
    /// The partition's GUID. If empty, a random GUID is generated.
    pub(super) guid: String,
}

/// The space on a disk that is available for partitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Room {
    pub(super) first: u64,
    pub(super) last: u64,
    /// Sectors in a MiB.
    pub(super) per_mib: u64,
}

pub(super) type Table = BTreeMap<u32, Entry>;

/// Which partition is at fault, and why.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Fault {
    pub(super) partition: String,
    pub(super) why: String,
}

/// Computes the table that has all desired partitions.
pub(super) fn arrange(old: &Table, partitions: &[Partition], room: Room) -> Result<Table, Fault> {
    let mut disk = Arrangement { table: old.clone(), room };
    let resolved: Vec<(u32, &Partition)> =
        partitions.iter().map(|desired| (existing(old, desired), desired)).collect();
    // Remove partitions first, to make room. Then create the partitions with explicit numbers, so that the rest can
    // choose from the numbers that remain.
    for (number, desired) in &resolved {
        disk.remove(*number, desired)?;
    }
    let (numbered, free): (Vec<_>, Vec<_>) = resolved.into_iter().partition(|(number, _)| *number != 0);
    for (number, desired) in numbered.into_iter().chain(free) {
        if desired.should_exist != Some(false) && !disk.table.contains_key(&number) {
            disk.create(number, desired)?;
        }
    }
    Ok(disk.table)
}

/// Returns the number of a desired partition. If the config gives no number, looks the partition up by its label in the
/// old table, and returns 0 if no label matches.
fn existing(old: &Table, desired: &Partition) -> u32 {
    if desired.number > 0 {
        return u32::try_from(desired.number).unwrap_or(u32::MAX);
    }
    let label = desired.label.as_deref().unwrap_or_default();
    let found = old.iter().find(|(_, entry)| !label.is_empty() && entry.label == label);
    found.map_or(0, |(number, _)| *number)
}

struct Arrangement {
    table: Table,
    room: Room,
}

/// The ways in which an existing partition differs from the config.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Difference {
    what: &'static str,
    size_only: bool,
}

impl Arrangement {
    /// Removes a partition if it should not exist or has to be recreated.
    fn remove(&mut self, number: u32, desired: &Partition) -> Result<(), Fault> {
        let Some(entry) = self.table.get(&number).cloned() else { return Ok(()) };
        let wipe = desired.wipe_partition_entry == Some(true);
        if desired.should_exist == Some(false) {
            if !wipe {
                return Err(fault(desired, "it exists, and wipePartitionEntry does not allow to remove it"));
            }
            self.table.remove(&number);
            return Ok(());
        }
        let Some(difference) = self.difference(number, &entry, desired) else { return Ok(()) };
        if difference.size_only && desired.resize == Some(true) {
            return self.resize(number, entry, desired);
        }
        if !wipe {
            let why = format!(
                "it exists with another {}, and wipePartitionEntry does not allow to replace it",
                difference.what
            );
            return Err(fault(desired, &why));
        }
        self.table.remove(&number);
        Ok(())
    }

    fn difference(&self, number: u32, entry: &Entry, desired: &Partition) -> Option<Difference> {
        let differs = |what, size_only| Some(Difference { what, size_only });
        let given = |wanted: &Option<String>| wanted.clone().filter(|wanted| !wanted.is_empty());
        if given(&desired.label).is_some_and(|label| label != entry.label) {
            return differs("label", false);
        }
        if given(&desired.type_guid).is_some_and(|guid| !guid.eq_ignore_ascii_case(&entry.type_guid)) {
            return differs("type", false);
        }
        if given(&desired.guid).is_some_and(|guid| !guid.eq_ignore_ascii_case(&entry.guid)) {
            return differs("GUID", false);
        }
        if self.mib(desired.start_mib).is_some_and(|start| start != entry.first) {
            return differs("start", false);
        }
        let length = entry.last - entry.first + 1;
        let size_differs = match (desired.size_mib, self.mib(desired.size_mib)) {
            (_, Some(size)) => size != length,
            // Size 0 requests all available space. The partition matches if less than a MiB is free after it.
            (Some(0), _) => self.end_of_gap(number, entry.first) - entry.last >= self.room.per_mib,
            _ => false,
        };
        if size_differs { differs("size", true) } else { None }
    }

    /// Converts a size or offset from MiB to sectors. Returns `None` if it is 0 or unset.
    fn mib(&self, mib: Option<i64>) -> Option<u64> {
        let mib = mib.and_then(|mib| u64::try_from(mib).ok()).filter(|mib| *mib > 0)?;
        Some(mib.saturating_mul(self.room.per_mib))
    }

    /// Returns the last sector that a partition starting at `first` can have without overlapping another partition.
    fn end_of_gap(&self, number: u32, first: u64) -> u64 {
        let others = self.table.iter().filter(|(other, _)| **other != number).map(|(_, entry)| entry.first);
        others.filter(|start| *start > first).min().map_or(self.room.last, |start| start - 1)
    }

    fn resize(&mut self, number: u32, mut entry: Entry, desired: &Partition) -> Result<(), Fault> {
        let end = self.end_of_gap(number, entry.first);
        entry.last = match self.mib(desired.size_mib) {
            Some(size) => entry.first + size - 1,
            None => end,
        };
        if entry.last > end {
            return Err(fault(desired, "there is not enough room behind it to grow"));
        }
        self.table.insert(number, entry);
        Ok(())
    }

    fn create(&mut self, number: u32, desired: &Partition) -> Result<(), Fault> {
        let number = match number {
            0 => (1..=MAX_PARTITIONS).find(|number| !self.table.contains_key(number)),
            number => Some(number).filter(|number| *number <= MAX_PARTITIONS),
        };
        let number = number.ok_or_else(|| fault(desired, "a table has at most 128 partitions"))?;
        let (first, last) = self.extent(desired)?;
        let entry = Entry {
            first,
            last,
            flags: 0,
            label: desired.label.clone().unwrap_or_default(),
            type_guid: or(&desired.type_guid, LINUX_DATA).to_ascii_uppercase(),
            guid: or(&desired.guid, "").to_ascii_uppercase(),
        };
        self.table.insert(number, entry);
        Ok(())
    }

    fn extent(&self, desired: &Partition) -> Result<(u64, u64), Fault> {
        let size = self.mib(desired.size_mib);
        let (first, end) = match self.mib(desired.start_mib) {
            Some(first) => {
                let gap = self.gaps().into_iter().find(|(start, end)| (*start..=*end).contains(&first));
                let (_, end) =
                    gap.ok_or_else(|| fault(desired, "its start is taken or outside of the disk"))?;
                (first, end)
            }
            None => {
                let largest =
                    self.gaps().into_iter().max_by_key(|(start, end)| (end - start, u64::MAX - start));
                largest.ok_or_else(|| fault(desired, "there is no room left on the disk"))?
            }
        };
        let last = size.map_or(end, |size| first.saturating_add(size) - 1);
        if last > end {
            let have = (end + 1 - first) / self.room.per_mib;
            let want = desired.size_mib.unwrap_or_default();
            return Err(fault(desired, &format!("it needs {want} MiB, there are {have} MiB free")));
        }
        Ok((first, last))
    }

    /// Returns the first and last sector of each free range. The first sector is aligned to 1 MiB.
    fn gaps(&self) -> Vec<(u64, u64)> {
        let mut taken: Vec<(u64, u64)> = self.table.values().map(|entry| (entry.first, entry.last)).collect();
        taken.sort_unstable();
        taken.push((self.room.last + 1, self.room.last + 1));
        let mut gaps = Vec::new();
        let mut from = self.room.first;
        for (first, last) in taken {
            let start = from.next_multiple_of(self.room.per_mib);
            if start < first {
                gaps.push((start, first - 1));
            }
            from = from.max(last + 1);
        }
        gaps
    }
}

fn or<'a>(value: &'a Option<String>, fallback: &'a str) -> &'a str {
    value.as_deref().filter(|value| !value.is_empty()).unwrap_or(fallback)
}

fn fault(desired: &Partition, why: &str) -> Fault {
    let partition = match (desired.number, desired.label.as_deref()) {
        (0, Some(label)) => format!("`{label}`"),
        (number, _) => number.to_string(),
    };
    Fault { partition, why: why.into() }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROOM: Room = Room { first: 34, last: 2048 * 100 - 34, per_mib: 2048 };

    fn desired(number: i64, start_mib: Option<i64>, size_mib: Option<i64>) -> Partition {
        Partition { number, start_mib, size_mib, label: Some(format!("p{number}")), ..Partition::default() }
    }

    fn extents(table: &Table) -> Vec<(u32, u64, u64)> {
        table
            .iter()
            .map(|(number, entry)| (*number, entry.first / 2048, (entry.last + 1).div_ceil(2048)))
            .collect()
    }

    #[test]
    fn an_empty_disk_is_filled_in_order() {
        let partitions =
            [desired(1, None, Some(10)), desired(3, Some(20), Some(5)), desired(0, None, Some(0))];
        let table = arrange(&Table::new(), &partitions, ROOM).expect("it fits");
        assert_eq!(extents(&table), [(1, 1, 11), (2, 25, 100), (3, 20, 25)]);
        assert_eq!(table[&1].type_guid, LINUX_DATA);
    }

    #[test]
    fn what_is_as_wanted_stays_as_it_is() {
        let partitions = [desired(1, None, Some(10)), desired(0, None, Some(0))];
        let table = arrange(&Table::new(), &partitions, ROOM).expect("it fits");
        assert_eq!(arrange(&table, &partitions, ROOM), Ok(table));
    }

    #[test]
    fn a_difference_stops_unless_wiping_is_allowed() {
        let old = arrange(&Table::new(), &[desired(1, None, Some(10))], ROOM).expect("it fits");
        let mut larger = desired(1, None, Some(20));
        let fault = arrange(&old, std::slice::from_ref(&larger), ROOM).expect_err("it differs");
        assert!(fault.why.contains("another size"), "{}", fault.why);
        larger.resize = Some(true);
        let grown = arrange(&old, std::slice::from_ref(&larger), ROOM).expect("it grows");
        assert_eq!(extents(&grown), [(1, 1, 21)]);
        larger.label = Some("other".into());
        assert!(arrange(&old, std::slice::from_ref(&larger), ROOM).is_err());
        larger.wipe_partition_entry = Some(true);
        let new = arrange(&old, std::slice::from_ref(&larger), ROOM).expect("it is made anew");
        assert_eq!(new[&1].label, "other");
    }

    #[test]
    fn removal_needs_permission() {
        let old = arrange(&Table::new(), &[desired(1, None, Some(10))], ROOM).expect("it fits");
        let mut gone = Partition { number: 1, should_exist: Some(false), ..Partition::default() };
        assert!(arrange(&old, std::slice::from_ref(&gone), ROOM).is_err());
        gone.wipe_partition_entry = Some(true);
        assert_eq!(arrange(&old, &[gone], ROOM), Ok(Table::new()));
    }

    #[test]
    fn what_does_not_fit_says_how_much_there_is() {
        let fault = arrange(&Table::new(), &[desired(1, None, Some(1000))], ROOM).expect_err("too large");
        assert_eq!(fault.why, "it needs 1000 MiB, there are 98 MiB free");
        let taken = [desired(1, Some(1), Some(10)), desired(2, Some(5), Some(1))];
        assert!(arrange(&Table::new(), &taken, ROOM).expect_err("taken").why.contains("its start is taken"));
    }
}

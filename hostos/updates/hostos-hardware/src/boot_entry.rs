//! Manages the entry `rmachine` in UEFI's boot menu. Some firmware cannot boot without an entry, and some stops booting
//! when entries pile up, so we keep exactly one.
//!
//! An entry is a variable `BootXXXX`, and `BootOrder` lists their numbers. In efivarfs, a variable is a file with four
//! bytes of attributes before its value, and one write replaces it.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io};

use boot_disk::EfiPartition;
use hostos_api::Arch;

/// Where efivarfs is mounted. The directory exists only after a boot by UEFI.
pub const VARIABLES: &str = "/sys/firmware/efi/efivars";

const GLOBAL: &str = "-8be4df61-93ca-11d2-aa0d-00e098032b8c";
const TITLE: &str = "rmachine";
/// The variable's attributes: non-volatile, and visible both during and after the boot.
const ATTRIBUTES: [u8; 4] = [7, 0, 0, 0];
const ACTIVE: [u8; 4] = [1, 0, 0, 0];
const TITLE_OFFSET: usize = 6;

/// Makes the loader on `partition` the first choice of the firmware, in place of earlier installations.
pub fn replace(variables: &Path, partition: &EfiPartition) -> io::Result<()> {
    let entries = entries(variables)?;
    let ours: Vec<u16> =
        entries.iter().filter(|(_, entry)| is_ours(entry)).map(|(number, _)| *number).collect();
    let mut order = order(variables)?;
    let unused = || (0..=u16::MAX).find(|number| !entries.contains_key(number) && !order.contains(number));
    let number = ours.first().copied().or_else(unused).ok_or(io::ErrorKind::StorageFull)?;
    write(variables, &name(number), &encode(partition))?;
    order.retain(|other| !ours.contains(other));
    order.insert(0, number);
    set_order(variables, &order)?;
    ours.iter().skip(1).try_for_each(|duplicate| fs::remove_file(file(variables, &name(*duplicate))))?;
    // Some firmware restores its own order at each boot.
    write(variables, "BootNext", &number.to_le_bytes())
}

/// Removes our entry, if it leads to `partition`.
pub fn remove(variables: &Path, partition: &EfiPartition) -> io::Result<()> {
    for (number, entry) in entries(variables)? {
        if is_ours(&entry) && entry.windows(16).any(|bytes| bytes == partition.guid) {
            let mut order = order(variables)?;
            order.retain(|other| *other != number);
            set_order(variables, &order)?;
            fs::remove_file(file(variables, &name(number)))?;
        }
    }
    Ok(())
}

/// Encodes an `EFI_LOAD_OPTION`. Its path begins at the partition, so that it stays valid when the disk moves to
/// another port.
fn encode(partition: &EfiPartition) -> Vec<u8> {
    const GPT_WITH_GUID: [u8; 2] = [2, 2];
    let node = |kind: [u8; 2], data: &[u8]| [&kind, &(data.len() as u16 + 4).to_le_bytes(), data].concat();
    let drive = [
        &partition.number.to_le_bytes()[..],
        &partition.first_sector.to_le_bytes(),
        &partition.sectors.to_le_bytes(),
        &partition.guid,
        &GPT_WITH_GUID,
    ];
    let loader = format!(r"\EFI\BOOT\BOOT{}.EFI", Arch::NATIVE.efi_suffix().to_ascii_uppercase());
    // A hard drive, a file, and the end.
    let path =
        [node([4, 1], &drive.concat()), node([4, 4], &utf16(&loader)), node([0x7f, 0xff], &[])].concat();
    [&ACTIVE[..], &(path.len() as u16).to_le_bytes(), &utf16(TITLE), &path].concat()
}

fn is_ours(entry: &[u8]) -> bool {
    entry.get(TITLE_OFFSET..).is_some_and(|rest| rest.starts_with(&utf16(TITLE)))
}

fn utf16(text: &str) -> Vec<u8> {
    text.encode_utf16().chain([0]).flat_map(u16::to_le_bytes).collect()
}

fn entries(variables: &Path) -> io::Result<BTreeMap<u16, Vec<u8>>> {
    let number_of =
        |file: &str| u16::from_str_radix(file.strip_prefix("Boot")?.strip_suffix(GLOBAL)?, 16).ok();
    let mut entries = BTreeMap::new();
    for variable in fs::read_dir(variables)? {
        if let Some(number) = number_of(&variable?.file_name().to_string_lossy()) {
            entries.insert(number, read(variables, &name(number))?);
        }
    }
    Ok(entries)
}

fn order(variables: &Path) -> io::Result<Vec<u16>> {
    Ok(read(variables, "BootOrder")?.as_chunks().0.iter().copied().map(u16::from_le_bytes).collect())
}

fn set_order(variables: &Path, order: &[u16]) -> io::Result<()> {
    write(variables, "BootOrder", &order.iter().copied().flat_map(u16::to_le_bytes).collect::<Vec<_>>())
}

/// The value of a variable; empty if there is none.
pub(crate) fn read(variables: &Path, name: &str) -> io::Result<Vec<u8>> {
    match fs::read(file(variables, name)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        result => Ok(result?.get(ATTRIBUTES.len()..).unwrap_or_default().to_vec()),
    }
}

fn write(variables: &Path, name: &str, value: &[u8]) -> io::Result<()> {
    fs::write(file(variables, name), [&ATTRIBUTES, value].concat())
}

fn name(number: u16) -> String {
    format!("Boot{number:04X}")
}

fn file(variables: &Path, name: &str) -> PathBuf {
    variables.join(format!("{name}{GLOBAL}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn partition(id: u8) -> EfiPartition {
        let mut partition = EfiPartition::default();
        partition.guid = [id; 16];
        partition
    }

    #[test]
    fn there_is_one_entry_of_ours_and_the_others_stay() {
        let dir = tempfile::tempdir().unwrap();
        let variables = dir.path();
        let foreign = [&[0; TITLE_OFFSET][..], &utf16("rmachine rescue")].concat();
        write(variables, "Boot0000", &foreign).unwrap();
        set_order(variables, &[0, 1]).unwrap();
        replace(variables, &partition(7)).unwrap();
        assert_eq!(order(variables).unwrap(), [2, 0, 1]);

        write(variables, "Boot00AB", &encode(&partition(8))).unwrap();
        set_order(variables, &[0xab, 0, 2, 1]).unwrap();
        replace(variables, &partition(9)).unwrap();
        remove(variables, &partition(7)).unwrap();
        assert_eq!(order(variables).unwrap(), [2, 0, 1]);
        assert_eq!(entries(variables).unwrap(), [(0, foreign.clone()), (2, encode(&partition(9)))].into());

        remove(variables, &partition(9)).unwrap();
        assert_eq!(order(variables).unwrap(), [0, 1]);
        assert_eq!(entries(variables).unwrap(), [(0, foreign)].into());
    }
}

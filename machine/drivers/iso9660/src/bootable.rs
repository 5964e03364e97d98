//! Builds an image that boots both as a CD and as a disk, with BIOS or UEFI.
//!
//! On a CD, the firmware follows the El Torito catalog to GRUB's image or to a FAT filesystem. On a disk it reads
//! sector 0, which ISO 9660 leaves free. The boot code in that sector loads the same GRUB image, and a partition entry
//! points to the same filesystem.

use std::collections::BTreeMap;
use std::io;

use crate::tree::Tree;
use crate::{SECTOR, both_orders, descriptor};

const PRIMARY: usize = 16;
const PATH_TABLES: [usize; 2] = [19, 20];
/// The sector of the first directory. It lies after the first 64 KiB, because readers treat that area as volume
/// descriptors.
const FIRST_DIRECTORY: usize = 32;
const DISK_SECTOR: usize = 512;
const LONGEST_NAME: usize = 30;

const CATALOG: &str = "boot/boot.cat";
const BIOS_IMAGE: &str = "boot/bios.img";
const EFI_IMAGE: &str = "boot/efi.img";

/// El Torito's platform ids. The id for EFI is also the type of an EFI partition.
const BIOS: u8 = 0;
const EFI: u8 = 0xef;

/// Builds a bootable image with this label and these files, which must not be below `boot/`. `efi` is a FAT filesystem
/// of less than 32 MiB. `bios` is GRUB's `boot_hybrid.img`, followed by an image in GRUB's `i386-pc-eltorito` format.
pub fn bootable(
    label: &str,
    files: &BTreeMap<String, Vec<u8>>,
    efi: &[u8],
    bios: Option<&[u8]>,
) -> io::Result<Vec<u8>> {
    let mut names = files.keys().flat_map(|path| path.split('/')).chain([label]);
    if let Some(name) = names.find(|name| name.is_empty() || name.len() > LONGEST_NAME) {
        return Err(io::Error::other(format!("the name `{name}` must have 1 to {LONGEST_NAME} bytes")));
    }
    if bios.is_some_and(|loader| loader.len() < 2 * SECTOR) {
        return Err(io::Error::other("the boot loader for BIOS is incomplete"));
    }
    let efi_sectors = u16::try_from(efi.len().div_ceil(DISK_SECTOR))
        .map_err(|_| io::Error::other("the EFI partition is too large"))?;
    let mut contents: Vec<(&str, &[u8])> = vec![(CATALOG, &[0; SECTOR]), (EFI_IMAGE, efi)];
    contents.extend(bios.map(|loader| (BIOS_IMAGE, &loader[DISK_SECTOR..])));
    contents.extend(files.iter().map(|(path, bytes)| (path.as_str(), bytes.as_slice())));
    let tree = Tree::new(&contents, FIRST_DIRECTORY);
    if tree.path_table(false).len() > SECTOR {
        return Err(io::Error::other("there are too many directories"));
    }

    // Pad the image, because drives fail when they read ahead past the end of a disc, and hypervisors require a whole
    // number of MiB.
    let mut image = vec![0; ((tree.end + 150) * SECTOR).next_multiple_of(1 << 20)];
    write_descriptors(&mut image, label, &tree);
    for (path, listing) in tree.listings() {
        put(&mut image, tree.sector_of(path) * SECTOR, &listing);
    }
    for (path, bytes) in contents {
        put(&mut image, tree.sector_of(path) * SECTOR, bytes);
    }
    let mut entries = Vec::new();
    if let Some(loader) = bios {
        link_grub(&mut image, loader, tree.sector_of(BIOS_IMAGE));
        // The first sector of the CD image loads the others.
        entries.push((BIOS, tree.sector_of(BIOS_IMAGE), 4));
    }
    entries.push((EFI, tree.sector_of(EFI_IMAGE), efi_sectors));
    put(&mut image, tree.sector_of(CATALOG) * SECTOR, &catalog(&entries));
    write_partitions(&mut image, tree.sector_of(EFI_IMAGE) * SECTOR / DISK_SECTOR, efi_sectors.into());
    Ok(image)
}

fn write_descriptors(image: &mut [u8], label: &str, tree: &Tree<'_>) {
    let [little, big] = PATH_TABLES;
    put(image, little * SECTOR, &tree.path_table(false));
    put(image, big * SECTOR, &tree.path_table(true));
    let mut primary = descriptor(label, image.len() / SECTOR);
    put(&mut primary, 132, &both_orders(tree.path_table(false).len()));
    put(&mut primary, 140, &(little as u32).to_le_bytes());
    put(&mut primary, 148, &(big as u32).to_be_bytes());
    put(&mut primary, 156, &tree.root_record());
    // Leave the publisher and similar fields blank. Four unspecified dates and the file structure version follow.
    primary.resize(813, b' ');
    primary.extend(b"0000000000000000\0".repeat(4));
    primary.push(1);
    put(image, PRIMARY * SECTOR, &primary);
    put(image, (PRIMARY + 1) * SECTOR, b"\0CD001\x01EL TORITO SPECIFICATION");
    put(image, (PRIMARY + 1) * SECTOR + 71, &(tree.sector_of(CATALOG) as u32).to_le_bytes());
    put(image, (PRIMARY + 2) * SECTOR, b"\xffCD001\x01");
}

/// Builds the El Torito boot catalog. Each of its one or two entries has a platform, a sector of the CD, and the number
/// of disk sectors to load.
fn catalog(entries: &[(u8, usize, u16)]) -> Vec<u8> {
    let mut catalog = vec![0; 64 * entries.len()];
    for (index, (bytes, (platform, sector, count))) in catalog.chunks_mut(64).zip(entries).enumerate() {
        if index == 0 {
            // The validation entry, whose words add up to zero.
            let sum = u16::from_le_bytes([1, *platform]).wrapping_add(0xaa55);
            put(bytes, 0, &[1, *platform]);
            put(bytes, 28, &sum.wrapping_neg().to_le_bytes());
            put(bytes, 30, &[0x55, 0xaa]);
        } else {
            // The header of the last section, which has one entry.
            put(bytes, 0, &[0x91, *platform, 1]);
        }
        // Bootable, without emulation of a floppy.
        bytes[32] = 0x88;
        put(bytes, 38, &count.to_le_bytes());
        put(bytes, 40, &(*sector as u32).to_le_bytes());
    }
    catalog
}

/// Patches each stage of GRUB with the location of the next stage. GRUB's image must be at `sector` already.
fn link_grub(image: &mut [u8], loader: &[u8], sector: usize) {
    let start = sector * SECTOR;
    let length = loader.len() - DISK_SECTOR;
    // From a disk: the boot code loads the first sector of the core, and that loads the rest.
    let core = ((start + SECTOR) / DISK_SECTOR) as u64;
    put(image, 0, &loader[..0x1b0]);
    put(image, 0x1b0, &core.to_le_bytes());
    put(image, start + SECTOR + 0x1f4, &(core + 1).to_le_bytes());
    // From a CD: the boot information table.
    let words = image[start + 64..start + length.next_multiple_of(4)].as_chunks().0;
    let sum = words.iter().copied().map(u32::from_le_bytes).fold(0, u32::wrapping_add);
    put(
        image,
        start + 8,
        [PRIMARY as u32, sector as u32, length as u32, sum].map(u32::to_le_bytes).as_flattened(),
    );
}

/// Writes the partition table. Some BIOSes boot a disk only if it has an active partition, so the table has an active
/// partition that spans the whole image. That partition overlaps the EFI partition, which UEFI would refuse, so it is
/// given type 0 (unused).
fn write_partitions(image: &mut [u8], efi_start: usize, efi_sectors: usize) {
    let partitions = [(0x80, 0, 0, image.len() / DISK_SECTOR), (0, EFI, efi_start, efi_sectors)];
    put(image, 440, b"RMCH");
    for (entry, (flags, kind, start, sectors)) in image[446..].chunks_mut(16).zip(partitions) {
        entry[0] = flags;
        put(entry, 1, &cylinder_head_sector(start));
        entry[4] = kind;
        put(entry, 5, &cylinder_head_sector(start + sectors - 1));
        put(entry, 8, &(start as u32).to_le_bytes());
        put(entry, 12, &(sectors as u32).to_le_bytes());
    }
    put(image, 510, &[0x55, 0xaa]);
}

/// Converts a sector number to a CHS address, for a disk with 64 heads and 32 sectors per track.
fn cylinder_head_sector(sector: usize) -> [u8; 3] {
    let cylinder = (sector / (64 * 32)).min(1023);
    [sector / 32 % 64, (sector % 32 + 1) | ((cylinder >> 8) << 6), cylinder].map(|field| field as u8)
}

fn put(structure: &mut [u8], offset: usize, field: &[u8]) {
    structure[offset..offset + field.len()].copy_from_slice(field);
}

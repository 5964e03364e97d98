//! Turns a medium into a boot disk.

use std::io;
use std::time::UNIX_EPOCH;

use hostos_api::manifest::{EFI_LOADER_FILE, SHIM_FILE};
use hostos_api::{Arch, STATE_DISK, state_format};
use update_core::{BootState, Slot};
use uuid::Uuid;

use crate::disk::{BOOT_VOLUME, SCRIPT, is_installed, plan_slot, slot_volume, verify_payload};
use crate::fat::{Node, Plan};
use crate::layout::{BIOS, CONFIG, ENVIRONMENT, MIB, REQUEST};
use crate::loader::bios;
use crate::medium::put;
use crate::{BootDisk, DiskError, Extent, MINIMUM_SIZE, Medium, Release, gpt};

/// The marker in sector 0 while an installation is in progress. Firmware does not boot a disk with this marker, and a
/// later installation is allowed to overwrite the disk.
const UNFINISHED: &[u8] = b"rmachine: installation in progress\n";

/// What a medium holds before an installation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Content {
    /// The medium is blank or holds an interrupted installation.
    Blank,
    /// A boot disk.
    Installed,
    /// Data other than a boot disk.
    Data,
}

/// Examines the first and the last MiB, where partition tables, filesystems and RAID members have their signatures.
pub fn inspect(medium: &impl Medium) -> Result<Content, DiskError> {
    check_size(medium)?;
    let [head, tail] = ends(medium).map(|offset| medium.read_at(MIB as usize, offset));
    let head = head?;
    let tail = tail?;
    let zeros = vec![0; MIB as usize];
    // Compare the whole sector: if another program writes a partition table later, the mark survives but the rest of
    // the sector changes.
    Ok(if head.starts_with(&marked_sector(UNFINISHED)) || head == zeros && tail == zeros {
        Content::Blank
    } else if is_installed(medium)? {
        Content::Installed
    } else {
        Content::Data
    })
}

/// The options of an installation.
#[derive(Clone, Debug, Default)]
pub struct InstallOptions {
    /// Extra kernel arguments, which apply to every release.
    pub kernel_arguments: Vec<String>,
    /// An Ignition config for the first boot.
    pub config: Option<Vec<u8>>,
    /// Whether to create the state filesystem now. Otherwise the first boot creates it, when the disk's real size is
    /// known.
    pub format_state: bool,
}

/// An installation that is complete except for the disk's first sector. The caller may fill the state partition before
/// finishing it.
#[must_use = "the disk does not boot until the installation is finished"]
pub struct Installation<M> {
    disk: BootDisk<M>,
    boot_code: Vec<u8>,
}

impl<M: Medium> Installation<M> {
    /// Begins an installation on `medium`, overwriting any existing data. Use [`inspect`] to check for such data first.
    /// All input is validated before the first write.
    pub fn begin(medium: M, release: &Release, options: &InstallOptions) -> Result<Self, DiskError> {
        Self::begin_request(medium, release, options, None)
    }

    /// Begins an installation like [`Self::begin`], and records the installation request's id on the disk. See
    /// [`BootDisk::request`].
    pub fn begin_request(
        medium: M,
        release: &Release,
        options: &InstallOptions,
        request: Option<&str>,
    ) -> Result<Self, DiskError> {
        Self::write(medium, release, options, request, SHIM_FILE)
    }

    /// Begins an installation like [`Self::begin`], but makes the firmware start GRUB directly instead of through shim.
    /// This is only for firmware without Secure Boot. It saves a second on an emulated CPU, because shim hashes GRUB
    /// even when Secure Boot is off.
    pub fn begin_without_shim(
        medium: M,
        release: &Release,
        options: &InstallOptions,
    ) -> Result<Self, DiskError> {
        Self::write(medium, release, options, None, EFI_LOADER_FILE)
    }

    /// Writes the installation. `first` is the release's file that UEFI firmware starts.
    fn write(
        mut medium: M,
        release: &Release,
        options: &InstallOptions,
        request: Option<&str>,
        first: &str,
    ) -> Result<Self, DiskError> {
        check_size(&medium)?;
        let arch = arch_of(release)?;
        // Only x86 has a BIOS. Elsewhere its partition stays unused, so that all disks have one layout.
        let (boot_code, core) = if arch == Arch::Amd64 {
            bios::Loader::for_installation(release).map(|loader| (loader.boot_code, loader.core))?
        } else {
            (Vec::new(), vec![0; 512])
        };
        let boot_partition = plan_boot_partition(release, arch, options, request, first)?;
        plan_slot(Slot::A, release)?;
        verify_payload(release)?;

        medium.commit(&marked_sector(UNFINISHED), 0)?;
        wipe_signatures(&mut medium)?;
        medium.write_at(&core, BIOS.start)?;
        boot_partition.write(&mut medium)?;
        BOOT_VOLUME.commit(&mut medium)?;
        slot_volume(Slot::B).erase(&mut medium)?;
        prepare_state(&mut medium, options.format_state)?;
        let mut disk = BootDisk { medium };
        disk.write_slot(Slot::A, release)?;
        gpt::write(&mut disk.medium, Uuid::new_v4())?;
        Ok(Self { disk, boot_code })
    }

    /// The medium that is being installed.
    pub fn medium(&self) -> &M {
        &self.disk.medium
    }

    /// Makes the disk bootable.
    pub fn finish(mut self) -> Result<BootDisk<M>, DiskError> {
        let mbr = gpt::protective_mbr(&self.disk.medium, &self.boot_code);
        self.disk.medium.commit(&mbr, 0)?;
        Ok(self.disk)
    }
}

fn check_size(medium: &impl Medium) -> Result<(), DiskError> {
    if medium.size() < MINIMUM_SIZE { Err(DiskError::TooSmall(medium.size())) } else { Ok(()) }
}

fn ends(medium: &impl Medium) -> [u64; 2] {
    [0, medium.size() - MIB]
}

fn marked_sector(mark: &[u8]) -> [u8; 512] {
    let mut sector = [0; 512];
    put(&mut sector, 0, mark);
    sector
}

/// Clears both ends of the medium, except for sector 0. Skips ranges that are already zero, since writing them would
/// only enlarge images.
fn wipe_signatures(medium: &mut impl Medium) -> io::Result<()> {
    for start in ends(medium) {
        let offset = start.max(512);
        let zeros = vec![0; (start + MIB - offset) as usize];
        if medium.read_at(zeros.len(), offset)? != zeros {
            medium.write_at(&zeros, offset)?;
        }
    }
    Ok(())
}

/// Returns two file names in `efi/boot`: the program that firmware starts, and the program that shim starts.
pub(crate) fn efi_names(arch: Arch) -> [String; 2] {
    ["boot", "grub"].map(|stem| format!("{stem}{}.efi", arch.efi_suffix()))
}

pub(crate) fn arch_of(release: &Release) -> Result<Arch, DiskError> {
    let name = release.manifest().arch_name();
    Arch::from_name(name).ok_or_else(|| DiskError::Manifest(format!("`{name}` is not a known architecture")))
}

fn plan_boot_partition(
    release: &Release,
    arch: Arch,
    options: &InstallOptions,
    request: Option<&str>,
    first: &str,
) -> Result<Plan, DiskError> {
    let state = BootState { append: options.kernel_arguments.clone(), ..BootState::new(Slot::A) };
    let mut environment = state.to_sector()?;
    environment.resize(1024, b'#');
    let start = release.loader(first)?;
    let grub = release.loader(EFI_LOADER_FILE)?;
    let [start_name, grub_name] = efi_names(arch);
    let programs = [Node::File(&start_name, &start), Node::File(&grub_name, &grub)];
    let programs = if first == SHIM_FILE { &programs[..] } else { &programs[..1] };
    // Debian's signed GRUB has this path built in.
    let script = [Node::File("grub.cfg", SCRIPT)];
    let efi = [Node::Directory("boot", programs), Node::Directory("debian", &script)];
    let mut root = vec![Node::File(ENVIRONMENT, &environment), Node::Directory("efi", &efi)];
    root.extend(options.config.as_deref().map(|config| Node::File(CONFIG, config)));
    root.extend(request.map(|id| Node::File(REQUEST, id.as_bytes())));
    BOOT_VOLUME.plan(&root)
}

fn prepare_state(medium: &mut impl Medium, format: bool) -> Result<(), DiskError> {
    let Extent { start, size } = Extent::of_state(medium.size());
    medium.write_at(&[0; ext4_format::BLOCK_SIZE as usize], start)?;
    if !format {
        return Ok(medium.write_at(state_format::UNFORMATTED, start)?);
    }
    let time = UNIX_EPOCH.elapsed().map_or(0, |since| since.as_secs() as u32);
    let options =
        ext4_format::Options { label: STATE_DISK.to_owned(), uuid: Uuid::new_v4().into_bytes(), time };
    Ok(ext4_format::format(&mut Partition { medium, start }, size, &options)?)
}

struct Partition<'a, M> {
    medium: &'a mut M,
    start: u64,
}

impl<M: Medium> ext4_format::Device for Partition<'_, M> {
    fn write_at(&mut self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.medium.write_at(bytes, self.start + offset)
    }
}

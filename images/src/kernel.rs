//! Takes kernel and modules out of Debian's kernel package.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use hostos_api::Arch;
use hostos_api::manifest::Flavor;

use crate::firmware::Firmware;
use crate::module_list::Wanted;
use crate::modules::{Module, Modules, ModulesError};
use crate::notices::debian::Control;
use crate::notices::{Notices, Part};
use crate::package::{self, Lists, Package, PackageError};
use crate::{Progress, Series, series};

/// An error that prevents the kernel from being obtained.
#[derive(Debug, thiserror::Error)]
pub enum KernelError {
    /// The kernel package could not be fetched.
    #[error(transparent)]
    Package(#[from] PackageError),
    /// The kernel's modules could not be selected.
    #[error(transparent)]
    Modules(#[from] ModulesError),
    /// The package does not have the layout expected of Debian's kernel.
    #[error("the kernel package in {} has no {what}", dir.display())]
    Shape {
        /// The directory of the unpacked package.
        dir: PathBuf,
        /// What the package lacks.
        what: &'static str,
    },
}

/// A kernel and the modules that were chosen from it.
pub(crate) struct Kernel {
    /// The kernel release, as `uname -r` prints it.
    pub(crate) release: String,
    /// The part of the release's version that identifies the kernel: its Debian version and build date.
    pub(crate) stamp: String,
    pub(crate) image: Vec<u8>,
    /// The text of the lists that selected the modules.
    pub(crate) list: String,
    /// The initramfs's modules, in load order.
    pub(crate) root: Vec<Module>,
    /// The initramfs's modules that are loaded for the trial boot of an update or a takeover.
    pub(crate) trial: Vec<Module>,
    /// The drivers in the initramfs of boot disks. A machine loads the drivers that match its devices.
    pub(crate) disk: Vec<Module>,
    /// The modules that are loaded before the network is set up and the config is applied, in load order.
    pub(crate) early: Vec<Module>,
    /// The modules that are loaded in the background while the network comes up, in load order.
    pub(crate) late: Vec<Module>,
    /// The modules loaded once the machine is ready, in load order.
    pub(crate) idle: Vec<Module>,
    /// The drivers that are loaded for the devices that a machine has.
    pub(crate) devices: Vec<Module>,
    /// The modules that are loaded only on request.
    pub(crate) spare: Vec<Module>,
    /// `modules.builtin` of the package.
    pub(crate) built_in: String,
    /// Files below `lib/firmware`.
    pub(crate) firmware: BTreeMap<String, Vec<u8>>,
    /// The CPU microcode, as uncompressed archives for an initramfs.
    pub(crate) microcode: Vec<u8>,
    /// The notices of the kernel, the firmware and the microcode.
    pub(crate) notices: Notices,
}

impl Kernel {
    /// Returns the drivers' names, against which a workstation checks a server's hardware.
    pub(crate) fn drivers(&self) -> install_api::takeover::Drivers {
        let with_built_in = |lists: &[&[Module]]| {
            let modules = lists.iter().copied().flatten();
            modules.map(|module| module.name.clone()).chain(names(&self.built_in)).collect()
        };
        let mut drivers = install_api::takeover::Drivers::default();
        drivers.boot = with_built_in(&[&self.root, &self.disk]);
        drivers.devices = with_built_in(&[&self.root, &self.early, &self.devices]);
        drivers
    }
}

/// Reads the module lists for `flavor` from the directory `lists`.
pub(crate) fn wanted(flavor: Flavor, arch: Arch, lists: &Path) -> Result<Wanted, KernelError> {
    let mut wanted = Wanted::default();
    if flavor == Flavor::Metal {
        wanted.read(&lists.join("metal.list"), arch)?;
    }
    wanted.read(&lists.join("common.list"), arch)?;
    Ok(wanted)
}

/// The newest kernel of `series` for `flavor`.
pub(crate) fn take(
    flavor: Flavor,
    arch: Arch,
    series: Series,
    lists: Lists,
    wanted: &Wanted,
    cache: &Path,
    progress: Progress<'_>,
) -> Result<Kernel, KernelError> {
    progress(&format!("looking for the newest kernel of {}", series.suite));
    let cache = &package::of_suite(series.suite, arch.name(), lists, cache)?;
    let package = newest(flavor, arch, cache)?;
    let dir = package::unpacked(&package, cache, progress)?;
    let release = package.name.trim_start_matches("linux-image-").to_owned();
    let shape = |what| KernelError::Shape { dir: dir.clone(), what };
    let image =
        fs::read(dir.join("boot").join(format!("vmlinuz-{release}"))).map_err(|_| shape("boot/vmlinuz"))?;
    let stamp = series::stamp(&image).ok_or_else(|| shape("version and date in its kernel"))?;
    let base = ["usr/lib/modules", "lib/modules"]
        .iter()
        .map(|parent| dir.join(parent).join(&release))
        .find(|base| base.is_dir())
        .ok_or_else(|| shape("lib/modules"))?;
    progress("choosing kernel modules");
    let modules = Modules::find(&base)?;
    let built_in = fs::read_to_string(base.join("modules.builtin")).map_err(|_| shape("modules.builtin"))?;
    let mut loaded = names(&built_in);
    // Under Secure Boot the kernel insists on Debian's signatures, so metal's modules stay as they are.
    let fit = |mut module: Module| {
        if flavor == Flavor::Vm {
            module = module.unsigned();
            crate::modinfo::drop_type_information(&mut module.content);
        }
        module
    };
    let ordered = |names: &[String], loaded: &mut BTreeSet<String>| -> Result<Vec<Module>, ModulesError> {
        Ok(modules.ordered(&modules.expand(names, &wanted.excluded)?, loaded)?.into_iter().map(fit).collect())
    };
    let root = ordered(&wanted.root, &mut loaded)?;
    // Most boots do not load these, so later lists cannot rely on them.
    let trial = ordered(&wanted.trial, &mut loaded.clone())?;
    let disk = ordered(&wanted.disk, &mut loaded.clone())?;
    let mut choose = |names| ordered(names, &mut loaded);
    let early = choose(&wanted.early)?;
    let late = choose(&wanted.late)?;
    let idle = choose(&wanted.idle)?;
    let devices = choose(&wanted.devices)?;
    let spare = choose(&wanted.spare)?;
    let packages = Firmware::fetch(&wanted.firmware, cache, progress)?;
    let mut firmware = packages.files_of(&devices)?;
    firmware.extend(packages.files_of(&spare)?);
    let microcode = packages.microcode()?;
    let unreadable = |source| ModulesError::Read { path: cache.clone(), source };
    let mut notices =
        notices(flavor, &Control::of_debian(&package.fields, series.suite), &dir).map_err(unreadable)?;
    packages.add_notices(&mut notices, &firmware, series.suite).map_err(unreadable)?;
    Ok(Kernel {
        release,
        stamp,
        image,
        list: wanted.text.clone(),
        root,
        trial,
        disk,
        early,
        late,
        idle,
        devices,
        spare,
        built_in,
        firmware,
        microcode,
        notices,
    })
}

fn notices(flavor: Flavor, control: &Control, dir: &Path) -> io::Result<Notices> {
    let note = match flavor {
        Flavor::Vm => {
            "The kernel is Debian's, unchanged. Its modules were altered when this release was built: they are \
             decompressed, and their signatures and most BTF type information are removed. The code that does so is \
             images/src/kernel.rs in rmachine's source."
        }
        Flavor::Metal => {
            "The kernel and its modules are Debian's, unchanged except that the modules are decompressed."
        }
    };
    let mut component = control.component(Part::Kernel, "linux", Some("GPL-2.0-only")).with_note(note);
    component.sources = control.sources("linux");
    let mut notices = Notices::default();
    notices.add(component.covering(&["usr/lib/modules"]), control.texts(dir)?)?;
    Ok(notices)
}

/// Downloads and unpacks the packages that [`take`] needs. The firmware packages are chosen by the module lists that
/// are compiled into this crate.
pub(crate) fn fetch(
    flavor: Flavor,
    arch: Arch,
    series: Series,
    cache: &Path,
    progress: Progress<'_>,
) -> Result<(), KernelError> {
    let mut wanted = Wanted::default();
    if flavor == Flavor::Metal {
        wanted.add(include_str!("../modules/metal.list"), Path::new("metal.list"), arch)?;
    }
    wanted.add(include_str!("../modules/common.list"), Path::new("common.list"), arch)?;
    let cache = &package::of_suite(series.suite, arch.name(), Lists::MayBeOld, cache)?;
    package::unpacked(&newest(flavor, arch, cache)?, cache, progress)?;
    Firmware::fetch(&wanted.firmware, cache, progress)?;
    Ok(())
}

fn newest(flavor: Flavor, arch: Arch, cache: &Path) -> Result<Package, PackageError> {
    let meta = match flavor {
        Flavor::Vm => format!("linux-image-cloud-{arch}"),
        Flavor::Metal => format!("linux-image-{arch}"),
    };
    package::resolve(&meta, "linux-image-", cache)
}

/// Returns the names of the modules that are built into this kernel.
fn names(built_in: &str) -> BTreeSet<String> {
    let stems = built_in.lines().filter_map(|line| Path::new(line.trim()).file_stem());
    stems.map(|stem| crate::modinfo::normal(&stem.to_string_lossy())).collect()
}

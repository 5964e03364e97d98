//! Builds GRUB for BIOS as a small core image, followed by uncompressed modules that the core loads by sector number.
//!
//! The modules are kept out of the core because a core image is always compressed. Decompressing a core with all
//! modules would take a fifth of GRUB's run time.

use std::fs;
use std::io;
use std::path::Path;
use std::process::Command;

/// The modules built into the core, which it needs to read the other modules.
const BUILT_IN: [&str; 2] = ["biosdisk", "part_gpt"];
/// The modules that the script of `boot-disk` needs. The signed GRUB for UEFI has them built in.
const MODULES: &str = "fat normal linux16 loadenv test echo minicmd serial terminal sleep regexp";
/// The GRUB commands that run the script of `boot-disk`. The script is on the booted disk, where the signed GRUB
/// expects it.
const TO_THE_SCRIPT: &str =
    "regexp --set=1:drive '^([^,]*),' $root\nset root=$drive,gpt2\nset prefix=($root)/EFI/debian\n";

const DISK_FORMAT: [&str; 2] = ["--format=i386-pc", "--prefix=(,gpt1)/"];
const CD_FORMAT: [&str; 2] = ["--format=i386-pc-eltorito", "--prefix=/EFI/debian"];
/// The additional modules that an installation medium's GRUB script needs. That script may go on to run the GRUB script
/// of a disk.
const CD_MODULES: [&str; 2] = ["iso9660", "configfile"];

const SECTOR: usize = 512;
/// The space reserved for the core, in bytes.
const CORE_BYTES: usize = 64 << 10;

/// Builds the content of the first partition. `program` is grub-mkimage, and `directory` holds GRUB's modules.
pub(crate) fn build(program: &Command, directory: &Path) -> io::Result<Vec<u8>> {
    let dependencies = fs::read_to_string(directory.join("moddep.lst"))?;
    let mut order = BUILT_IN.to_vec();
    MODULES.split(' ').for_each(|name| add_after_dependencies(name, &dependencies, &mut order));
    let mut partition = vec![0; CORE_BYTES];
    let mut commands = String::new();
    for name in &order[BUILT_IN.len()..] {
        let first = partition.len() / SECTOR;
        partition.extend(fs::read(directory.join(name).with_extension("mod"))?);
        partition.resize(partition.len().next_multiple_of(SECTOR), 0);
        commands += &format!("insmod ($root){first}+{}\n", partition.len() / SECTOR - first);
    }
    let core =
        link(program, directory, &[&DISK_FORMAT[..], &BUILT_IN].concat(), &(commands + TO_THE_SCRIPT))?;
    if core.len() > CORE_BYTES {
        return Err(io::Error::other(format!(
            "GRUB's core has {} bytes, room is for {CORE_BYTES}",
            core.len()
        )));
    }
    partition[..core.len()].copy_from_slice(&core);
    Ok(partition)
}

/// Builds a core that contains all modules. A disk boots it only while the result of [`build`] is being replaced.
pub(crate) fn build_interim(program: &Command, directory: &Path) -> io::Result<Vec<u8>> {
    let mut arguments = [DISK_FORMAT, BUILT_IN].concat();
    arguments.extend(MODULES.split(' '));
    link(program, directory, &arguments, TO_THE_SCRIPT)
}

/// Builds GRUB for an installation medium. The result is a boot sector for USB sticks, followed by an El Torito image
/// that contains all modules.
pub(crate) fn build_for_cd(program: &Command, directory: &Path) -> io::Result<Vec<u8>> {
    let mut arguments = [CD_FORMAT, BUILT_IN, CD_MODULES].concat();
    arguments.extend(MODULES.split(' '));
    Ok([fs::read(directory.join("boot_hybrid.img"))?, link(program, directory, &arguments, "\n")?].concat())
}

fn add_after_dependencies<'a>(name: &'a str, dependencies: &'a str, order: &mut Vec<&'a str>) {
    if order.contains(&name) {
        return;
    }
    let needed = dependencies.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    for other in needed.unwrap_or_default().split_whitespace() {
        add_after_dependencies(other, dependencies, order);
    }
    order.push(name);
}

fn link(program: &Command, directory: &Path, arguments: &[&str], commands: &str) -> io::Result<Vec<u8>> {
    let mut command = Command::new(program.get_program());
    command.args(program.get_args()).env_remove("LD_PRELOAD").env("LC_ALL", "C");
    // The output goes to a file, because grub-mkimage syncs its output, which fails for a pipe.
    let scratch = tempfile::tempdir()?;
    let [config, core] = ["config", "core"].map(|name| scratch.path().join(name));
    fs::write(&config, commands)?;
    command.arg("--directory").arg(directory);
    let output = command.arg("--config").arg(config).arg("--output").arg(&core).args(arguments).output()?;
    if !output.status.success() {
        return Err(io::Error::other(String::from_utf8_lossy(&output.stderr).trim().to_owned()));
    }
    fs::read(core)
}

//! GRUB for BIOS: a small core, followed by plain modules that it loads by their sectors.
//!
//! A core is always compressed, and with all modules inside, unpacking it is a fifth of GRUB's time.

use std::fs;
use std::io;
use std::path::Path;
use std::process::Command;

/// What it takes to read the other modules.
const BUILT_IN: [&str; 2] = ["biosdisk", "part_gpt"];
/// What the script of `boot-disk` needs. The signed GRUB for UEFI has its own built in.
const MODULES: &str = "fat normal linux16 loadenv test echo minicmd serial terminal sleep regexp";
/// Goes on to that script: where the signed GRUB expects it, on the disk that was booted.
const TO_THE_SCRIPT: &str =
    "regexp --set=1:drive '^([^,]*),' $root\nset root=$drive,gpt2\nset prefix=($root)/EFI/debian\n";

const SECTOR: usize = 512;
/// The room of the core.
const CORE_BYTES: usize = 64 << 10;

/// The content of the first partition. `program` is grub-mkimage, `directory` has the modules.
pub(crate) fn build(program: Command, directory: &Path) -> io::Result<Vec<u8>> {
    let dependencies = fs::read_to_string(directory.join("moddep.lst"))?;
    let mut order = BUILT_IN.to_vec();
    MODULES.split(' ').for_each(|name| add_after_dependencies(name, &dependencies, &mut order));
    let (mut partition, mut commands) = (vec![0; CORE_BYTES], String::new());
    for name in &order[BUILT_IN.len()..] {
        let first = partition.len() / SECTOR;
        partition.extend(fs::read(directory.join(name).with_extension("mod"))?);
        partition.resize(partition.len().next_multiple_of(SECTOR), 0);
        commands += &format!("insmod ($root){first}+{}\n", partition.len() / SECTOR - first);
    }
    let core = core(program, directory, &(commands + TO_THE_SCRIPT))?;
    if core.len() > CORE_BYTES {
        return Err(io::Error::other(format!(
            "GRUB's core has {} bytes, room is for {CORE_BYTES}",
            core.len()
        )));
    }
    partition[..core.len()].copy_from_slice(&core);
    Ok(partition)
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

fn core(mut command: Command, directory: &Path, commands: &str) -> io::Result<Vec<u8>> {
    // It syncs its output, which fails for a pipe.
    let scratch = tempfile::tempdir()?;
    let [config, core] = ["config", "core"].map(|name| scratch.path().join(name));
    fs::write(&config, commands)?;
    command.args(["--format=i386-pc", "--prefix=(,gpt1)/", "--directory"]).arg(directory);
    let output = command.arg("--config").arg(config).arg("--output").arg(&core).args(BUILT_IN).output()?;
    if !output.status.success() {
        return Err(io::Error::other(String::from_utf8_lossy(&output.stderr).trim().to_owned()));
    }
    fs::read(core)
}

//! Lets a host run programs of the other architecture: copies QEMU's static user-mode emulators to it, with a unit that
//! registers them with binfmt_misc at each boot.
//!
//! All files are in `/etc` and `/opt`, so the setup outlasts updates of the image and works on any host with systemd.

mod download;
mod package;

use std::path::{Path, PathBuf};

use hostos_api::Arch;
use machine_core::driver::{Cancel, DriverError};
use machine_store::Store;

use crate::Shell;

const DIRECTORY: &str = "/opt/rmachine/emulators";
const UNIT: &str = "rmachine-emulate.service";
const HANDLERS: &str = "/proc/sys/fs/binfmt_misc";
/// The environment variable that names a directory with the emulators.
const VARIABLE: &str = "RMACHINE_EMULATORS";

/// An architecture that one emulator runs.
struct Guest {
    /// The architecture's name, as in `qemu-NAME`.
    name: &'static str,
    /// The ELF class: 1 for 32 bits, 2 for 64.
    class: u8,
    /// The ELF header's `e_machine`.
    machine: u8,
}

const X86_64: Guest = Guest { name: "x86_64", class: 2, machine: 62 };
const I386: Guest = Guest { name: "i386", class: 1, machine: 3 };
const AARCH64: Guest = Guest { name: "aarch64", class: 2, machine: 183 };
const ARM: Guest = Guest { name: "arm", class: 1, machine: 40 };

fn guests(host: Arch) -> [Guest; 2] {
    if host == Arch::Arm64 { [X86_64, I386] } else { [AARCH64, ARM] }
}

impl Guest {
    /// Returns the emulator's path on the host. The name's suffix `-binfmt-P` tells Debian's QEMU that the kernel
    /// passes the original `argv[0]`. Using the suffix for this purpose works with any kernel version.
    fn path(&self) -> String {
        format!("{DIRECTORY}/{}-binfmt-P", self.name)
    }

    /// Returns the binfmt_misc rule, which matches little-endian executables and shared objects of any OS ABI. With the
    /// flag `F`, the kernel keeps the emulator open, so containers need no copy of it. The flag `C` is omitted so that
    /// set-uid programs gain no privileges. Granting privileges would be unsafe, since the caller can control QEMU
    /// through environment variables.
    fn rule(&self) -> String {
        let escaped = |bytes: [u8; 20]| bytes.map(|byte| format!("\\x{byte:02x}")).concat();
        let mut magic = [0; 20];
        let mut mask = [0xff; 20];
        magic[..7].copy_from_slice(&[0x7f, b'E', b'L', b'F', self.class, 1, 1]);
        magic[16] = 2;
        magic[18] = self.machine;
        mask[7] = 0;
        mask[16] = 0xfe;
        format!(":qemu-{}:M::{}:{}:{}:OPF", self.name, escaped(magic), escaped(mask), self.path())
    }
}

/// The emulators for hosts of one architecture, on this workstation.
#[derive(Debug)]
pub struct Emulators {
    host: Arch,
    programs: Vec<PathBuf>,
}

impl Emulators {
    /// Finds the emulators. If `RMACHINE_EMULATORS` names a directory, only that directory is searched. Otherwise the
    /// emulators in `/usr/bin` are used. If they are missing or unsuitable, Debian's package is downloaded and cached.
    pub fn find(host: Arch, store: &Store, cancel: &Cancel) -> Result<Self, DriverError> {
        let directory = match std::env::var_os(VARIABLE).filter(|it| !it.is_empty()) {
            Some(directory) => PathBuf::from(directory),
            None => match Self::in_directory(host, Path::new("/usr/bin")) {
                Ok(installed) => return Ok(installed),
                Err(_) => package::cached(host, store, cancel)?,
            },
        };
        Self::in_directory(host, &directory)
    }

    fn in_directory(host: Arch, directory: &Path) -> Result<Self, DriverError> {
        let find = |Guest { name, .. }: Guest| {
            let paths = ["-static", ""].map(|suffix| directory.join(format!("qemu-{name}{suffix}")));
            paths.into_iter().find(|path| is_static(path, host) == Some(true)).ok_or_else(|| {
                let message =
                    format!("{} has no qemu-{name} that is a static {host} program", directory.display());
                DriverError::check(message).hint(format!(
                    "unpack Debian's package qemu-user for {host}, and name its usr/bin in {VARIABLE}"
                ))
            })
        };
        Ok(Self { host, programs: guests(host).into_iter().map(find).collect::<Result<_, _>>()? })
    }

    /// Returns the platforms that the host can run with these emulators, in Docker's notation.
    #[must_use]
    pub fn platforms(&self) -> &'static str {
        if self.host == Arch::Arm64 { "linux/amd64 and linux/386" } else { "linux/arm64 and linux/arm" }
    }

    /// Installs the emulators on a host. This takes effect at once, and replaces any binfmt_misc handlers that have the
    /// same names. Running containers keep their emulator.
    pub fn install(&self, shell: &Shell) -> Result<(), DriverError> {
        let guests = guests(self.host);
        for (guest, program) in guests.iter().zip(&self.programs) {
            let contents = std::fs::read(program).map_err(|error| {
                DriverError::failed(format!("could not read {}", program.display())).source(error)
            })?;
            shell.write(&guest.path(), 0o755, &contents)?;
        }
        shell.write(&format!("{DIRECTORY}/register"), 0o644, script(&guests).as_bytes())?;
        // Run the script directly before installing the unit, because a failed unit would only point to the journal.
        shell.root(&format!("sh {DIRECTORY}/register")).map_err(|error| {
            error.hint("its kernel needs binfmt_misc, and /opt must allow programs to run")
        })?;
        shell.write(&format!("/etc/systemd/system/{UNIT}"), 0o644, unit().as_bytes())?;
        let enable =
            format!("systemctl daemon-reload && systemctl enable {UNIT} && sync -f /etc {DIRECTORY}");
        shell.root(&enable).map(drop)
    }
}

/// Undoes [`Emulators::install`]. Handlers that others have registered stay.
pub fn remove_emulators(shell: &Shell) -> Result<(), DriverError> {
    let command = format!(
        "set -e; unit=/etc/systemd/system/{UNIT}
         if test -e $unit; then systemctl disable --now {UNIT}; rm $unit; systemctl daemon-reload; fi
         for handler in {HANDLERS}/qemu-*; do
           if grep -qs {DIRECTORY}/ $handler; then env printf %s -1 >$handler; fi
         done
         rm -rf {DIRECTORY}; sync -f /etc /opt/"
    );
    shell.root(&command).map(drop)
}

fn script(guests: &[Guest]) -> String {
    let mut script = format!(
        "set -e\ntest -e {HANDLERS}/register || mount -t binfmt_misc binfmt_misc {HANDLERS} || test -e {HANDLERS}/register\n"
    );
    for guest in guests {
        let handler = format!("{HANDLERS}/qemu-{}", guest.name);
        let rule = guest.rule();
        // The kernel takes each write as a whole command.
        script += &format!("test ! -e {handler} || env printf %s -1 >{handler}\n");
        script += &format!("env printf %s '{rule}' >{HANDLERS}/register\n");
    }
    script
}

/// Returns the unit that registers the emulators. It is ordered after systemd-binfmt, which removes all handlers when
/// it starts.
fn unit() -> String {
    format!(
        "[Unit]\nDescription=Emulators for programs of other architectures\n\
         After=proc-sys-fs-binfmt_misc.mount systemd-binfmt.service\nBefore=docker.service rmachine-engine.service\n\n\
         [Service]\nType=oneshot\nRemainAfterExit=yes\nExecStart=/bin/sh {DIRECTORY}/register\n\n\
         [Install]\nWantedBy=multi-user.target\n"
    )
}

/// Returns whether this is a statically linked program for `arch`, or `None` if the file is too short to tell.
fn is_static(path: &Path, arch: Arch) -> Option<bool> {
    use std::os::unix::fs::FileExt as _;
    const PT_INTERP: u64 = 3;
    let file = std::fs::File::open(path).ok()?;
    let number = |at: u64, size: usize| {
        let mut bytes = [0; 8];
        file.read_exact_at(&mut bytes[..size], at).ok().map(|()| u64::from_le_bytes(bytes))
    };
    let machine = if arch == Arch::Arm64 { AARCH64.machine } else { X86_64.machine };
    if number(0, 6)? != u64::from_le_bytes(*b"\x7fELF\x02\x01\0\0") || number(18, 2)? != u64::from(machine) {
        return Some(false);
    }
    let table = number(32, 8)?;
    let size = number(54, 2)?;
    let kinds = (0..number(56, 2)?).map(|index| number(table.checked_add(index * size)?, 4));
    Some(!kinds.collect::<Option<Vec<_>>>()?.contains(&PT_INTERP))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds an ELF header and one segment of this type.
    fn program(machine: u8, segment: u8) -> Vec<u8> {
        let mut bytes = vec![0; 120];
        bytes[..6].copy_from_slice(b"\x7fELF\x02\x01");
        bytes[18] = machine;
        bytes[32] = 64;
        bytes[54] = 56;
        bytes[56] = 1;
        bytes[64] = segment;
        bytes
    }

    #[test]
    fn only_static_programs_of_the_hosts_architecture_are_taken() {
        let dir = tempfile::tempdir().unwrap();
        let write = |name: &str, bytes: Vec<u8>| std::fs::write(dir.path().join(name), bytes).unwrap();
        write("qemu-aarch64", program(62, 1));
        for useless in [program(62, 3), program(183, 1), b"#!/bin/sh\n".to_vec(), Vec::new()] {
            write("qemu-arm", useless);
            let error = Emulators::in_directory(Arch::Amd64, dir.path()).unwrap_err();
            assert!(error.message.ends_with("has no qemu-arm that is a static amd64 program"), "{error}");
        }
        write("qemu-arm-static", program(62, 1));
        let found = Emulators::in_directory(Arch::Amd64, dir.path()).unwrap();
        assert_eq!(found.programs, ["qemu-aarch64", "qemu-arm-static"].map(|name| dir.path().join(name)));
    }

    #[test]
    fn a_rule_matches_its_architecture() {
        assert_eq!(
            AARCH64.rule().replace("\\x", ""),
            ":qemu-aarch64:M::7f454c460201010000000000000000000200b700:ffffffffffffff00fffffffffffffffffeffffff:\
             /opt/rmachine/emulators/aarch64-binfmt-P:OPF"
        );
    }
}

//! Copies a volume's ACLs and `user.*` attributes, which Docker's API does not export. Without its ACL, a file would give
//! its group all the permissions in the ACL's mask.
//!
//! The machine's `engine-shim` does the work, in the temporary containers of both engines.

use std::fs::File;
use std::io::Seek as _;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use machine_control::failure::Failure;
use machine_control::machine::Machine;
use machine_control::ssh::shell;

use super::engine::{Engine, no_file};

/// The program's path in a temporary container.
pub(super) const PROGRAM: &str = "/rmachine-migrate-program";
/// The flag with which the program prints the attributes below a directory.
pub(super) const LIST: &str = "--list-attributes";
/// The flag with which the program reads such a list, and sets the attributes.
pub(super) const SET: &str = "--set-attributes";

/// A tar archive that holds the program.
pub(super) struct Program {
    archive: File,
}

impl Program {
    /// Fetches the program from the machine.
    pub(super) fn of(machine: &Machine) -> Result<Self, Failure> {
        let script = format!(
            "shim=$(command -v engine-shim) && \"$shim\" {SET} / </dev/null 2>/dev/null && base64 < \"$shim\"; true"
        );
        let text: String = shell(machine)?.run(&script)?.split_whitespace().collect();
        let program = STANDARD.decode(text).ok().filter(|program| !program.is_empty());
        let program =
            program.ok_or_else(|| Failure::new("the machine's engine is older than release 0.6.0"))?;
        let mut header = tar::Header::new_ustar();
        header.set_mode(0o755);
        header.set_size(program.len() as u64);
        let mut builder = tar::Builder::new(tempfile::tempfile().map_err(no_file)?);
        builder.append_data(&mut header, &PROGRAM[1..], program.as_slice()).map_err(no_file)?;
        Ok(Self { archive: builder.into_inner().map_err(no_file)? })
    }

    /// Returns the attributes of the volume that `container` mounts. The container's command must have [`LIST`].
    pub(super) fn list(&self, engine: &Engine, container: &str) -> Result<File, Failure> {
        self.install(engine, container)?;
        engine.output(&["start", "--attach", container], std::process::Stdio::null())
    }

    /// Sets the listed attributes in the volume that `container` mounts. The container's command must have [`SET`].
    pub(super) fn set(&self, engine: &Engine, container: &str, list: &File) -> Result<(), Failure> {
        if list.metadata().map_err(no_file)?.len() == 0 {
            return Ok(());
        }
        self.install(engine, container)?;
        engine.output(&["start", "--attach", "--interactive", container], rewound(list)?.into()).map(drop)
    }

    fn install(&self, engine: &Engine, container: &str) -> Result<(), Failure> {
        engine.output(&["cp", "-", &format!("{container}:/")], rewound(&self.archive)?.into()).map(drop)
    }
}

fn rewound(mut file: &File) -> Result<File, Failure> {
    file.rewind().and_then(|()| file.try_clone()).map_err(no_file)
}

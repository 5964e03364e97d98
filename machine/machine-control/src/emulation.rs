//! Implements `--emulate` for `create` and `set`, which lets a machine run images built for the other architecture.
//!
//! The setting is stored only on the machine's disk, so clones, exports and snapshots inherit it.

use machine_provision::{Emulators, remove_emulators};
use machine_types::State;

use crate::context::Context;
use crate::failure::Failure;
use crate::machine::{Machine, paused};
use crate::ssh::shell;

const STATE_LIMIT: std::time::Duration = std::time::Duration::from_secs(10);

/// A validated change of the emulation setting.
#[non_exhaustive]
pub enum Change {
    On(Emulators),
    Off,
}

impl Change {
    /// Prepares the change for a machine that may not exist yet. Downloads the emulators if this workstation lacks
    /// them.
    pub fn new(context: &Context, machine: &Machine, is_wanted: bool) -> Result<Self, Failure> {
        if machine.driver.has_own_engine() {
            let message =
                format!("`--emulate` needs ssh, which the driver `{}` lacks", machine.record.driver_name);
            return Err(Failure::new(message).hint(
                "run `docker run --privileged --rm tonistiigi/binfmt --install all` after each of its boots",
            ));
        }
        if !is_wanted {
            return Ok(Self::Off);
        }
        Ok(Self::On(Emulators::find(machine.driver.arch(), &context.store, context.cancel())?))
    }

    /// Prepares the change for a machine that exists, which must run.
    pub fn for_running(context: &Context, machine: &Machine, is_wanted: bool) -> Result<Self, Failure> {
        let name = &machine.record.name;
        match machine.state(STATE_LIMIT)? {
            State::Paused => Err(paused(name)),
            State::Stopped => Err(Failure::new(format!(
                "machine `{name}` is not running, and the emulators are on its disk"
            ))
            .hint(format!("start it with `rmachine start {name}`"))),
            _ => Self::new(context, machine, is_wanted),
        }
    }

    /// Applies the change, and returns a description of the new state to print after the machine's name.
    pub fn apply(&self, machine: &Machine) -> Result<String, Failure> {
        let shell = shell(machine)?;
        Ok(match self {
            Self::On(emulators) => {
                emulators.install(&shell)?;
                format!("runs {} images too, under emulation", emulators.platforms())
            }
            Self::Off => {
                remove_emulators(&shell)?;
                "no longer emulates the other architecture".to_owned()
            }
        })
    }
}

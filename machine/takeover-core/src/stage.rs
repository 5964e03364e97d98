//! The progress of a takeover, which determines the server's state after an interruption.

use serde::{Deserialize, Serialize};

/// The stage of a takeover. Each command to the server is recorded before it is sent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Stage {
    /// The old system runs.
    #[default]
    Untouched,
    /// The old system was told to start our installer.
    Jumped,
    /// The installer was told to write the disk, which it finishes without the workstation.
    Writing,
    /// The installer failed while writing the disk, and is still running from memory.
    Damaged,
    /// The installer has reported that the disk is written.
    Written,
    /// Our system has booted from the disk.
    Installed,
}

impl Stage {
    /// Returns the note that tells the user the state of the server when a command ends at this stage. `deadline` is
    /// the number of seconds after which the installer resets the server unless the workstation logs in.
    #[must_use]
    pub fn note(self, deadline: u64) -> String {
        match self {
            Self::Untouched => "the server has its old system, and nothing is erased".to_owned(),
            Self::Jumped => format!(
                "nothing is erased: the server returns to its old system after {deadline} s without this workstation, \
                 or when you reset it"
            ),
            Self::Writing => {
                "the old system may be erased, so do not reset the server: it finishes the disk by itself; \
                 after a power cut it may boot nothing, and need a new Linux from its provider"
                    .to_owned()
            }
            Self::Damaged => {
                "the disk boots nothing, so do not reset the server: our installer stays in its memory"
                    .to_owned()
            }
            Self::Written | Self::Installed => {
                "the old system is erased, and the disk holds our image".to_owned()
            }
        }
    }
}

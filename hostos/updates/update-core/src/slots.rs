//! The state that the boot loader and the running system exchange through GRUB's environment block and the kernel
//! command line.
//!
//! All variables are in the block's first sector, so each change is one atomic write.
//!
//! The boot menu has no timeout, and opens only if a key is held during the boot. Choosing a slot there does not make
//! it the good slot, and the updater writes no slot during that boot.

use std::fmt;

const HEADER: &str = "# GRUB Environment Block\n";
const SECTOR: usize = 512;

/// One of the two partitions that can hold a release.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Slot {
    /// Partition 3, which an installation fills.
    A,
    /// Partition 4, which the first update fills.
    B,
}

impl Slot {
    /// Returns the other slot, which receives updates while this slot is running.
    #[must_use]
    pub fn other(self) -> Self {
        match self {
            Self::A => Self::B,
            Self::B => Self::A,
        }
    }

    fn parse(text: &str) -> Option<Self> {
        [Self::A, Self::B].into_iter().find(|slot| slot.to_string() == text)
    }
}

impl fmt::Display for Slot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// A request to the boot loader to try the spare slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Trial {
    /// The number of boot attempts left, at most [`Trial::MAX_TRIES`]. The loader decrements it before loading the
    /// kernel.
    pub tries: u8,
    /// The number of seconds after which the watchdog resets the machine, unless the update has been confirmed.
    pub watchdog: u16,
}

impl Trial {
    /// The maximum number of tries. The limit exists because GRUB has no arithmetic, so its script needs a separate
    /// case for each number.
    pub const MAX_TRIES: u8 = 3;
}

/// The variables of the environment block.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BootState {
    /// The disk's unique id. It is empty until the first boot, so that copies of an image get different ids.
    pub disk: String,
    /// The slot that most recently passed a health check.
    pub good: Slot,
    /// The current trial, which lasts from the restart for an update until the update is kept or rejected.
    pub trial: Option<Trial>,
    /// Kernel arguments added to those of the release.
    pub append: Vec<String>,
    /// Kernel arguments of the release that are left out.
    pub remove: Vec<String>,
}

/// Why variables cannot be stored.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum EnvironmentError {
    /// A value has characters that GRUB would alter.
    #[error(
        "the boot loader cannot pass on quotes, backslashes or control characters: remove them from `{0}`"
    )]
    Character(String),
    /// The variables are too long by this many bytes.
    #[error("the kernel arguments are {0} bytes too long for the boot loader: shorten them")]
    TooLong(usize),
}

/// Encodes `variables` as a GRUB environment block, padded to `size` bytes.
pub fn environment_block(variables: &[(&str, String)], size: usize) -> Result<Vec<u8>, EnvironmentError> {
    let mut block = HEADER.as_bytes().to_vec();
    for (name, value) in variables {
        if value.contains(|c: char| c.is_control() || "\\\"'".contains(c)) {
            return Err(EnvironmentError::Character(value.clone()));
        }
        block.extend(format!("{name}={value}\n").bytes());
    }
    if block.len() > size {
        return Err(EnvironmentError::TooLong(block.len() - size));
    }
    block.resize(size, b'#');
    Ok(block)
}

impl BootState {
    /// The number of bytes available for kernel arguments. The rest of the sector is reserved, so that a trial's
    /// variables always fit.
    const ARGUMENT_BYTES: usize = 384;

    /// Creates the state of a disk that boots the slot `good`.
    #[must_use]
    pub fn new(good: Slot) -> Self {
        Self { disk: String::new(), good, trial: None, append: Vec::new(), remove: Vec::new() }
    }

    /// Reads the first sector of the block; `None` if it is damaged.
    #[must_use]
    pub fn parse(sector: &[u8]) -> Option<Self> {
        let text = std::str::from_utf8(sector).ok()?.strip_prefix(HEADER)?;
        let get = |name: &str| text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix('='));
        let list = |name| get(name).unwrap_or_default().split_whitespace().map(str::to_owned).collect();
        let trial =
            || Some(Trial { tries: get("tries")?.parse().ok()?, watchdog: get("watchdog")?.parse().ok()? });
        Some(Self {
            disk: get("disk")?.to_owned(),
            good: Slot::parse(get("good")?)?,
            trial: trial(),
            append: list("append"),
            remove: list("remove"),
        })
    }

    /// Encodes the first sector of the environment block.
    pub fn to_sector(&self) -> Result<Vec<u8>, EnvironmentError> {
        let append = self.append.join(" ");
        let remove = self.remove.join(" ");
        if let excess @ 1.. = (append.len() + remove.len()).saturating_sub(Self::ARGUMENT_BYTES) {
            return Err(EnvironmentError::TooLong(excess));
        }
        let mut variables = vec![
            ("disk", self.disk.clone()),
            ("good", self.good.to_string()),
            ("append", append),
            ("remove", remove),
        ];
        if let Some(trial) = self.trial {
            variables.extend([("tries", trial.tries.to_string()), ("watchdog", trial.watchdog.to_string())]);
        }
        environment_block(&variables, SECTOR)
    }

    /// Sets the remaining tries to zero, so that the next boot starts the old release. The trial stays recorded, so
    /// that the old release can detect the rollback.
    pub fn give_up_trial(&mut self) {
        self.trial = self.trial.map(|trial| Trial { tries: 0, ..trial });
    }

    /// The slot that the loader tries first.
    #[must_use]
    pub fn next_slot(&self) -> Slot {
        if self.trial.is_some_and(|trial| trial.tries > 0) { self.good.other() } else { self.good }
    }

    /// Determines how the running boot came about, by comparing `boot` with the disk's state.
    #[must_use]
    pub fn outcome(&self, boot: &Boot) -> Outcome {
        match (boot.slot == self.good, self.trial) {
            (true, None) => Outcome::Steady,
            (true, Some(_)) => Outcome::RolledBack,
            (false, Some(_)) if boot.on_trial => Outcome::OnTrial,
            (false, _) => Outcome::GoodSlotDamaged,
        }
    }
}

/// How the running boot came about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// No update is being tried.
    Steady,
    /// The running release must pass its health check.
    OnTrial,
    /// An update was tried, and the loader returned to the good slot.
    RolledBack,
    /// The other slot is running without a trial. Either the boot loader could not load the good slot, or the user
    /// chose the other slot in the boot menu.
    GoodSlotDamaged,
}

/// What the loader put on the kernel command line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Boot {
    /// [`BootState::disk`] as the loader read it.
    pub disk: String,
    /// The slot that the loader booted.
    pub slot: Slot,
    /// Whether the loader counted this boot as a try.
    pub on_trial: bool,
}

impl Boot {
    /// Parses the loader's arguments. Returns `None` on a machine that got its kernel from QEMU or over the network.
    #[must_use]
    pub fn parse(command_line: &str) -> Option<Self> {
        let get = |name| kernel_argument(command_line, name);
        Some(Self {
            slot: Slot::parse(get("rmachine.slot")?)?,
            disk: get("rmachine.disk")?.to_owned(),
            on_trial: get("rmachine.trial").is_some(),
        })
    }
}

/// The last value of `name=` on a kernel command line.
#[must_use]
pub fn kernel_argument<'a>(command_line: &'a str, name: &str) -> Option<&'a str> {
    command_line.split_whitespace().rev().find_map(|word| word.strip_prefix(name)?.strip_prefix('='))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_arguments_leave_room_for_a_trial() {
        let mut state = BootState {
            disk: "f".repeat(32),
            trial: Some(Trial { tries: 3, watchdog: u16::MAX }),
            append: vec!["x".repeat(379)],
            remove: vec!["quiet".into()],
            good: Slot::B,
        };
        assert_eq!(BootState::parse(&state.to_sector().unwrap()).as_ref(), Some(&state));
        state.append.push("y".into());
        assert_eq!(state.to_sector(), Err(EnvironmentError::TooLong(2)));
    }

    #[test]
    fn an_argument_cannot_set_a_variable() {
        let state = BootState { append: vec!["x\ngood=B".into()], ..BootState::new(Slot::A) };
        assert!(matches!(state.to_sector(), Err(EnvironmentError::Character(_))));
    }

    #[test]
    fn the_command_line_and_the_block_give_the_outcome() {
        let trial = Some(Trial { tries: 0, watchdog: 60 });
        for (trial, arguments, expected) in [
            (None, "A", Outcome::Steady),
            (None, "A rmachine.trial=60", Outcome::Steady),
            (trial, "B rmachine.trial=60", Outcome::OnTrial),
            (trial, "A", Outcome::RolledBack),
            (trial, "B", Outcome::GoodSlotDamaged),
            (None, "B", Outcome::GoodSlotDamaged),
        ] {
            let boot = Boot::parse(&format!("quiet rmachine.disk= rmachine.slot={arguments}")).unwrap();
            assert_eq!(
                BootState { trial, ..BootState::new(Slot::A) }.outcome(&boot),
                expected,
                "{arguments}"
            );
        }
        assert_eq!(Boot::parse("quiet"), None);
    }
}

//! The user's changes to the kernel arguments of a computer's installer and of its installed system.

use serde::{Deserialize, Serialize};
use update_core::{BootState, Slot};

/// The prefixes of the arguments by which rmachine controls the installer.
const RESERVED: [&str; 2] = ["rmachine.install", "ignition.config."];

/// The fields are named after their flags, which is how `cluster export` finds them in the record.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct KernelArguments {
    #[serde(rename = "AppendKarg", skip_serializing_if = "Vec::is_empty")]
    pub(crate) append: Vec<String>,
    #[serde(rename = "DeleteKarg", skip_serializing_if = "Vec::is_empty")]
    pub(crate) delete: Vec<String>,
}

impl KernelArguments {
    /// Checks that the network's boot loaders pass the arguments on unchanged, and that a disk can store them.
    pub(crate) fn check(&self) -> Result<(), String> {
        for word in self.append.iter().chain(&self.delete) {
            let is_syntax = word.starts_with(['#', ';', '&', '|']) || word.contains(['$', '{', '}']);
            if word.is_empty() || word.contains(char::is_whitespace) {
                return Err(format!("{word:?} is not one argument; repeat the flag for each"));
            }
            if is_syntax {
                return Err(format!("a boot loader would interpret {word:?}"));
            }
            if RESERVED.iter().any(|prefix| word.starts_with(prefix)) {
                return Err(format!("{word:?} would change what the installer does"));
            }
        }
        if let Some(word) = self.append.iter().find(|word| self.delete.contains(word)) {
            return Err(format!("{word:?} is both added and deleted"));
        }
        let state =
            BootState { append: self.append.clone(), remove: self.delete.clone(), ..BootState::new(Slot::A) };
        state.to_sector().map(drop).map_err(|error| error.to_string())
    }

    /// Returns the flags for `hostos install`.
    pub(crate) fn flags(&self) -> Vec<String> {
        let added = self.append.iter().map(|word| format!("--append-karg={word}"));
        added.chain(self.delete.iter().map(|word| format!("--delete-karg={word}"))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_arguments_that_reach_the_kernel_unchanged_are_accepted() {
        let check =
            |word: &str| KernelArguments { append: vec![word.into()], delete: vec!["quiet".into()] }.check();
        for good in ["console=ttyS1,115200n8", "bond=bond0:eth0,eth1:arp_ip_target=10.0.0.1;10.0.0.2"] {
            assert_eq!(check(good), Ok(()));
        }
        for bad in [
            "",
            "a b",
            "a\nboot",
            "a=${mac}",
            "||",
            "a='b'",
            "rmachine.install=sda",
            "quiet",
            &"x".repeat(400),
        ] {
            assert!(check(bad).is_err(), "{bad}");
        }
    }
}

//! Parses Docker's JSON seccomp profiles (`--security-opt seccomp=FILE`) and selects the rules that apply to a
//! container.

use serde::Deserialize;
use serde_json::Value;

use super::abi::Abi;

/// A seccomp profile in Docker's format.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Profile {
    pub(super) default_action: Option<Action>,
    pub(super) default_errno_ret: Option<u16>,
    pub(super) syscalls: Option<Vec<Rule>>,
    architectures: Option<Vec<String>>,
    arch_map: Option<Vec<Value>>,
}

/// Why a profile cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum ProfileError {
    #[error("Decoding seccomp profile failed: {0}")]
    Json(serde_json::Error),
    #[error("'{0}' and '{1}' were specified in the seccomp profile, use either '{0}' or '{1}'")]
    Both(&'static str, &'static str),
    #[error("invalid seccomp profile: {0}")]
    Invalid(&'static str),
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Rule {
    name: Option<String>,
    names: Option<Vec<String>>,
    pub(super) action: Action,
    pub(super) errno_ret: Option<u16>,
    args: Option<Vec<Comparison>>,
    includes: Option<Selector>,
    excludes: Option<Selector>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
pub(super) enum Action {
    #[serde(rename = "SCMP_ACT_ALLOW")]
    Allow,
    #[serde(rename = "SCMP_ACT_LOG")]
    Log,
    #[serde(rename = "SCMP_ACT_TRACE")]
    Trace,
    #[serde(rename = "SCMP_ACT_ERRNO")]
    Errno,
    #[serde(rename = "SCMP_ACT_TRAP")]
    Trap,
    #[serde(rename = "SCMP_ACT_KILL_THREAD", alias = "SCMP_ACT_KILL")]
    KillThread,
    #[serde(rename = "SCMP_ACT_KILL_PROCESS")]
    KillProcess,
}

/// A condition on one argument of the call.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Comparison {
    #[serde(default)]
    pub(super) index: u32,
    #[serde(default)]
    pub(super) value: u64,
    #[serde(default)]
    pub(super) value_two: u64,
    pub(super) op: Operator,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
pub(super) enum Operator {
    #[serde(rename = "SCMP_CMP_EQ")]
    Eq,
    #[serde(rename = "SCMP_CMP_NE")]
    Ne,
    #[serde(rename = "SCMP_CMP_LT")]
    Lt,
    #[serde(rename = "SCMP_CMP_LE")]
    Le,
    #[serde(rename = "SCMP_CMP_GT")]
    Gt,
    #[serde(rename = "SCMP_CMP_GE")]
    Ge,
    #[serde(rename = "SCMP_CMP_MASKED_EQ")]
    MaskedEq,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Selector {
    arches: Option<Vec<String>>,
    caps: Option<Vec<String>>,
    min_kernel: Option<String>,
}

impl Profile {
    /// Reads and checks a profile.
    pub fn parse(json: &str) -> Result<Profile, ProfileError> {
        let profile: Profile = serde_json::from_str(json).map_err(ProfileError::Json)?;
        if has_items(&profile.architectures) && has_items(&profile.arch_map) {
            return Err(ProfileError::Both("architectures", "archMap"));
        }
        if profile.default_action.is_none() && has_items(&profile.syscalls) {
            return Err(ProfileError::Invalid("it has rules but no defaultAction"));
        }
        for rule in profile.syscalls.iter().flatten() {
            if rule.name.as_ref().is_some_and(|name| !name.is_empty()) && has_items(&rule.names) {
                return Err(ProfileError::Both("name", "names"));
            }
            if rule.args.iter().flatten().any(|comparison| comparison.index > 5) {
                return Err(ProfileError::Invalid("the index of an argument must be 0 to 5"));
            }
        }
        Ok(profile)
    }

    /// Returns whether 32-bit Arm programs may run on aarch64.
    pub(super) fn lists_arm(&self) -> bool {
        const ARM: &str = "SCMP_ARCH_ARM";
        let mapped = self.arch_map.iter().flatten().filter(|it| it["architecture"] == "SCMP_ARCH_AARCH64");
        mapped.filter_map(|it| it["subArchitectures"].as_array()).flatten().any(|it| it == ARM)
            || self.architectures.iter().flatten().any(|it| it == ARM)
    }
}

impl Rule {
    pub(super) fn names(&self) -> impl Iterator<Item = &String> {
        self.name.iter().chain(self.names.iter().flatten())
    }

    /// Returns whether the rule applies: all conditions in `includes` hold, and none in `excludes`.
    pub(super) fn applies(&self, native: Abi, capabilities: &[String], kernel: &str) -> bool {
        let go_arch = if native == Abi::Aarch64 { "arm64" } else { "amd64" };
        let tests = |selector: &Selector| -> Vec<bool> {
            let arches = selector
                .arches
                .iter()
                .filter(|list| !list.is_empty())
                .map(|list| list.iter().any(|arch| arch == go_arch));
            let caps = selector.caps.iter().flatten().map(|name| capabilities.contains(name));
            let recent = selector.min_kernel.iter().map(|oldest| version(kernel) >= version(oldest));
            arches.chain(caps).chain(recent).collect()
        };
        self.includes.iter().flat_map(tests).all(|holds| holds)
            && !self.excludes.iter().flat_map(tests).any(|holds| holds)
    }

    /// Returns groups of comparisons. The rule matches if all comparisons of any group hold. As in runc, if an argument
    /// is repeated, each comparison forms its own group.
    pub(super) fn alternatives(&self) -> Vec<&[Comparison]> {
        let all = self.args.as_deref().unwrap_or_default();
        let repeats =
            all.iter().enumerate().any(|(at, one)| all[..at].iter().any(|other| other.index == one.index));
        if repeats { all.chunks(1).collect() } else { vec![all] }
    }
}

fn has_items<T>(list: &Option<Vec<T>>) -> bool {
    list.as_ref().is_some_and(|list| !list.is_empty())
}

fn version(release: &str) -> Vec<u32> {
    release.split(['.', '-']).map_while(|number| number.parse().ok()).take(2).collect()
}

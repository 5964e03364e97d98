//! Parses and matches image platforms.

use std::borrow::Cow;

use serde::{Deserialize, Serialize};

use crate::error::{ImageError, Result};

/// Operating system, architecture, variant, as in image indexes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Platform {
    #[serde(default)]
    pub os: String,
    #[serde(default)]
    pub architecture: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub variant: String,
}

/// The known operating systems, apart from `linux`. If a platform is given as a single word, this list shows whether
/// the word names an operating system.
const SYSTEMS: [&str; 16] = [
    "aix",
    "android",
    "darwin",
    "dragonfly",
    "freebsd",
    "hurd",
    "illumos",
    "ios",
    "js",
    "nacl",
    "netbsd",
    "openbsd",
    "plan9",
    "solaris",
    "windows",
    "zos",
];
const ARCHITECTURES: [&str; 24] = [
    "386",
    "amd64",
    "amd64p32",
    "arm",
    "arm64",
    "arm64be",
    "armbe",
    "loong64",
    "mips",
    "mips64",
    "mips64le",
    "mips64p32",
    "mips64p32le",
    "mipsle",
    "ppc",
    "ppc64",
    "ppc64le",
    "riscv",
    "riscv64",
    "s390",
    "s390x",
    "sparc",
    "sparc64",
    "wasm",
];

impl Platform {
    /// Returns this machine's platform.
    pub fn here() -> Self {
        let (architecture, variant) = match std::env::consts::ARCH {
            "x86_64" => ("amd64", ""),
            "aarch64" => ("arm64", "v8"),
            "x86" => ("386", ""),
            "arm" => ("arm", "v7"),
            other => (other, ""),
        };
        Self { os: "linux".into(), architecture: architecture.into(), variant: variant.into() }
    }

    /// Returns this machine's platform with the best variant that its CPU supports. For example, this may return
    /// `amd64/v3` when [`Platform::here`] returns plain `amd64`.
    pub fn best_here() -> Self {
        let here = Self::here();
        let variant = if here.architecture == "amd64" { amd64_level() } else { &here.variant };
        Self { variant: variant.to_owned(), ..here }
    }

    /// Reads `os/arch[/variant]`, `arch` or `os`.
    pub fn parse(text: &str) -> Result<Self> {
        let here = Self::here();
        let wrong = |what: String| Err(ImageError::Invalid(format!("{what}: invalid argument")));
        let mut components = text.split('/').enumerate();
        if let Some((at, part)) = components.find(|(_, part)| part.is_empty() || !part.bytes().all(is_word)) {
            let kind = if at == 0 { "OS component" } else { "component" };
            return wrong(format!(
                "{part:?} is an invalid {kind} of {text:?}: platform specifier component must match \"^[A-Za-z0-9_-]+$\""
            ));
        }
        let parts: Vec<String> = text.split('/').map(str::to_ascii_lowercase).collect();
        if parts.len() > 3 {
            return wrong(format!("{text:?}: cannot parse platform specifier"));
        }
        let mut parts = parts.into_iter();
        let first = parts.next().unwrap_or_default();
        let platform = match (parts.next(), parts.next()) {
            (None, _) if first == "linux" => here,
            (None, _) if SYSTEMS.contains(&first.as_str()) => Self { os: first, ..here },
            (None, _) => {
                let (architecture, variant) = as_shown(&first, "");
                if !ARCHITECTURES.contains(&architecture.as_str()) {
                    return wrong(format!("{text:?}: unknown operating system or architecture"));
                }
                Self { os: here.os, architecture, variant }
            }
            (Some(architecture), variant) => {
                let (architecture, variant) = as_shown(&architecture, &variant.unwrap_or_default());
                Self { os: first, architecture, variant }
            }
        };
        Ok(platform)
    }

    /// Whether an image for `other` satisfies a request for `self`. An image without a variant matches every variant of
    /// its architecture.
    pub fn runs(&self, other: &Self) -> bool {
        let unsaid =
            other.variant.is_empty() && self.os == other.os && self.architecture == other.architecture;
        unsaid || self.rank(other).is_some()
    }

    /// Ranks how well an image for `other` suits `self`: 0 is exact, and `None` is incompatible. A CPU also runs older
    /// variants: `arm/v7` accepts v6 and v5, and `amd64/v3` accepts v2, v1 and `386`.
    pub fn rank(&self, other: &Self) -> Option<usize> {
        if self.os != other.os {
            return None;
        }
        let (architecture, variant) = normal(&other.architecture, &other.variant);
        let choices = choices(&self.architecture, &self.variant);
        choices.iter().position(|choice| *choice == (architecture.as_str().into(), variant.as_str().into()))
    }
}

/// Returns the architectures and variants that a CPU can run, best first.
fn choices(architecture: &str, variant: &str) -> Vec<(Cow<'static, str>, Cow<'static, str>)> {
    let (architecture, variant) = normal(architecture, variant);
    let level: usize =
        variant.trim_start_matches('v').split('.').next().and_then(|v| v.parse().ok()).unwrap_or(0);
    let arm = |from: usize| (5..=from).rev().map(|v| ("arm".into(), format!("v{v}").into()));
    let mut choices = vec![(Cow::Owned(architecture.clone()), Cow::Owned(variant))];
    match architecture.as_str() {
        "amd64" => {
            choices.extend((2..level).rev().map(|v| ("amd64".into(), format!("v{v}").into())));
            if level > 1 {
                choices.push(("amd64".into(), "".into()));
            }
            choices.push(("386".into(), "".into()));
        }
        "arm" if level > 5 => choices.extend(arm(level - 1)),
        "arm64" => {
            if level > 8 {
                choices.push(("arm64".into(), "".into()));
            }
            choices.extend(arm(8));
        }
        _ => {}
    }
    choices
}

/// Returns this CPU's x86-64 psABI level. Images built for a higher level crash with an illegal instruction.
#[cfg(target_arch = "x86_64")]
fn amd64_level() -> &'static str {
    macro_rules! has {
        ($($feature:tt)*) => { $(std::is_x86_feature_detected!($feature))&&* };
    }
    let v2 = has!("cmpxchg16b" "popcnt" "sse3" "ssse3" "sse4.1" "sse4.2");
    let v3 = v2 && has!("avx" "avx2" "bmi1" "bmi2" "f16c" "fma" "lzcnt" "movbe");
    let v4 = v3 && has!("avx512f" "avx512bw" "avx512cd" "avx512dq" "avx512vl");
    match (v2, v3, v4) {
        (_, _, true) => "v4",
        (_, true, _) => "v3",
        (true, ..) => "v2",
        _ => "",
    }
}

#[cfg(not(target_arch = "x86_64"))]
fn amd64_level() -> &'static str {
    ""
}

impl std::fmt::Display for Platform {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{}", self.os, self.architecture)?;
        if self.variant.is_empty() { Ok(()) } else { write!(f, "/{}", self.variant) }
    }
}

fn is_word(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_' || byte == b'-'
}

/// Normalises an architecture and variant for display, as Docker does. The default variants of `arm` and `arm64` are
/// shown only if a variant was given.
fn as_shown(architecture: &str, given: &str) -> (String, String) {
    let (architecture, variant) = normal(architecture, given);
    let variant = match (architecture.as_str(), variant.as_str()) {
        ("arm", "v7") if given.is_empty() => String::new(),
        ("arm64", "") if !given.is_empty() => "v8".to_owned(),
        _ => variant,
    };
    (architecture, variant)
}

/// Normalises an architecture and variant, so that `x86_64`, `amd64/v1` and `amd64` are equal.
fn normal(architecture: &str, variant: &str) -> (String, String) {
    let (architecture, variant) = match (architecture, variant) {
        ("x86_64" | "x86-64" | "amd64", "v1") => ("amd64", ""),
        ("x86_64" | "x86-64" | "amd64", variant) => ("amd64", variant),
        ("aarch64" | "arm64", "8" | "v8" | "v8.0") => ("arm64", ""),
        ("aarch64" | "arm64", "9" | "v9.0") => ("arm64", "v9"),
        ("aarch64" | "arm64", variant) => ("arm64", variant),
        ("i386" | "386", _) => ("386", ""),
        ("armhf", _) | ("arm", "" | "7") => ("arm", "v7"),
        ("armel", _) | ("arm", "6") => ("arm", "v6"),
        ("arm", "5") => ("arm", "v5"),
        ("arm", "8") => ("arm", "v8"),
        other => other,
    };
    (architecture.to_owned(), variant.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn platforms_are_read_and_matched() {
        let platform = Platform::parse("linux/arm64").expect("fine");
        assert!(platform.runs(&Platform {
            os: "linux".into(),
            architecture: "arm64".into(),
            variant: "v8".into()
        }));
        assert!(!platform.runs(&Platform {
            os: "linux".into(),
            architecture: "amd64".into(),
            variant: String::new()
        }));
        for (text, said) in [
            (
                "linux//x",
                r#""" is an invalid component of "linux//x": platform specifier component must match "^[A-Za-z0-9_-]+$": invalid argument"#,
            ),
            ("a/b/c/d", r#""a/b/c/d": cannot parse platform specifier: invalid argument"#),
            ("x", r#""x": unknown operating system or architecture: invalid argument"#),
        ] {
            assert_eq!(Platform::parse(text).expect_err("wrong").to_string(), said);
        }
    }

    #[test]
    fn the_best_that_runs_comes_first() {
        let platform = |text: &str| Platform::parse(text).expect("fine");
        let rank = |wanted: &str, found: &str| platform(wanted).rank(&platform(found));
        for (wanted, found) in [
            ("linux/amd64/v3", ["linux/amd64/v3", "linux/amd64/v2", "linux/amd64", "linux/386"]),
            ("linux/arm/v7", ["linux/arm", "linux/arm/v6", "linux/arm/v5", "linux/arm64"]),
            ("linux/arm64", ["linux/arm64/v8", "linux/arm/v8", "linux/arm/v7", "linux/arm/v5"]),
        ] {
            let ranks = found.map(|found| rank(wanted, found).unwrap_or(usize::MAX));
            assert!(ranks.is_sorted_by(|a, b| a < b) && ranks[0] == 0, "{wanted}: {ranks:?}");
        }
        for (wanted, found) in [
            ("linux/amd64", "linux/amd64/v3"),
            ("linux/arm/v6", "linux/arm/v7"),
            ("linux/386", "linux/amd64"),
            ("linux/amd64", "windows/amd64"),
        ] {
            assert_eq!(rank(wanted, found), None, "{wanted} {found}");
        }
        assert_eq!(rank("linux/armhf", "linux/arm/v7"), Some(0));
        // An image's configuration often has no variant.
        assert!(platform("linux/arm/v6").runs(&platform("linux/arm")));
        assert_eq!(platform("linux/aarch64/v8").to_string(), "linux/arm64/v8");
        assert_eq!(platform("armhf").to_string(), "linux/arm");
        assert!(Platform::best_here().rank(&Platform::here()).is_some());
    }
}

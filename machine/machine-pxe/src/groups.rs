//! matchbox's groups and profiles, read from its directories: `groups/*.json` and `profiles/*.json`. Templates are in
//! [`crate::templates`].
//!
//! A group matches a machine if all of its selectors match. The group with the most selectors wins, and a tie goes to
//! the group whose selectors sort last as text. A file that cannot be used is left out, and [`Groups::problems`] names
//! it.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer};
use serde_json::Value;

use crate::Mac;

/// A set of machines and what they boot.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
pub struct Group {
    /// The group's id, which defaults to the name of its file.
    #[serde(default)]
    pub id: String,
    /// The group's display name.
    #[serde(default)]
    pub name: String,
    /// The id of the profile that the group's machines boot.
    pub profile: String,
    /// The labels that a machine must have. An empty selector matches all machines.
    #[serde(default, deserialize_with = "null_is_empty")]
    pub selector: BTreeMap<String, String>,
    /// The values for templates and `/metadata`.
    #[serde(default, deserialize_with = "null_is_empty")]
    pub metadata: BTreeMap<String, Value>,
}

/// The contents of a group's file: the group and any unknown keys.
#[derive(Deserialize)]
struct GroupFile {
    #[serde(flatten)]
    group: Group,
    #[serde(flatten)]
    unknown: BTreeMap<String, Value>,
}

/// A profile: what the machines of a group boot.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
pub struct Profile {
    /// The profile's id.
    pub id: String,
    /// The profile's display name.
    #[serde(default)]
    pub name: String,
    /// The kernel and its arguments, which default to the release's.
    #[serde(default, deserialize_with = "null_is_empty")]
    pub boot: Boot,
    /// The name of the profile's file in `ignition/`.
    #[serde(default)]
    pub ignition_id: String,
    /// The name of the profile's file in `generic/`.
    #[serde(default)]
    pub generic_id: String,
}

/// The kernel, initramfs images and arguments of a profile.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
pub struct Boot {
    /// URL or path of the kernel.
    #[serde(default)]
    pub kernel: String,
    /// URLs or paths of initramfs images, each with iPXE's options before it if there are any.
    #[serde(default, deserialize_with = "null_is_empty")]
    pub initrd: Vec<String>,
    /// Kernel arguments.
    #[serde(default, deserialize_with = "null_is_empty")]
    pub args: Vec<String>,
}

impl Boot {
    /// Whether a kernel argument has the URL of the machine's config: `ignition.config.url`, `flatcar.config.url`, or
    /// an installer's equivalent.
    pub(crate) fn names_a_config(&self) -> bool {
        let mut keys = self.args.iter().filter_map(|arg| arg.split('=').next());
        keys.any(|key| key.ends_with(".config.url") || key.ends_with(".ignition_url"))
    }
}

/// Deserializes `null` as an empty list or map, as Go does.
fn null_is_empty<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(from: D) -> Result<T, D::Error> {
    Ok(Option::deserialize(from)?.unwrap_or_default())
}

/// Labels of a machine: the parameters of its request.
pub type Labels = BTreeMap<String, String>;

/// Everything in matchbox's directories.
#[derive(Clone, Debug, Default)]
pub struct Groups {
    groups: Vec<Group>,
    profiles: BTreeMap<String, Profile>,
    pub(crate) dir: PathBuf,
    problems: Vec<String>,
}

/// Why the directories cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum GroupsError {
    /// A file or directory could not be read.
    #[error("could not read {}", path.display())]
    Read {
        /// The path that could not be read.
        path: PathBuf,
        /// The I/O error.
        #[source]
        source: io::Error,
    },
    /// A file could not be parsed.
    #[error("{} is not a valid group or profile", path.display())]
    Parse {
        /// The invalid file.
        path: PathBuf,
        /// The parser's error.
        #[source]
        source: serde_json::Error,
    },
    /// A group names a profile that does not exist.
    #[error("group `{group}` names the profile `{profile}`, which does not exist")]
    NoProfile {
        /// The id of the group.
        group: String,
        /// The id of the missing profile.
        profile: String,
    },
    /// A template that is missing or broken.
    #[error("{}: {reason}", path.display())]
    Template {
        /// The path of the template.
        path: PathBuf,
        /// Why the template cannot be used.
        reason: String,
    },
}

impl Groups {
    /// Reads the directories below `dir`.
    ///
    /// # Errors
    /// `dir` or one of its subdirectories is unreadable.
    pub fn load(dir: &Path) -> Result<Self, GroupsError> {
        fs::metadata(dir).map_err(|source| GroupsError::Read { path: dir.to_owned(), source })?;
        let mut problems = Vec::new();
        let mut groups = Vec::new();
        for (file, GroupFile { mut group, unknown }) in read_all(&dir.join("groups"), &mut problems)? {
            // With a misspelt `selector`, the group would give its config to every machine.
            if group.selector.is_empty()
                && let Some((key, _)) = unknown.iter().find(|(_, value)| value.is_object())
            {
                problems.push(format!(
                    "the group `{file}` is not used: its key `{key}` is neither `selector` nor `metadata`"
                ));
                continue;
            }
            if group.id.is_empty() {
                group.id = file;
            }
            if let Some(mac) = group.selector.get_mut("mac")
                && let Ok(parsed) = mac.parse::<Mac>()
            {
                *mac = parsed.to_string();
            }
            groups.push(group);
        }
        let read: Vec<(String, Profile)> = read_all(&dir.join("profiles"), &mut problems)?;
        let mut profiles: BTreeMap<String, Profile> =
            read.iter().map(|(_, profile)| (profile.id.clone(), profile.clone())).collect();
        // A group refers to a profile by file name, so file names override ids. The two differ only in handwritten
        // profiles.
        profiles.extend(read);
        groups.sort_by_key(|group| std::cmp::Reverse((group.selector.len(), selectors(group))));
        let mut loaded = Self { groups, profiles, dir: dir.to_owned(), problems };
        let missing = loaded.groups.iter().filter_map(|group| loaded.profile(group).err());
        let missing: Vec<String> = missing.map(|error| error.to_string()).collect();
        loaded.problems.extend(missing);
        Ok(loaded)
    }

    /// Returns a message for each problem in the directories. Machines of a group whose profile is missing do not boot.
    #[must_use]
    pub fn problems(&self) -> &[String] {
        &self.problems
    }

    /// The group that a machine is in, and what it boots.
    #[must_use]
    pub fn select(&self, labels: &Labels) -> Option<(&Group, &Profile)> {
        self.choose(labels).ok()?
    }

    /// Returns a machine's group and profile, and treats a missing profile as an error.
    ///
    /// # Errors
    /// The profile of the machine's group does not exist.
    pub fn choose(&self, labels: &Labels) -> Result<Option<(&Group, &Profile)>, GroupsError> {
        let matches = |group: &&Group| group.selector.iter().all(|selector| has(labels, selector));
        self.groups.iter().find(matches).map(|group| Ok((group, self.profile(group)?))).transpose()
    }

    fn profile(&self, group: &Group) -> Result<&Profile, GroupsError> {
        self.profiles
            .get(&group.profile)
            .ok_or_else(|| GroupsError::NoProfile { group: group.id.clone(), profile: group.profile.clone() })
    }

    /// Returns whether a group selects this machine by its MAC address or UUID, which counts as an approval. The
    /// group's other selectors are ignored here, because they may match only a later request of the machine.
    #[must_use]
    pub fn names(&self, labels: &Labels) -> bool {
        self.groups.iter().any(|group| {
            let mut selectors = group.selector.iter().filter(is_identity).peekable();
            selectors.peek().is_some() && selectors.all(|selector| has(labels, selector))
        })
    }

    /// Returns whether every group boots its own kernel and config. If so, no machine of these groups joins a cluster.
    /// A group is ignored if its profile is missing. Returns false if there are no groups to consider.
    #[must_use]
    pub fn are_standalone(&self) -> bool {
        let is_standalone =
            |profile: &Profile| !profile.boot.kernel.is_empty() && profile.boot.names_a_config();
        let mut profiles = self.groups.iter().filter_map(|group| self.profile(group).ok()).peekable();
        profiles.peek().is_some() && profiles.all(is_standalone)
    }

    /// Returns whether the machine with this `mac` and `uuid` could match a group that requires iPXE. A group requires
    /// iPXE if it selects on labels that only iPXE reports. It also requires iPXE if it has its own kernel, because
    /// that kernel's URLs and arguments are written for iPXE.
    pub(crate) fn needs_ipxe(&self, labels: &Labels) -> bool {
        let may_match = |group: &&Group| group.selector.iter().filter(is_identity).all(|it| has(labels, it));
        self.groups.iter().find(may_match).is_some_and(|group| {
            let has_kernel = self.profile(group).is_ok_and(|profile| !profile.boot.kernel.is_empty());
            has_kernel || !group.selector.iter().all(|selector| is_identity(&selector))
        })
    }
}

/// Whether a selector identifies a machine by something that its DHCP message contains.
fn is_identity((key, _): &(&String, &String)) -> bool {
    ["mac", "uuid"].contains(&key.as_str())
}

fn has(labels: &Labels, (key, value): (&String, &String)) -> bool {
    labels.get(key).is_some_and(|label| match key.as_str() {
        "mac" => label.parse::<Mac>().is_ok_and(|mac| mac.to_string() == *value),
        "uuid" => label.eq_ignore_ascii_case(value),
        _ => label == value,
    })
}

fn selectors(group: &Group) -> String {
    let pairs: Vec<String> = group.selector.iter().map(|(key, value)| format!("{key}={value}")).collect();
    pairs.join(",")
}

/// Reads the files of a directory, keyed by their names without `.json`. Unusable files are recorded as problems.
fn read_all<T: DeserializeOwned>(
    dir: &Path,
    problems: &mut Vec<String>,
) -> Result<Vec<(String, T)>, GroupsError> {
    let failed = |source| GroupsError::Read { path: dir.to_owned(), source };
    let entries = match fs::read_dir(dir) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => return Err(failed(error)),
    };
    let mut paths = Vec::new();
    for entry in entries {
        let path = entry.map_err(failed)?.path();
        if path.extension().is_some_and(|extension| extension == "json") {
            paths.push(path);
        }
    }
    paths.sort();
    let mut read = Vec::new();
    for path in paths {
        let name = path.file_stem().unwrap_or_default().to_string_lossy().into_owned();
        let parsed = text_input::read(&path)
            .map_err(|source| GroupsError::Read { path: path.clone(), source })
            .and_then(|text| {
                serde_json::from_str(&text).map_err(|source| GroupsError::Parse { path, source })
            });
        match parsed {
            Ok(parsed) => read.push((name, parsed)),
            Err(error) => {
                let cause = std::error::Error::source(&error).map(ToString::to_string).unwrap_or_default();
                problems.push(format!("{error}: {cause}"));
            }
        }
    }
    Ok(read)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(dir: &Path, path: &str, text: &str) {
        let path = dir.join(path);
        fs::create_dir_all(path.parent().expect("a parent")).expect("a directory");
        fs::write(path, text).expect("written");
    }

    fn labels(pairs: &[(&str, &str)]) -> Labels {
        pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
    }

    #[test]
    fn a_misspelt_selector_selects_nothing() {
        let dir = tempfile::tempdir().expect("a directory");
        write(dir.path(), "profiles/p.json", r#"{"id": "p"}"#);
        write(dir.path(), "groups/g.json", r#"{"profile": "p", "selectors": {"os": "installed"}}"#);
        let groups = Groups::load(dir.path()).expect("readable");
        assert_eq!(groups.select(&Labels::new()), None);
        assert!(groups.problems()[0].contains("`selectors`"));
    }

    #[test]
    fn the_group_with_most_selectors_wins_and_templates_are_filled() {
        let dir = tempfile::tempdir().expect("a directory");
        write(dir.path(), "groups/default.json", r#"{"id":"default","profile":"plain"}"#);
        write(
            dir.path(),
            "groups/one.json",
            r#"{"id":"one","profile":"kv","selector":{"mac":"52-54-00-A1-9C-AE"},"metadata":{"role":"kv"}}"#,
        );
        write(
            dir.path(),
            "profiles/plain.json",
            r#"{"id":"plain","boot":{"kernel":"/assets/k","args":["a"]}}"#,
        );
        write(dir.path(), "profiles/kv.json", r#"{"id":"kv","ignition_id":"kv.ign"}"#);
        write(dir.path(), "ignition/kv.ign", r#"{"role":"{{.role}}","mac":"{{.request.query.mac}}"}"#);
        let groups = Groups::load(dir.path()).expect("loads");
        let other = labels(&[("mac", "52:54:00:00:00:01")]);
        assert_eq!(groups.select(&other).expect("all").1.boot.args, ["a"]);
        assert!(!groups.names(&other));
        let one = labels(&[("mac", "52:54:00:a1:9c:ae")]);
        let (group, profile) = groups.select(&one).expect("named");
        assert_eq!(profile.id, "kv");
        assert!(groups.names(&one));
        let filled = groups.fill("ignition", &profile.ignition_id, group, &one).expect("filled");
        assert_eq!(filled, r#"{"role":"kv","mac":"52:54:00:a1:9c:ae"}"#);
        assert!(groups.fill("ignition", "../groups/one.json", group, &one).is_err());
    }

    #[test]
    fn one_bad_file_spoils_nothing_else() {
        let dir = tempfile::tempdir().expect("a directory");
        write(dir.path(), "groups/a.json", r#"{"profile":"gone","selector":{"mac":"52:54:00:00:00:01"}}"#);
        write(dir.path(), "groups/b.json", "{\"profile\":");
        write(dir.path(), "groups/c.json", r#"{"profile":"plain","selector":null,"metadata":null}"#);
        write(dir.path(), "groups/README", "not a group");
        write(dir.path(), "profiles/plain.json", "\u{feff}{\"id\":\"other\",\r\n\"boot\":null}");
        let groups = Groups::load(dir.path()).expect("loads");
        let problems = groups.problems().join("\n");
        assert!(groups.problems().len() == 2, "{problems}");
        assert!(
            problems.contains("b.json") && problems.contains("group `a` names the profile `gone`"),
            "{problems}"
        );
        let (group, profile) = groups.select(&labels(&[])).expect("the default group");
        assert_eq!((&*group.id, &*profile.id), ("c", "other"), "a profile is found by its file's name");
        let broken = groups.choose(&labels(&[("mac", "52:54:00:00:00:01")]));
        assert!(broken.is_err(), "a machine must not boot what another group says");
        assert!(Groups::load(&dir.path().join("typo")).is_err());
    }

    #[test]
    fn any_label_selects_and_the_last_of_equals_wins() {
        let dir = tempfile::tempdir().expect("a directory");
        write(dir.path(), "profiles/p.json", r#"{"id":"p"}"#);
        let group = |name: &str, selector: &str| {
            let text = format!(r#"{{"profile":"p","selector":{selector}}}"#);
            write(dir.path(), &format!("groups/{name}.json"), &text);
        };
        group("install", r#"{"mac":"52:54:00:a1:9c:ae"}"#);
        group("installed", r#"{"mac":"52:54:00:a1:9c:ae","os":"installed"}"#);
        group("a-region", r#"{"region":"a"}"#);
        group("b-serial", r#"{"serial":"b"}"#);
        let groups = Groups::load(dir.path()).expect("loads");
        let selected =
            |pairs: &[(&str, &str)]| groups.select(&labels(pairs)).map(|(group, _)| group.id.clone());
        let mac = ("mac", "52-54-00-a1-9c-ae");
        assert_eq!(selected(&[mac]).as_deref(), Some("install"));
        assert_eq!(selected(&[mac, ("os", "installed")]).as_deref(), Some("installed"));
        assert_eq!(selected(&[("region", "a"), ("serial", "b")]).as_deref(), Some("b-serial"));
        assert_eq!(selected(&[("region", "c")]), None);
        assert!(groups.names(&labels(&[mac])));
        assert!(!groups.names(&labels(&[("mac", "52:54:00:00:00:01"), ("region", "a")])));
    }
}

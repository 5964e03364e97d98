//! Builds the kernel arguments for an installation to disk, which a group requests in its metadata.

use serde_json::Value;

use crate::groups::{Group, Groups, Profile};

/// Returns the kernel arguments for the keys `install_disk`, `install_wipe` and `install_again` in the group's
/// metadata. Each argument is preceded by a space.
pub(crate) fn arguments(group: &Group) -> Result<String, String> {
    let invalid =
        |key: &str, value: &Value, hint: &str| format!("{key} of group `{}` is {value}; {hint}", group.id);
    let mut arguments = match group.metadata.get("install_disk") {
        None => return Ok(String::new()),
        Some(Value::String(disk)) if disk.starts_with("/dev/") && !disk.contains(char::is_whitespace) => {
            format!(" rmachine.install={disk}")
        }
        Some(other) => return Err(invalid("install_disk", other, "name a disk such as /dev/sda")),
    };
    if group.metadata.get("install_wipe").is_some_and(|value| *value == true || *value == "true") {
        arguments.push_str(" rmachine.install.wipe=1");
    }
    if let Some(value) = group.metadata.get("install_again") {
        let hint = "give each request a new id of letters, digits, `.`, `_` and `-`, such as the date";
        let id = request_id(value).ok_or_else(|| invalid("install_again", value, hint))?;
        arguments.push_str(&format!(" rmachine.install.again={id}"));
    }
    Ok(arguments)
}

/// Fails if the group requests an installation that nothing would perform. A profile with its own kernel gets none of
/// the [`arguments`], but its templates may read `install_disk`, as those for matchbox do.
pub(crate) fn check_own_kernel(groups: &Groups, group: &Group, profile: &Profile) -> Result<(), String> {
    // A template that cannot be read is reported when it is requested.
    let reads_key = |(directory, id): (&str, &String)| {
        !id.is_empty() && groups.file(directory, id).ok().is_none_or(|text| may_read_key(&text))
    };
    let templates = [("ignition", &profile.ignition_id), ("generic", &profile.generic_id)];
    let installs = profile.boot.args.iter().any(|argument| argument.contains("install"));
    if profile.boot.kernel.is_empty()
        || installs
        || !group.metadata.contains_key("install_disk")
        || templates.into_iter().any(reads_key)
    {
        return Ok(());
    }
    Err(format!(
        "install_disk of group `{}` has no effect, because profile `{}` names a kernel; remove one of them",
        group.id, profile.id
    ))
}

/// Returns whether a template names the key, or has the machine fetch all of its group's metadata.
fn may_read_key(template: &str) -> bool {
    template.to_lowercase().contains("install_disk") || template.contains("/metadata")
}

/// Parses the value of `install_again` as the id of a reinstallation request. Returns `None` for an invalid id, and for
/// values such as `false` or `off`: the user means "no", but any new id would make the installer erase the disk.
pub(crate) fn request_id(value: &Value) -> Option<String> {
    let id = value.as_str().map(str::to_owned).or_else(|| value.as_u64().map(|number| number.to_string()))?;
    let is_plain = id.len() <= 64 && id.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c));
    (is_plain && !["", "0", "false", "no", "off"].contains(&id.to_lowercase().as_str())).then_some(id)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_request_to_install_again_needs_an_id() {
        let with = |id: Value| {
            let metadata = json!({ "install_disk": "/dev/sda", "install_again": id });
            arguments(&serde_json::from_value(json!({ "profile": "p", "metadata": metadata })).unwrap())
        };
        assert_eq!(with(json!(2)).unwrap(), " rmachine.install=/dev/sda rmachine.install.again=2");
        assert!(with(json!("2026-06-01")).unwrap().ends_with("again=2026-06-01"));
        for id in [json!(true), json!(false), json!("false"), json!(0), json!(""), json!("a b")] {
            assert!(with(id).unwrap_err().contains("new id"));
        }
    }

    #[test]
    fn a_profile_with_a_kernel_must_have_a_use_for_install_disk() {
        let group = json!({ "profile": "p", "metadata": { "install_disk": "/dev/sda" } });
        let group = serde_json::from_value(group).unwrap();
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("ignition")).unwrap();
        std::fs::write(dir.path().join("ignition/install.yaml"), "flatcar-install -d {{.install_disk}}")
            .unwrap();
        std::fs::write(dir.path().join("ignition/other.yaml"), "{{.hostname}}").unwrap();
        let mut groups = Groups::default();
        groups.dir = dir.path().into();
        let check = |profile| check_own_kernel(&groups, &group, &serde_json::from_value(profile).unwrap());
        assert!(
            check(json!({ "id": "p", "boot": { "kernel": "/k" } })).unwrap_err().contains("names a kernel")
        );
        assert_eq!(
            check(json!({ "id": "p", "boot": { "kernel": "/k" }, "ignition_id": "install.yaml" })),
            Ok(())
        );
        assert!(
            check(json!({ "id": "p", "boot": { "kernel": "/k" }, "ignition_id": "other.yaml" })).is_err()
        );
        assert_eq!(check(json!({ "id": "p" })), Ok(()));
    }
}

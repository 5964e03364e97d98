//! Installation to disk, as a group requests it with its metadata.

use serde_json::Value;

use crate::groups::Group;

/// The kernel arguments for `install_disk` and `install_wipe`, each with a space before it.
pub(crate) fn arguments(group: &Group) -> Result<String, String> {
    let wipe = group.metadata.get("install_wipe").is_some_and(|value| *value == true || *value == "true");
    match group.metadata.get("install_disk") {
        None => Ok(String::new()),
        Some(Value::String(disk)) if disk.starts_with("/dev/") && !disk.contains(char::is_whitespace) => {
            Ok(format!(" rmachine.install={disk}{}", if wipe { " rmachine.install.wipe=1" } else { "" }))
        }
        Some(other) => {
            Err(format!("install_disk of group `{}` is {other}; name a disk such as /dev/sda", group.id))
        }
    }
}

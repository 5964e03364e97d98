//! The instance metadata on a cloud-init drive: NoCloud's `meta-data`, or OpenStack's `meta_data.json`.

use hostos_config::Rejected;

use crate::cloud_config::users::{DEFAULT_USER, authorize};
use crate::cloud_config::{MINOR, set_host_name, valid_host_name};
use crate::output::Output;
use crate::parse::{Format, Parsed, translate};

/// Translates the metadata's host name and ssh keys into a config. The other keys only describe the instance.
///
/// # Errors
/// Fails if the metadata is invalid.
pub fn parse_meta_data(source: &[u8], name: &str) -> Result<Parsed, Rejected> {
    translate(source, name, Format::CloudConfig, |root| {
        let mut out = Output::new(MINOR);
        if let Some(node) = root.get("local-hostname").or(root.get("hostname")) {
            match valid_host_name(node) {
                Ok(name) => set_host_name(&mut out, name, &node.at),
                // Providers accept any text as a name. An invalid name is only a warning, so that the machine still
                // gets its ssh keys.
                Err(error) => out.warnings.push(node.at.warning(error.message)),
            }
        }
        match root.get("public-keys").or(root.get("public_keys")) {
            Some(keys) if keys.is_map() => {
                keys.entries()?.try_for_each(|(_, key)| authorize(&mut out, DEFAULT_USER, key))?;
            }
            Some(keys) => authorize(&mut out, DEFAULT_USER, keys)?,
            None => {}
        }
        Ok(out)
    })
}

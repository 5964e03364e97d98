//! The user data of a new server: its Ignition config, or the user's file for cloud-init.

use std::path::Path;

use machine_core::driver::DriverError;

/// Returns `text`, or else the contents of `file`, or else an empty string. `limit` is the provider's, in bytes.
pub fn user_data(text: Option<&str>, file: Option<&Path>, limit: usize) -> Result<String, DriverError> {
    let data = match (text, file) {
        (Some(_), Some(file)) => {
            return Err(DriverError::check(format!(
                "{} cannot be used: the server has other user data",
                file.display()
            ))
            .hint("give user data once; rmachine's own image takes `--ignition FILE` instead"));
        }
        (None, Some(file)) => text_input::read(file).map_err(|error| {
            DriverError::check(format!("could not read {}", file.display())).source(error)
        })?,
        (text, None) => text.unwrap_or_default().to_owned(),
    };
    if data.len() > limit {
        return Err(DriverError::check(format!(
            "the user data has {} bytes; the provider accepts {limit}",
            data.len()
        ))
        .hint("refer to large files by URL"));
    }
    Ok(data)
}

//! The user data of a new server: its Ignition config, or the user's file for cloud-init.

use std::path::Path;

use machine_core::driver::DriverError;

/// Returns `text`, or else the contents of `file`, or else an empty string. `limit` is the provider's size limit in
/// bytes.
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
            let is_binary = error.kind() == std::io::ErrorKind::InvalidData;
            let hint =
                if is_binary { "this provider takes user data only as text, uncompressed" } else { "" };
            DriverError::check(format!("could not read {}", file.display())).source(error).hint(hint)
        })?,
        (text, None) => text.unwrap_or_default().to_owned(),
    };
    check_size(data.len(), limit)?;
    Ok(data)
}

/// Returns the user data like [`user_data`], for a provider that accepts arbitrary bytes. A binary file, such as gzip,
/// is sent unchanged.
pub fn binary_user_data(
    text: Option<&str>,
    file: Option<&Path>,
    limit: usize,
) -> Result<Vec<u8>, DriverError> {
    let bytes = match file {
        Some(file) if text.is_none() => std::fs::read(file).ok(),
        _ => None,
    };
    let Some(bytes) = bytes else { return user_data(text, file, limit).map(String::into_bytes) };
    let text = text_input::decode(&bytes).ok().map(|text| text.into_owned().into_bytes());
    let data = text.unwrap_or(bytes);
    check_size(data.len(), limit)?;
    Ok(data)
}

fn check_size(size: usize, limit: usize) -> Result<(), DriverError> {
    if size <= limit {
        return Ok(());
    }
    Err(DriverError::check(format!("the user data has {size} bytes; the provider accepts {limit}"))
        .hint("refer to large files by URL"))
}

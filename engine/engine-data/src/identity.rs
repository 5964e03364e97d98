//! The id that `docker info` shows.

use std::io::Write;
use std::path::Path;

use anyhow::Context;

/// Returns the engine's ID, which is generated once and stored in the data root.
pub fn engine_id(data_root: &Path) -> anyhow::Result<String> {
    let path = data_root.join("engine-id");
    if let Ok(id) = std::fs::read_to_string(&path)
        && !id.trim().is_empty()
    {
        return Ok(id.trim().to_owned());
    }
    let bytes: [u8; 16] = rand::random();
    let hex = hex::encode(bytes);
    let id = [&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]].join("-");
    let write = || -> std::io::Result<()> {
        let mut file = std::fs::File::create(&path)?;
        writeln!(file, "{id}")?;
        file.sync_all()
    };
    write().with_context(|| format!("could not write {}", path.display()))?;
    Ok(id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_id_is_kept() {
        let dir = tempfile::tempdir().unwrap();
        let id = engine_id(dir.path()).unwrap();
        assert_eq!(engine_id(dir.path()).unwrap(), id);
        assert_eq!(id.len(), 36);
    }
}

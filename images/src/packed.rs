//! Reads kernel module files, which are uncompressed up to Debian 12 and compressed as `.ko.xz` from Debian 13 on.

use std::fs;
use std::io::{self, Read as _};
use std::path::Path;

/// Returns a module's name, such as `loop` for `loop.ko` and its compressed forms. Returns `None` if the file is not a
/// module.
pub(crate) fn module_name(file: &str) -> Option<&str> {
    let plain = [".xz", ".zst", ".gz"].iter().find_map(|packed| file.strip_suffix(packed)).unwrap_or(file);
    plain.strip_suffix(".ko")
}

/// The module in a file, unpacked.
pub(crate) fn read(path: &Path) -> io::Result<Vec<u8>> {
    let bytes = fs::read(path)?;
    let mut module = Vec::new();
    match path.extension().and_then(|extension| extension.to_str()) {
        Some("xz") => lzma_rust2::XzReader::new(bytes.as_slice(), true).read_to_end(&mut module)?,
        Some("zst") => zstd::stream::Decoder::new(bytes.as_slice())?.read_to_end(&mut module)?,
        Some("gz") => flate2::read::MultiGzDecoder::new(bytes.as_slice()).read_to_end(&mut module)?,
        _ => return Ok(bytes),
    };
    Ok(module)
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;
    use std::process::{Command, Stdio};

    use super::*;

    #[test]
    fn modules_are_known_by_their_names() {
        for file in ["loop.ko", "loop.ko.xz", "loop.ko.zst", "loop.ko.gz"] {
            assert_eq!(module_name(file), Some("loop"), "{file}");
        }
        for file in ["modules.dep", "loop.xz", "loop.ko.bak"] {
            assert_eq!(module_name(file), None, "{file}");
        }
    }

    #[test]
    fn every_form_holds_the_same_module() {
        let dir = tempfile::tempdir().unwrap();
        let module: Vec<u8> = (0..200_000u32).flat_map(|number| (number / 7).to_le_bytes()).collect();
        // The compressors get the same options as in the kernel's own build.
        for (extension, call) in
            [("xz", ["xz", "--check=crc32", "--lzma2=dict=1MiB"]), ("gz", ["gzip", "-n", "-9"])]
        {
            let path = dir.path().join(format!("loop.ko.{extension}"));
            let mut child = Command::new(call[0])
                .args(&call[1..])
                .stdin(Stdio::piped())
                .stdout(fs::File::create(&path).unwrap())
                .spawn()
                .expect("it is part of every Debian");
            child.stdin.take().unwrap().write_all(&module).unwrap();
            assert!(child.wait().unwrap().success());
            assert_eq!(read(&path).unwrap(), module, "{extension}");
        }
        let path = dir.path().join("loop.ko.zst");
        fs::write(&path, zstd::encode_all(module.as_slice(), 3).unwrap()).unwrap();
        assert_eq!(read(&path).unwrap(), module);
        fs::write(dir.path().join("bad.ko.xz"), "no module").unwrap();
        assert!(read(&dir.path().join("bad.ko.xz")).is_err());
    }
}

//! The benchmark's images: a small busybox image and a large synthetic image.

use std::fs::File;
use std::io::{BufWriter, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use serde_json::json;
use sha2::{Digest as _, Sha256};

use crate::engine::Engine;
use crate::http::Body;

/// The small image's name.
pub(crate) const BUSYBOX: &str = "busybox";
/// The path of a file in the small image that consists of 100-byte lines.
pub(crate) const LINES: &str = "/lines";
pub(crate) const BYTES_OF_LINES: usize = 10_000_000;
const LINE: usize = 100;

const APPLETS: [&str; 6] = ["sh", "true", "sleep", "echo", "cat", "yes"];

/// Returns a tar of a root file system that contains the statically linked busybox.
pub(crate) fn busybox() -> Result<Vec<u8>> {
    let program = find("busybox").context("no busybox in PATH; install busybox-static")?;
    let program = std::fs::read(program)?;
    let mut tar = tar::Builder::new(Vec::new());
    for directory in ["bin", "dev", "etc", "proc", "sys", "tmp"] {
        let mut header = header(0, 0o755);
        header.set_entry_type(tar::EntryType::Directory);
        tar.append_data(&mut header, format!("{directory}/"), std::io::empty())?;
    }
    put(&mut tar, "bin/busybox", &program, 0o755)?;
    for applet in APPLETS {
        let mut header = header(0, 0o777);
        header.set_entry_type(tar::EntryType::Symlink);
        tar.append_link(&mut header, format!("bin/{applet}"), "busybox")?;
    }
    put(&mut tar, "etc/passwd", b"root:x:0:0:root:/:/bin/sh\n", 0o644)?;
    let mut line = [b'x'; LINE];
    line[LINE - 1] = b'\n';
    put(&mut tar, LINES.trim_start_matches('/'), &line.repeat(BYTES_OF_LINES / LINE), 0o644)?;
    Ok(tar.into_inner()?)
}

/// Imports the root file system `tree` as the small image.
pub(crate) fn import(engine: &Engine, tree: &[u8]) -> Result<()> {
    let path = format!("/images/create?fromSrc=-&repo={BUSYBOX}&tag=latest&changes=ENV%20PATH%3D/bin");
    engine.client().progress("POST", &path, Body::Tar(tree))
}

/// Size of the large image.
#[derive(Clone, Copy)]
pub(crate) struct Size {
    pub(crate) layers: usize,
    /// The number of files in each layer, of [`FILE`] bytes each.
    pub(crate) files: usize,
}

const FILE: usize = 256 * 1024;

/// Writes the archive of a synthetic image under this name, as `docker save` would. Half of each file is random data,
/// so the image compresses to about half its size.
pub(crate) fn synthetic(path: &Path, name: &str, size: Size) -> Result<u64> {
    let mut archive = tar::Builder::new(BufWriter::with_capacity(1 << 20, File::create(path)?));
    let mut noise = Noise { state: 0x9e37_79b9_7f4a_7c15 };
    let mut diff_ids = Vec::new();
    let mut names = Vec::new();
    for layer in 0..size.layers {
        let bytes = layer_tar(layer, size.files, &mut noise)?;
        let digest = hex::encode(Sha256::digest(&bytes));
        let name = format!("{digest}/layer.tar");
        put(&mut archive, &name, &bytes, 0o644)?;
        diff_ids.push(format!("sha256:{digest}"));
        names.push(name);
    }
    let history: Vec<_> = diff_ids.iter().map(|_| json!({ "created": "2026-01-01T00:00:00Z" })).collect();
    let config = serde_json::to_vec(&json!({
        "architecture": "amd64",
        "os": "linux",
        "created": "2026-01-01T00:00:00Z",
        "config": { "Cmd": ["/bin/true"] },
        "rootfs": { "type": "layers", "diff_ids": diff_ids },
        "history": history,
    }))?;
    let config_name = format!("{}.json", hex::encode(Sha256::digest(&config)));
    put(&mut archive, &config_name, &config, 0o644)?;
    let manifest = json!([{ "Config": config_name, "RepoTags": [name], "Layers": names }]);
    put(&mut archive, "manifest.json", &serde_json::to_vec(&manifest)?, 0o644)?;
    archive.into_inner()?.into_inner().map_err(|error| error.into_error())?.sync_all()?;
    Ok(path.metadata()?.len())
}

fn layer_tar(layer: usize, files: usize, noise: &mut Noise) -> Result<Vec<u8>> {
    let mut tar = tar::Builder::new(Vec::with_capacity(files * (FILE + 512) + 1024));
    for file in 0..files {
        let mut bytes = Vec::with_capacity(FILE);
        while bytes.len() < FILE / 2 {
            bytes.extend_from_slice(&noise.next().to_le_bytes());
        }
        while bytes.len() < FILE {
            bytes.extend_from_slice(format!("{file:08} some compressible text of a layer\n").as_bytes());
        }
        bytes.truncate(FILE);
        put(&mut tar, &format!("layer{layer}/directory{}/file{file}", file % 8), &bytes, 0o644)?;
    }
    Ok(tar.into_inner()?)
}

/// An xorshift generator, which produces the same noise in each run.
struct Noise {
    state: u64,
}

impl Noise {
    fn next(&mut self) -> u64 {
        self.state ^= self.state << 13;
        self.state ^= self.state >> 7;
        self.state ^= self.state << 17;
        self.state
    }
}

/// Returns a build context: a tar that contains only a Dockerfile.
pub(crate) fn context(dockerfile: &str) -> Result<Vec<u8>> {
    let mut tar = tar::Builder::new(Vec::new());
    put(&mut tar, "Dockerfile", dockerfile.as_bytes(), 0o644)?;
    Ok(tar.into_inner()?)
}

fn put(tar: &mut tar::Builder<impl Write>, name: &str, bytes: &[u8], mode: u32) -> Result<()> {
    let mut header = header(bytes.len() as u64, mode);
    tar.append_data(&mut header, name, bytes).with_context(|| format!("could not pack {name}"))
}

fn header(size: u64, mode: u32) -> tar::Header {
    let mut header = tar::Header::new_gnu();
    header.set_size(size);
    header.set_mode(mode);
    header.set_mtime(1_767_225_600);
    header
}

/// Finds a program in `PATH`.
pub(crate) fn find(program: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH")?;
    std::env::split_paths(&path).map(|dir| dir.join(program)).find(|path| path.is_file())
}

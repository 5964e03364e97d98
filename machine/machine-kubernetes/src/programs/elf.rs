//! Reads the architecture, loader and libraries that a Linux program needs. Only 64-bit little-endian ELF is supported.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use hostos_api::Arch;

const PT_LOAD: u64 = 1;
const PT_DYNAMIC: u64 = 2;
const PT_INTERP: u64 = 3;
const DT_NEEDED: u64 = 1;
const DT_STRTAB: u64 = 5;
/// The maximum size of the dynamic section.
const MAX_TABLE: u64 = 1 << 16;
const MAX_NAME: usize = 1024;

#[derive(Debug)]
pub(super) struct Elf {
    pub(super) arch: Arch,
    /// The path of the dynamic loader, or `None` for a static program.
    pub(super) loader: Option<String>,
    pub(super) libraries: Vec<String>,
}

struct Segment {
    kind: u64,
    offset: u64,
    address: u64,
    size: u64,
}

impl Elf {
    /// Reads an ELF program. Returns `None` for any other kind of file, and for a truncated file.
    pub(super) fn read(path: &Path) -> Option<Self> {
        let file = File::open(path).ok()?;
        let length = file.metadata().ok()?.len();
        let number = |at: u64, size: usize| {
            let mut bytes = [0; 8];
            file.read_exact_at(&mut bytes[..size], at).ok().map(|()| u64::from_le_bytes(bytes))
        };
        let text = |at: u64| {
            let mut bytes = [0; MAX_NAME];
            let count = file.read_at(&mut bytes, at).ok()?;
            Some(std::ffi::CStr::from_bytes_until_nul(&bytes[..count]).ok()?.to_str().ok()?.to_owned())
        };
        (number(0, 6)? == u64::from_le_bytes(*b"\x7fELF\x02\x01\0\0")).then_some(())?;
        let arch = match number(18, 2)? {
            62 => Arch::Amd64,
            183 => Arch::Arm64,
            _ => return None,
        };
        let table = number(32, 8)?.min(length);
        let size = number(54, 2)?;
        let segment = |index: u64| {
            let at = table + index * size;
            let offset = number(at + 8, 8)?;
            let size = number(at + 32, 8)?;
            (offset.checked_add(size)? <= length).then_some(())?;
            Some(Segment { kind: number(at, 4)?, offset, address: number(at + 16, 8)?, size })
        };
        let segments: Vec<Segment> = (0..number(56, 2)?).map(segment).collect::<Option<_>>()?;
        let find = |kind: u64| segments.iter().find(|it| it.kind == kind);
        let loader = match find(PT_INTERP) {
            Some(segment) => Some(text(segment.offset)?),
            None => None,
        };
        let (start, size) = find(PT_DYNAMIC).map_or((0, 0), |it| (it.offset, it.size.min(MAX_TABLE)));
        let entries =
            (start..start + size).step_by(16).map_while(|at| Some((number(at, 8)?, number(at + 8, 8)?)));
        let entries: Vec<(u64, u64)> = entries.take_while(|(tag, _)| *tag != 0).collect();
        let library = |name: u64| {
            let address = entries.iter().find(|(tag, _)| *tag == DT_STRTAB)?.1.checked_add(name)?;
            let mut loaded = segments.iter().filter(|it| it.kind == PT_LOAD && it.address <= address);
            let segment = loaded.find(|it| address - it.address < it.size)?;
            text(segment.offset + (address - segment.address))
        };
        let needed = entries.iter().filter(|(tag, _)| *tag == DT_NEEDED);
        let libraries = needed.map(|(_, name)| library(*name)).collect::<Option<_>>()?;
        Some(Self { arch, loader, libraries })
    }
}

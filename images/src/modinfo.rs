//! Reads the `.modinfo` section of a kernel module: `key=value` strings ended by zero bytes.

/// A module's dependencies, aliases and firmware.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ModInfo {
    /// The modules that this module requires.
    pub(crate) depends: Vec<String>,
    /// The modules to load before this module, if they exist.
    pub(crate) soft_before: Vec<String>,
    /// The alias patterns under which the kernel requests this module, such as `rtnl-link-veth`.
    pub(crate) aliases: Vec<String>,
    /// The firmware files that the module may request.
    pub(crate) firmware: Vec<String>,
}

/// Parses the `.modinfo` section of a module. Returns `None` if `elf` is not an ELF file.
pub(crate) fn parse(elf: &[u8]) -> Option<ModInfo> {
    let section = section(elf, ".modinfo")?;
    let mut info = ModInfo::default();
    for line in section.split(|byte| *byte == 0) {
        let Some((key, value)) = std::str::from_utf8(line).ok().and_then(|line| line.split_once('=')) else {
            continue;
        };
        match key {
            "depends" => info.depends.extend(value.split(',').filter(|name| !name.is_empty()).map(normal)),
            "softdep" => info.soft_before.extend(soft_before(value)),
            "alias" => info.aliases.push(value.to_owned()),
            "firmware" => info.firmware.push(value.to_owned()),
            _ => {}
        }
    }
    Some(info)
}

/// Replaces `-` with `_` in a module's name. The two are equivalent, and our files and lists use `_`.
pub(crate) fn normal(name: &str) -> String {
    name.replace('-', "_")
}

/// Returns the soft dependencies to load first: `a` and `b` in `pre: a b post: c`.
fn soft_before(value: &str) -> Vec<String> {
    let mut before = false;
    let mut names = Vec::new();
    for word in value.split_whitespace() {
        match word {
            "pre:" => before = true,
            "post:" => before = false,
            name if before => names.push(normal(name)),
            _ => {}
        }
    }
    names
}

/// The bytes of the section `wanted` of a 64-bit little-endian ELF file.
fn section<'a>(elf: &'a [u8], wanted: &str) -> Option<&'a [u8]> {
    elf.get(locate(elf, wanted)?.1)
}

/// Erases a module's BTF type information, which is used only by BPF programs that trace this module. A module that
/// offers functions to BPF is left unchanged, because it does not load without that information.
pub(crate) fn drop_type_information(elf: &mut [u8]) {
    let mut symbols = section(elf, ".strtab").unwrap_or_default().split(|byte| *byte == 0);
    if !symbols.any(|name| name.starts_with(b"register_btf_"))
        && let Some((header, content)) = locate(elf, ".BTF")
    {
        elf[content].fill(0);
        elf[header + 0x20..header + 0x28].fill(0);
    }
}

/// Returns the offset of the header of the section `wanted`, and the range of its content.
fn locate(elf: &[u8], wanted: &str) -> Option<(usize, std::ops::Range<usize>)> {
    if !elf.starts_with(b"\x7fELF\x02\x01") {
        return None;
    }
    let table = usize::try_from(u64_at(elf, 0x28)?).ok()?;
    let size = usize::from(u16_at(elf, 0x3a)?);
    let count = usize::from(u16_at(elf, 0x3c)?);
    let names = usize::from(u16_at(elf, 0x3e)?);
    let body = |index: usize| {
        let header = table + index * size;
        let start = usize::try_from(u64_at(elf, header + 0x18)?).ok()?;
        let length = usize::try_from(u64_at(elf, header + 0x20)?).ok()?;
        Some((header, start..start.checked_add(length).filter(|end| *end <= elf.len())?))
    };
    let strings = &elf[body(names)?.1];
    (0..count).find_map(|index| {
        let at = usize::try_from(u32_at(elf, table + index * size)?).ok()?;
        let name = strings.get(at..)?.split(|byte| *byte == 0).next()?;
        (name == wanted.as_bytes()).then(|| body(index))?
    })
}

fn u16_at(bytes: &[u8], at: usize) -> Option<u16> {
    Some(u16::from_le_bytes(bytes.get(at..at + 2)?.try_into().ok()?))
}

fn u32_at(bytes: &[u8], at: usize) -> Option<u32> {
    Some(u32::from_le_bytes(bytes.get(at..at + 4)?.try_into().ok()?))
}

fn u64_at(bytes: &[u8], at: usize) -> Option<u64> {
    Some(u64::from_le_bytes(bytes.get(at..at + 8)?.try_into().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_comes_before_is_a_soft_dependency() {
        assert_eq!(soft_before("pre: crc32c sha-256 post: x"), ["crc32c", "sha_256"]);
    }

    #[test]
    fn what_is_no_module_is_no_module() {
        assert_eq!(parse(b""), None);
        assert_eq!(parse(b"\x7fELF\x02\x01"), None);
    }
}

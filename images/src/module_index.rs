//! Writes the binary module indexes. Containers that mount `/lib/modules` need them, because kmod's `modprobe` does not
//! read the text tables.
//!
//! An index is a trie. A reference to a node is its offset in the file, with flags for the parts that the node has: a
//! prefix, a range of children, and values. Numbers have 32 bits and are big-endian; strings end with a zero.

use std::path::Path;

use crate::modules::{Module, dependency_table};

const MAGIC: u32 = 0xB007_F457;
const VERSION: u32 = 0x0002_0001;
const HAS_PREFIX: u32 = 1 << 31;
const HAS_VALUES: u32 = 1 << 30;
const HAS_CHILDREN: u32 = 1 << 29;

/// A key and one of its values.
type Entry<'a> = (Vec<u8>, &'a str);

/// Returns the file name and contents of each index. `present` yields the paths of the modules to list as built in, so
/// that `modprobe` does not try to load them.
pub(crate) fn files<'a>(
    modules: &[&Module],
    present: impl Iterator<Item = &'a str>,
) -> [(&'static str, Vec<u8>); 5] {
    let table = dependency_table(modules);
    let dependencies = modules.iter().map(|module| key(&module.name)).zip(table.lines());
    let aliases =
        modules.iter().flat_map(|module| module.aliases.iter().map(|it| (key(it), module.name.as_str())));
    let built_in = present.filter_map(|path| Some((key(Path::new(path).file_stem()?.to_str()?), "")));
    [
        ("modules.dep.bin", encode(dependencies.collect())),
        ("modules.alias.bin", encode(aliases.collect())),
        ("modules.builtin.bin", encode(built_in.collect())),
        // kmod gives up a lookup when it meets an index that is missing.
        ("modules.symbols.bin", encode(Vec::new())),
        ("modules.builtin.alias.bin", encode(Vec::new())),
    ]
}

/// Converts a name to an index key. kmod replaces `-` with `_`, except in a pattern's ranges.
fn key(name: &str) -> Vec<u8> {
    let mut key = name.as_bytes().to_vec();
    let mut is_in_range = false;
    for byte in &mut key {
        match *byte {
            b'[' => is_in_range = true,
            b']' => is_in_range = false,
            b'-' if !is_in_range => *byte = b'_',
            _ => {}
        }
    }
    key
}

fn encode(mut entries: Vec<Entry<'_>>) -> Vec<u8> {
    entries.retain(|(key, _)| key.is_ascii());
    entries.sort();
    entries.dedup();
    let mut file = [MAGIC, VERSION, 0].map(u32::to_be_bytes).concat();
    let root = append_node(&mut file, &entries, 0);
    file[8..12].copy_from_slice(&root.to_be_bytes());
    file
}

/// Appends the trie node for `entries` to `file`, after the node's children, and returns the reference to the node. The
/// entries must be sorted, and their keys must share the first `depth` bytes.
fn append_node(file: &mut Vec<u8>, entries: &[Entry<'_>], depth: usize) -> u32 {
    let [first, last] = [entries.first(), entries.last()].map(|it| it.map_or(&[][..], |it| &it.0[depth..]));
    let prefix = &first[..first.iter().zip(last).take_while(|(a, b)| a == b).count()];
    let depth = depth + prefix.len();
    let (values, longer) = entries.split_at(entries.partition_point(|(key, _)| key.len() == depth));
    let groups = longer.chunk_by(|a, b| a.0[depth] == b.0[depth]);
    let children: Vec<_> =
        groups.map(|group| (group[0].0[depth], append_node(file, group, depth + 1))).collect();

    let mut reference = file.len() as u32 | HAS_PREFIX;
    file.extend(prefix);
    file.push(0);
    if let (Some(&(lowest, _)), Some(&(highest, _))) = (children.first(), children.last()) {
        reference |= HAS_CHILDREN;
        file.extend([lowest, highest]);
        for byte in lowest..=highest {
            file.extend(children.iter().find(|it| it.0 == byte).map_or(0, |it| it.1).to_be_bytes());
        }
    }
    if !values.is_empty() {
        reference |= HAS_VALUES;
        file.extend((values.len() as u32).to_be_bytes());
        for (priority, (_, value)) in (0u32..).zip(values) {
            file.extend(priority.to_be_bytes());
            file.extend(value.bytes().chain([0]));
        }
    }
    reference
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::process::CommandExt as _;
    use std::process::Command;

    use super::*;

    #[test]
    fn kmod_finds_modules_by_name_alias_and_pattern() {
        let module = |name: &str, needs: &str, alias: &str| Module {
            name: name.to_owned(),
            path: format!("kernel/{name}.ko"),
            needs: vec![needs.to_owned()],
            aliases: vec![alias.to_owned()],
            ..Module::default()
        };
        let all = [
            module("ip", "", "net-pf-2"),
            module("ip_set", "ip", "pci:v[0-3]*"),
            module("xt", "", "net-pf-2"),
        ];
        let root = tempfile::tempdir().unwrap();
        let dir = root.path().join("lib/modules/1");
        fs::create_dir_all(dir.join("kernel")).unwrap();
        for module in &all {
            fs::write(dir.join(&module.path), "").unwrap();
        }
        std::os::unix::fs::symlink(".", root.path().join("usr")).unwrap();
        for (name, contents) in files(&all.each_ref(), ["kernel/fs/binfmt-elf.ko"].into_iter()) {
            fs::write(dir.join(name), contents).unwrap();
        }
        for (name, expected) in [
            ("ip", "ip.ko"),
            ("ip-set", "ip.ko ip_set.ko"),
            ("pci:v2d7", "ip.ko ip_set.ko"),
            ("net-pf-2", "ip.ko xt.ko"),
            ("binfmt_elf", "builtin binfmt_elf"),
            ("pci:v4", ""),
            ("ip_", ""),
        ] {
            let mut modprobe = Command::new("kmod");
            modprobe.arg0("modprobe").args(["--show-depends", "-C", "/dev/null", "-S", "1", "-d"]);
            let Ok(output) = modprobe.arg(root.path()).arg(name).output() else {
                return must_run::skip("no kmod in PATH");
            };
            let text = String::from_utf8_lossy(&output.stdout);
            let found: Vec<_> = text.lines().filter_map(|line| line.trim().rsplit('/').next()).collect();
            assert_eq!(found.join(" "), expected, "{name}: {output:?}");
            assert_eq!(output.stderr.is_empty(), !expected.is_empty(), "{name}: {output:?}");
        }
    }
}

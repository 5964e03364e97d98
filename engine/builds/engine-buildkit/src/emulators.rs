//! Detects the platforms whose programs the kernel can run through an emulator.

use std::fs;

const HANDLERS: &str = "/proc/sys/fs/binfmt_misc";
/// The platforms for each kind of ELF file. Each row has the file's first six bytes, the header field `e_machine`, and
/// the matching platforms. The six bytes include the word size and byte order.
const PLATFORMS: [(&str, &str, &[&str]); 8] = [
    ("7f454c460201", "3e00", &["linux/amd64"]),
    ("7f454c460101", "0300", &["linux/386"]),
    ("7f454c460201", "b700", &["linux/arm64"]),
    ("7f454c460101", "2800", &["linux/arm/v7", "linux/arm/v6"]),
    ("7f454c460201", "f300", &["linux/riscv64"]),
    ("7f454c460201", "1500", &["linux/ppc64le"]),
    ("7f454c460202", "0016", &["linux/s390x"]),
    ("7f454c460201", "0201", &["linux/loong64"]),
];

/// Lists the emulated platforms. The list is not cached, because a container may register an emulator at any time.
pub(crate) fn platforms() -> Vec<&'static str> {
    let handlers = fs::read_dir(HANDLERS).into_iter().flatten().flatten();
    let texts = handlers.filter_map(|handler| fs::read_to_string(handler.path()).ok());
    let mut platforms: Vec<_> = texts.flat_map(|text| served_by(&text)).copied().collect();
    platforms.sort_unstable();
    platforms
}

/// Returns the platforms that a binfmt handler emulates. The handler needs the flag `F`, or the kernel would look for
/// the emulator inside the container.
fn served_by(handler: &str) -> &'static [&'static str] {
    let field = |name: &str| handler.lines().find_map(|line| line.strip_prefix(name)).unwrap_or_default();
    let magic = field("magic ");
    let found = PLATFORMS.iter().find(|it| magic.starts_with(it.0) && magic.get(36..40) == Some(it.1));
    match found {
        Some(&(_, _, platforms)) if handler.starts_with("enabled") && field("flags: ").contains('F') => {
            platforms
        }
        _ => &[],
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_handlers_that_work_in_containers_count() {
        let handler = "enabled\ninterpreter /usr/bin/qemu-aarch64\nflags: POF\noffset 0\n\
                       magic 7f454c460201010000000000000000000200b700\nmask ffffffffffffff00fffffffffffffffffeffffff\n";
        assert_eq!(served_by(handler), ["linux/arm64"]);
        for useless in
            [handler.replace("enabled", "disabled"), handler.replace("POF", "PO"), "enabled\n".into()]
        {
            assert!(served_by(&useless).is_empty(), "{useless}");
        }
    }
}

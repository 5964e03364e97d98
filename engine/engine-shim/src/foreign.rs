//! Explains "exec format error" when the program, or a script's interpreter, is for another architecture.

use std::ffi::OsStr;
use std::fs::File;
use std::io::Read;
use std::os::unix::ffi::OsStrExt;

const NATIVE: &str = if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" };

/// Returns the cause and the remedy if the kernel rejected `path` because of its architecture.
pub(crate) fn explain(path: &[u8]) -> Option<String> {
    let mut head = head_of(path)?;
    if let Some(line) = head.strip_prefix(b"#!") {
        head = head_of(line.split(u8::is_ascii_whitespace).find(|word| !word.is_empty())?)?;
    }
    advice(architecture(&head)?, NATIVE)
}

/// Reads as much of the start of a file as the kernel examines for an exec.
fn head_of(path: &[u8]) -> Option<Vec<u8>> {
    let mut head = Vec::new();
    File::open(OsStr::from_bytes(path)).ok()?.take(256).read_to_end(&mut head).ok()?;
    Some(head)
}

fn architecture(head: &[u8]) -> Option<&'static str> {
    // `e_machine`, in the file's own byte order.
    Some(match head.strip_prefix(b"\x7fELF")?.get(14..16)? {
        [0x3e, 0] => "amd64",
        [0x03, 0] => "386",
        [0xb7, 0] => "arm64",
        [0x28, 0] => "arm",
        [0xf3, 0] => "riscv64",
        [0x15, 0] => "ppc64le",
        [0, 0x16] => "s390x",
        _ => return None,
    })
}

fn advice(program: &str, native: &str) -> Option<String> {
    let remedy = match (native, program) {
        _ if program == native => return None,
        ("amd64", "arm64" | "arm") | ("arm64", "amd64" | "386") => {
            "turn on emulation with `rmachine set --emulate MACHINE`".to_owned()
        }
        _ => format!(
            "install an emulator with `docker run --privileged --rm tonistiigi/binfmt --install {program}`"
        ),
    };
    Some(format!("the program is for linux/{program} and this machine is linux/{native}; {remedy}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_remedy_depends_on_both_architectures() {
        let head = b"\x7fELF\x02\x01\x01\0\0\0\0\0\0\0\0\0\x02\0\xb7\0";
        assert_eq!(architecture(head), Some("arm64"));
        assert_eq!((architecture(&head[..19]), architecture(b"echo without a first line")), (None, None));
        assert_eq!(advice("arm64", "arm64"), None);
        assert!(advice("arm64", "amd64").unwrap().contains("--emulate"));
        assert!(advice("386", "arm64").unwrap().contains("--emulate"));
        assert!(advice("s390x", "amd64").unwrap().ends_with("--install s390x`"));
    }
}

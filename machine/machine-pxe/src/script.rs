//! Generates the scripts for iPXE and GRUB.

use hostos_api::Arch;

use crate::Mac;

/// The kernel, initramfs images and command line with which a machine boots.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Boot {
    /// URL of the kernel.
    pub(crate) kernel: String,
    /// The initramfs images.
    pub(crate) initrds: Vec<Initrd>,
    /// The kernel command line.
    pub(crate) args: String,
}

/// An initramfs image.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Initrd {
    /// The name by which the kernel finds the image on UEFI.
    name: String,
    url: String,
}

impl Initrd {
    /// Parses a URL or path, optionally preceded by options of iPXE's `initrd`: `--name main /assets/initrd.img`.
    pub(crate) fn parse(text: &str, absolute: impl Fn(&str) -> String) -> Self {
        let words: Vec<&str> = text.split_whitespace().collect();
        let path = words.last().copied().unwrap_or_default();
        let named = words.iter().position(|word| ["--name", "-n"].contains(word));
        let named = named.and_then(|at| words.get(at + 1)).copied();
        let named = named.or_else(|| words.iter().find_map(|word| word.strip_prefix("--name=")));
        let file = path.rsplit('/').next().unwrap_or("initrd");
        Self { name: named.unwrap_or(file).to_owned(), url: absolute(path) }
    }
}

impl Boot {
    pub(crate) fn ipxe(&self) -> String {
        let mut script = format!("#!ipxe\nkernel {}", self.kernel);
        // UEFI finds an initramfs by its name only.
        if !self.args.split_whitespace().any(|arg| arg.starts_with("initrd=")) {
            for initrd in &self.initrds {
                script.push_str(&format!(" initrd={}", initrd.name));
            }
        }
        script.push_str(&format!(" {}\n", self.args));
        for initrd in &self.initrds {
            script.push_str(&format!("initrd --name {} {}\n", initrd.name, initrd.url));
        }
        script.push_str("boot\n");
        script
    }

    pub(crate) fn grub(&self, arch: Arch) -> String {
        // Only GRUB for x86 has these variants of the commands.
        let efi = if arch.is_amd64() { "efi" } else { "" };
        let args: Vec<String> = self.args.split(' ').map(grub_word).collect();
        let initrds: Vec<String> =
            self.initrds.iter().map(|initrd| format!("\"{}\"", grub_path(&initrd.url))).collect();
        format!(
            "default=0\ntimeout=1\nmenuentry \"rmachine\" {{\n  linux{efi} \"{}\" {}\n  initrd{efi} {}\n}}\n",
            grub_path(&self.kernel),
            args.join(" "),
            initrds.join(" ")
        )
    }
}

/// GRUB's first script, which fetches the machine's menu entry. If fetching the entry or downloading a file fails, the
/// machine restarts instead of waiting at a prompt. The entry uses Matchbox's commands, which GRUB 2.12 no longer has.
pub(crate) const FIRST_FOR_GRUB: &str = r#"function linuxefi { linux "$@"; }
function initrdefi { initrd "$@"; }
source "/grub?mac=$net_default_mac&secure_boot=$lockdown"
menuentry "restart" {
  sleep 30
  reboot
}
fallback=1
timeout=0
"#;

pub(crate) fn grub_path(url: &str) -> String {
    url.replacen("http://", "(http,", 1).replacen('/', ")/", 1)
}

/// Quotes a kernel argument if any of its characters would end GRUB's command. An argument that is already quoted or
/// escaped stays unchanged.
fn grub_word(word: &str) -> String {
    let needs_quotes = word.contains(['&', ';', '|', '<', '>']) && !word.contains(['"', '\'', '\\']);
    if needs_quotes { format!("\"{word}\"") } else { word.to_owned() }
}

/// Returns the script for an unapproved machine. The script retries every few seconds, and gets a new address after the
/// approval.
pub(crate) fn wait(mac: Mac, base: &str) -> String {
    format!(
        "#!ipxe\n:again\n\
         echo This machine waits for approval: rmachine pxe approve {mac}\n\
         sleep 5\n\
         dhcp || goto again\n\
         chain --replace {base}/boot.ipxe || goto again\n"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn boot(initrd: &str, args: &str) -> Boot {
        let absolute = |path: &str| format!("http://10.0.0.2{path}");
        Boot {
            kernel: absolute("/assets/k"),
            initrds: vec![Initrd::parse(initrd, absolute)],
            args: args.into(),
        }
    }

    #[test]
    fn an_initramfs_has_the_name_that_the_kernel_looks_for() {
        assert_eq!(
            boot("/assets/i.gz", "quiet").ipxe(),
            "#!ipxe\nkernel http://10.0.0.2/assets/k initrd=i.gz quiet\n\
             initrd --name i.gz http://10.0.0.2/assets/i.gz\nboot\n"
        );
        assert_eq!(
            boot("--name main /assets/i.gz", "initrd=main quiet").ipxe(),
            "#!ipxe\nkernel http://10.0.0.2/assets/k initrd=main quiet\n\
             initrd --name main http://10.0.0.2/assets/i.gz\nboot\n"
        );
    }

    #[test]
    fn grub_has_paths_of_its_own() {
        let text = boot("/assets/i.gz", "quiet url=a&b").grub(Arch::Amd64);
        assert!(text.contains("linuxefi \"(http,10.0.0.2)/assets/k\" quiet \"url=a&b\"\n"), "{text}");
        assert!(text.contains("initrdefi \"(http,10.0.0.2)/assets/i.gz\""), "{text}");
    }
}

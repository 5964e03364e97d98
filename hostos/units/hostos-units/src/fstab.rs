//! Converts `/etc/fstab` to mount and swap units, as systemd-fstab-generator does. A unit file of the same name in /etc
//! takes precedence.

use std::fmt::Write as _;
use std::fs;
use std::io;
use std::os::unix::fs::symlink;
use std::path::Path;

use unit_file::escape_path;
use units_core::config::mounts::is_remote_kind;

/// A unit generated from a line of fstab.
#[derive(Debug, PartialEq, Eq)]
struct Generated {
    name: String,
    text: String,
    /// The directories that link to the unit, such as `local-fs.target.requires`. Empty for a manual mount.
    link_in: Vec<String>,
}

/// Replaces the units in `into` with units generated from `fstab`. Returns warnings about lines that have no effect.
/// Does nothing if `fstab` is missing.
pub(crate) fn generate(fstab: &Path, into: &Path) -> io::Result<Vec<String>> {
    if into.exists() {
        fs::remove_dir_all(into)?;
    }
    let text = match text_input::read(fstab) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        text => text?,
    };
    let mut warnings = Vec::new();
    for (number, line) in text.lines().enumerate().filter(|(_, line)| !is_comment(line)) {
        let place = format!("{}:{}", fstab.display(), number + 1);
        match unit_of(line, fstab) {
            Ok((unit, ignored)) => {
                write(&unit, into)?;
                let named =
                    ignored.iter().map(|option| format!("{place}: {option} is not supported, ignoring"));
                warnings.extend(named);
            }
            Err(why) => warnings.push(format!("{place}: {why}, ignoring")),
        }
    }
    Ok(warnings)
}

fn is_comment(line: &str) -> bool {
    line.trim().is_empty() || line.trim_start().starts_with('#')
}

fn write(unit: &Generated, into: &Path) -> io::Result<()> {
    fs::create_dir_all(into)?;
    fs::write(into.join(&unit.name), &unit.text)?;
    for directory in &unit.link_in {
        let directory = into.join(directory);
        fs::create_dir_all(&directory)?;
        let link = directory.join(&unit.name);
        if !link.is_symlink() {
            symlink(Path::new("..").join(&unit.name), link)?;
        }
    }
    Ok(())
}

/// Converts a line of fstab to a unit. Also returns the options that have no effect.
fn unit_of(line: &str, fstab: &Path) -> Result<(Generated, Vec<String>), String> {
    let fields: Vec<_> = line.split_ascii_whitespace().map(unescape).collect();
    let [what, place, kind, ..] = fields.as_slice() else {
        return Err("a line has a device, a mount point, a type and options".into());
    };
    let all = fields.get(3).map_or("", String::as_str);
    let what = device_path(what);
    let options = Options::parse(all);
    let is_swap = kind == "swap";
    if !is_swap && (!place.starts_with('/') || place.split('/').any(|part| part == "..")) {
        return Err(format!("the mount point {place} is not an absolute path"));
    }
    if !is_swap && place.trim_matches('/').is_empty() {
        return Err("the root is mounted before this file is read".into());
    }
    if is_swap && !what.starts_with('/') {
        return Err(format!("{what} is neither a device nor a file to swap to"));
    }
    let (path, suffix, section) = if is_swap { (&what, "swap", "Swap") } else { (place, "mount", "Mount") };
    let target = match (is_swap, is_remote_kind(kind) || options.has("_netdev")) {
        (true, _) => "swap.target",
        (_, true) => "remote-fs.target",
        _ => "local-fs.target",
    };
    let quoted = |text: &str| text.replace('%', "%%");
    let mut text =
        format!("# From {}\n[Unit]\nSourcePath={}\n", fstab.display(), quoted(&fstab.display().to_string()));
    for (option, keys) in [
        ("x-systemd.requires=", &["Requires", "After"][..]),
        ("x-systemd.after=", &["After"]),
        ("x-systemd.before=", &["Before"]),
        ("x-systemd.requires-mounts-for=", &["RequiresMountsFor"]),
    ] {
        for value in options.values(option) {
            for key in keys {
                let _ = writeln!(text, "{key}={}", quoted(value));
            }
        }
    }
    let is_checked = !is_swap && fields.get(5).is_some_and(|pass| pass != "0");
    if is_checked && what.starts_with("/dev/") {
        let check = format!("systemd-fsck@{}.service", escape_path(&what));
        let _ = writeln!(text, "Requires={check}\nAfter={check}");
    }
    let _ = writeln!(text, "[{section}]\nWhat={}", quoted(&what));
    if !is_swap {
        let _ = writeln!(text, "Where={}\nType={}", quoted(place), quoted(kind));
    }
    if !all.is_empty() {
        let _ = writeln!(text, "Options={}", quoted(all));
    }
    let limits = ["x-systemd.mount-timeout=", "x-systemd.device-timeout="];
    if let Some(limit) = limits.iter().flat_map(|option| options.values(option)).next() {
        let _ = writeln!(text, "TimeoutSec={}", quoted(limit));
    }
    let directory = |target: &str, how: &str| format!("{target}.{how}");
    let mut link_in: Vec<_> =
        options.values("x-systemd.wanted-by=").map(|by| directory(by, "wants")).collect();
    link_in.extend(options.values("x-systemd.required-by=").map(|by| directory(by, "requires")));
    if link_in.is_empty() && !options.has("noauto") {
        link_in.push(directory(target, if options.has("nofail") { "wants" } else { "requires" }));
    }
    let ignored = options.list.iter().filter(|option| {
        ["x-systemd.automount", "x-systemd.growfs", "x-systemd.makefs"]
            .iter()
            .any(|known| option.starts_with(known))
    });
    let ignored = ignored.map(|option| (*option).to_owned()).collect();
    Ok((Generated { name: format!("{}.{suffix}", escape_path(path)), text, link_in }, ignored))
}

struct Options<'a> {
    list: Vec<&'a str>,
}

impl<'a> Options<'a> {
    fn parse(text: &'a str) -> Self {
        Self { list: text.split(',').map(str::trim).filter(|option| !option.is_empty()).collect() }
    }

    fn has(&self, option: &str) -> bool {
        self.list.contains(&option)
    }

    fn values<'s>(&'s self, option: &'s str) -> impl Iterator<Item = &'a str> + 's {
        self.list.iter().filter_map(move |known| known.strip_prefix(option))
    }
}

/// Converts a device such as `LABEL=my data` to the symlink that udev would create. A swap unit is named after this
/// path.
fn device_path(what: &str) -> String {
    let Some((key, value)) = what.split_once('=') else { return what.to_owned() };
    let by = match key {
        "LABEL" | "UUID" | "PARTLABEL" | "PARTUUID" => key.to_ascii_lowercase(),
        _ => return what.to_owned(),
    };
    let mut link = format!("/dev/disk/by-{by}/");
    for c in value.trim_matches('"').chars() {
        if c.is_ascii_alphanumeric() || !c.is_ascii() || "#+-.:=@_".contains(c) {
            link.push(c);
        } else {
            let _ = write!(link, "\\x{:02x}", u32::from(c));
        }
    }
    link
}

/// Decodes octal escapes such as `\040`.
pub(crate) fn unescape(field: &str) -> String {
    crate::mounts::unescape_octal(field)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks the conversion of fstab lines to units. The expected names and links are the output of
    /// systemd-fstab-generator 252 for the same lines.
    #[test]
    fn lines_become_units() {
        let dir = tempfile::tempdir().expect("temp dir");
        let fstab = dir.path().join("fstab");
        let into = dir.path().join("generator");
        let lines = "# comment\r\n\
            LABEL=data  /var/lib/data  ext4  defaults,noatime,nofail  0 2\r\n\
            UUID=12AB-34CD /boot\\040dir vfat ro 0 0\r\n\
            /dev/vdb1 /srv/x auto noauto,x-systemd.device-timeout=5 0 0\r\n\
            server:/export /nfs nfs _netdev 0 0\r\n\
            LABEL=my\\040x none swap sw,pri=5 0 0\r\n\
            /var/swapfile swap swap\r\n\
            /dev/vda1 / ext4 defaults 0 1\r\n\
            PARTLABEL=q /q ext4 x-systemd.growfs,x-systemd.requires=a.service\r\n\
            bad\r\n";
        fs::write(&fstab, lines).expect("a file");
        let warnings = generate(&fstab, &into).expect("it writes");
        let endings =
            [":8: the root is mounted", ":9: x-systemd.growfs is not supported", ":10: a line has a device"];
        assert_eq!(warnings.len(), endings.len(), "{warnings:?}");
        assert!(warnings.iter().zip(endings).all(|(warning, part)| warning.contains(part)), "{warnings:?}");
        for (link, name) in [
            ("local-fs.target.wants", "var-lib-data.mount"),
            ("local-fs.target.requires", r"boot\x20dir.mount"),
            ("local-fs.target.requires", "q.mount"),
            ("remote-fs.target.requires", "nfs.mount"),
            ("swap.target.requires", r"dev-disk-by\x2dlabel-my\x5cx20x.swap"),
            ("swap.target.requires", "var-swapfile.swap"),
        ] {
            assert!(into.join(link).join(name).is_file(), "{link}/{name}");
        }
        let text = |name: &str| fs::read_to_string(into.join(name)).expect("a unit");
        assert!(
            text("var-lib-data.mount")
                .contains("What=/dev/disk/by-label/data\nWhere=/var/lib/data\nType=ext4\n")
        );
        assert!(text("srv-x.mount").contains("TimeoutSec=5\n"));
        assert!(text("q.mount").contains("Requires=a.service\nAfter=a.service\n"));
        assert!(!into.join("local-fs.target.requires/srv-x.mount").exists());
        fs::remove_file(&fstab).expect("it was there");
        assert_eq!(generate(&fstab, &into).expect("nothing to do"), Vec::<String>::new());
        assert!(!into.exists());
    }
}

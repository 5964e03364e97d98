//! Splits mount options into kernel flags and filesystem-specific options.

use nix::mount::MsFlags;

/// Each flag with the option that sets it and the one that clears it.
const FLAGS: [(MsFlags, &str, &str); 17] = [
    (MsFlags::MS_RDONLY, "ro", "rw"),
    (MsFlags::MS_NOSUID, "nosuid", "suid"),
    (MsFlags::MS_NODEV, "nodev", "dev"),
    (MsFlags::MS_NOEXEC, "noexec", "exec"),
    (MsFlags::MS_NOATIME, "noatime", "atime"),
    (MsFlags::MS_NODIRATIME, "nodiratime", "diratime"),
    (MsFlags::MS_RELATIME, "relatime", "norelatime"),
    (MsFlags::MS_STRICTATIME, "strictatime", "nostrictatime"),
    (MsFlags::MS_LAZYTIME, "lazytime", "nolazytime"),
    (MsFlags::MS_SYNCHRONOUS, "sync", "async"),
    (MsFlags::MS_MANDLOCK, "mand", "nomand"),
    (MsFlags::MS_SILENT, "silent", "loud"),
    (MsFlags::MS_DIRSYNC, "dirsync", ""),
    (MsFlags::MS_REMOUNT, "remount", ""),
    (MsFlags::MS_MOVE, "move", ""),
    (MsFlags::MS_BIND, "bind", ""),
    (MsFlags::MS_BIND.union(MsFlags::MS_REC), "rbind", ""),
];

/// The propagation options. The prefix `r` makes each of them recursive.
const PROPAGATIONS: [(MsFlags, &str); 4] = [
    (MsFlags::MS_SHARED, "shared"),
    (MsFlags::MS_SLAVE, "slave"),
    (MsFlags::MS_PRIVATE, "private"),
    (MsFlags::MS_UNBINDABLE, "unbindable"),
];

/// The options that only concern the programs that read fstab.
const OF_FSTAB: [&str; 10] =
    ["defaults", "auto", "noauto", "nofail", "_netdev", "user", "nouser", "users", "owner", "group"];

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Options {
    pub(crate) flags: MsFlags,
    /// The propagation flags, which need a separate system call.
    pub(crate) propagation: MsFlags,
    /// The filesystem-specific options.
    pub(crate) data: Vec<String>,
}

impl Options {
    /// Parses mount options. If two options contradict each other, the last wins.
    pub(crate) fn parse(text: &str) -> Self {
        let mut options = Self { flags: MsFlags::empty(), propagation: MsFlags::empty(), data: Vec::new() };
        for option in split(text) {
            let is_foreign = ["x-", "X-", "comment="].iter().any(|start| option.starts_with(start));
            if let Some((flag, set, _)) =
                FLAGS.iter().find(|(_, set, clear)| option == *set || option == *clear)
            {
                options.flags.set(*flag, option == *set);
            } else if let Some((flag, name)) =
                PROPAGATIONS.iter().find(|(_, name)| option.strip_prefix('r').unwrap_or(option) == *name)
            {
                options.propagation = if option == *name { *flag } else { *flag | MsFlags::MS_REC };
            } else if !is_foreign && !OF_FSTAB.contains(&option) {
                options.data.push(option.to_owned());
            }
        }
        options
    }

    /// The last value of any of these options.
    pub(crate) fn value(&self, keys: &[&str]) -> Option<&str> {
        let mut pairs = self.data.iter().rev().map(|option| option.split_once('=').unwrap_or((option, "")));
        pairs.find(|(key, _)| keys.contains(key)).map(|(_, value)| value)
    }

    /// Returns the filesystem-specific options, except for `keys`.
    pub(crate) fn without(&self, keys: &[&str]) -> Vec<String> {
        let is_kept = |option: &&String| !keys.contains(&option.split('=').next().unwrap_or_default());
        self.data.iter().filter(is_kept).cloned().collect()
    }

    /// Returns the flags for remounting a new bind mount, or `None` if no remount is needed. The kernel ignores `ro`
    /// and similar flags when it creates a bind mount, so a remount has to apply them.
    pub(crate) fn restrictions_of_bind(&self) -> Option<MsFlags> {
        let restrictions = self.flags - MsFlags::MS_BIND - MsFlags::MS_REC - MsFlags::MS_SILENT;
        let is_new = self.flags.contains(MsFlags::MS_BIND) && !self.flags.contains(MsFlags::MS_REMOUNT);
        (is_new && !restrictions.is_empty()).then(|| restrictions | MsFlags::MS_BIND | MsFlags::MS_REMOUNT)
    }
}

/// Splits options at commas. As in CIFS, two commas in a password mean a literal comma.
fn split(mut text: &str) -> Vec<&str> {
    let mut options = Vec::new();
    while !text.is_empty() {
        text = text.trim_start();
        let is_password = text.starts_with("pass=") || text.starts_with("password=");
        let comma = |from: usize| text[from..].find(',').map_or(text.len(), |at| from + at);
        let mut end = comma(0);
        while is_password && text[end..].starts_with(",,") {
            end = comma(end + 2);
        }
        options.push(if is_password { &text[..end] } else { text[..end].trim_end() });
        text = text.get(end + 1..).unwrap_or_default();
    }
    options.retain(|option| !option.is_empty());
    options
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_are_split() {
        let options = Options::parse("defaults,ro, noexec,,size=1m,x-systemd.growfs,mode=755,rshared");
        assert_eq!(options.flags, MsFlags::MS_RDONLY | MsFlags::MS_NOEXEC);
        assert_eq!(options.propagation, MsFlags::MS_SHARED | MsFlags::MS_REC);
        assert_eq!(options.data, ["size=1m", "mode=755"]);
        assert_eq!(Options::parse("ro,noexec,rw,exec").flags, MsFlags::empty(), "the last one counts");
    }

    #[test]
    fn a_password_keeps_its_commas_and_blanks() {
        assert_eq!(
            Options::parse("user=a,password=x,,ro,, ,vers=3").data,
            ["user=a", "password=x,,ro,, ", "vers=3"]
        );
    }

    #[test]
    fn restrictions_of_a_new_bind_mount_need_a_second_call() {
        let second = |text| Options::parse(text).restrictions_of_bind();
        assert_eq!(second("rbind,ro"), Some(Options::parse("remount,bind,ro").flags));
        assert_eq!([second("bind,shared"), second("bind,remount,ro"), second("ro")], [None; 3]);
    }
}

//! Replaces mount.cifs: resolves the server's address and reads the credentials file.

use std::net::IpAddr;

use nix::errno::Errno;

use crate::{Mount, MountError, server};

const SMB_PORT: u16 = 445;
const ADDRESS_KEYS: [&str; 2] = ["addr", "ip"];
const FILE_KEYS: [&str; 2] = ["credentials", "cred"];

pub(crate) fn server(mount: &Mount) -> Result<IpAddr, MountError> {
    let share = mount.source.strip_prefix("//").or_else(|| mount.source.strip_prefix(r"\\"));
    let (host, _) = share
        .and_then(|share| share.split_once(['/', '\\']))
        .ok_or_else(|| MountError::Invalid("a CIFS source is //SERVER/SHARE".to_owned()))?;
    let port = server::port(&mount.options)?.unwrap_or(SMB_PORT);
    server::reach(mount.options.value(&ADDRESS_KEYS).unwrap_or(host), &[port])
}

/// Mounts a CIFS share. `call` performs the system call, given a source and the filesystem's options.
pub(crate) fn mount(
    mount: &Mount,
    mut call: impl FnMut(&str, &[String]) -> nix::Result<()>,
) -> Result<(), MountError> {
    let options = &mount.options;
    let mut data = options.without(&[ADDRESS_KEYS, FILE_KEYS].concat());
    if let Some(path) = options.value(&FILE_KEYS) {
        let text = text_input::read(path).map_err(|error| {
            MountError::Invalid(format!("cannot read the credentials in {path}: {error}"))
        })?;
        data.extend(credentials(&text));
    } else if options.value(&["user", "username"]).is_none() {
        // An empty user name logs in as a guest.
        data.push("username=".to_owned());
    }
    data.push(format!("ip={}", server(mount)?));
    call(&mount.source, &data).map_err(|errno| {
        let hint = match errno {
            Errno::EACCES => "check username, password and domain",
            Errno::ENOENT | Errno::ENXIO => "the server has no such share or directory",
            Errno::EOPNOTSUPP | Errno::EHOSTDOWN => "the server may need another `vers=`",
            Errno::EINVAL => "check the options; `dmesg` may have the reason",
            Errno::ENODEV => "the kernel has no CIFS client",
            _ => "",
        };
        MountError::Kernel { errno, hint }
    })
}

/// Converts the lines of a credentials file, such as `username=ada`, into mount options.
fn credentials(text: &str) -> Vec<String> {
    let option = |line: &str| {
        let (key, value) = line.split_once('=')?;
        match key.trim().to_ascii_lowercase().as_str() {
            "user" | "username" => Some(format!("username={}", value.trim())),
            "pass" | "password" => Some(format!("password={}", value.replace(',', ",,"))),
            "dom" | "domain" | "workgroup" => Some(format!("domain={}", value.trim())),
            _ => None,
        }
    };
    text.lines().filter_map(option).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_reach_the_kernel_and_no_message() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "\u{feff}username=ada\r\n# old\r\npassword=se,cret\r\n").unwrap();
        let options = format!("port={port},credentials={}", file.path().display());
        let error = mount(&Mount::new("//localhost/share", "cifs", &options), |_, data| {
            assert_eq!(data[1..], ["username=ada", "password=se,,cret", "ip=127.0.0.1"]);
            Err(Errno::EACCES)
        });
        assert_eq!(error.unwrap_err().to_string(), "Permission denied; check username, password and domain");
    }
}

//! `hostos metadata`: applies a cloud's metadata, as Afterburn does. The `coreos-metadata*` units run it.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Subcommand;
use hostos_metadata::{Metadata, MetadataError, Platform, Service};
use replace_file::Durability;

const LIMIT: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Subcommand)]
pub(crate) enum Command {
    /// Write the machine's attributes to /run/metadata.
    Attributes,
    /// Replace the current user's ssh keys that come from the cloud provider
    SshKeys,
    /// Set the host name.
    Hostname,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error(transparent)]
    Service(#[from] MetadataError),
    #[error("cannot write {}", .0.display())]
    Write(PathBuf, #[source] io::Error),
    #[error("cannot set the host name")]
    Hostname(#[source] nix::Error),
    #[error("HOME is not set")]
    NoHome,
}

pub(crate) fn run(command: Command) -> Result<(), Error> {
    let command_line = fs::read_to_string("/proc/cmdline").unwrap_or_default();
    let platform = Platform::of_machine(&command_line, Path::new("/sys"));
    let service = platform.map(|platform| Service::new(platform, LIMIT));
    match (command, service) {
        (Command::Attributes, service) => write_attributes(service.as_ref(), Path::new("/")),
        (Command::SshKeys, Some(service)) => {
            write_ssh_keys(&service.metadata()?, Path::new(&std::env::var_os("HOME").ok_or(Error::NoHome)?))
        }
        // On EC2, the host name comes from DHCP and changes with the address.
        (Command::Hostname, Some(service)) if platform != Some(Platform::Ec2) => {
            let name = write_hostname(&service.metadata()?, Path::new("/"))?;
            name.map_or(Ok(()), nix::unistd::sethostname).map_err(Error::Hostname)
        }
        _ => {
            eprintln!("nothing to do: this machine's platform provides no such metadata");
            Ok(())
        }
    }
}

/// Writes the attribute files. Outside a cloud the files hold the machine's own address, so that units that depend on
/// them can run anywhere.
fn write_attributes(service: Option<&Service>, root: &Path) -> Result<(), Error> {
    let environment = fs::read_to_string(root.join("etc/environment")).unwrap_or_default();
    let metadata = service.map(Service::metadata).transpose()?.unwrap_or_default();
    let mut all = service.map(Service::attributes).transpose()?.unwrap_or_default();
    for (name, address) in [("PRIVATE_IPV4", metadata.private_ipv4), ("PUBLIC_IPV4", metadata.public_ipv4)] {
        let own = environment.lines().find_map(|line| line.strip_prefix(&format!("COREOS_{name}=")));
        let Some(address) = address.map(|it| it.to_string()).or(own.map(str::to_owned)) else { continue };
        if service.is_none() {
            all.insert(format!("CUSTOM_{name}"), address.clone());
        }
        all.insert(name.into(), address);
    }
    let flatcar = variables(&all, "COREOS").replace("COREOS_AWS_", "COREOS_EC2_");
    for (file, text) in
        [("flatcar", &flatcar), ("coreos", &flatcar), ("afterburn", &variables(&all, "AFTERBURN"))]
    {
        replace(&root.join("run/metadata").join(file), text, 0o644, 0o755)?;
    }
    Ok(())
}

/// Formats attributes as variable assignments. Values with unsafe characters are omitted, because shells source these
/// files.
fn variables(all: &BTreeMap<String, String>, prefix: &str) -> String {
    let plain = all.iter().filter(|(name, value)| {
        let is_plain = is_plain(value, "-._:/");
        if !is_plain {
            eprintln!("warning: {prefix}_{name} is left out: its value is {value:?}");
        }
        is_plain
    });
    plain.map(|(name, value)| format!("{prefix}_{name}={value}\n")).collect()
}

fn is_plain(value: &str, punctuation: &str) -> bool {
    value.chars().all(|it| it.is_ascii_alphanumeric() || punctuation.contains(it))
}

/// Replaces the provider's ssh keys, so that a key removed at the provider is removed here too.
fn write_ssh_keys(metadata: &Metadata, home: &Path) -> Result<(), Error> {
    let text: String = metadata.ssh_keys.iter().map(|key| format!("{key}\n")).collect();
    replace(&home.join(".ssh/authorized_keys.d/coreos-metadata"), &text, 0o600, 0o700)
}

/// Writes and returns the provider's host name, if it is valid.
fn write_hostname(metadata: &Metadata, root: &Path) -> Result<Option<String>, Error> {
    let full = metadata.hostname.as_str();
    // The kernel limits host names to 64 bytes.
    let name = if full.len() > 64 { full.split('.').next().unwrap_or(full) } else { full };
    if !(1..=64).contains(&name.len()) || !is_plain(name, "-._") {
        eprintln!("warning: {full:?} is not a valid host name");
        return Ok(None);
    }
    replace(&root.join("etc/hostname"), &format!("{name}\n"), 0o644, 0o755)?;
    Ok(Some(name.into()))
}

fn replace(path: &Path, text: &str, mode: u32, directory_mode: u32) -> Result<(), Error> {
    let write = || {
        let directory = path.parent().unwrap_or(path);
        DirBuilder::new().recursive(true).mode(directory_mode).create(directory)?;
        replace_file::replace_via(
            &replace_file::unique_temporary(path),
            path,
            mode,
            Durability::OldOrNew,
            |file| {
                file.set_permissions(fs::Permissions::from_mode(mode))?;
                file.write_all(text.as_bytes())
            },
        )
    };
    write().map_err(|error| Error::Write(path.into(), error))
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead as _, BufReader};
    use std::net::TcpListener;

    use super::*;

    /// A mock of EC2's service on loopback.
    fn mock(answers: &'static [(&str, &str)]) -> Service {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let service = Service::new(Platform::Ec2, Duration::from_secs(10)).at(listener.local_addr().unwrap());
        std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                let lines = BufReader::new(&stream).lines().map_while(Result::ok);
                let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
                let found = answers.iter().find(|(name, _)| head[0].contains(&format!("/meta-data/{name} ")));
                let (status, body) = found.map_or((404, ""), |(_, body)| (200, *body));
                write!(stream, "HTTP/1.1 {status} X\r\nContent-Length: {}\r\n\r\n{body}", body.len())
                    .unwrap();
            }
        });
        service
    }

    #[test]
    fn metadata_becomes_variables_keys_and_a_host_name() {
        let root = tempfile::tempdir().unwrap();
        let read = |path: &str| fs::read_to_string(root.path().join(path)).unwrap();
        let service = mock(&[
            ("local-ipv4", "10.0.0.5"),
            ("public-ipv4", "192.0.2.7"),
            ("hostname", "web"),
            ("instance-type", "$(reboot)"),
            ("public-keys/", "0=mine"),
            ("public-keys/0/openssh-key", "ssh-ed25519 AAAA mine\n"),
        ]);
        write_attributes(Some(&service), root.path()).unwrap();
        assert_eq!(
            read("run/metadata/flatcar"),
            "COREOS_EC2_HOSTNAME=web\nCOREOS_EC2_IPV4_LOCAL=10.0.0.5\nCOREOS_EC2_IPV4_PUBLIC=192.0.2.7\n\
             COREOS_PRIVATE_IPV4=10.0.0.5\nCOREOS_PUBLIC_IPV4=192.0.2.7\n"
        );
        assert!(read("run/metadata/afterburn").starts_with("AFTERBURN_AWS_HOSTNAME=web\n"));
        let metadata = service.metadata().unwrap();
        write_hostname(&metadata, root.path()).unwrap();
        write_hostname(&Metadata { hostname: "a b".into(), ..Metadata::default() }, root.path()).unwrap();
        assert_eq!(read("etc/hostname"), "web\n");
        write_ssh_keys(&metadata, root.path()).unwrap();
        assert_eq!(read(".ssh/authorized_keys.d/coreos-metadata"), "ssh-ed25519 AAAA mine\n");
        write_ssh_keys(&Metadata::default(), root.path()).unwrap();
        assert_eq!(read(".ssh/authorized_keys.d/coreos-metadata"), "");
    }

    #[test]
    fn outside_a_cloud_the_variables_have_the_machines_own_address() {
        let root = tempfile::tempdir().unwrap();
        replace(&root.path().join("etc/environment"), "COREOS_PRIVATE_IPV4=10.0.2.15\n", 0o644, 0o755)
            .unwrap();
        write_attributes(None, root.path()).unwrap();
        assert_eq!(
            fs::read_to_string(root.path().join("run/metadata/flatcar")).unwrap(),
            "COREOS_CUSTOM_PRIVATE_IPV4=10.0.2.15\nCOREOS_PRIVATE_IPV4=10.0.2.15\n"
        );
    }
}

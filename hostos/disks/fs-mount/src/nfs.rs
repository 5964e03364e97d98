//! Replaces mount.nfs: resolves the server's address and negotiates the newest NFS version that serves the export.

use std::net::IpAddr;

use nix::errno::Errno;

use crate::{Mount, MountError, server};

const NFS_PORT: u16 = 2049;
const PORTMAPPER_PORT: u16 = 111;
const VERSION_KEYS: [&str; 2] = ["vers", "nfsvers"];

pub(crate) fn server(mount: &Mount) -> Result<IpAddr, MountError> {
    let options = &mount.options;
    let named = mount.source.split_once(":/").map(|(host, _)| host);
    let host = named.map(|host| options.value(&["addr"]).unwrap_or(host)).filter(|host| !host.is_empty());
    let host = host.ok_or_else(|| {
        MountError::Invalid("an NFS source is SERVER:/PATH, or :/PATH with the option addr=SERVER".to_owned())
    })?;
    let is_tcp = options.value(&["proto"]).is_none_or(|name| name.starts_with("tcp"))
        && options.value(&["udp", "rdma"]).is_none();
    match server::port(options)? {
        _ if !is_tcp => server::reach(host, &[]),
        Some(port) => server::reach(host, &[port]),
        None if versions(mount).contains(&"3") => server::reach(host, &[NFS_PORT, PORTMAPPER_PORT]),
        None => server::reach(host, &[NFS_PORT]),
    }
}

/// Mounts an NFS export. `call` performs the system call, given a source and the filesystem's options.
pub(crate) fn mount(
    mount: &Mount,
    mut call: impl FnMut(&str, &[String]) -> nix::Result<()>,
) -> Result<(), MountError> {
    // `bg` and `retry` are dropped: they control waiting for an unreachable server, which is an error here.
    let mut data = mount.options.without(&["addr", "vers", "nfsvers", "bg", "fg", "retry"]);
    data.push(format!("addr={}", server(mount)?));
    let mut first: Option<(Errno, &str)> = None;
    for version in versions(mount) {
        // Another 4.x version is worth trying only if the server rejected the protocol version. Version 3 is tried
        // after other errors too, because its export paths may differ.
        if version != "3" && first.is_some_and(|(errno, _)| errno != Errno::EPROTONOSUPPORT) {
            continue;
        }
        let mut data = data.clone();
        data.extend((!version.is_empty()).then(|| format!("vers={version}")));
        match call(&mount.source, &data) {
            Ok(()) => return Ok(()),
            Err(errno) if first.is_none_or(|(known, _)| says_little(known)) => first = Some((errno, version)),
            Err(_) => {}
        }
    }
    let (errno, version) = first.unwrap_or((Errno::EINVAL, ""));
    let needs_nolock = mount.options.value(&["nolock"]).is_none();
    let hint = match errno {
        Errno::ENOENT if needs_nolock && versions(mount).contains(&"3") => {
            "the server does not export this path; if it is one of NFS version 3, add the option `nolock`"
        }
        Errno::ENOENT => "the server does not export this path",
        Errno::EACCES | Errno::EPERM => {
            "the server does not export this path to this machine; behind NAT it needs the export option `insecure`"
        }
        Errno::EPROTONOSUPPORT => "the server does not offer this version of NFS, or not on this port",
        Errno::ECONNREFUSED if version == "3" && needs_nolock => {
            "NFS version 3 needs the option `nolock` where rpc.statd does not run"
        }
        Errno::EINVAL => "check the options; `dmesg` may have the reason",
        Errno::ENODEV => "the kernel has no NFS client",
        _ => "",
    };
    Err(MountError::Kernel { errno, hint })
}

/// Returns whether an error only means that the server does not support the NFS version.
fn says_little(errno: Errno) -> bool {
    matches!(errno, Errno::EPROTONOSUPPORT | Errno::ECONNREFUSED)
}

/// Returns the NFS versions to try, newest first. If a flag such as `v3` already selects the version, the result is a
/// single empty string.
fn versions(mount: &Mount) -> Vec<&str> {
    let has = |keys: &[&str]| mount.options.value(keys).is_some();
    match mount.options.value(&VERSION_KEYS) {
        Some("4") if !has(&["minorversion"]) => vec!["4.2", "4.1", "4.0"],
        Some(version) => vec![version],
        None if has(&["minorversion"]) => vec!["4"],
        None if has(&["v2", "v3", "v4", "v4.0", "v4.1", "v4.2"]) => vec![""],
        None if mount.kind == "nfs4" => vec!["4.2", "4.1", "4.0"],
        None if has(&["mountport", "mountproto", "mountvers", "mountaddr", "udp"]) => vec!["3"],
        None => vec!["4.2", "4.1", "4.0", "3"],
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    /// Mounts from a fake server that fails with `errors`. Returns the versions that were tried, and the outcome.
    fn negotiate(options: &str, errors: &[Errno]) -> (String, Result<(), String>) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let mut tried = Vec::new();
        let wanted = Mount::new(":/x", "nfs", &format!("addr=localhost,port={port},{options}"));
        let outcome = mount(&wanted, |_, data| {
            assert!(data.contains(&"addr=127.0.0.1".to_owned()), "{data:?}");
            tried.push(data.last().unwrap().trim_start_matches("vers=").to_owned());
            errors.get(tried.len() - 1).map_or(Ok(()), |errno| Err(*errno))
        });
        (tried.join(" "), outcome.map_err(|error| error.to_string()))
    }

    #[test]
    fn the_newest_version_that_works_is_used() {
        assert_eq!(negotiate("", &[]), ("4.2".into(), Ok(())));
        assert_eq!(negotiate("", &[Errno::EPROTONOSUPPORT; 3]), ("4.2 4.1 4.0 3".into(), Ok(())));
        assert_eq!(negotiate("", &[Errno::ENOENT]), ("4.2 3".into(), Ok(())));
        assert_eq!(negotiate("nfsvers=4", &[Errno::EPROTONOSUPPORT; 3]).0, "4.2 4.1 4.0");
        assert_eq!(negotiate("vers=4.1", &[Errno::EPROTONOSUPPORT]).0, "4.1");
        let (_, outcome) = negotiate("", &[Errno::ENOENT, Errno::ECONNREFUSED]);
        assert!(outcome.unwrap_err().contains("the server does not export this path"));
    }

    #[test]
    fn a_server_that_is_away_or_not_named_is_reported() {
        let port = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
        let error = Mount::new("127.0.0.1:/x", "", &format!("port={port}")).check_server().unwrap_err();
        assert_eq!(
            error.to_string(),
            format!("cannot reach the server 127.0.0.1: port {port}: connection refused")
        );
        assert!(matches!(Mount::new(":/x", "nfs4", "").check_server(), Err(MountError::Invalid(_))));
    }
}

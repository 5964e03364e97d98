//! Takes every private key that a machine or its boot config holds, and tries it on every port of a manager with curl
//! and OpenSSH. The results must match docs/reference/security.md.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use system_tests::{Cluster, Workstation, eventually, ran, stock_client};

const LIMIT: Duration = Duration::from_secs(300);
const SSH: &str = "log in by ssh";
const SIGN: &str = "sign certificates";
const ENGINE: &str = "use the engine";
/// The kinds of access that a key may grant, each with the port, path and body of a request that tests it.
const REQUESTS: [(&str, u16, &str, &str); 9] = [
    (ENGINE, 2376, "/info", ""),
    ("list machines on 2377", 2377, "/fleet/v1/machines", ""),
    ("read tokens on 2377", 2377, "/fleet/v1/join/tokens", ""),
    ("read open keys", 2379, "/v3/kv/range", r#"{"key":"Z3JlZXRpbmc="}"#),
    ("read /_rmachine/secrets/", 2379, "/v3/kv/range", r#"{"key":"L19ybWFjaGluZS9zZWNyZXRzL2Ri"}"#),
    ("connect as a member of the store", 2380, "/version", ""),
    ("list machines", 49153, "/fleet/v1/machines", ""),
    ("read tokens", 49153, "/fleet/v1/join/tokens", ""),
    ("use the cluster's Docker endpoint", 49153, "/v1.41/containers/json", ""),
];
const OF_A_WORKER: [&str; 3] = ["list machines", "list machines on 2377", "read open keys"];

#[test]
fn after_a_rotation_no_key_of_the_old_storage_path_opens_anything() -> Result<()> {
    let cluster = Cluster::create("k", &["a"], &[])?;
    let here = &cluster.here;
    let directories = [here.machine_dir("a"), here.store().join("clusters/k")];
    let old = Keys::in_directories(&directories)?;
    let host_key = || here.rmachine(&["ssh", "a", "sudo sha256sum /etc/ssh/ssh_host_ed25519_key"]);
    let old_host_key = host_key()?;
    here.rmachine(&["cluster", "rotate", "-f", "k"])?;
    here.rmachine(&["restart", "a"])?;
    eventually("it is healthy", LIMIT, || cluster.is_healthy())?;
    ensure!(host_key()? != old_host_key);
    let manager = Manager::open_ports(here)?;
    let all: Vec<&str> = REQUESTS.iter().map(|request| request.0).chain([SIGN, SSH]).collect();
    manager.grants("the workstation", &Keys::in_directories(&directories)?, &all)?;
    manager.grants("its old copy", &old, &[])
}

#[test]
fn a_key_opens_only_what_its_holders_present_role_allows() -> Result<()> {
    let cluster = Cluster::create("k", &["a", "w"], &["--managers", "1"])?;
    let here = &cluster.here;
    let manager = Manager::open_ports(here)?;
    // The workstation's keys prove that each attempt can succeed.
    let mut all: Vec<&str> = REQUESTS.iter().map(|request| request.0).chain([SIGN, SSH]).collect();
    let workstation = Keys::in_directories(&[here.machine_dir("a"), here.store().join("clusters/k")])?;
    manager.grants("the workstation", &workstation, &all)?;

    let first = Keys::of_machine(here, "w")?;
    ensure!(first.keys.len() >= 3, "a worker has keys for ssh, its engine and the cluster");
    manager.grants("a new worker", &first, &OF_A_WORKER)?;

    eventually("w is promoted", LIMIT, || here.docker("a", &["node", "promote", "w"]).map(drop))?;
    eventually("w votes", LIMIT, || {
        cluster.kvctl(&["member", "list"]).is_ok_and(|list| list.matches("false").count() == 2)
    })?;
    let promoted = Keys::of_machine(here, "w")?;
    all.retain(|right| ![ENGINE, SSH].contains(right) && !right.starts_with("read tokens"));
    manager.grants("a manager", &promoted, &all)?;
    eventually("w is demoted", LIMIT, || here.docker("a", &["node", "demote", "w"]).map(drop))?;
    eventually("w has no store", LIMIT, || here.as_root("w", "test ! -e /var/lib/kv").map(drop))?;
    manager.grants("a demoted manager", &Keys::of_machine(here, "w")?, &OF_A_WORKER)?;

    here.rmachine(&["cluster", "leave", "-f", "w"])?;
    here.rmachine(&["cluster", "join", "k", "w"])?;
    ensure!(!boot_config(here, "w")?.contains(r#""/var/lib/fleet/tls/key.pem""#));
    ensure!(!here.machine_dir("w").join("member-key.pem").exists());
    let rejoined = Keys::of_machine(here, "w")?;
    manager.grants("a worker that joined again", &rejoined, &OF_A_WORKER)?;
    manager.grants("its first keys", &first, &[])?;

    here.rmachine(&["rm", "-y", "w"])?;
    manager.grants("a removed worker", &rejoined, &[])?;
    manager.grants("a copy of a former manager's keys", &promoted, &[SIGN])?;
    here.docker("a", &["swarm", "ca", "--rotate", "--detach"])?;
    manager.grants("that copy after a rotation", &promoted, &[])
}

/// The machine `a`, with each of its ports forwarded to the workstation.
struct Manager<'a> {
    here: &'a Workstation,
    ports: BTreeMap<u16, u16>,
}

impl<'a> Manager<'a> {
    fn open_ports(here: &'a Workstation) -> Result<Self> {
        let known: BTreeSet<u16> = REQUESTS.iter().map(|request| request.1).chain([22]).collect();
        eventually("the manager listens on the known ports alone", LIMIT, || -> Result<()> {
            let sockets = here.as_root("a", "cat /proc/net/tcp /proc/net/tcp6")?;
            let open: BTreeSet<u16> = sockets.lines().filter_map(public_port).collect();
            ensure!(open == known, "it listens on {open:?}");
            Ok(())
        })?;
        let ports: BTreeMap<u16, u16> = known.into_iter().map(|port| (port, test_kit::free_port())).collect();
        for (guest, host) in &ports {
            here.rmachine(&["port", "add", "a", &format!("{host}:{guest}")])?;
        }
        Ok(Self { here, ports })
    }

    /// Waits until the keys grant the `expected` access, since a revocation takes a moment to reach all daemons.
    fn grants(&self, holder: &str, keys: &Keys, expected: &[&str]) -> Result<()> {
        eventually(&format!("{holder} may {expected:?}"), Duration::from_secs(90), || -> Result<()> {
            let granted = self.try_all(keys)?;
            ensure!(granted == expected.iter().copied().collect(), "it may {granted:?}");
            Ok(())
        })
    }

    fn try_all(&self, keys: &Keys) -> Result<BTreeSet<&'static str>> {
        let roots =
            Keys::in_text(&self.here.as_root("a", "cat /var/lib/fleet/tls/ca.pem /etc/docker/ca.pem")?)?;
        let mut granted = BTreeSet::new();
        for key in &keys.keys {
            for user in ["root@127.0.0.1", "core@127.0.0.1"] {
                let mut ssh = stock_client("ssh", &key.path);
                if ran(ssh.args(["-p", &self.ports[&22].to_string(), user, "true"]))?.code == Some(0) {
                    granted.insert(SSH);
                }
            }
            if roots.certificates_of(key).next().is_some() {
                // A CA's key implies all rights. Do not try it with the CA's certificate, because the result would hide
                // which rights the other keys grant.
                granted.insert(SIGN);
                continue;
            }
            for certificate in keys.certificates_of(key) {
                for (right, port, path, body) in REQUESTS {
                    let mut curl = Command::new("curl");
                    curl.args(["-skf", "-m", "30", "--cert"]).arg(certificate).arg("--key").arg(&key.path);
                    curl.arg(format!("https://127.0.0.1:{}{path}", self.ports[&port]));
                    if !body.is_empty() {
                        curl.args(["-d", body]);
                    }
                    let code = ran(&mut curl)?.code;
                    ensure!(code != Some(28), "a timeout on port {port} is not a refusal");
                    if code == Some(0) {
                        granted.insert(right);
                    }
                }
            }
        }
        Ok(granted)
    }
}

/// Returns the listening port in a line of `/proc/net/tcp`. Sockets on loopback or on 10.0.2.15 are ignored. 10.0.2.15
/// is the machine's address on QEMU's user network, where the engine relays DNS queries.
fn public_port(line: &str) -> Option<u16> {
    let fields: Vec<&str> = line.split_whitespace().collect();
    let (address, port) = fields.get(1)?.split_once(':')?;
    if *fields.get(3)? != "0A" || address.ends_with("7F") || address == "0F02000A" {
        return None;
    }
    u16::from_str_radix(port, 16).ok()
}

/// Private keys and certificates, each in a file of its own.
struct Keys {
    keys: Vec<PemFile>,
    certificates: Vec<PemFile>,
    _directory: tempfile::TempDir,
}

struct PemFile {
    path: PathBuf,
    /// The public key, or empty for a key in OpenSSH's format.
    public_key: Vec<u8>,
}

impl Keys {
    fn of_machine(here: &Workstation, name: &str) -> Result<Self> {
        let search =
            "find /etc/ /var/ /run/ -xdev -type f -size -64k -exec grep -Ils -e -----BEGIN {} + | xargs cat";
        Self::in_text(&(here.as_root(name, search)? + "\n" + &boot_config(here, name)?))
    }

    fn in_directories(directories: &[PathBuf]) -> Result<Self> {
        let mut text = String::new();
        for directory in directories {
            for entry in fs::read_dir(directory)? {
                let path = entry?.path();
                if path.extension().is_some_and(|extension| extension == "pem")
                    || path.ends_with("id_ed25519")
                {
                    text += &fs::read_to_string(path)?;
                }
            }
        }
        Self::in_text(&text)
    }

    fn in_text(text: &str) -> Result<Self> {
        // Keys may be escaped: configs hold files in `data:` URLs, and other JSON documents hold them in strings.
        let text = text.replace("%0A", "\n").replace("%20", " ").replace("\\n", "\n");
        let blocks: BTreeSet<&str> = text
            .split("-----BEGIN ")
            .skip(1)
            .filter_map(|rest| Some(rest.split_once("-----END ")?.0))
            .collect();
        let directory = tempfile::tempdir()?;
        let mut keys = Vec::new();
        let mut certificates = Vec::new();
        for (index, block) in blocks.into_iter().enumerate() {
            let (label, _) = block.split_once("-----").context("a PEM block has no label")?;
            let (list, arguments) = match label {
                "CERTIFICATE" => (&mut certificates, "x509 -noout -pubkey -in"),
                _ if label.ends_with("PRIVATE KEY") => (&mut keys, "pkey -pubout -in"),
                _ => continue,
            };
            let path = directory.path().join(index.to_string());
            fs::write(&path, format!("-----BEGIN {block}-----END {label}-----\n"))?;
            fs::set_permissions(&path, fs::Permissions::from_mode(0o600))?;
            let public_key = Command::new("openssl").args(arguments.split(' ')).arg(&path).output()?.stdout;
            ensure!(!public_key.is_empty() || label.starts_with("OPENSSH"), "a {label} is unreadable");
            list.push(PemFile { path, public_key });
        }
        Ok(Self { keys, certificates, _directory: directory })
    }

    fn certificates_of(&self, key: &PemFile) -> impl Iterator<Item = &Path> {
        let matching =
            self.certificates.iter().filter(|certificate| certificate.public_key == key.public_key);
        matching.map(|certificate| certificate.path.as_path())
    }
}

fn boot_config(here: &Workstation, name: &str) -> Result<String> {
    here.as_root(name, "cat /sys/firmware/qemu_fw_cfg/by_name/opt/com.coreos/config/raw")
}

//! A cluster of lab nodes with Kubernetes, installed as rmachine installs it, and a workstation beside them.

use std::ffi::OsStr;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

use kube_core::{Installation, Secrets, Settings, Version, layout};
use serde_json::json;
use swarm_tests::{Lab, Node, built, machines};
use test_kit::{installed, released};

use crate::Story;

const OURS: [&str; 7] = ["engined", "fleetd", "hostos-units", "hostos-userland", "kubed", "kvctl", "kvd"];
const THEIRS: [&str; 5] = ["kube-apiserver", "kubectl", "helm", "curl", "script"];
/// The workstation's address. It is also the nodes' default gateway, but forwards nothing.
const WORKSTATION: &str = "192.168.77.254";
/// The number of lines of each unit's log that a failing test prints.
const LOG_LINES: usize = 25;

/// The default settings, with the version of the programs in `PATH`.
#[must_use]
pub fn settings() -> Settings {
    // Without the programs, no cluster starts.
    installed("kube-apiserver")
        .map_or_else(|| Settings::new("lab", Version::DEFAULT), |_| settings_for(&kubernetes_dir()))
}

/// The default settings, with the version of the programs in this directory.
#[must_use]
pub fn settings_for(programs: &Path) -> Settings {
    let output = Command::new(programs.join("kubelet")).arg("--version").output().expect("kubelet runs");
    let printed = String::from_utf8_lossy(&output.stdout);
    let version =
        printed.trim().trim_start_matches("Kubernetes ").split(['-', '+']).next().unwrap_or_default();
    Settings::new("lab", version.parse().expect("kubelet prints its version"))
}

/// Returns settings with the frequent compactions that the step `compaction` needs.
#[must_use]
pub fn quickly_compacting() -> Settings {
    let mut settings = settings();
    settings.flags.insert("kube-apiserver".into(), vec!["--etcd-compaction-interval=15s".into()]);
    settings
}

/// A Kubernetes cluster. Dropping it removes its processes, mounts and cgroups.
pub struct Cluster {
    /// The nodes, managers first.
    pub nodes: Vec<Node>,
    /// The directory of Kubernetes' programs.
    programs: PathBuf,
    _lab: Lab,
    dir: tempfile::TempDir,
}

impl Cluster {
    /// Starts the nodes, and installs Kubernetes on the first manager. The other nodes then join by themselves. This
    /// function does not wait for them; the test step `nodes` does that. Fails the test if a program is missing.
    #[must_use]
    pub fn start(managers: usize, workers: usize, settings: Settings) -> Option<Self> {
        Self::start_from(None, managers, workers, settings)
    }

    /// Starts a cluster like [`Self::start`], with Kubernetes' programs from a directory instead of those in `PATH`.
    #[must_use]
    pub fn start_from(
        programs: Option<&Path>,
        managers: usize,
        workers: usize,
        settings: Settings,
    ) -> Option<Self> {
        let cluster = Self::provision(programs, managers, workers)?;
        cluster.nodes.iter().for_each(|node| cluster.boot(node));
        cluster.install(&cluster.nodes[managers - 1], settings);
        Some(cluster)
    }

    /// Boots one manager with the data that `kube-lab record` saved from a release.
    #[must_use]
    pub fn of_release(release: &str) -> Option<Self> {
        let cluster = Self::provision(None, 1, 0)?;
        let node = &cluster.nodes[0];
        node.power_off();
        let unpack = "rm -r root etc var && tar --xattrs --xattrs-include='*' --numeric-owner --strip-components=1 -xpf \"$0\"";
        let archive = released::file(release, "kubernetes.tar.zst");
        let unpacked = Command::new("sh").args(["-c", unpack]).arg(archive).current_dir(node.dir()).status();
        assert!(unpacked.is_ok_and(|status| status.success()));
        released::restore_busybox(release, "kubernetes", node.dir()).expect("busybox is restored");
        fs::copy(released::file(release, "kubernetes.expected.txt"), cluster.dir().join("objects"))
            .expect("copied");

        let on_node = |path: &str| node.dir().join(path.trim_start_matches('/'));
        let read = |path: &str| fs::read(on_node(path)).expect("it is in the archive");
        let stored = read(&format!("{}/settings.json", layout::DIRECTORY));
        let stored: kube_core::state::Cluster = serde_json::from_slice(&stored).expect("settings");
        symlink(&cluster.programs, on_node(&layout::programs(stored.settings.version))).expect("a link");
        let secrets = serde_json::from_slice(&read(&layout::private("secrets.json"))).expect("keys");
        cluster.write_kubeconfig(node, &secrets);
        node.power_on();
        cluster.boot(node);
        Some(cluster)
    }

    /// Creates a cluster whose nodes run only their engines.
    fn provision(programs: Option<&Path>, managers: usize, workers: usize) -> Option<Self> {
        if let Some(name) = OURS.into_iter().find(|name| !built(name).exists()) {
            must_run::skip(format_args!("{name} is not built"));
            return None;
        }
        let lab = THEIRS.into_iter().all(test_kit::has).then(Lab::new)??;
        let dir = tempfile::Builder::new().prefix("kube-").tempdir().expect("a directory");
        crate::copy("lab", dir.path());
        fs::create_dir(dir.path().join("programs")).expect("a directory");
        for name in OURS {
            symlink(built(name), dir.path().join("programs").join(name)).expect("a link");
        }
        let nodes: Vec<Node> =
            (0..managers + workers).map(|_| lab.node_of(&dir.path().join("lab/engine"))).collect();
        machines::provision(&nodes, managers);
        let programs = programs.map_or_else(kubernetes_dir, Path::to_owned);
        write_workstation(&lab, &nodes, dir.path(), &programs);
        let cluster = Self { nodes, programs, _lab: lab, dir };

        for node in &cluster.nodes {
            node.must(&format!("ln -sf {}/lab/supervisor bin/hostos-units", cluster.dir().display()));
            symlink(node.dir(), cluster.dir().join(format!("{}.dir", node.name))).expect("a link");
        }
        let address = format!("{WORKSTATION}/24");
        let added = cluster.workstation("ip").args(["address", "add", &address, "dev", "switch"]).status();
        assert!(added.is_ok_and(|status| status.success()));
        Some(cluster)
    }

    fn write_kubeconfig(&self, endpoint: &Node, secrets: &Secrets) {
        let admin =
            kube_pki::admin(secrets, "admin", time::OffsetDateTime::now_utc()).expect("a certificate");
        let server = format!("https://{}:{}", endpoint.address, layout::API_PORT);
        let kubeconfig = kube_pki::kubeconfig("lab", &server, &secrets.ca, &admin);
        fs::write(self.dir().join("kubeconfig"), kubeconfig).expect("written");
    }

    fn install(&self, endpoint: &Node, mut settings: Settings) {
        let secrets = kube_pki::create_secrets("lab").expect("keys");
        self.write_kubeconfig(endpoint, &secrets);

        // How full this host's disk is must not matter.
        let flags = [
            "--eviction-hard=memory.available<100Mi,nodefs.available<100Mi",
            "--image-gc-high-threshold=100",
        ];
        settings.flags.entry("kubelet".into()).or_default().extend(flags.map(String::from));
        let installation = Installation { settings, secrets };
        let first = &self.nodes[0];
        fs::write(first.dir().join("installation"), json!(installation).to_string()).expect("written");
        let programs = layout::programs(installation.settings.version);
        first.wait_for("set -a; . /etc/environment; kvctl get nothing", "");
        first.must(&format!(
            "mkdir -p $(dirname {programs}) && ln -s '{}' {programs} && kubed install <installation",
            self.programs.display()
        ));
    }

    /// Starts the services of a node that is powered on.
    pub fn boot(&self, node: &Node) {
        machines::boot(node);
        node.wait_for("test -S /run/units.sock", "");
        // Write the script that `lab/on` calls. It runs its argument as a shell command on the node.
        let command = node.command("");
        let variables = command
            .get_envs()
            .map(|(name, value)| format!("'{}={}'", name.display(), value.unwrap_or_default().display()));
        let words =
            [command.get_program()].into_iter().chain(command.get_args()).filter(|word| !word.is_empty());
        let words: Vec<String> = variables.chain(words.map(|word| format!("'{}'", word.display()))).collect();
        fs::write(self.dir().join(&node.name), format!("exec env -i {} \"$1\"\n", words.join(" ")))
            .expect("written");
    }

    /// Cuts a node's power.
    pub fn power_off(&self, node: &Node) {
        fs::remove_file(self.dir().join(&node.name)).expect("the node is on");
        node.power_off();
    }

    /// Replaces our daemons with etcd, containerd, CNI plugins and kube-proxy. Fails the test if one of those programs
    /// is missing. The cluster must have a single manager, and must have passed the step `nodes`.
    #[must_use]
    pub fn become_reference(&self) -> bool {
        if !["etcd", "containerd", "runc", "kube-proxy", "nft", "cc"].into_iter().all(test_kit::has) {
            return false;
        }
        for node in &self.nodes {
            node.must("cp /run/systemd/system/kube[-l]*.service host/units");
            self.power_off(node);
        }
        for node in &self.nodes {
            node.power_on();
            node.must(&format!("{0}/lab/reference {0}", self.dir().display()));
            self.boot(node);
        }
        true
    }

    /// Returns the workstation's home directory. From that directory, `sh workstation PROGRAM` runs a program on the
    /// workstation.
    #[must_use]
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Builds a command that runs on the workstation, where kubectl connects to the last manager as an administrator.
    #[must_use]
    pub fn workstation(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new("sh");
        command.arg(self.dir().join("workstation")).arg(program);
        command
    }

    /// Returns a `Story`, which runs test steps on this cluster's workstation.
    #[must_use]
    pub fn story(&self) -> Story<'_> {
        Story::new(self.dir(), |program| self.workstation(program))
    }
}

/// Returns the directory of Kubernetes' programs. Its kubectl is used even if this host has another.
fn kubernetes_dir() -> PathBuf {
    let server = installed("kube-apiserver").and_then(|path| path.canonicalize().ok());
    server.expect("it is in PATH").with_file_name("")
}

/// Writes the workstation's files. The workstation is just the lab's network namespace, from which commands can enter
/// the nodes.
fn write_workstation(lab: &Lab, nodes: &[Node], dir: &Path, programs: &Path) {
    let names: Vec<&str> = nodes.iter().map(|node| node.name.as_str()).collect();
    let home = dir.display();
    let path = std::env::var("PATH").unwrap_or_default();
    let script = format!(
        "exec nsenter --net={} env -i HOME={home} KUBECONFIG={home}/kubeconfig PATH='{home}/lab:{}:{path}' \
         NODES='{}' PATIENCE=\"${{PATIENCE:-120}}\" WORKSTATION={WORKSTATION} \"$@\"\n",
        lab.network(),
        programs.display(),
        names.join(" "),
    );
    fs::write(dir.join("workstation"), script).expect("written");
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let logs = format!(
                "kubed status; for unit in kubernetes kubelet kube-apiserver; do \
                 journalctl -u $unit | grep -v ': I[0-9]' | tail -n {LOG_LINES} | cut -c-400; done"
            );
            for node in &self.nodes {
                eprintln!("--- {}\n{}", node.name, String::from_utf8_lossy(&node.shell(&logs).stdout));
            }
        }
    }
}

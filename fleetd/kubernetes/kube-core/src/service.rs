//! The flags, configuration files and units of Kubernetes' programs.
//!
//! A file `NAME.pem` holds a certificate and its key, so both change at once. The programs reload the file themselves,
//! except for kubelet, which is restarted. Every program reaches the API through its node's forwarder, which picks a
//! ready API server. A leading scheduler or controller manager therefore keeps its lease when one API server restarts.

use serde_json::json;

use crate::layout::{API_PORT, DIRECTORY, FORWARDER_PORT, Program, private};
use crate::node::Node;
use crate::{Secrets, Settings};

/// The engine's socket for the CRI, and for cAdvisor's calls.
pub const CRI_SOCKET: &str = "/run/docker/cri.sock";
/// The path of the manager's own cluster certificate, with which the API server connects to kv. A worker's or reader's
/// certificate would not work, because it has no access to `/registry/`.
const KV_IDENTITY: &str = "/var/lib/fleet/tls/identity.pem";

/// The flags of a program on `node`, for the version in `settings`.
#[must_use]
pub fn flags(program: Program, settings: &Settings, node: &Node) -> Vec<String> {
    // Long enough for a busy machine, and for the forwarder to find another API server.
    flags_with_lease(program, settings, node, [45, 35, 5])
}

/// Returns the flags that lengthen a program's leader election timeouts on an emulated CPU. A leader that misses its
/// renewal deadline exits, and restarting it takes minutes under emulation.
#[must_use]
pub fn emulated_flags(program: Program, settings: &Settings, node: &Node) -> Vec<String> {
    flags_with_lease(program, settings, node, [90, 75, 10])
}

fn flags_with_lease(
    program: Program,
    settings: &Settings,
    node: &Node,
    [lease, deadline, retry]: [u32; 3],
) -> Vec<String> {
    let Node { name, address } = node;
    let Settings { pod_range, service_range, .. } = settings;
    let dir = private("");
    let own = program.name();
    let controller = format!(
        "--kubeconfig={dir}{own}.kubeconfig --authentication-kubeconfig={dir}{own}.kubeconfig
         --authorization-kubeconfig={dir}{own}.kubeconfig --authentication-skip-lookup --client-ca-file={dir}ca.crt
         --bind-address=127.0.0.1 --tls-cert-file={dir}server.pem --tls-private-key-file={dir}server.pem
         --leader-elect-lease-duration={lease}s --leader-elect-renew-deadline={deadline}s
         --leader-elect-retry-period={retry}s --profiling=false"
    );
    let text = match program {
        Program::ApiServer => format!(
            "--advertise-address={address} --secure-port={API_PORT} --service-cluster-ip-range={service_range}
             --tls-cert-file={dir}server.pem --tls-private-key-file={dir}server.pem --client-ca-file={dir}ca.crt
             --authorization-mode=Node,RBAC --enable-admission-plugins=NodeRestriction --allow-privileged
             --etcd-servers=https://127.0.0.1:2379 --etcd-cafile={dir}kv-ca.crt
             --etcd-certfile={KV_IDENTITY} --etcd-keyfile={KV_IDENTITY}
             --etcd-healthcheck-timeout=10s --etcd-readycheck-timeout=10s
             --encryption-provider-config={dir}encryption.json
             --service-account-issuer=https://kubernetes.default.svc.cluster.local
             --service-account-key-file={dir}service-account.pub
             --service-account-signing-key-file={dir}service-account.key
             --kubelet-certificate-authority={dir}ca.crt --kubelet-preferred-address-types=InternalIP
             --kubelet-client-certificate={dir}kubelet-client.pem --kubelet-client-key={dir}kubelet-client.pem
             --requestheader-client-ca-file={dir}front-proxy-ca.crt --requestheader-allowed-names=front-proxy-client
             --requestheader-username-headers=X-Remote-User --requestheader-group-headers=X-Remote-Group
             --requestheader-extra-headers-prefix=X-Remote-Extra-
             --proxy-client-cert-file={dir}front-proxy.pem --proxy-client-key-file={dir}front-proxy.pem
             --shutdown-watch-termination-grace-period=2s --profiling=false"
        ),
        Program::ControllerManager => format!(
            "{controller} --use-service-account-credentials --root-ca-file={dir}ca.crt
             --service-account-private-key-file={dir}service-account.key
             --cluster-signing-cert-file={dir}ca.crt --cluster-signing-key-file={dir}ca.key
             --allocate-node-cidrs --cluster-cidr={pod_range} --service-cluster-ip-range={service_range}
             --flex-volume-plugin-dir={DIRECTORY}/volume-plugins"
        ),
        Program::Scheduler => controller,
        Program::Kubelet => format!(
            "--config={dir}kubelet.json --kubeconfig={dir}kubelet.kubeconfig --hostname-override={name}
             --node-ip={address} --containerd={CRI_SOCKET}"
        ),
    };
    let further = settings.flags.get(own).into_iter().flatten().cloned();
    let is_removed =
        |flag: &str| program == Program::Kubelet && settings.version.has_removed_kubelet_flag(flag);
    text.split_whitespace().filter(|flag| !is_removed(flag)).map(str::to_owned).chain(further).collect()
}

/// Renders `kubelet.json`. Pods that use the node's name servers get them from `resolv_conf`.
#[must_use]
pub fn kubelet_config(settings: &Settings, is_manager: bool, resolv_conf: &str) -> String {
    let config = json!({
        "apiVersion": "kubelet.config.k8s.io/v1beta1",
        "kind": "KubeletConfiguration",
        "authentication": {
            "anonymous": { "enabled": false },
            "webhook": { "enabled": true },
            "x509": { "clientCAFile": private("ca.crt") },
        },
        "authorization": { "mode": "Webhook" },
        "tlsCertFile": private("kubelet-server.pem"),
        "tlsPrivateKeyFile": private("kubelet-server.pem"),
        "containerRuntimeEndpoint": format!("unix://{CRI_SOCKET}"),
        "clusterDNS": [settings.dns_address()],
        "clusterDomain": "cluster.local",
        "resolvConf": resolv_conf,
        // Pods get no swap, but the host may have some.
        "failSwapOn": false,
        "failCgroupV1": false,
        "makeIPTablesUtilChains": false,
        "serializeImagePulls": false,
        "maxParallelImagePulls": 3,
        "enableProfilingHandler": false,
        "volumePluginDir": format!("{DIRECTORY}/volume-plugins"),
        "systemReserved": { "cpu": "100m", "memory": if is_manager { "700Mi" } else { "200Mi" }, "pid": "2000" },
    });
    format!("{config:#}\n")
}

/// Renders `encryption.json`.
#[must_use]
pub fn encryption_config(secrets: &Secrets) -> String {
    encryption_config_of(std::slice::from_ref(&secrets.encryption_key))
}

/// Renders `encryption.json` for several keys, of which the first encrypts.
///
/// All keys have the one name that releases up to 0.5.0 know. The API server tries each key whose name matches.
#[must_use]
pub fn encryption_config_of(keys: &[String]) -> String {
    let provider = |key| json!({ "secretbox": { "keys": [{ "name": "key1", "secret": key }] } });
    let providers = Vec::from_iter(keys.iter().map(provider));
    let config = json!({
        "apiVersion": "apiserver.config.k8s.io/v1",
        "kind": "EncryptionConfiguration",
        "resources": [{ "resources": ["secrets"], "providers": providers }],
    });
    config.to_string()
}

/// Renders `NAME.kubeconfig`, which uses the certificate `NAME.pem`.
#[must_use]
pub fn local_kubeconfig(name: &str) -> String {
    let pair = private(&format!("{name}.pem"));
    kubeconfig(name, &forwarder_url(), "", [&private("ca.crt"), &pair, &pair])
}

/// Where programs on a node reach the API.
#[must_use]
pub fn forwarder_url() -> String {
    format!("https://127.0.0.1:{FORWARDER_PORT}")
}

/// Renders a kubeconfig with one context. `ca`, `cert` and `key` are paths, or base64 data if `suffix` is `-data`.
#[must_use]
pub fn kubeconfig(name: &str, server: &str, suffix: &str, [ca, cert, key]: [&str; 3]) -> String {
    let field = |name: &str| format!("{name}{suffix}");
    let config = json!({
        "apiVersion": "v1",
        "kind": "Config",
        "clusters": [{ "name": name, "cluster": { "server": server, (field("certificate-authority")): ca } }],
        "users": [{ "name": name, "user": { (field("client-certificate")): cert, (field("client-key")): key } }],
        "contexts": [{ "name": name, "context": { "cluster": name, "user": name } }],
        "current-context": name,
    });
    format!("{config:#}\n")
}

/// Renders the unit that runs `command`. The unit has no `[Install]` section, because kubed starts it once the
/// program's certificates are valid.
///
/// The programs get a lower CPU priority than kv. kv must stay responsive, because its members treat a response as lost
/// if it takes longer than a heartbeat.
#[must_use]
pub fn unit(program: Program, command: &[String]) -> String {
    // Under memory pressure, these programs are killed after burstable pods but before kv (-999).
    let (after, oom_score) = match program {
        Program::ApiServer => ("kv.service", -998),
        Program::ControllerManager | Program::Scheduler => {
            ("kubernetes.service kube-apiserver.service", -900)
        }
        // At shutdown, this ordering stops kubelet before the engine stops the pods.
        Program::Kubelet => {
            ("kubernetes.service kube-apiserver.service docker.service rmachine-engine.service", -998)
        }
    };
    let name = program.name();
    let words: Vec<String> = command.iter().map(|word| quote(word)).collect();
    format!(
        "[Unit]\nDescription=Kubernetes: {name}\nAfter={after}\nStartLimitIntervalSec=0\n\n\
         [Service]\nExecStart={}\nRestart=always\nRestartSec=5\nTimeoutStopSec=15\nOOMScoreAdjust={oom_score}\n\
         Nice=5\nSyslogIdentifier={name}\n",
        words.join(" \\\n    "),
    )
}

/// The unit that runs the daemon, whose program is at `kubed`.
#[must_use]
pub fn kubed_unit(kubed: &str) -> String {
    format!(
        "[Unit]\nDescription=Kubernetes node\nAfter=network-online.target kv.service\nWants=network-online.target\n\
         StartLimitIntervalSec=0\n\n[Service]\nExecStart={} run\nRestart=always\nRestartSec=1\nOOMScoreAdjust=-998\n\n\
         [Install]\nWantedBy=multi-user.target\n",
        quote(kubed)
    )
}

fn quote(word: &str) -> String {
    let escaped = word.replace('\\', "\\\\").replace('"', "\\\"").replace('%', "%%").replace('$', "$$");
    if escaped.contains([' ', '\\', '\'']) { format!("\"{escaped}\"") } else { escaped }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Version;

    #[test]
    fn a_users_flag_comes_last_and_reaches_the_program_as_written() {
        let mut settings = Settings::new("k", Version::DEFAULT);
        settings.flags.insert(
            "kubelet".into(),
            vec!["--eviction-hard=nodefs.available<5%".into(), "--a=\"$b c\"".into()],
        );
        let node = Node { name: "a".into(), address: [192, 0, 2, 1].into() };
        let text = unit(Program::Kubelet, &flags(Program::Kubelet, &settings, &node));
        assert!(text.contains("available<5%% \\\n    \"--a=\\\"$$b c\\\"\"\nRestart="), "{text}");
        assert!(!flags(Program::Scheduler, &settings, &node).concat().contains("eviction"));
    }

    #[test]
    fn kubelet_gets_only_the_flags_that_its_version_takes() {
        let node = Node { name: "a".into(), address: [192, 0, 2, 1].into() };
        for (minor, has_flag) in [(36, true), (37, false)] {
            let settings = Settings::new("k", Version { minor, patch: 0 });
            assert_eq!(
                flags(Program::Kubelet, &settings, &node).concat().contains("--containerd="),
                has_flag
            );
        }
    }
}

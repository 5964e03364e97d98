//! CNI plugins: programs that get a JSON configuration on stdin and the pod in their environment.
//!
//! The first file in the configuration directory lists the plugins. `ADD` runs them in order, each with the previous
//! result; `DEL` runs them in reverse with the last result. The configuration that `ADD` used is stored for `DEL`,
//! because the file may change or disappear in between.

use std::fs::File;
use std::io::{self, Read, Seek, Write};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::time::{Duration, Instant};

use rustix::fs::{MemfdFlags, memfd_create};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::bandwidth::Bandwidth;
use super::{CniDirectories, PluginInputs, Pod, PodError, store};
use crate::dual_stack::Subnet;

/// The timeout for one plugin. kubelet waits four minutes for a sandbox.
const TIMEOUT: Duration = Duration::from_secs(60);
const OUTPUT_LIMIT: u64 = 1 << 20;

/// A validated CNI network configuration.
pub(super) struct Network {
    directory: PathBuf,
    /// The configuration of each plugin, with the list's name and version added.
    plugins: Vec<Value>,
}

/// An invocation of the CNI plugins for one pod.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Call {
    directory: PathBuf,
    plugins: Vec<Value>,
    arguments: String,
    /// The latest plugin's result, or null until a plugin has answered.
    result: Value,
}

impl Network {
    pub(super) fn load(directories: &CniDirectories) -> Result<Self, PodError> {
        let none = || PodError::NoConfiguration(directories.configuration.clone());
        let is_configuration = |path: &PathBuf| {
            path.extension().is_some_and(|it| it == "conf" || it == "conflist" || it == "json")
        };
        let path = store::list(&directories.configuration)?.into_iter().filter(is_configuration).min();
        let path = path.ok_or_else(none)?;
        let file = store::read::<Value>(&path)?.ok_or_else(none)?;
        let plugins = plugins(&file).map_err(|reason| PodError::Configuration { path, reason })?;
        for plugin in &plugins {
            let path = directories.plugins.join(kind(plugin));
            if let Err(source) = std::fs::metadata(&path) {
                return Err(PodError::File { action: "find the CNI plugin", path, source });
            }
        }
        Ok(Self { directory: directories.plugins.clone(), plugins })
    }

    /// Prepares the invocation of the plugins for a pod. Each plugin receives those facts in its `runtimeConfig` that it
    /// lists in its `capabilities`.
    pub(super) fn call(
        mut self,
        pod: &Pod<'_>,
        inputs: &PluginInputs,
        bandwidth: Bandwidth,
        ranges: &[Subnet],
    ) -> Call {
        let PluginInputs { dns_servers, dns_searches, dns_options, cgroup_path } = inputs;
        let ports = pod.ports.iter().map(|port| {
            json!({
                "hostPort": port.host_port,
                "containerPort": port.container_port,
                "protocol": port.protocol.to_string(),
                "hostIP": port.host_ip.map(|ip| ip.to_string()).unwrap_or_default(),
            })
        });
        let offered = [
            ("portMappings", ports.collect()),
            ("ipRanges", ranges.iter().map(|range| json!([{ "subnet": range.to_string() }])).collect()),
            ("io.kubernetes.cri.pod-annotations", json!(pod.annotations)),
            ("dns", json!({"servers": dns_servers, "searches": dns_searches, "options": dns_options})),
            ("bandwidth", bandwidth.capability()),
            ("cgroupPath", json!(cgroup_path)),
        ];
        for plugin in &mut self.plugins {
            for (name, value) in &offered {
                if plugin["capabilities"][name] == true && !value.is_null() {
                    plugin["runtimeConfig"][name] = value.clone();
                }
            }
        }
        let Pod { id, name, namespace, uid, .. } = pod;
        let arguments = format!(
            "IgnoreUnknown=1;K8S_POD_NAMESPACE={namespace};K8S_POD_NAME={name};K8S_POD_INFRA_CONTAINER_ID={id};K8S_POD_UID={uid}"
        );
        Call { directory: self.directory, plugins: self.plugins, arguments, result: Value::Null }
    }
}

/// Returns the plugins in a configuration file, which holds either a list of plugins or a single plugin.
fn plugins(file: &Value) -> Result<Vec<Value>, &'static str> {
    let name = file["name"].as_str().ok_or("it has no `name`")?;
    let mut plugins = file["plugins"].as_array().cloned().unwrap_or_else(|| vec![file.clone()]);
    if plugins.is_empty() {
        return Err("`plugins` is empty");
    }
    for plugin in &mut plugins {
        if kind(plugin).is_empty() || kind(plugin).contains('/') {
            return Err("each plugin needs a `type` that is a file name");
        }
        if !plugin["runtimeConfig"].is_null() && !plugin["runtimeConfig"].is_object() {
            return Err("`runtimeConfig` is not an object");
        }
        plugin["name"] = name.into();
        plugin["cniVersion"] = file["cniVersion"].as_str().unwrap_or_default().into();
    }
    Ok(plugins)
}

fn kind(plugin: &Value) -> &str {
    plugin["type"].as_str().unwrap_or_default()
}

impl Call {
    pub(super) fn add(&mut self, id: &str, namespace: &Path) -> Result<Vec<IpAddr>, PodError> {
        for plugin in &self.plugins {
            self.result = self.invoke("ADD", plugin, id, namespace)?;
        }
        let found = addresses(&self.result);
        if found.is_empty() {
            let plugin = self.plugins.last().map(kind).unwrap_or_default().to_owned();
            return Err(PodError::Plugin {
                plugin,
                command: "ADD",
                message: "the pod got no address".into(),
            });
        }
        Ok(found)
    }

    /// Runs `DEL` on every plugin in reverse order, even if some fail. Returns the first failure.
    pub(super) fn delete(&self, id: &str, namespace: Option<&Path>) -> Result<(), PodError> {
        let mut result = Ok(());
        for plugin in self.plugins.iter().rev() {
            let deleted = self.invoke("DEL", plugin, id, namespace.unwrap_or(Path::new("")));
            result = result.and(deleted.map(drop));
        }
        result
    }

    fn invoke(
        &self,
        verb: &'static str,
        plugin: &Value,
        id: &str,
        namespace: &Path,
    ) -> Result<Value, PodError> {
        let mut input = plugin.clone();
        if !self.result.is_null() {
            input["prevResult"] = self.result.clone();
        }
        let mut command = Command::new(self.directory.join(kind(plugin)));
        command.env("CNI_COMMAND", verb).env("CNI_CONTAINERID", id).env("CNI_NETNS", namespace);
        command.env("CNI_IFNAME", "eth0").env("CNI_ARGS", &self.arguments).env("CNI_PATH", &self.directory);
        let failed = |message| PodError::Plugin { plugin: kind(plugin).to_owned(), command: verb, message };
        let (status, output, log) = exchange(&mut command, input.to_string().as_bytes())
            .map_err(|error| failed(error.to_string()))?;
        let answer: Value = serde_json::from_slice(&output).unwrap_or_default();
        if status.success() {
            return Ok(answer);
        }
        Err(failed(match (answer["msg"].as_str(), answer["details"].as_str()) {
            (Some(message), Some(details)) => format!("{message}; {details}"),
            (Some(message), None) => message.to_owned(),
            _ => format!("{status}: {:.1000}", String::from_utf8_lossy(&log).trim()),
        }))
    }
}

/// Extracts the addresses of the pod's `eth0` from a plugin's result, IPv4 first. The result may be in the format of
/// any CNI version.
fn addresses(result: &Value) -> Vec<IpAddr> {
    let is_ours = |entry: &&Value| {
        let interface =
            entry["interface"].as_u64().and_then(|index| result["interfaces"].get(index as usize));
        interface.is_none_or(|interface| interface["name"] == "eth0")
    };
    let listed =
        result["ips"].as_array().into_iter().flatten().filter(is_ours).map(|entry| &entry["address"]);
    let texts = listed.chain([&result["ip4"]["ip"], &result["ip6"]["ip"]]).filter_map(Value::as_str);
    let parsed = texts.filter_map(|text| Some(Subnet::parse_with_address(text).ok()?.1));
    let (mut all, ipv6): (Vec<_>, Vec<_>) = parsed.partition(IpAddr::is_ipv4);
    all.extend(ipv6);
    all
}

/// Runs a plugin, and returns its status, stdout and stderr. The output goes to in-memory files, because a daemon that
/// the plugin starts would keep a pipe open.
fn exchange(command: &mut Command, input: &[u8]) -> io::Result<(ExitStatus, Vec<u8>, Vec<u8>)> {
    let file = || io::Result::Ok(File::from(memfd_create("cni", MemfdFlags::CLOEXEC)?));
    let mut stdin = file()?;
    let stdout = file()?;
    let stderr = file()?;
    stdin.write_all(input)?;
    stdin.rewind()?;
    let status = run(command.stdin(stdin).stdout(stdout.try_clone()?).stderr(stderr.try_clone()?))?;
    let contents = |mut file: File| {
        let mut bytes = Vec::new();
        file.rewind()?;
        file.take(OUTPUT_LIMIT).read_to_end(&mut bytes).map(|_| bytes)
    };
    Ok((status, contents(stdout)?, contents(stderr)?))
}

/// Runs a program, and kills it if it takes too long.
pub(super) fn run(command: &mut Command) -> io::Result<ExitStatus> {
    let mut child = command.spawn()?;
    let deadline = Instant::now() + TIMEOUT;
    while Instant::now() < deadline {
        if let Some(status) = child.try_wait()? {
            return Ok(status);
        }
        std::thread::sleep(Duration::from_millis(5));
    }
    child.kill()?;
    child.wait()?;
    Err(io::Error::new(io::ErrorKind::TimedOut, format!("it did not finish in {} s", TIMEOUT.as_secs())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plugins_inherit_name_and_version_and_stay_in_their_directory() {
        let list = json!({"name": "n", "cniVersion": "1.0.0", "plugins": [{"type": "a"}, {"type": "b"}]});
        assert_eq!(plugins(&list).unwrap()[1], json!({"type": "b", "name": "n", "cniVersion": "1.0.0"}));
        assert_eq!(plugins(&json!({"name": "n", "type": "a"})).unwrap().len(), 1);
        for wrong in [
            json!([]),
            json!({"type": "a"}),
            json!({"name": "n", "plugins": []}),
            json!({"name": "n", "plugins": [7]}),
            json!({"name": "n", "type": "../sh"}),
            json!({"name": "n", "type": "a", "runtimeConfig": 7}),
        ] {
            assert!(plugins(&wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn only_the_addresses_of_eth0_count() {
        let texts = |result| addresses(&result).iter().map(IpAddr::to_string).collect::<Vec<_>>();
        let current = json!({
            "interfaces": [{"name": "cni0"}, {"name": "eth0"}],
            "ips": [
                {"address": "10.0.0.1/24", "interface": 0},
                {"address": "fd00::2/64", "interface": 1},
                {"address": "10.0.0.2/24"},
            ],
        });
        assert_eq!(texts(current), ["10.0.0.2", "fd00::2"]);
        assert_eq!(texts(json!({"ip4": {"ip": "10.0.0.3/24"}})), ["10.0.0.3"]);
        assert!(texts(Value::Null).is_empty());
    }

    #[test]
    fn a_plugin_gets_the_capabilities_that_it_declares() {
        let annotations = [("kubernetes.io/egress-bandwidth".to_owned(), "8M".to_owned())].into();
        let pod = Pod { id: "1", name: "a", namespace: "n", uid: "u", annotations: &annotations, ports: &[] };
        let inputs = PluginInputs {
            dns_servers: vec!["10.96.0.10".into()],
            cgroup_path: Some("/kubepods/podu".into()),
            ..PluginInputs::default()
        };
        let wanted = json!({"capabilities": {"dns": true, "bandwidth": true, "cgroupPath": true}});
        let network = Network { directory: PathBuf::new(), plugins: vec![wanted, json!({"type": "plain"})] };
        let call = network.call(&pod, &inputs, Bandwidth::of(&annotations).unwrap(), &[]);
        let expected = json!({
            "dns": {"servers": ["10.96.0.10"], "searches": [], "options": []},
            "bandwidth": {"egressRate": 8_000_000, "egressBurst": 800_000},
            "cgroupPath": "/kubepods/podu",
        });
        assert_eq!(
            (&call.plugins[0]["runtimeConfig"], &call.plugins[1]),
            (&expected, &json!({"type": "plain"}))
        );
    }
}

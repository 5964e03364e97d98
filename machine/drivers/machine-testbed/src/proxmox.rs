//! Mocks a single-node Proxmox VE. The mock has tasks and checksummed uploads, reports errors in the HTTP status line,
//! and locks a virtual machine while it is being created. The API token's permissions apply to a pool, so the token
//! cannot tag a machine that is not yet in that pool.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::mock::sha256;
use crate::{Host, Request, Response, SECRET, Service};

/// The `data` of a response, or the text of a status 500.
type Outcome = Result<Value, String>;

/// The node `pve` with the storages `local` and `local-lvm`.
#[derive(Default)]
pub struct ProxmoxMock {
    /// How often a disk image was uploaded.
    pub image_uploads: u32,
    /// Whether all virtual machines are managed by the HA manager, which stops them only after a delay.
    pub has_ha: bool,
    /// Only root may add an RNG, as before Proxmox VE 8.4.
    pub refuses_rng: bool,
    /// The token may not query guest agents.
    pub refuses_agent: bool,
    files: BTreeMap<String, Vec<u8>>,
    vms: BTreeMap<u32, Vm>,
    /// When each task ends, and its exit status.
    tasks: Vec<(u64, &'static str)>,
    clock: u64,
}

struct Vm {
    config: BTreeMap<String, String>,
    created: u64,
    is_running: bool,
    /// When a queued stop takes effect.
    stops_at: Option<u64>,
    /// How often its guest agent was queried since it started.
    queries: u32,
    host: Host,
}

impl Vm {
    /// Answers a query for the VM's interfaces. The first query finds no agent, and the second finds an interface
    /// without a DHCP lease.
    fn interfaces(&mut self) -> Outcome {
        if self.config.get("agent").is_none_or(|agent| agent != "1") {
            return Err("No QEMU guest agent configured".into());
        }
        self.queries += 1;
        let address = match self.queries {
            1 => return Err("QEMU guest agent is not running".into()),
            2 => "fe80::1".to_owned(),
            _ => self.host.address.to_string(),
        };
        let card = self.config["net0"].split(['=', ',']).nth(1);
        Ok(json!({ "result": [
            { "name": "lo", "hardware-address": "00:00:00:00:00:00", "ip-addresses": [{ "ip-address": "127.0.0.1" }] },
            { "name": "tun0" },
            { "name": "eth0", "hardware-address": card, "ip-addresses": [{ "ip-address": address }] },
        ] }))
    }
}

impl Service for ProxmoxMock {
    fn flags(url: &str) -> Vec<String> {
        [
            format!("url={url}"),
            "token-id=ci@pve!rmachine".into(),
            format!("token-secret={SECRET}"),
            format!("address={}/24", Host::random_address()),
            format!("ssh-port={}", Host::SSH_PORT),
        ]
        .map(|flag| format!("--proxmox-{flag}"))
        .into()
    }

    fn handle(&mut self, request: &Request) -> Response {
        if request.header("authorization") != format!("PVEAPIToken=ci@pve!rmachine={SECRET}") {
            return Response { status: "401 invalid token value!".into(), body: String::new() };
        }
        self.clock += 1;
        if request.path.ends_with("/qemu") && request.fields.contains_key("tags") {
            return Response {
                status: "403 Permission check failed (VM.Config.Options)".into(),
                body: String::new(),
            };
        }
        if self.has_ha && request.fields.contains_key("overrule-shutdown") {
            return Response { status: "400 Parameter verification failed.".into(), body: String::new() };
        }
        if self.refuses_rng && request.fields.contains_key("rng0") {
            return Response { status: "500 only root can set 'rng0' config".into(), body: String::new() };
        }
        if self.refuses_agent && request.path.contains("/agent/") {
            return Response { status: "403 Permission check failed".into(), body: String::new() };
        }
        match self.route(request) {
            Ok(data) => Response::ok(json!({ "data": data })),
            Err(reason) => Response { status: format!("500 {reason}"), body: r#"{"data":null}"#.into() },
        }
    }

    fn resources(&self) -> Vec<&'static str> {
        let drives = self.files.keys().filter(|name| name.ends_with(".raw")).count();
        [vec!["vm"; self.vms.len()], vec!["upload"; drives]].concat()
    }
}

impl ProxmoxMock {
    /// Returns the value of the setting `name` for each virtual machine.
    #[must_use]
    pub fn settings(&self, name: &str) -> Vec<String> {
        self.vms.values().filter_map(|vm| vm.config.get(name).cloned()).collect()
    }

    fn route(&mut self, request: &Request) -> Outcome {
        let path = request.path.trim_start_matches("/api2/json/").trim_start_matches("nodes/pve/");
        match (request.method.as_str(), path.split('/').collect::<Vec<_>>().as_slice()) {
            ("GET", ["cluster", "resources"]) => {
                Ok(self.vms.iter().map(|(id, vm)| self.describe(*id, vm)).collect())
            }
            ("GET", ["storage"]) => Ok(json!([
                { "storage": "local", "content": "iso,import" },
                { "storage": "local-lvm", "content": "rootdir,images" },
            ])),
            ("GET", ["storage", "local", "content"]) => {
                Ok(self.files.keys().map(|id| json!({ "volid": id })).collect())
            }
            ("POST", ["storage", "local", "upload"]) => {
                self.upload(request).ok_or_else(|| "invalid upload".into())
            }
            ("DELETE", ["storage", "local", "content", id]) => {
                self.files.remove(&id.replace("%3A", ":").replace("%2F", "/")).ok_or("no such volume")?;
                Ok(self.task("OK"))
            }
            ("GET", ["tasks", id, "status"]) => {
                let number: usize =
                    id.split("%3A").nth(2).and_then(|it| it.parse().ok()).ok_or("no such task")?;
                let (end, exit) = self.tasks[number];
                Ok(if self.clock < end {
                    json!({ "status": "running" })
                } else {
                    json!({ "status": "stopped", "exitstatus": exit })
                })
            }
            ("POST", ["qemu"]) => self.create(request),
            (method, ["qemu", id, rest @ ..]) => {
                self.change(id.parse().expect("an id"), method, rest, request)
            }
            _ => Err(format!("hostname lookup for '{path}' failed")),
        }
    }

    fn describe(&self, id: u32, vm: &Vm) -> Value {
        if self.clock < vm.created {
            return json!({ "vmid": id, "node": "pve", "lock": "create" });
        }
        json!({ "vmid": id, "node": "pve", "name": vm.config["name"], "tags": vm.config.get("tags") })
    }

    fn task(&mut self, exit: &'static str) -> Value {
        self.tasks.push((self.clock + 2, exit));
        format!("UPID:pve:{}:0:0:task::ci@pve!rmachine:", self.tasks.len() - 1).into()
    }

    fn upload(&mut self, request: &Request) -> Option<Value> {
        let boundary = request.header("content-type").split_once("boundary=")?.1;
        let marker = b"octet-stream\r\n\r\n";
        let (head, rest) = request
            .body
            .split_at(request.body.windows(marker.len()).position(|it| it == marker)? + marker.len());
        let head = str::from_utf8(head).ok()?;
        let contents = rest.strip_suffix(format!("\r\n--{boundary}--\r\n").as_bytes())?;
        let field = |name: &str| head.split_once(&format!("name=\"{name}\"\r\n\r\n"))?.1.lines().next();
        let name = head.split_once("filename=\"")?.1.split('"').next()?;
        (field("checksum")? == sha256(contents)).then_some(())?;
        self.image_uploads += u32::from(name.ends_with(".qcow2"));
        self.files.insert(format!("local:{}/{name}", field("content")?), contents.into());
        Some(self.task("OK"))
    }

    /// Creates a VM. Its fake host takes the address and the key from the config drive.
    fn create(&mut self, request: &Request) -> Outcome {
        let id = request.field("vmid").parse().expect("an id");
        if self.vms.contains_key(&id) {
            return Err(format!("unable to create VM {id} - VM {id} already exists on node 'pve'"));
        }
        let disk = |name| {
            self.files.get(request.field(name).split(',').find_map(|it| it.strip_prefix("import-from="))?)
        };
        let (_, drive) = disk("virtio0").zip(disk("virtio1")).ok_or("no such volume")?;
        let config = String::from_utf8_lossy(&drive[..64 << 10]);
        let address =
            config.split_once("%0AAddress=").and_then(|(_, rest)| rest.split('/').next()?.parse().ok());
        let address = address.or_else(|| config.contains("%0ADHCP=").then(Host::random_address));
        let ignition = config.split('\0').find(|text| text.starts_with("{\"")).expect("a config");
        let host = Host::boot(address.expect("an address"), ignition);
        self.vms.insert(
            id,
            Vm {
                config: request.fields.clone(),
                created: self.clock + 2,
                is_running: false,
                stops_at: None,
                queries: 0,
                host,
            },
        );
        Ok(self.task("WARNINGS: 1"))
    }

    fn change(&mut self, id: u32, method: &str, path: &[&str], request: &Request) -> Outcome {
        let vm = self
            .vms
            .get_mut(&id)
            .ok_or(format!("Configuration file 'nodes/pve/qemu-server/{id}.conf' does not exist"))?;
        if vm.stops_at.is_some_and(|time| time <= self.clock) {
            vm.stops_at = None;
            vm.is_running = false;
        }
        match (method, path) {
            ("GET", ["status", "current"]) => {
                let status = if vm.is_running { "running" } else { "stopped" };
                return Ok(json!({ "status": status, "ha": { "managed": u8::from(self.has_ha) } }));
            }
            ("GET", ["agent", "network-get-interfaces"]) => return vm.interfaces(),
            _ if self.clock < vm.created => return Err("VM is locked (create)".into()),
            ("POST", ["status", "start"]) if !vm.config["net0"].contains("bridge=vmbr0") => {
                return Ok(self.task("bridge does not exist"));
            }
            ("POST", ["status", "stop"]) if self.has_ha => vm.stops_at = Some(self.clock + 8),
            ("POST", ["status", action @ ("start" | "stop" | "shutdown")]) => {
                vm.is_running = *action == "start";
                vm.queries = 0;
            }
            ("PUT", ["config"]) => {
                vm.config.extend(request.fields.clone());
                return Ok(Value::Null);
            }
            ("PUT", ["resize"]) => {}
            ("DELETE", []) if vm.is_running => return Err(format!("VM {id} is running - destroy failed")),
            ("DELETE", []) => drop(self.vms.remove(&id)),
            _ => return Err("not implemented".into()),
        }
        Ok(self.task("OK"))
    }
}

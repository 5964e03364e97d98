//! A mock of Hetzner Cloud, with unique names and pagination. A server is locked during an action, and a new server is
//! briefly `off`. A shutdown succeeds before the server is off. An action can fail even though the HTTP status is 200.

mod catalogue;
mod cluster;

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::habits::{Behaviour, Refusal};
use crate::{Habits, Host, Request, Response, SECRET, Service};

/// The page size, which is small so that clients must follow pages.
const PAGE: usize = 2;
/// The offset that is added to a server's id to get the id of its `apply_firewall` action. The mock makes that action
/// fail if the firewall's id is 13.
const APPLY_FIREWALL: u64 = 1000;
/// The id of the arm64 image. Other ids below 1000 are images for x86.
const ARM_IMAGE: u64 = 64;

/// A function that starts a guest for a new server. It takes the server's description and login key, and returns the
/// guest's address.
type StartGuest = Box<dyn FnMut(&Value, &str) -> std::net::Ipv4Addr + Send>;

/// The state of one mock Hetzner project.
#[derive(Default)]
pub struct HetznerMock {
    /// Starts a real guest for each server, in place of a fake host.
    pub start_guest: Option<StartGuest>,
    /// Servers ignore the power button.
    pub ignores_shutdown: bool,
    /// The number of further requests to reject for exceeding the hourly rate limit.
    pub over_limit: u32,
    /// The habits of the real provider that the mock shows.
    pub habits: Habits,
    servers: BTreeMap<u64, Server>,
    keys: BTreeMap<u64, Value>,
    /// Firewalls, networks and placement groups, each with its kind.
    shared: BTreeMap<u64, (&'static str, Value)>,
    last_id: u64,
}

struct Server {
    object: Value,
    /// The server's future statuses, in reverse order.
    upcoming: Vec<&'static str>,
    _host: Host,
}

impl Service for HetznerMock {
    fn flags(url: &str) -> Vec<String> {
        [format!("endpoint={url}/v1"), format!("api-token={SECRET}"), format!("ssh-port={}", Host::SSH_PORT)]
            .map(|flag| format!("--hetzner-{flag}"))
            .into()
    }

    fn handle(&mut self, request: &Request) -> Response {
        if request.header("authorization") != format!("Bearer {SECRET}") {
            return error(401, "unauthorized");
        }
        if let Some(left) = self.over_limit.checked_sub(1) {
            self.over_limit = left;
            let reset = time::OffsetDateTime::now_utc().unix_timestamp() + 3600;
            let Response { status, body } = error(429, "rate_limit_exceeded");
            return Response {
                status: format!("{status}\r\nRateLimit-Remaining: 0\r\nRateLimit-Reset: {reset}"),
                body,
            };
        }
        for server in self.servers.values_mut() {
            if let Some(status) = server.upcoming.pop() {
                server.object["status"] = status.into();
            }
        }
        self.servers.retain(|_, server| server.object["status"] != "deleted");
        let path: Vec<&str> = request.path.split('/').skip(2).collect();
        let id = path.get(1).map_or(0, |id| id.parse().expect("an id"));
        let body: Value = serde_json::from_slice(&request.body).unwrap_or_default();
        if let Some(response) = self.handle_shared(&request.method, &path, id, &body) {
            return response;
        }
        match (request.method.as_str(), path.as_slice()) {
            ("GET", [collection]) => self.list(collection, request),
            ("GET", ["images", _]) if id < 1000 => {
                let architecture = if id == ARM_IMAGE { "arm" } else { "x86" };
                Response::ok(json!({ "image": { "id": id, "name": null, "architecture": architecture } }))
            }
            ("GET", [collection @ ("networks" | "volumes"), _]) => {
                match users_own(collection).into_iter().find(|object| object["id"] == id) {
                    Some(object) => Response::ok(json!({ collection.trim_end_matches('s'): object })),
                    None => error(404, "not_found"),
                }
            }
            ("GET", ["actions", _]) => self.action(id),
            ("GET", ["servers", _, "actions"]) => {
                Response::ok(json!({ "actions": [self.describe(id), self.describe(id + APPLY_FIREWALL)] }))
            }
            ("POST", ["ssh_keys"])
                if self
                    .keys
                    .values()
                    .any(|key| key["name"] == body["name"] || key["public_key"] == body["public_key"]) =>
            {
                error(409, "uniqueness_error")
            }
            ("POST", ["ssh_keys"]) => {
                let key = self.with_id(body);
                Response::ok(json!({ "ssh_key": self.keys.entry(self.last_id).or_insert(key) }))
            }
            ("DELETE", ["ssh_keys", _]) if self.keys.remove(&id).is_some() => {
                Response { status: "204 No Content".into(), body: String::new() }
            }
            ("POST", ["servers"]) => self.create(body),
            ("POST", ["servers", _, "actions", "attach_to_network"]) => {
                self.attach_to_network(id, &body["network"])
            }
            (verb, ["servers", _]) | (_, &["servers", _, "actions", verb]) => self.change(id, verb),
            _ => error(404, "not_found"),
        }
    }

    fn resources(&self) -> Vec<&'static str> {
        let shared = self.shared.values().map(|(kind, _)| *kind).collect();
        [vec!["server"; self.servers.len()], vec!["key"; self.keys.len()], shared].concat()
    }
}

impl HetznerMock {
    /// Removes the labels of all servers, as a user may in the console.
    pub fn remove_labels_of_servers(&mut self) {
        self.servers.values_mut().for_each(|server| server.object["labels"] = json!({}));
    }

    fn with_id(&mut self, mut object: Value) -> Value {
        self.last_id += 1;
        object["id"] = self.last_id.into();
        object
    }

    fn list(&self, collection: &str, request: &Request) -> Response {
        let mut all: Vec<Value> = match collection {
            "servers" => self.servers.values().map(|server| server.object.clone()).collect(),
            "ssh_keys" => self.keys.values().cloned().collect(),
            "images" if request.field("architecture") == "arm" => {
                vec![json!({ "id": ARM_IMAGE, "name": "ubuntu-24.04" })]
            }
            "server_types" => catalogue::server_types(self.habits.has(Behaviour::HidesStock)),
            "locations" => catalogue::locations(),
            _ => users_own(collection),
        };
        all.extend(self.list_shared(collection));
        let selector = request.field("label_selector");
        all.retain(|object| match selector.split_once('=') {
            Some((key, value)) => object["labels"][key] == value,
            None if selector.is_empty() && request.field("name").is_empty() => true,
            None => object["labels"][selector].is_string() || object["name"] == request.field("name"),
        });
        let page: usize = request.field("page").parse().unwrap_or(1);
        let objects = all.chunks(PAGE).nth(page - 1).unwrap_or_default();
        let next = (all.len() > page * PAGE).then_some(page + 1);
        Response::ok(json!({ collection: objects, "meta": { "pagination": { "next_page": next } } }))
    }

    fn create(&mut self, body: Value) -> Response {
        if self.servers.values().any(|server| server.object["name"] == body["name"]) {
            return error(409, "uniqueness_error");
        }
        if let Some(code) = self.misfit(&body) {
            return error(422, code);
        }
        if let Some(Refusal { status, code, message }) =
            self.habits.refusal(body["location"].as_str().unwrap_or_default())
        {
            return error_with_message(status, code, message);
        }
        let Some(key) = body["ssh_keys"][0].as_u64().and_then(|id| self.keys.get(&id)) else {
            return error(422, "invalid_input");
        };
        let login_key = key["public_key"].as_str().unwrap_or_default().to_owned();
        let is_arm = body["image"].as_str().and_then(|id| id.parse().ok()) == Some(ARM_IMAGE);
        let host = Host::start("root", &key["public_key"].to_string()).on_arm(is_arm);
        let mut object = self.with_id(body);
        let ipv4 = (object["public_net"]["enable_ipv4"] == true).then(|| json!({ "ip": host.address }));
        object["public_net"] = json!({ "ipv4": ipv4, "ipv6": { "ip": "2001:db8::/64" } });
        object["location"] = json!({ "name": object["location"] });
        object["private_net"] = cluster::private_addresses(&object);
        let upcoming = vec!["running", "starting", "off", "off", "off", "off", "initializing"];
        if let Some(start) = &mut self.start_guest {
            object["public_net"]["ipv4"]["ip"] = json!(start(&object, &login_key));
        }
        self.servers.insert(self.last_id, Server { object, upcoming, _host: host });
        let action = self.describe(self.last_id);
        let next = self.describe(self.last_id + APPLY_FIREWALL);
        Response::ok(json!({ "action": action, "next_actions": [next] }))
    }

    fn change(&mut self, id: u64, verb: &str) -> Response {
        let Some(server) = self.servers.get_mut(&id) else { return error(404, "not_found") };
        server.upcoming = match verb {
            "GET" => return Response::ok(json!({ "server": server.object })),
            _ if !server.upcoming.is_empty() => return error(423, "locked"),
            "DELETE" => vec!["deleted", "deleting"],
            "poweron" => vec!["running", "starting"],
            "poweroff" => vec!["off", "stopping"],
            "shutdown" if self.ignores_shutdown => Vec::new(),
            "shutdown" => vec!["off", "running", "running"],
            _ => return error(404, "not_found"),
        };
        self.action(if verb == "shutdown" { 0 } else { id })
    }

    fn action(&self, id: u64) -> Response {
        Response::ok(json!({ "action": self.describe(id) }))
    }

    /// Describes the action with this id. An action has the same id as its server.
    fn describe(&self, id: u64) -> Value {
        let command = if id > APPLY_FIREWALL { "apply_firewall" } else { "change_server" };
        let has_failed = |server: &Value| {
            self.habits.has(Behaviour::FailsAnAction)
                || id > APPLY_FIREWALL && server["firewalls"][0]["firewall"] == 13
        };
        let (status, error) = match self.servers.get(&(id % APPLY_FIREWALL)) {
            Some(server) if !server.upcoming.is_empty() => ("running", Value::Null),
            Some(server) if has_failed(&server.object) => {
                ("error", json!({ "code": "action_failed", "message": "Action failed" }))
            }
            _ => ("success", Value::Null),
        };
        json!({ "id": id, "command": command, "status": status, "error": error })
    }
}

/// Returns the networks or the volumes that the user has created.
fn users_own(collection: &str) -> Vec<Value> {
    let network = |id, name, zone| json!({ "id": id, "name": name, "subnets": [{ "network_zone": zone }] });
    match collection {
        "networks" => vec![network(7, "internal", "eu-central"), network(8, "america", "us-east")],
        "volumes" => vec![json!({ "id": 9, "name": "data", "location": { "name": "hel1" } })],
        _ => Vec::new(),
    }
}

fn error(status: u16, code: &str) -> Response {
    error_with_message(status, code, &code.replace('_', " "))
}

fn error_with_message(status: u16, code: &str, message: &str) -> Response {
    Response {
        status: format!("{status} Error"),
        body: json!({ "error": { "code": code, "message": message } }).to_string(),
    }
}

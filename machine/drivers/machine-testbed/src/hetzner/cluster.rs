//! Mocks Hetzner's firewalls, networks and placement groups. A firewall in use cannot be deleted, but a network in use
//! can. A network spans one zone, and a group takes ten servers.

use serde_json::{Value, json};

use super::{HetznerMock, catalogue, error};
use crate::Response;

const KINDS: [&str; 3] = ["firewall", "network", "placement_group"];
/// The first id of a shared resource, chosen to avoid the ids of servers and of the user's network and firewall.
const FIRST_ID: u64 = 500;

impl HetznerMock {
    /// Returns every server as JSON, including the fields of the request that created it.
    #[must_use]
    pub fn servers(&self) -> Vec<Value> {
        self.servers.values().map(|server| server.object.clone()).collect()
    }

    /// The first object of a kind, which a user may edit in the console.
    pub fn first(&mut self, kind: &str) -> &mut Value {
        &mut self.shared.values_mut().find(|(own, _)| *own == kind).expect("one of that kind").1
    }

    /// Deletes all firewalls, as a user may in the console.
    pub fn delete_firewalls(&mut self) {
        self.shared.retain(|_, (kind, _)| *kind != "firewall");
    }

    /// Removes all firewalls from all servers, as a user may in the console.
    pub fn detach_firewalls(&mut self) {
        for server in self.servers.values_mut() {
            server.object["firewalls"] = json!([]);
        }
    }

    pub(super) fn list_shared(&self, collection: &str) -> Vec<Value> {
        let listed = self.shared.iter().filter(|(_, (kind, _))| collection.strip_suffix('s') == Some(*kind));
        listed.filter_map(|(id, _)| self.with_users(*id)).collect()
    }

    pub(super) fn handle_shared(
        &mut self,
        method: &str,
        path: &[&str],
        id: u64,
        body: &Value,
    ) -> Option<Response> {
        let kind = KINDS.into_iter().find(|kind| path[0].strip_suffix('s') == Some(*kind))?;
        Some(match (method, &path[1..]) {
            ("POST", []) if self.list_shared(path[0]).iter().any(|it| it["name"] == body["name"]) => {
                error(409, "uniqueness_error")
            }
            ("POST", []) => {
                let id = self.shared.keys().next_back().map_or(FIRST_ID, |last| last + 1);
                self.shared.insert(id, (kind, body.clone()));
                Response::ok(json!({ kind: self.with_users(id) }))
            }
            ("POST", [_, "actions", "set_rules"]) => {
                let rules = body["rules"].as_array()?;
                let has_sources = |rule: &Value| {
                    rule["source_ips"].as_array().is_some_and(|it| (1..=100).contains(&it.len()))
                };
                if rules.len() > 50 || !rules.iter().filter(|rule| rule["direction"] == "in").all(has_sources)
                {
                    return Some(error(422, "invalid_input"));
                }
                self.shared.get_mut(&id)?.1["rules"] = json!(rules);
                Response::ok(json!({ "actions": [self.describe(id)] }))
            }
            ("POST", [_, "actions", "apply_to_resources"]) => {
                let server = body["apply_to"][0]["server"]["id"].as_u64()?;
                if self.users(id).contains(&server) {
                    return Some(error(422, "firewall_already_applied"));
                }
                append(&mut self.servers.get_mut(&server)?.object["firewalls"], json!({ "firewall": id }));
                Response::ok(json!({ "actions": [self.describe(server)] }))
            }
            ("PUT", [_]) => {
                self.shared.get_mut(&id)?.1["labels"] = body["labels"].clone();
                Response::ok(json!({ kind: self.with_users(id) }))
            }
            ("GET", [_]) => Response::ok(json!({ kind: self.with_users(id)? })),
            ("DELETE", [_]) if kind == "firewall" && !self.users(id).is_empty() => {
                error(422, "resource_in_use")
            }
            ("DELETE", [_]) => self
                .shared
                .remove(&id)
                .map(|_| Response { status: "204 No Content".into(), body: String::new() })?,
            _ => return None,
        })
    }

    pub(super) fn attach_to_network(&mut self, id: u64, network: &Value) -> Response {
        let Some(server) = self.servers.get_mut(&id) else { return error(404, "not_found") };
        if references(&server.object).any(|used| *network == used) {
            return error(409, "server_already_attached");
        }
        append(&mut server.object["networks"], network.clone());
        server.object["private_net"] = private_addresses(&server.object);
        self.action(id)
    }

    /// Checks a new server against the resources that it refers to. Returns an error code if they are incompatible.
    pub(super) fn misfit(&self, server: &Value) -> Option<&'static str> {
        let zone = catalogue::zone_of(&server["location"]);
        let is_private = server["public_net"] == json!({ "enable_ipv4": false, "enable_ipv6": false });
        references(server).filter(|id| *id >= FIRST_ID).find_map(|id| match self.shared.get(&id) {
            None => Some("invalid_input"),
            Some(("network", network)) if network["subnets"][0]["network_zone"] != zone => {
                Some("no_subnet_available")
            }
            Some(("placement_group", _)) if self.users(id).len() >= 10 => Some("placement_error"),
            Some(("firewall", _)) if is_private => Some("private_net_only_server"),
            Some(_) => None,
        })
    }

    fn users(&self, id: u64) -> Vec<u64> {
        let users =
            self.servers.iter().filter(|(_, server)| references(&server.object).any(|used| used == id));
        users.map(|(id, _)| *id).collect()
    }

    fn with_users(&self, id: u64) -> Option<Value> {
        let (kind, mut object) = self.shared.get(&id)?.clone();
        object["id"] = id.into();
        if kind == "firewall" {
            object["applied_to"] =
                self.users(id).iter().map(|id| json!({ "type": "server", "server": { "id": id } })).collect();
        } else {
            object["servers"] = self.users(id).into();
        }
        Some(object)
    }
}

pub(super) fn private_addresses(server: &Value) -> Value {
    let in_cluster = format!("172.16.0.{}", server["id"].as_u64().unwrap_or_default() + 1);
    let networks = server["networks"].as_array().into_iter().flatten();
    networks
        .map(|id| json!({ "network": id, "ip": if id == 7 { "10.0.0.2" } else { &in_cluster } }))
        .collect()
}

fn append(list: &mut Value, item: Value) {
    *list = list.as_array().into_iter().flatten().cloned().chain([item]).collect();
}

fn references(server: &Value) -> impl Iterator<Item = u64> {
    let firewalls = server["firewalls"].as_array().into_iter().flatten().map(|it| &it["firewall"]);
    let networks = server["networks"].as_array().into_iter().flatten();
    firewalls.chain(networks).chain([&server["placement_group"]]).filter_map(Value::as_u64)
}

//! Mocks DigitalOcean's firewalls and VPCs. A firewall accepts only existing tags and can be deleted while in use. An
//! update resets the fields that it omits. A region's first VPC becomes its default, and members leave a VPC after a
//! delay.

use serde_json::{Value, json};
use uuid::Uuid;

use super::{DigitalOceanMock, error, no_content, page};
use crate::{Request, Response};

impl DigitalOceanMock {
    /// Returns every droplet as JSON, including the fields of the request that created it.
    #[must_use]
    pub fn droplets(&self) -> Vec<Value> {
        self.droplets.values().map(|droplet| droplet.object.clone()).collect()
    }

    pub(super) fn shared_resources(&self) -> impl Iterator<Item = &'static str> {
        let vpcs = self.vpcs.iter().filter(|vpc| vpc["description"].is_string()).map(|_| "vpc");
        let tags = self.tags.iter().filter(|tag| tag.starts_with("rmachine-cluster")).map(|_| "tag");
        self.firewalls.iter().map(|_| "firewall").chain(vpcs).chain(tags)
    }

    pub(super) fn route_shared(
        &mut self,
        request: &Request,
        path: &[&str],
        mut body: Value,
    ) -> Option<Response> {
        let id = path.get(1).map_or_else(|| Uuid::new_v4().to_string(), |id| (*id).to_owned());
        let position = |objects: &[Value]| objects.iter().position(|object| object["id"] == id);
        let members: Vec<Value> = self.droplets().into_iter().filter(|it| it["vpc_uuid"] == id).collect();
        body["id"] = json!(id);
        Some(match (request.method.as_str(), path) {
            ("GET", ["tags"]) => {
                let tags: Vec<Value> = self.tags.iter().map(|name| json!({ "name": name })).collect();
                page(request, "tags", tags.iter())
            }
            ("POST", ["tags"]) => {
                self.tags.insert(body["name"].as_str()?.into());
                Response::ok(json!({ "tag": body }))
            }
            ("POST", ["tags", name, "resources"]) if self.tags.contains(*name) => {
                let droplet = body["resources"][0]["resource_id"].as_str()?.parse::<u64>().ok()?;
                let tags = self.droplets.get_mut(&droplet)?.object["tags"].as_array_mut()?;
                if !tags.contains(&json!(name)) {
                    tags.push(json!(name));
                }
                no_content()
            }
            ("GET", ["firewalls"]) => page(request, "firewalls", self.firewalls.iter()),
            ("POST" | "PUT", ["firewalls", ..]) => self.store_firewall(body),
            ("GET", ["firewalls", _]) => {
                let firewall = self.firewalls.iter_mut().find(|firewall| firewall["id"] == id)?;
                let response = Response::ok(json!({ "firewall": firewall }));
                if firewall["status"] == "waiting" {
                    firewall["status"] = "succeeded".into();
                }
                response
            }
            ("DELETE", ["firewalls", _]) => {
                self.firewalls.remove(position(&self.firewalls)?);
                no_content()
            }
            ("GET", ["vpcs"]) => page(request, "vpcs", self.vpcs.iter()),
            ("GET", ["vpcs", _, "members"]) => page(request, "members", members.iter()),
            ("POST", ["vpcs"]) if self.vpcs.iter().any(|vpc| vpc["name"] == body["name"]) => {
                error(422, "a VPC with the same name already exists")
            }
            ("POST", ["vpcs"]) => {
                body["default"] = self.vpcs.iter().all(|vpc| vpc["region"] != body["region"]).into();
                self.vpcs.push(body);
                Response::ok(json!({ "vpc": self.vpcs.last() }))
            }
            ("DELETE", ["vpcs", _]) => {
                let index = position(&self.vpcs)?;
                let was_used = self.vpcs[index]["was_used"].take() == true;
                if self.vpcs[index]["default"] == true {
                    error(403, "Can not delete default VPCs")
                } else if was_used || !members.is_empty() {
                    error(409, "Can not delete VPC with members")
                } else {
                    self.vpcs.remove(index);
                    no_content()
                }
            }
            _ => return None,
        })
    }

    fn store_firewall(&mut self, mut firewall: Value) -> Response {
        let mut tags = firewall["tags"].as_array().into_iter().flatten().filter_map(Value::as_str);
        if !tags.all(|tag| self.tags.contains(tag)) {
            return error(422, "tag does not exist");
        }
        for list in ["inbound_rules", "outbound_rules"] {
            for rule in firewall[list].as_array_mut().into_iter().flatten() {
                match rule["ports"].as_str() {
                    Some("0") => return error(422, "You must specify a positive value for ports."),
                    Some("1-65535") | None => rule["ports"] = "0".into(),
                    Some(_) => {}
                }
                // The values and the default are those of `firewall_rule.yml` in DigitalOcean's OpenAPI description.
                match rule["action"].as_str() {
                    None => rule["action"] = "allow".into(),
                    Some("allow" | "deny") => {}
                    Some(_) => return error(422, "invalid action"),
                }
            }
        }
        firewall["status"] = "waiting".into();
        self.firewalls.retain(|other| other["id"] != firewall["id"]);
        self.firewalls.push(firewall);
        Response::ok(json!({ "firewall": self.firewalls.last() }))
    }
}

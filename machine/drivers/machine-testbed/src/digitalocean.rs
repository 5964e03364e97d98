//! A mock of DigitalOcean, with unique keys, image imports from a URL, and pagination. A new droplet is invisible at
//! first, and a droplet runs only one action at a time. A shutdown action completes before the droplet is off.

mod cluster;

use std::collections::{BTreeMap, BTreeSet};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use crate::{Habits, Host, Request, Response, SECRET, Service};

/// The mock's internal status for a new droplet that the API does not show yet.
const INVISIBLE: &str = "invisible";

/// The state of one mock DigitalOcean account.
#[derive(Default)]
pub struct DigitalOceanMock {
    /// The user data of the last droplet that booted our image.
    pub user_data: String,
    /// Droplets ignore the power button.
    pub ignores_shutdown: bool,
    /// The type of each accepted action.
    pub actions: Vec<String>,
    /// How often all keys were listed, which DigitalOcean allows ten times a minute.
    pub key_lists: u32,
    /// The custom images.
    pub images: BTreeMap<u64, Value>,
    /// The tags, which outlive their droplets.
    pub tags: BTreeSet<String>,
    /// The token lacks the scopes for firewalls and VPCs.
    pub has_narrow_token: bool,
    /// The firewalls.
    pub firewalls: Vec<Value>,
    /// The VPCs.
    pub vpcs: Vec<Value>,
    /// The habits of the real provider that the mock shows.
    pub habits: Habits,
    droplets: BTreeMap<u64, Droplet>,
    keys: BTreeMap<u64, Value>,
    last_id: u64,
}

struct Droplet {
    object: Value,
    /// The droplet's future statuses, in reverse order.
    upcoming: Vec<&'static str>,
    /// The number of requests for which the droplet's action stays pending.
    locked: u32,
    _host: Host,
}

impl Service for DigitalOceanMock {
    fn flags(url: &str) -> Vec<String> {
        [format!("endpoint={url}"), format!("access-token={SECRET}"), format!("ssh-port={}", Host::SSH_PORT)]
            .map(|flag| format!("--digitalocean-{flag}"))
            .into()
    }

    fn handle(&mut self, request: &Request) -> Response {
        if request.header("authorization") != format!("Bearer {SECRET}") {
            return error(401, "Unable to authenticate you");
        }
        for droplet in self.droplets.values_mut() {
            droplet.locked = droplet.locked.saturating_sub(1);
            droplet.upcoming.pop().inspect(|status| droplet.object["status"] = json!(status));
        }
        self.route(request).unwrap_or_else(|| error(404, "The resource could not be found."))
    }

    fn resources(&self) -> Vec<&'static str> {
        let own = self.droplets.keys().map(|_| "droplet").chain(self.keys.keys().map(|_| "key"));
        own.chain(self.shared_resources()).collect()
    }
}

impl DigitalOceanMock {
    /// Keeps every droplet busy for some requests, as a snapshot from the control panel does.
    pub fn begin_snapshot(&mut self) {
        self.droplets.values_mut().for_each(|droplet| droplet.locked = 6);
    }

    fn route(&mut self, request: &Request) -> Option<Response> {
        let path: Vec<&str> = request.path.strip_prefix("/v2/")?.split('/').collect();
        let id = path.get(1).and_then(|id| id.parse::<u64>().ok());
        let tag = request.field("tag_name");
        let is_selected = |object: &Value| {
            let has_tag = object["tags"].as_array().is_some_and(|tags| tags.contains(&tag.into()));
            object["status"] != INVISIBLE && id.map_or(tag.is_empty() || has_tag, |id| object["id"] == id)
        };
        let mut selected = self.droplets.values().filter(|droplet| is_selected(&droplet.object));
        let body: Value = serde_json::from_slice(&request.body).unwrap_or_default();
        Some(match (request.method.as_str(), path.as_slice()) {
            ("GET", ["droplets"]) => {
                let has_gpu =
                    |object: &Value| object["size"].as_str().is_some_and(|it| it.starts_with("gpu-"));
                let all = selected.map(|droplet| &droplet.object);
                page(request, "droplets", all.filter(|it| has_gpu(it) == (request.field("type") == "gpus")))
            }
            ("DELETE", ["tags", name]) => self.tags.remove(*name).then(no_content)?,
            (_, ["firewalls" | "vpcs" | "tags", ..]) if !self.has_narrow_token => {
                self.route_shared(request, &path, body)?
            }
            ("GET", ["droplets", _]) => Response::ok(json!({ "droplet": selected.next()?.object })),
            ("GET", ["droplets", _, "actions", _]) => selected.next()?.action(),
            ("POST", ["droplets"]) => self.create(body)?,
            (_, ["droplets", ..]) if selected.any(|it| it.locked > 0) => {
                error(422, "Droplet already has a pending event.")
            }
            ("POST", ["droplets", _, "actions"]) => self.act(id?, body["type"].as_str()?)?,
            ("DELETE", ["droplets", ..]) => {
                self.droplets.retain(|_, droplet| !is_selected(&droplet.object));
                no_content()
            }
            ("GET", ["account", "keys"]) => {
                self.key_lists += 1;
                page(request, "ssh_keys", self.keys.values())
            }
            ("POST", ["account", "keys"]) => self.add_key(body)?,
            ("GET", ["account", "keys", key]) => {
                Response::ok(json!({ "ssh_key": self.keys[&self.key_id(key)?] }))
            }
            ("DELETE", ["account", "keys", key]) => {
                self.keys.remove(&self.key_id(key)?).map(|_| no_content())?
            }
            ("GET", ["sizes"]) => page(request, "sizes", sizes().iter()),
            ("GET", ["images"]) => page(request, "images", self.images.values()),
            ("POST", ["images"]) => {
                let image = self.new_object(body, "NEW");
                Response::ok(json!({ "image": self.images.entry(self.last_id).or_insert(image) }))
            }
            ("GET", ["images", _]) => advance_import(self.images.get_mut(&id?)?),
            ("DELETE", ["images", _]) => self.images.remove(&id?).map(|_| no_content())?,
            _ => error(403, "You are missing the required permission"),
        })
    }

    fn new_object(&mut self, mut object: Value, status: &str) -> Value {
        self.last_id += 1;
        object["id"] = self.last_id.into();
        object["status"] = status.into();
        object
    }

    fn key_id(&self, text: &str) -> Option<u64> {
        self.keys
            .iter()
            .find(|(id, key)| text.parse() == Ok(**id) || key["fingerprint"] == text)
            .map(|(id, _)| *id)
    }

    fn add_key(&mut self, mut key: Value) -> Option<Response> {
        let bytes = STANDARD.decode(key["public_key"].as_str()?.split(' ').nth(1)?).ok()?;
        let fingerprint = md5::compute(bytes).0.map(|byte| hex::encode([byte])).join(":");
        if self.key_id(&fingerprint).is_some() {
            return Some(error(422, "SSH Key is already in use on your account"));
        }
        self.last_id += 1;
        key["id"] = self.last_id.into();
        key["fingerprint"] = fingerprint.into();
        Some(Response::ok(json!({ "ssh_key": self.keys.entry(self.last_id).or_insert(key) })))
    }

    /// Creates a droplet. In the region `stuck` it never runs, and in `offline` it gets no address.
    fn create(&mut self, body: Value) -> Option<Response> {
        if let Some(refusal) = self.habits.refusal(body["region"].as_str()?) {
            return Some(error(refusal.status, refusal.message));
        }
        if let Some(id) = body.get("vpc_uuid") {
            self.vpcs.iter_mut().find(|vpc| vpc["id"] == *id && vpc["region"] == body["region"])?["was_used"] =
                true.into();
        }
        let key = &self.keys.get(&body["ssh_keys"][0].as_u64()?)?["public_key"];
        let host = match body["image"].as_u64().and_then(|id| self.images.get(&id)) {
            Some(image) if image["status"] == "available" && image["region"] == body["region"] => {
                self.user_data = body["user_data"].as_str()?.to_owned();
                Host::boot(Host::random_address(), body["user_data"].as_str()?)
            }
            None if body["image"] == "ubuntu-24-04-x64" => Host::start("root", key.as_str()?),
            _ => return Some(error(422, "You specified an invalid image")),
        };
        self.tags.extend(body["tags"].as_array()?.iter().filter_map(|tag| Some(tag.as_str()?.to_owned())));
        let mut object = self.new_object(body, "new");
        let region = object["region"].take();
        object["region"] = json!({ "slug": region });
        let response = Response::ok(json!({ "droplet": object }));
        if region != "offline" {
            object["networks"]["v4"] = json!([
                { "ip_address": "10.10.0.5", "type": "private" },
                { "ip_address": host.address, "type": "public" },
            ]);
        }
        let last = if region == "stuck" { "new" } else { "active" };
        let upcoming = vec![last, "new", "new", INVISIBLE, INVISIBLE];
        self.droplets.insert(self.last_id, Droplet { object, upcoming, locked: 5, _host: host });
        Some(response)
    }

    fn act(&mut self, id: u64, kind: &str) -> Option<Response> {
        let droplet = self.droplets.get_mut(&id)?;
        droplet.upcoming = match kind {
            "power_on" => vec!["active", "off"],
            "shutdown" if self.ignores_shutdown => Vec::new(),
            "shutdown" | "power_off" => vec!["off", "active", "active", "active"],
            _ => return None,
        };
        droplet.locked = 2;
        self.actions.push(kind.into());
        Some(droplet.action())
    }
}

impl Droplet {
    fn action(&self) -> Response {
        let status = if self.locked > 0 { "in-progress" } else { "completed" };
        Response::ok(json!({ "action": { "id": 1, "status": status } }))
    }
}

fn sizes() -> [Value; 4] {
    [
        ("s-1vcpu-512mb-10gb", 512, 4.0, &["nyc3"][..]),
        ("s-1vcpu-1gb", 1024, 6.0, &["ams3", "fra1", "nyc1", "nyc3", "sfo3"]),
        ("s-1vcpu-1gb-amd", 1024, 7.0, &["ams3"]),
        ("s-1vcpu-2gb", 2048, 12.0, &["ams3", "nyc3"]),
    ]
    .map(|(slug, memory, price, regions)| {
        json!({ "slug": slug, "memory": memory, "vcpus": 1, "price_monthly": price, "regions": regions, "available": true })
    })
}

fn advance_import(image: &mut Value) -> Response {
    let is_disk = image["url"].as_str().is_some_and(|url| url.ends_with(".qcow2.gz"));
    match (image["status"] == "NEW", is_disk) {
        (true, _) => {
            image["status"] = "pending".into();
            image["error_message"] = " ".into();
        }
        (false, true) => image["status"] = "available".into(),
        (false, false) => image["error_message"] = "unsupported format".into(),
    }
    Response::ok(json!({ "image": image }))
}

/// Returns a page with one object, so that clients must follow the links.
fn page<'a>(request: &Request, field: &str, mut objects: impl Iterator<Item = &'a Value>) -> Response {
    let number: usize = request.field("page").parse().unwrap_or(1);
    let object = objects.nth(number - 1);
    let next = objects.next().map(|_| format!("{}?page={}", request.path, number + 1));
    Response::ok(json!({ field: object.as_slice(), "links": { "pages": { "next": next } } }))
}

fn no_content() -> Response {
    Response { status: "204 No Content".into(), body: String::new() }
}

fn error(status: u16, message: &str) -> Response {
    Response { status: format!("{status} Error"), body: json!({ "message": message }).to_string() }
}

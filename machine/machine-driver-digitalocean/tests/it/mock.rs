//! A DigitalOcean in this process, with the rules of its documentation: one action at a time for a droplet, a
//! shutdown that is completed before the droplet is off, ten lists of keys a minute, 64 KiB of user data, actions under
//! their droplet's path. And one fault at a time.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use machine_driver_digitalocean::fingerprint;
use serde_json::{Value, json};

/// What goes wrong, once unless it says otherwise.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    None,
    /// The droplet is not made, and 500 is answered.
    CreateFails,
    /// It is made, and 500 is answered all the same.
    CreateLies,
    /// The connection ends before the droplet is made.
    CreateResets,
    /// The connection ends after it was made.
    CreateLostAfter,
    /// No answer before it is made.
    CreateHangs,
    /// No answer after it was made.
    CreateHangsAfter,
    /// It is made, the answer is cut.
    CreateCut,
    /// It is made, the answer is not JSON.
    CreateGarbage,
    /// It is made, the answer names no droplet.
    CreateEmpty,
    /// It is made, lists show it late, and the answer is lost.
    CreateLostListsLate,
    /// Too many requests, in seconds.
    LimitedSeconds,
    /// Too many requests, as a date.
    LimitedDate,
    /// About every third request of any kind fails with 503 and a page of HTML.
    Flaky,
    /// The token is bad.
    Unauthorized,
    /// The token may not write.
    Forbidden,
    /// The size does not exist.
    Unprocessable,
    /// The droplet never runs.
    StuckNew,
    /// It runs, and has no address.
    NoAddress,
    /// A new droplet is not found by its number at first.
    GoneAtFirst,
    /// The key is added, and the answer lost.
    KeyLostAfter,
    /// The first removal fails.
    DeleteFails,
    /// The first removal works, and the answer is lost.
    DeleteLostAfter,
    /// The first list fails.
    ListFails,
    /// The droplet does not shut down.
    IgnoresShutdown,
    /// Another action is pending when the first one is asked for.
    Busy,
    /// The first action is done, and the answer lost.
    ActionLostAfter,
    /// All requests of this hour are used up.
    HourIsUsedUp,
}

#[derive(Default)]
pub(crate) struct World {
    pub(crate) droplets: BTreeMap<u64, Droplet>,
    pub(crate) keys: BTreeMap<u64, Key>,
    /// How often all keys were listed.
    pub(crate) key_lists: u32,
    /// Most droplets of one tag at any time.
    pub(crate) most: usize,
    pub(crate) tokens: Vec<String>,
    /// Types of the actions that were accepted.
    pub(crate) actions: Vec<String>,
    pub(crate) requests: u64,
    pub(crate) images: crate::images::Images,
    /// The public address of new droplets, if not 127.0.0.1.
    pub(crate) address: Option<String>,
    next: u64,
    done: bool,
    acted: bool,
}

#[derive(Debug)]
pub(crate) struct Key {
    name: String,
    fingerprint: String,
}

pub(crate) struct Droplet {
    pub(crate) tags: Vec<String>,
    pub(crate) status: &'static str,
    address: String,
    made: Instant,
    asked: u32,
    /// The action that is not completed, and how many more looks it takes.
    pending: Option<(String, u32)>,
    /// How many more looks it takes to shut down.
    goes_off: Option<u32>,
}

impl World {
    /// As from DigitalOcean's control panel.
    pub(crate) fn begin_snapshot(&mut self) {
        self.droplets.values_mut().for_each(|droplet| droplet.pending = Some(("snapshot".into(), 4)));
    }
}

impl Droplet {
    /// Time passes with each look.
    fn pass(&mut self, fault: Fault) {
        if let Some(looks) = &mut self.goes_off {
            *looks -= 1;
            if *looks == 0 {
                (self.status, self.goes_off) = ("off", None);
            }
        }
        let Some((action, looks)) = &mut self.pending else { return };
        *looks -= 1;
        if *looks > 0 {
            return;
        }
        match action.as_str() {
            "shutdown" if fault != Fault::IgnoresShutdown => self.goes_off = Some(3),
            "power_off" => self.status = "off",
            "power_on" => self.status = "active",
            _ => {}
        }
        self.pending = None;
    }
}

pub(crate) struct Mock {
    pub(crate) url: String,
    world: Arc<Mutex<World>>,
}

/// How long late lists are late.
const LATE: Duration = Duration::from_millis(60);

enum Reply {
    Json(u16, Value),
    Raw(Vec<u8>),
    Reset,
    Hang,
}

impl Mock {
    pub(crate) fn start(fault: Fault) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let url = format!("http://{}", listener.local_addr().expect("an address"));
        let world = Arc::new(Mutex::new(World { next: 100, ..World::default() }));
        let shared = Arc::clone(&world);
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let world = Arc::clone(&shared);
                thread::spawn(move || serve(stream, &world, fault));
            }
        });
        Self { url, world }
    }

    pub(crate) fn world(&self) -> MutexGuard<'_, World> {
        self.world.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn serve(mut stream: TcpStream, world: &Mutex<World>, fault: Fault) {
    let mut bytes = Vec::new();
    let mut buffer = [0; 4096];
    let (head, body) = loop {
        let text = String::from_utf8_lossy(&bytes).into_owned();
        if let Some((head, body)) = text.split_once("\r\n\r\n") {
            let length = head.lines().find_map(|line| {
                let (name, value) = line.split_once(':')?;
                name.eq_ignore_ascii_case("content-length").then(|| value.trim().parse::<usize>().ok())?
            });
            if body.len() >= length.unwrap_or(0) {
                break (head.to_owned(), body.to_owned());
            }
        }
        match stream.read(&mut buffer) {
            Ok(0) | Err(_) => return,
            Ok(count) => bytes.extend(&buffer[..count]),
        }
    };
    let mut words = head.split_whitespace();
    let (method, target) = (words.next().unwrap_or_default(), words.next().unwrap_or_default());
    let token = head.lines().find_map(|line| line.strip_prefix("authorization: ")).unwrap_or_default();
    let reply = {
        let mut world = world.lock().unwrap_or_else(PoisonError::into_inner);
        world.tokens.push(token.to_owned());
        world.requests += 1;
        answer(&mut world, fault, method, target, &body)
    };
    match reply {
        Reply::Json(204, _) => {
            drop(stream.write_all(b"HTTP/1.1 204 No Content\r\nConnection: close\r\n\r\n"))
        }
        Reply::Json(status, value) => {
            let text = value.to_string();
            let head = format!(
                "HTTP/1.1 {status} X\r\nContent-Type: application/json\r\nContent-Length: {}\r\n\
                 Connection: close\r\n\r\n",
                text.len()
            );
            drop(stream.write_all((head + &text).as_bytes()));
        }
        Reply::Raw(bytes) => drop(stream.write_all(&bytes)),
        Reply::Reset => {}
        Reply::Hang => thread::sleep(Duration::from_secs(2)),
    }
}

fn answer(world: &mut World, fault: Fault, method: &str, target: &str, body: &str) -> Reply {
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let page = |status: u16, extra: &str| {
        Reply::Raw(
            format!(
                "HTTP/1.1 {status} X\r\n{extra}Content-Length: 13\r\nConnection: close\r\n\r\n<html></html>"
            )
            .into_bytes(),
        )
    };
    match fault {
        Fault::HourIsUsedUp => {
            let reset =
                std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).expect("after 1970");
            let reset = reset.as_secs() + 2400;
            return page(
                429,
                &format!("ratelimit-limit: 5000\r\nratelimit-remaining: 0\r\nratelimit-reset: {reset}\r\n"),
            );
        }
        Fault::Unauthorized => return Reply::Json(401, json!({ "message": "Unable to authenticate you" })),
        Fault::Forbidden if method != "GET" => return Reply::Json(403, json!({ "message": "read only" })),
        Fault::Flaky if scatter(world.requests).is_multiple_of(3) => return page(503, ""),
        _ => {}
    }
    let once =
        |world: &mut World, wanted: Fault| fault == wanted && !std::mem::replace(&mut world.done, true);
    match (method, path) {
        ("GET", "/v2/droplets") => {
            if once(world, Fault::ListFails) {
                return page(502, "");
            }
            let tag = query.split('&').find_map(|pair| pair.strip_prefix("tag_name=")).unwrap_or_default();
            let late = fault == Fault::CreateLostListsLate;
            let shown: Vec<Value> = world
                .droplets
                .iter()
                .filter(|(_, it)| tag.is_empty() || it.tags.iter().any(|own| own == tag))
                .filter(|(_, it)| !late || it.made.elapsed() > LATE)
                .map(|(id, it)| show(*id, it, fault))
                .collect();
            Reply::Json(200, json!({ "droplets": shown }))
        }
        ("POST", "/v2/droplets") => create(world, fault, body),
        ("DELETE", "/v2/droplets") => {
            if once(world, Fault::DeleteFails) {
                return page(500, "");
            }
            let tag = query.strip_prefix("tag_name=").unwrap_or_default().to_owned();
            for droplet in world.droplets.values_mut().filter(|it| it.tags.contains(&tag)) {
                if droplet.pending.is_some() {
                    droplet.pass(fault);
                    return Reply::Json(422, json!({ "message": "Droplet already has a pending event." }));
                }
            }
            world.droplets.retain(|_, it| !it.tags.contains(&tag));
            if once(world, Fault::DeleteLostAfter) { Reply::Reset } else { Reply::Json(204, Value::Null) }
        }
        ("GET", "/v2/account/keys") => {
            world.key_lists += 1;
            if world.key_lists > 10 {
                return Reply::Json(
                    429,
                    json!({ "id": "too_many_requests", "message": "API Rate limit exceeded." }),
                );
            }
            let keys: Vec<Value> =
                world.keys.iter().map(|(id, key)| json!({ "id": id, "name": key.name })).collect();
            Reply::Json(200, json!({ "ssh_keys": keys }))
        }
        ("POST", "/v2/account/keys") => {
            let request: Value = serde_json::from_str(body).unwrap_or_default();
            let name = request["name"].as_str().unwrap_or_default().to_owned();
            let public = request["public_key"].as_str().unwrap_or_default();
            let Some(fingerprint) = fingerprint(public) else {
                return Reply::Json(
                    422,
                    json!({ "message": "Key invalid, key should be of the format ..." }),
                );
            };
            if world.keys.values().any(|known| known.fingerprint == fingerprint) {
                return Reply::Json(422, json!({ "message": "SSH Key is already in use on your account" }));
            }
            world.next += 1;
            let id = world.next;
            world.keys.insert(id, Key { name, fingerprint });
            if once(world, Fault::KeyLostAfter) {
                return Reply::Reset;
            }
            Reply::Json(201, json!({ "ssh_key": { "id": id } }))
        }
        _ if path.starts_with("/v2/images") => {
            let (status, body) = world.images.handle(method, path, body);
            Reply::Json(status, body)
        }
        _ => by_number(world, fault, method, path, body),
    }
}

/// Numbers in a row without their order (splitmix64): no kind of request may be hit every time.
fn scatter(number: u64) -> u64 {
    let mut mixed = number.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

fn by_number(world: &mut World, fault: Fault, method: &str, path: &str, body: &str) -> Reply {
    let number = |prefix: &str| path.strip_prefix(prefix)?.split('/').next()?.parse::<u64>().ok();
    let gone = || Reply::Json(404, json!({ "id": "not_found", "message": "not found" }));
    if let Some(which) = path.strip_prefix("/v2/account/keys/") {
        let found = world.keys.iter().find(|(id, key)| id.to_string() == which || key.fingerprint == which);
        let Some(id) = found.map(|(id, _)| *id) else { return gone() };
        if method == "DELETE" {
            world.keys.remove(&id);
            return Reply::Json(204, Value::Null);
        }
        return Reply::Json(200, json!({ "ssh_key": { "id": id } }));
    }
    // The token of these tests may do what droplets and keys need; this path has a scope of its own.
    if path.starts_with("/v2/actions") {
        return Reply::Json(
            403,
            json!({ "message": "You are missing the required permission actions:read" }),
        );
    }
    let Some(id) = number("/v2/droplets/") else { return gone() };
    let Some(droplet) = world.droplets.get_mut(&id) else { return gone() };
    let busy = || Reply::Json(422, json!({ "message": "Droplet already has a pending event." }));
    if method == "DELETE" {
        if droplet.pending.is_some() {
            return busy();
        }
        world.droplets.remove(&id);
        return Reply::Json(204, Value::Null);
    }
    if method == "POST" {
        let is_first = !std::mem::replace(&mut world.acted, true);
        if is_first && fault == Fault::Busy {
            droplet.pending = Some(("snapshot".into(), 4));
        }
        if droplet.pending.is_some() {
            return busy();
        }
        let request: Value = serde_json::from_str(body).unwrap_or_default();
        let action = request["type"].as_str().unwrap_or_default().to_owned();
        world.actions.push(action.clone());
        droplet.pending = Some((action, 2));
        if is_first && fault == Fault::ActionLostAfter {
            return Reply::Reset;
        }
        return Reply::Json(201, json!({ "action": { "id": 1, "status": "in-progress" } }));
    }
    droplet.pass(fault);
    if path.contains("/actions/") {
        let status = if droplet.pending.is_some() { "in-progress" } else { "completed" };
        return Reply::Json(200, json!({ "action": { "id": 1, "status": status } }));
    }
    droplet.asked += 1;
    if fault == Fault::GoneAtFirst && droplet.asked < 3 {
        return gone();
    }
    if droplet.asked >= 2 && droplet.status == "new" && fault != Fault::StuckNew {
        droplet.status = "active";
    }
    let shown = show(id, droplet, fault);
    Reply::Json(200, json!({ "droplet": shown }))
}

fn create(world: &mut World, fault: Fault, body: &str) -> Reply {
    use Fault::{
        CreateCut, CreateEmpty, CreateFails, CreateGarbage, CreateHangs, CreateHangsAfter, CreateLies,
        CreateLostAfter, CreateLostListsLate, CreateResets, LimitedDate, LimitedSeconds, Unprocessable,
    };
    let first = !std::mem::replace(&mut world.done, true);
    let limited = |after: String| {
        Reply::Raw(
            format!(
                "HTTP/1.1 429 X\r\nRetry-After: {after}\r\nContent-Length: 0\r\nConnection: close\r\n\r\n"
            )
            .into_bytes(),
        )
    };
    match fault {
        Unprocessable => return Reply::Json(422, json!({ "message": "You specified an invalid size" })),
        CreateFails if first => return Reply::Json(500, json!({ "message": "Server Error" })),
        CreateResets if first => return Reply::Reset,
        CreateHangs if first => return Reply::Hang,
        LimitedSeconds if first => return limited("1".into()),
        LimitedDate if first => {
            let date = httpdate::fmt_http_date(std::time::SystemTime::now() + Duration::from_secs(1));
            return limited(date);
        }
        _ => {}
    }
    let request: Value = serde_json::from_str(body).unwrap_or_default();
    if request["user_data"].as_str().unwrap_or_default().len() > 64 * 1024 {
        return Reply::Json(422, json!({ "message": "User data is too long" }));
    }
    if !world.images.can_boot(&request["image"]) {
        return Reply::Json(422, json!({ "message": "The image is not available" }));
    }
    let tags =
        request["tags"].as_array().into_iter().flatten().filter_map(|tag| Some(tag.as_str()?.to_owned()));
    world.next += 1;
    let id = world.next;
    let droplet = Droplet {
        tags: tags.collect(),
        status: "new",
        address: world.address.clone().unwrap_or_else(|| "127.0.0.1".into()),
        made: Instant::now(),
        asked: 0,
        pending: None,
        goes_off: None,
    };
    let shown = show(id, &droplet, fault);
    world.droplets.insert(id, droplet);
    world.most = world.most.max(world.droplets.len());
    match fault {
        CreateLies if first => Reply::Json(500, json!({ "message": "Server Error" })),
        CreateLostAfter | CreateLostListsLate if first => Reply::Reset,
        CreateHangsAfter if first => Reply::Hang,
        CreateCut if first => Reply::Raw(
            b"HTTP/1.1 202 X\r\nContent-Length: 500\r\nConnection: close\r\n\r\n{\"droplet\":{\"id".to_vec(),
        ),
        CreateGarbage if first => {
            Reply::Raw(b"HTTP/1.1 202 X\r\nContent-Length: 4\r\nConnection: close\r\n\r\nwhat".to_vec())
        }
        CreateEmpty if first => Reply::Json(202, json!({})),
        _ => Reply::Json(202, json!({ "droplet": shown })),
    }
}

fn show(id: u64, droplet: &Droplet, fault: Fault) -> Value {
    let has_address = droplet.status == "active" && fault != Fault::NoAddress;
    let addresses = if has_address {
        json!([{ "ip_address": "10.10.0.5", "type": "private" }, { "ip_address": droplet.address, "type": "public" }])
    } else {
        json!([])
    };
    json!({
        "id": id, "name": "w1", "tags": droplet.tags, "status": droplet.status,
        "locked": droplet.pending.is_some(), "networks": { "v4": addresses },
    })
}

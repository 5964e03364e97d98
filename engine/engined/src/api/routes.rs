//! The routing table, which maps each API endpoint to its handler.
//!
//! The first matching row wins. `{name}` matches a name, which may contain slashes. `{path}` matches any remainder,
//! even an empty one. The method `*` matches any method.

use std::pin::Pin;
use std::sync::Arc;

use engine_daemon::Daemon;

use super::call::{ApiResult, Call};
use super::{
    build, build_cache, buildkit, containers, disk_usage, events, files, images, logs, metrics, networks,
    node, registry, stats, streams, swarm, system, transfer, volumes, websocket, workstation,
};

/// Defines a route. A handler written as `module::function` receives the daemon and the `Call`. A handler written as
/// `module::function(name)` also receives the value of the path's placeholder.
macro_rules! route {
    ($method:literal, $path:literal, $module:ident::$function:ident) => {
        Route::new($method, $path, |daemon, call, _| Box::pin($module::$function(daemon, call)))
    };
    ($method:literal, $path:literal, $module:ident::$function:ident($name:ident)) => {
        Route::new($method, $path, |daemon, call, $name| Box::pin($module::$function(daemon, call, $name)))
    };
}

const CHECKPOINTS: &str = "checkpoints are not served: stop the container, or pause it";
const PLUGINS: &str = "plugins are not served: use the local volume driver and bridge networks";

static ROUTES: &[Route] = &[
    route!("OPTIONS", "{path}", system::options),
    route!("GET", "/_ping", system::ping),
    route!("HEAD", "/_ping", system::ping),
    route!("GET", "/version", system::version),
    route!("GET", "/info", system::info),
    route!("GET", "/events", events::events),
    route!("GET", "/metrics", metrics::metrics),
    route!("GET", "/metrics/history", metrics::history),
    route!("GET", "/system/df", disk_usage::df),
    route!("GET", "/containers/json", containers::list),
    route!("POST", "/containers/create", containers::create).timed("create"),
    route!("POST", "/containers/prune", containers::prune),
    unsupported("*", "/containers/{name}/checkpoints", CHECKPOINTS),
    unsupported("*", "/containers/{name}/checkpoints/{path}", CHECKPOINTS),
    route!("DELETE", "/containers/{name}", containers::remove(name)).timed("delete"),
    route!("GET", "/containers/{name}/json", containers::inspect(name)),
    route!("POST", "/containers/{name}/start", containers::start(name)).timed("start"),
    route!("POST", "/containers/{name}/stop", containers::stop(name)),
    route!("POST", "/containers/{name}/restart", containers::restart(name)),
    route!("POST", "/containers/{name}/kill", containers::kill(name)),
    route!("POST", "/containers/{name}/pause", containers::pause(name)),
    route!("POST", "/containers/{name}/unpause", containers::unpause(name)),
    route!("POST", "/containers/{name}/rename", containers::rename(name)),
    route!("POST", "/containers/{name}/update", containers::update(name)),
    route!("POST", "/containers/{name}/wait", containers::wait(name)),
    route!("GET", "/containers/{name}/logs", logs::logs(name)),
    route!("GET", "/containers/{name}/stats", stats::stats(name)),
    route!("GET", "/containers/{name}/top", stats::top(name)),
    route!("GET", "/containers/{name}/changes", files::changes(name)).timed("changes"),
    route!("GET", "/containers/{name}/export", files::export(name)),
    route!("HEAD", "/containers/{name}/archive", files::stat(name)),
    route!("GET", "/containers/{name}/archive", files::get(name)),
    route!("PUT", "/containers/{name}/archive", files::put(name)),
    route!("POST", "/containers/{name}/attach", streams::attach(name)),
    route!("GET", "/containers/{name}/attach/ws", websocket::attach(name)),
    route!("POST", "/containers/{name}/resize", streams::resize(name)),
    route!("POST", "/containers/{name}/exec", streams::exec_create(name)),
    route!("POST", "/exec/{name}/start", streams::exec_start(name)),
    route!("POST", "/exec/{name}/resize", streams::exec_resize(name)),
    route!("GET", "/exec/{name}/json", streams::exec_inspect(name)),
    route!("GET", "/images/json", images::list),
    route!("GET", "/images/get", transfer::save_many),
    route!("GET", "/images/search", registry::search),
    route!("POST", "/images/create", transfer::create),
    route!("POST", "/images/load", transfer::load),
    route!("POST", "/images/prune", images::prune),
    route!("GET", "/images/{name}/json", images::inspect(name)),
    route!("GET", "/images/{name}/history", images::history(name)),
    route!("GET", "/images/{name}/get", transfer::save_one(name)),
    route!("POST", "/images/{name}/push", transfer::push(name)),
    route!("POST", "/images/{name}/tag", images::tag(name)),
    route!("DELETE", "/images/{path}", images::remove(path)),
    route!("POST", "/commit", files::commit).timed("commit"),
    route!("POST", "/build", build::build),
    route!("POST", "/build/prune", build_cache::prune),
    route!("POST", "/build/cancel", build::cancel),
    route!("POST", "/grpc", buildkit::grpc),
    route!("POST", "/session", buildkit::session),
    route!("POST", "/auth", registry::login),
    route!("GET", "/distribution/{name}/json", registry::distribution(name)),
    route!("GET", "/volumes", volumes::list),
    route!("POST", "/volumes/create", volumes::create),
    route!("POST", "/volumes/prune", volumes::prune),
    route!("GET", "/volumes/{name}", volumes::inspect(name)),
    route!("DELETE", "/volumes/{name}", volumes::remove(name)),
    route!("GET", "/networks", networks::list),
    route!("POST", "/networks/create", networks::create),
    route!("POST", "/networks/prune", networks::prune),
    route!("GET", "/networks/{name}", networks::inspect(name)),
    route!("DELETE", "/networks/{name}", networks::remove(name)),
    route!("GET", "/networks/", networks::list),
    route!("POST", "/networks/{name}/connect", networks::connect(name)),
    route!("POST", "/networks/{name}/disconnect", networks::disconnect(name)),
    route!("PUT", "/_node/networks", node::set_networks),
    route!("PUT", "/_node/keys", node::set_keys),
    route!("DELETE", "/_node/networks", node::clear_networks),
    route!("POST", "/_node/drain", node::drain),
    route!("POST", "/_node/close", node::close),
    route!("GET", "/_node/attachments", node::attachments),
    route!("PUT", "/_node/containers/{name}/files", node::set_files(name)),
    route!("GET", "/_node/layers", transfer::layers),
    route!("POST", "/_node/images/pull", transfer::pull_for_copy),
    route!("POST", "/_node/images/{name}/digest", transfer::name_copy(name)),
    route!("GET", "/_node/ports", node::ports),
    route!("GET", "/_node/volumes", node::volumes),
    route!("POST", "/_node/volumes", node::change_volume),
    route!("PUT", "/_node/staging/{name}", node::stage_volume(name)),
    route!("GET", "/_node/pod-containers", node::pod_containers),
    route!("POST", "/_node/pod-containers/{name}/pause", node::pause_pod_container(name)),
    route!("POST", "/_node/pod-containers/{name}/unpause", node::unpause_pod_container(name)),
    route!("POST", "/_node/workstation", workstation::attach),
    route!("POST", "/_node/workstation/answers", workstation::answer),
    route!("GET", "/_node/workstation/review", workstation::review),
    route!("GET", "/plugins", system::plugins),
    unsupported("*", "/plugins/pull", PLUGINS),
    unsupported("*", "/plugins/create", PLUGINS),
    unsupported("*", "/plugins/privileges", PLUGINS),
    route!("*", "/plugins/{path}", system::plugin(path)),
    route!("*", "/swarm", swarm::forward),
    route!("*", "/swarm/{path}", swarm::forward),
    route!("*", "/nodes", swarm::forward),
    route!("*", "/nodes/{path}", swarm::forward),
    route!("*", "/services", swarm::forward),
    route!("*", "/services/{path}", swarm::forward),
    route!("*", "/tasks", swarm::forward),
    route!("*", "/tasks/{path}", swarm::forward),
    route!("*", "/secrets", swarm::forward),
    route!("*", "/secrets/{path}", swarm::forward),
    route!("*", "/configs", swarm::forward),
    route!("*", "/configs/{path}", swarm::forward),
];

type Reply<'a> = Pin<Box<dyn Future<Output = ApiResult> + Send + 'a>>;
type Handler = for<'a> fn(&'a Arc<Daemon>, &'a mut Call<'_>, &'a str) -> Reply<'a>;

/// One endpoint.
pub(super) struct Route {
    method: &'static str,
    path: &'static str,
    /// The endpoint's handler, or the reason why the endpoint answers 501.
    pub(super) handler: Result<Handler, &'static str>,
    /// The action name under which the endpoint's duration is recorded.
    pub(super) metric: Option<&'static str>,
}

impl Route {
    const fn new(method: &'static str, path: &'static str, handler: Handler) -> Route {
        Route { method, path, handler: Ok(handler), metric: None }
    }

    const fn timed(self, action: &'static str) -> Route {
        Route { metric: Some(action), ..self }
    }
}

const fn unsupported(method: &'static str, path: &'static str, reason: &'static str) -> Route {
    Route { method, path, handler: Err(reason), metric: None }
}

/// Finds the route for a request, and returns it with the placeholder's value.
pub(super) fn find<'a>(method: &str, path: &'a str) -> Option<(&'static Route, &'a str)> {
    let mut rows = ROUTES.iter().filter(|route| route.method == method || route.method == "*");
    rows.find_map(|route| Some((route, capture(route.path, path)?)))
}

fn capture<'a>(pattern: &str, path: &'a str) -> Option<&'a str> {
    let Some((before, placeholder)) = pattern.split_once('{') else { return (pattern == path).then_some("") };
    let rest = path.strip_prefix(before)?;
    let Some(after) = placeholder.strip_prefix("name}") else { return Some(rest) };
    let name = match after.strip_suffix("{path}") {
        Some(between) => rest.rsplit_once(between)?.0,
        None => rest.strip_suffix(after)?,
    };
    (!name.is_empty() && !name.ends_with('/')).then_some(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_row_is_hidden_by_an_earlier_one() {
        for route in ROUTES {
            let path = route.path.replace("{name}", "a/b:1").replace("{path}", "rest");
            let (found, _) = find(route.method, &path).expect(route.path);
            assert!(std::ptr::eq(found, route), "{} hides {}", found.path, route.path);
        }
    }

    /// Checks the manual's table of endpoints, which omits the endpoints that only our own programs call.
    /// `UPDATE_GOLDEN=1` rewrites the table.
    #[test]
    fn the_manual_lists_every_endpoint() {
        const HEAD: &str = "| method | path | note |\n| --- | --- | --- |\n";
        let row = |route: &Route| {
            let note = route.handler.err().map(|reason| format!("501: {reason} ")).unwrap_or_default();
            format!("| {} | `{}` | {note}|\n", route.method.replace('*', "any"), route.path)
        };
        let rows: String = ROUTES.iter().filter(|route| !route.path.starts_with("/_node")).map(row).collect();
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/engine-api.md");
        let page = std::fs::read_to_string(path).unwrap();
        let (text, table) = page.split_once(HEAD).expect("the page ends with the table");
        if std::env::var_os("UPDATE_GOLDEN").is_some() {
            return std::fs::write(path, [text, HEAD, &rows].concat()).unwrap();
        }
        assert_eq!(table, rows, "run: UPDATE_GOLDEN=1 cargo nextest run -p engined --lib the_manual");
    }

    #[test]
    fn names_may_look_like_endpoints() {
        for (method, path, name) in [
            ("GET", "/images/a/json/json", Some("a/json")),
            ("GET", "/containers/checkpoints/json", Some("checkpoints")),
            ("DELETE", "/containers/json", Some("json")),
            ("GET", "/volumes/create", Some("create")),
            ("GET", "/volumes/a/", None),
            ("POST", "/containers/start", None),
            ("PUT", "/info", None),
        ] {
            assert_eq!(find(method, path).map(|(_, name)| name), name, "{method} {path}");
        }
    }
}

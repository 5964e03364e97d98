//! The one table of what each role may request. Whatever it does not list needs an administrator.
//!
//! fleetd enforces the rows of its own port. The other rows state what the store's rules, `authorized_keys` and the CAs
//! amount to. `access::` in `swarm-tests` tries every row with every kind of credential; the tests here compare the
//! rows with the routers' sources and with the manual.

#[cfg(test)]
mod tests;

use crate::Role::{self, Admin, Deploy, Read};

/// Where a request arrives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Api {
    /// The cluster's endpoint or one machine's engine, through fleetd. Paths are decoded, and without the version.
    Docker,
    /// All else on fleetd's port. A path without a leading slash is below `/fleet/v1/`.
    Fleet,
    /// The store's client port, by the paths of its JSON gateway.
    Store,
    /// The port between the store's members.
    Peers,
    Ssh,
}

/// Requests that need the same role.
#[derive(Debug)]
#[non_exhaustive]
pub struct Row {
    pub api: Api,
    pub role: Role,
    /// Whether a worker's certificate allows them, for another machine than itself.
    pub is_open_to_workers: bool,
    /// For the manual.
    pub summary: &'static str,
    /// Each method is followed by its paths. `*` stands for one segment, and `**` for one or more.
    routes: &'static str,
}

const fn row(api: Api, role: Role, summary: &'static str, routes: &'static str) -> Row {
    Row { api, role, is_open_to_workers: false, summary, routes }
}

pub const ROWS: &[Row] = &[
    row(Api::Docker, Read, "lists, details without secrets, logs, events and statistics",
        "HEAD /_ping
         GET /_ping /version /info /events /metrics /metrics/history /system/df /plugins
             /containers/json /containers/**/json /containers/**/logs /containers/**/stats
             /images/json /images/**/json /volumes /volumes/** /networks /networks/**
             /services /services/* /services/*/logs /tasks /tasks/* /tasks/*/logs /nodes /nodes/*
             /secrets /secrets/* /configs /configs/*"),
    row(Api::Docker, Deploy, "load images; change secrets, configs, overlays, and services without access to a host",
        "GET /distribution/**/json
         POST /auth /images/load /services/create /services/*/update /networks/create
              /secrets/create /secrets/*/update /configs/create /configs/*/update
         DELETE /services/* /networks/* /secrets/* /configs/*"),
    row(Api::Docker, Admin, "run and enter containers, read their files, build; volumes, nodes, join tokens",
        "OPTIONS /**
         HEAD /containers/**/archive
         GET /containers/**/top /containers/**/changes /containers/**/export /containers/**/archive
             /containers/**/attach/ws /exec/*/json /images/get /images/search /images/**/history /images/**/get
             /swarm /swarm/unlockkey /plugins/** /_node/attachments /_node/ports /_node/workstation/review
         POST /containers/create /containers/prune /containers/**/start /containers/**/stop /containers/**/restart
              /containers/**/kill /containers/**/pause /containers/**/unpause /containers/**/rename
              /containers/**/update /containers/**/wait /containers/**/attach /containers/**/resize
              /containers/**/exec /exec/*/start /exec/*/resize /images/create /images/prune /images/**/push
              /images/**/tag /commit /build /build/prune /build/cancel /grpc /session /volumes/create /volumes/prune
              /networks/prune /networks/*/connect /networks/*/disconnect /nodes/*/update /swarm/init /swarm/join
              /swarm/leave /swarm/update /swarm/unlock /_node/drain /_node/close
              /_node/workstation /_node/workstation/answers
         PUT /containers/**/archive /_node/networks /_node/keys /_node/containers/*/files
         DELETE /containers/** /images/** /volumes/** /nodes/* /_node/networks"),
    row(Api::Fleet, Read, "machines, units, journals, health and metrics, also in the dashboard",
        "HEAD /health
         GET / /health /metrics /dashboard /dashboard/ /dashboard/page.js /dashboard/page.css /dashboard/icon.svg
             /dashboard/api/rows /dashboard/api/alive
             units units/* state state/* machines discovery why/* previous/* rollouts/* journal/* status/*
             metrics/history autoscale autoscale/* health addresses tasks/* volumes events updates updates/health/*
             join/members backups access/removed/*").and_workers(),
    row(Api::Fleet, Read, "renew the own credential; Kubernetes, which then decides by the role",
        "GET access/kubernetes /kubernetes/**
         POST access/renew /kubernetes/**
         PUT /kubernetes/**
         PATCH /kubernetes/**
         DELETE /kubernetes/**"),
    row(Api::Fleet, Deploy, "record the images that were pushed", "PUT images"),
    row(Api::Fleet, Admin, "change units and machines; tokens, users, the audit log; the dashboard's containers and keys",
        "GET join/tokens metrics/readings access/users access/removed access/audit backups/settings
             /dashboard/api/console/* /dashboard/api/engine/** /dashboard/api/keys /dashboard/api/key
             /dashboard/api/watch
         POST join/tokens/*/rotate join/invitations access/users access/removed access/notes backups
              /dashboard/api/machine/*/start /dashboard/api/machine/*/resume /dashboard/api/engine/**
         PUT units/* rollouts/* machines/* drain/* autoscale/* addresses/* backups/settings /dashboard/api/key
         PATCH machines
         DELETE units/* machines/* drain/* autoscale/* addresses/* updates/lock/* updates/rejected/* access/users/*
                /dashboard/api/key /dashboard/api/engine/**"),
    row(Api::Fleet, Admin, "take the lock for restarts; report to the audit log",
        "POST updates/v1/pre-reboot updates/v1/steady-state access/audit").and_workers(),
    row(Api::Store, Read, "read the keys that no rule closes; members and status",
        "POST /v3/kv/range /v3/cluster/member/list /v3/maintenance/status").and_workers(),
    row(Api::Store, Admin, "write the keys that no rule closes", "POST /v3/kv/put /v3/kv/deleterange").and_workers(),
    row(Api::Store, Admin, "snapshots, compaction, changes of members, etcd's users",
        "POST /v3/kv/compaction /v3/maintenance/snapshot /v3/maintenance/defragment /v3/maintenance/hash
              /v3/maintenance/transfer-leadership /v3/cluster/member/add /v3/cluster/member/remove
              /v3/cluster/member/update /v3/cluster/member/promote /v3/auth/enable /v3/auth/user/add
              /v3/auth/role/add"),
    row(Api::Peers, Admin, "connect as a member", "GET /version"),
    row(Api::Ssh, Admin, "log in as root", "LOGIN root"),
];

impl Row {
    const fn and_workers(self) -> Self {
        Self { is_open_to_workers: true, ..self }
    }

    /// Each method with the pattern of a path.
    pub fn routes(&self) -> impl Iterator<Item = (&'static str, &'static str)> {
        let mut method = "";
        self.routes.split_whitespace().filter_map(move |word| {
            if word.bytes().all(|byte| byte.is_ascii_uppercase()) {
                method = word;
                return None;
            }
            Some((method, word))
        })
    }
}

/// Fails with a message that names the role which the request needs.
pub fn permit(role: Role, api: Api, method: &str, path: &str) -> Result<(), String> {
    if role == Admin {
        return Ok(());
    }
    let needed = find(api, method, path).map_or(Admin, |row| row.role);
    if role >= needed { Ok(()) } else { Err(role.refusal(&format!("{method} {path}"), needed)) }
}

fn find(api: Api, method: &str, path: &str) -> Option<&'static Row> {
    let path: Vec<&str> = path.split('/').collect();
    let fits = |(listed, pattern): (&str, &str)| {
        listed == method && matches(&Vec::from_iter(pattern.split('/')), &path)
    };
    ROWS.iter().find(|row| row.api == api && row.routes().any(fits))
}

fn matches(pattern: &[&str], path: &[&str]) -> bool {
    // A server that cleans its paths would find another route behind these.
    let is_name = |segment: &&str| !["", ".", ".."].contains(segment);
    match (pattern, path) {
        ([], []) => true,
        (["**", rest @ ..], _) if path.len() > rest.len() => {
            let (name, after) = path.split_at(path.len() - rest.len());
            name.iter().all(is_name) && matches(rest, after)
        }
        (["*", rest @ ..], [name, after @ ..]) => is_name(name) && matches(rest, after),
        ([word, rest @ ..], [segment, after @ ..]) => word == segment && matches(rest, after),
        _ => false,
    }
}

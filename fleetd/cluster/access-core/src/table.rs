//! The single table of what each role may request. Any request that is not listed needs an administrator.
//!
//! fleetd enforces the rows for its own port. The other rows only describe the access that results from the store's
//! rules, `authorized_keys` and the CAs. rmachine's test `moto::access` tries every row with every kind of credential,
//! and compares the rows with the routers' source code and the open ports. A test in this module compares the rows with
//! the manual.

#[cfg(test)]
mod tests;

use crate::Role::{self, Admin, Deploy, Read};

/// The API that receives a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Api {
    /// The Docker API that fleetd serves, either for the whole cluster or for one machine's engine. Its paths are
    /// percent-decoded and have no version prefix.
    Docker,
    /// All other routes on fleetd's port. A path without a leading slash is relative to `/fleet/v1/`.
    Fleet,
    /// The store's client port. Its requests are identified by their paths in the store's JSON gateway.
    Store,
    /// The port between the store's members.
    Peers,
    /// An engine's own port, which has the routes of [`Api::Docker`].
    Engine,
    Kubernetes,
    /// kubed's API, whose routes are the names of its requests.
    Kubed,
    Ssh,
}

impl Api {
    /// Returns the TCP ports on which a manager serves this API.
    pub fn ports(self) -> &'static [u16] {
        match self {
            Self::Docker | Self::Fleet => &[49153, 2377],
            Self::Store => &[2379],
            Self::Peers => &[2380],
            Self::Engine => &[2376],
            Self::Kubernetes => &[6443, 10250],
            Self::Kubed => &[6445],
            Self::Ssh => &[22],
        }
    }
}

/// Requests that need the same role.
#[derive(Debug)]
#[non_exhaustive]
pub struct Row {
    pub api: Api,
    /// The lowest role that may send these requests, or `None` if no user may.
    pub role: Option<Role>,
    /// Whether the cluster's creator may send these requests, using the keys in the storage path from which the cluster
    /// was created.
    pub is_open_to_creator: bool,
    /// Whether a worker may send these requests with its machine certificate. For requests about a particular machine,
    /// the flag describes only those about a machine other than the worker.
    pub is_open_to_workers: bool,
    /// The description of the row in the manual.
    pub summary: &'static str,
    /// The row's routes, written as each method followed by its paths. In a path, `*` stands for one segment, and `**`
    /// for one or more segments.
    routes: &'static str,
}

const fn row(api: Api, role: Role, summary: &'static str, routes: &'static str) -> Row {
    Row { role: Some(role), is_open_to_creator: true, ..no_user(api, summary, routes) }
}

const fn no_user(api: Api, summary: &'static str, routes: &'static str) -> Row {
    Row { api, role: None, is_open_to_creator: false, is_open_to_workers: false, summary, routes }
}

pub const ROWS: &[Row] = &[
    row(Api::Docker, Read, "lists, details without secrets, logs, events and statistics",
        "HEAD /_ping
         GET /_ping /version /info /events /metrics /metrics/history /system/df /plugins
             /containers/json /containers/**/json /containers/**/logs /containers/**/stats
             /images/json /images/**/json /volumes /volumes/** /networks /networks/**
             /services /services/* /services/*/logs /tasks /tasks/* /tasks/*/logs /nodes /nodes/*
             /secrets /secrets/* /configs /configs/* /swarm/images"),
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
             /_node/volumes /_node/layers /_node/pod-containers
         POST /containers/create /containers/prune /containers/**/start /containers/**/stop /containers/**/restart
              /containers/**/kill /containers/**/pause /containers/**/unpause /containers/**/rename
              /containers/**/update /containers/**/wait /containers/**/attach /containers/**/resize
              /containers/**/exec /exec/*/start /exec/*/resize /images/create /images/prune /images/**/push
              /images/**/tag /commit /build /build/prune /build/cancel /grpc /session /volumes/create /volumes/prune
              /networks/prune /networks/*/connect /networks/*/disconnect /nodes/*/update /swarm/init /swarm/join
              /swarm/leave /swarm/update /swarm/unlock /_node/drain /_node/close
              /_node/workstation /_node/workstation/answers /_node/volumes /_node/images/pull /_node/images/*/digest
              /_node/pod-containers/*/pause /_node/pod-containers/*/unpause
         PUT /containers/**/archive /_node/networks /_node/keys /_node/containers/*/files /_node/staging/*
         DELETE /containers/** /images/** /volumes/** /nodes/* /_node/networks"),
    row(Api::Fleet, Read, "machines, units, journals, health and metrics, also in the dashboard",
        "HEAD /health
         GET / /health /metrics /dashboard /dashboard/ /dashboard/page.js /dashboard/page.css /dashboard/icon.svg
             /dashboard/api/rows /dashboard/api/alive
             units units/* state state/* machines discovery why/* previous/* rollouts/* journal/* status/*
             metrics/history autoscale autoscale/* health addresses tasks/* volumes events updates updates/health/*
             updates/upgrade updates/removal join/members backups access/removed/* access/features").and_workers(),
    row(Api::Fleet, Read, "renew their own credential", "GET access/kubernetes POST access/renew"),
    row(Api::Fleet, Read, "Kubernetes, which then decides by the role",
        "GET /kubernetes/**
         POST /kubernetes/**
         PUT /kubernetes/**
         PATCH /kubernetes/**
         DELETE /kubernetes/**").with_creator(false),
    row(Api::Fleet, Deploy, "record the images that were pushed", "PUT images"),
    row(Api::Fleet, Admin, "change units and machines; tokens, users, the audit log; the dashboard's containers and keys",
        "GET join/tokens metrics/readings access/users access/removed access/audit backups/settings
             /dashboard/api/console/* /dashboard/api/engine/** /dashboard/api/keys /dashboard/api/key
             /dashboard/api/watch volume-backups volumes/*/backups volumes/*/checked-backup volumes/*/backup-password
         POST join/tokens/worker/rotate join/tokens/manager/rotate
              join/invitations access/users access/removed access/notes access/login backups volumes/*/backup
              /dashboard/api/machine/*/start /dashboard/api/machine/*/resume /dashboard/api/engine/**
         PUT units/* rollouts/* machines/* drain/* autoscale/* addresses/* backups/settings updates/status/*
             volumes/*/backup-password access/users/*/scope /dashboard/api/key
         PATCH machines
         DELETE units/* machines/* drain/* autoscale/* addresses/* updates/lock/* updates/rejected/* access/users/*
                /dashboard/api/key /dashboard/api/engine/**"),
    row(Api::Fleet, Admin, "move, restore and forget volumes",
        "POST volumes/*/move volumes/*/promote volumes/*/restore
         DELETE volumes/* volumes/*/transfer"),
    row(Api::Fleet, Admin, "begin, continue and cancel an upgrade or a removal; report on an upgrade for any machine",
        "POST updates/upgrade/continue
         PUT updates/upgrade updates/removal updates/upgrade-report/*
         DELETE updates/upgrade updates/removal"),
    row(Api::Fleet, Admin, "take the lock for restarts; reject a release; report to the audit log; forward a join request",
        "GET join/authority
         POST updates/v1/pre-reboot updates/v1/steady-state access/audit join
         PUT updates/rejected/*").and_workers(),
    no_user(Api::Fleet, "register, renew the certificate and leave as a machine; get the images of its own tasks",
        "GET access/standing /swarm-node/ready /swarm-node/cluster-images
         POST join/renew /swarm-node/register /swarm-node/images /swarm-node/leave").and_workers(),
    no_user(Api::Fleet, "the secrets of another machine's tasks and units, and the files of its volumes; requests from managers to nodes",
        "GET secrets/* /swarm-node/unit-secrets/* /swarm-node/data/*/* /swarm-node/machine-images /swarm-node/machine-ports /swarm-node/**
         POST /swarm-node/volumes/*/*/* /swarm-node/volume-backups"),
    row(Api::Store, Read, "read the keys that no rule closes; leases without closed keys; members, status and metrics",
        "GET /version /health /livez /livez/* /readyz /readyz/* /metrics /debug/vars
             /v2/keys/** /v2/members /v2/members/leader /v2/machines /v2/stats/* /v2/auth/enable /v1/clusters/*
         POST /v3/kv/range /v3/watch /v3/election/leader /v3/election/observe /v3/cluster/member/list
              /v3/maintenance/status /v3/maintenance/alarm /v3/auth/authenticate /v3beta/kv/range
              /v3/lease/grant /v3/lease/revoke /v3/lease/keepalive /v3/lease/timetolive
              /v3/kv/lease/revoke /v3/kv/lease/timetolive").and_workers(),
    row(Api::Store, Admin, "write the keys that no rule closes; locks and elections",
        "GET /new
         POST /v3/kv/put /v3/kv/deleterange /v3/kv/txn /v3/lock/lock /v3/lock/unlock /v3/election/campaign
              /v3/election/proclaim /v3/election/resign /v2/keys/** /v1/clusters /v1/clusters/*
         PUT /v2/keys/**
         DELETE /v2/keys/** /v1/clusters/*").and_workers(),
    row(Api::Store, Admin, "snapshots, compaction, the list of leases, changes of members, etcd's users",
        "GET /v2/auth/users /v2/auth/users/* /v2/auth/roles /v2/auth/roles/*
         POST /v3/kv/compaction /v3/maintenance/snapshot /v3/maintenance/defragment /v3/maintenance/hash
              /v3/maintenance/hashkv /v3/maintenance/downgrade /v3/maintenance/transfer-leadership
              /v3/cluster/member/add /v3/cluster/member/remove /v3/cluster/member/update /v3/cluster/member/promote
              /v3/auth/status /v3/auth/enable /v3/auth/disable /v3/auth/user/add /v3/auth/user/get /v3/auth/user/list
              /v3/auth/user/changepw /v3/auth/user/grant /v3/auth/user/revoke /v3/auth/user/delete /v3/auth/role/add
              /v3/auth/role/get /v3/auth/role/list /v3/auth/role/grant /v3/auth/role/revoke /v3/auth/role/delete
              /v3/lease/leases /v3/kv/lease/leases /v2/members
         PUT /v2/members/* /v2/auth/enable /v2/auth/users/* /v2/auth/roles/*
         DELETE /v2/members/* /v2/auth/enable /v2/auth/users/* /v2/auth/roles/*"),
    row(Api::Peers, Admin, "connect as a member", "GET /version /members"),
    no_user(Api::Engine, "the whole Docker API", "GET /_ping").with_creator(true),
    no_user(Api::Kubernetes, "Kubernetes' API server and kubelets, as their administrator", "GET /metrics").with_creator(true),
    no_user(Api::Kubed, "a node's certificates, programs and images",
        "SEND certificates programs image imagearchive").and_workers(),
    no_user(Api::Kubed, "Kubernetes' keys", "SEND secrets"),
    row(Api::Ssh, Admin, "log in", "LOGIN *"),
];

impl Row {
    const fn and_workers(self) -> Self {
        Self { is_open_to_workers: true, ..self }
    }

    const fn with_creator(self, is_open_to_creator: bool) -> Self {
        Self { is_open_to_creator, ..self }
    }

    pub fn is_open_to(&self, role: Role) -> bool {
        self.role.is_some_and(|least| role >= least)
    }

    /// Returns the routes as pairs of method and path pattern.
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

/// Checks that a role may send a request. The error names the required role. An administrator always passes, even on a
/// route that is meant only for machines. The handler of such a route rejects administrators itself.
pub fn permit(role: Role, api: Api, method: &str, path: &str) -> Result<(), String> {
    if role == Admin {
        return Ok(());
    }
    let needed = find(api, method, path).and_then(|row| row.role).unwrap_or(Admin);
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
    // These segments are not names, because a server that normalises paths would resolve them to a different route.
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

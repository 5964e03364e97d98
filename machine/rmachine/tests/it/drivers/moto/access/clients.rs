//! Tries routes with curl, openssl and ssh. The clients do not verify the server, so any refusal must come from the
//! server.

use std::fs;

use access_core::Role;
use access_core::table::{Api, permit};

use super::Cloud;

/// The routes whose responses stream without end.
const STREAMS: [&str; 5] =
    ["events", "/dashboard/api/rows", "/dashboard/api/watch", "/v3/watch", "/v3/election/observe"];
/// A request body with enough fields for every store call to reach its permission check. The lease that it names does
/// not exist.
const STORE_BODY: &str = r#"{"key":"YQ==","name":"YQ==","role":"a","lease":7,"leader":{"key":"YQ==","rev":1},
    "perm":{"key":"YQ=="},"create_request":{"key":"YQ=="},"success":[{"request_put":{"key":"YQ=="}}]}"#;
/// curl's exit codes for a handshake, a tunnel or a connection that the server has ended.
const ENDED: [&str; 4] = ["35", "52", "55", "56"];
const KUBED_REFUSALS: [&str; 4] =
    ["only the certificate of a machine", "was removed from the cluster", "is not a manager", " alert "];

/// One kind of client, whose keys are in a directory of the workstation. For each port, the directory has the most
/// privileged key that this client holds: `cluster.pem`, `engine.pem`, `kubernetes.pem`, `ssh-manager` and
/// `ssh-worker`.
pub(super) struct Holder<'a> {
    cloud: &'a Cloud,
    name: &'a str,
}

impl<'a> Holder<'a> {
    pub(super) fn user(cloud: &'a Cloud, name: &'a str, flags: &str) -> Self {
        cloud.ok(&format!(
            "rmachine -s {name} cluster login $(rmachine cluster user add prod {name} {flags}); cd {name}; keys=clusters/prod
             cat $keys/cert.pem $keys/key.pem | tee cluster.pem engine.pem > kubernetes.pem
             test -e $keys/id_ed25519 || ssh-keygen -q -t ed25519 -N '' -f $keys/id_ed25519
             cp $keys/id_ed25519 ssh-manager; cp $keys/id_ed25519 ssh-worker"
        ));
        Self { cloud, name }
    }

    pub(super) fn machine(cloud: &'a Cloud, name: &'a str) -> Self {
        cloud.ok(&format!(
            "umask 077; mkdir -p {name}; cd {name}
             on {name} 'cat /var/lib/fleet/tls/{{cert,key}}.pem' > cluster.pem
             on {name} 'cat /etc/docker/server{{,-key}}.pem' > engine.pem
             on {name} 'cat /var/lib/kubernetes/private/kubelet.pem' > kubernetes.pem
             on {name} 'cat /etc/ssh/ssh_host_ed25519_key' > ssh-manager; cp ssh-manager ssh-worker"
        ));
        Self { cloud, name }
    }

    pub(super) fn storage_path(cloud: &'a Cloud, name: &'a str) -> Self {
        cloud.ok(&format!(
            "cp -a .rmachine {name}; cd {name}
             cat clusters/prod/cert.pem clusters/prod/key.pem > cluster.pem
             cat machines/a/cert.pem machines/a/key.pem > engine.pem
             cp clusters/prod/kubernetes/admin.pem kubernetes.pem
             cp machines/a/id_ed25519 ssh-manager; cp machines/w/id_ed25519 ssh-worker"
        ));
        Self { cloud, name }
    }

    /// Tries each route with this client's keys, and returns a line for each result that does not match `is_allowed`. A
    /// port that does not answer is always reported, since it has neither admitted nor refused the client.
    pub(super) fn try_routes(
        &self,
        api: Api,
        port: u16,
        routes: &[(&str, &str)],
        is_allowed: bool,
    ) -> Vec<String> {
        let direct = |keys: &str| {
            self.curl(api, routes, &format!("-k --cert {keys}.pem"), &format!("https://$manager:{port}"))
        };
        let mut answers = match api {
            Api::Ssh => vec![self.ssh("manager"), self.ssh("worker")],
            Api::Kubed => routes.iter().map(|(_, request)| self.kubed(port, request)).collect(),
            Api::Engine => direct("engine"),
            Api::Kubernetes => direct("kubernetes"),
            _ => direct("cluster"),
        };
        if api == Api::Docker && port == 49153 {
            let tunnel = format!("-p -x https://$worker:{port} --proxy-insecure --proxy-cert cluster.pem");
            answers.extend(self.curl(api, routes, &tunnel, "http://engine:0"));
        }
        answers.retain(|(is_admitted, _)| *is_admitted != Some(is_allowed));
        answers
            .iter()
            .map(|(_, text)| format!("{} on port {port}: {:.240}", self.name, text.trim()))
            .collect()
    }

    fn run(&self, script: &str) -> String {
        self.cloud
            .ok(&format!("manager=$(cat manager) worker=$(cat worker); cd {}; {script} || true", self.name))
    }

    fn curl(
        &self,
        api: Api,
        routes: &[(&str, &str)],
        flags: &str,
        base: &str,
    ) -> Vec<(Option<bool>, String)> {
        let requests = routes.iter().enumerate().map(|(index, (method, pattern))| {
            let request = request(api, base, method, pattern);
            format!("-s --http1.1 -o body-{index} -w '%{{http_code}} %{{exitcode}}\\n' {flags} {request}")
        });
        let output = self.run(&format!("rm -f body-*; curl {}", Vec::from_iter(requests).join(" --next ")));
        assert_eq!(output.lines().count(), routes.len(), "{output}");
        let mut answers = Vec::new();
        for (index, (line, (method, pattern))) in output.lines().zip(routes).enumerate() {
            let body = fs::read_to_string(self.cloud.path(&format!("home/{}/body-{index}", self.name)))
                .unwrap_or_default();
            let is_admitted = match line.split_once(' ').unwrap() {
                // etcd's v2 API also returns 403 for "Not a file".
                ("403", _) if body.contains(r#""errorCode":102"#) => Some(true),
                // If the rejection names our user, the request was admitted and Kubernetes itself rejected it.
                ("401" | "403", _) => Some(body.contains("rmachine:user:")),
                ("000", "28") if STREAMS.contains(pattern) => Some(true),
                ("000", code) => ENDED.contains(&code).then_some(false),
                _ => Some(true),
            };
            answers.push((is_admitted, format!("{method} {base} {pattern}: {line} {body}")));
        }
        answers
    }

    fn kubed(&self, port: u16, request: &str) -> (Option<bool>, String) {
        const FIELDS: &str = r#"{"node":{"name":"absent","address":"127.0.0.1"},"requests":[],"version":"v1.34.0","arch":"none","names":[],"name":"absent","id":"absent"}"#;
        let fields = if request == "secrets" { "null" } else { FIELDS };
        let output = self.run(&format!(
            r#"echo '{{"{request}":{fields}}}' | timeout 30 openssl s_client -quiet -verify_quiet -cert cluster.pem $manager:{port} 2>&1"#
        ));
        let reply =
            output.lines().find(|line| line.starts_with('{') && !line.contains("does not know this request"));
        let is_reset =
            reply.is_none() && ["read:errno=104", "write:errno="].iter().any(|it| output.contains(it));
        let is_refused = is_reset || KUBED_REFUSALS.iter().any(|it| output.contains(it));
        let is_admitted = if is_refused { Some(false) } else { reply.map(|_| true) };
        (is_admitted, format!("{request}: {}", reply.unwrap_or(&output)))
    }

    fn ssh(&self, host: &str) -> (Option<bool>, String) {
        let output = self.run(&format!(
            "ssh -F /dev/null -o BatchMode=yes -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null \
             -i ssh-{host} ubuntu@${host} echo admitted 2>&1"
        ));
        let is_admitted = output.contains("admitted");
        ((is_admitted || output.contains("Permission denied")).then_some(is_admitted), output)
    }
}

/// Returns curl's arguments for a route.
fn request(api: Api, base: &str, method: &str, pattern: &str) -> String {
    let path = pattern.replace("**", "*").replace('*', "absent");
    let prefix = match api {
        Api::Docker | Api::Engine if permit(Role::Read, Api::Docker, method, &path).is_ok() => "/v1.41",
        // The engine refuses this API version, so a request that passes the access check has no effect.
        Api::Docker | Api::Engine => "/v1.1",
        _ if pattern.starts_with('/') => "",
        _ => "/fleet/v1/",
    };
    let query = match pattern {
        "/events" => "?until=1",
        // The rights depend on the call. This one, which starts a backup, is for managers only.
        "/swarm-node/volume-backups" => "?call=%7B%22start%22%3A%7B%22volume%22%3A%22absent%22%7D%7D",
        _ => "",
    };
    let seconds = if STREAMS.contains(&pattern) { 3 } else { 60 };
    let body = if api == Api::Store { STORE_BODY } else { r#"{"Driver":"overlay"}"# };
    let method = match method {
        "HEAD" => "-I".to_owned(),
        "GET" | "DELETE" => format!("-X {method}"),
        _ => format!("-X {method} --json '{body}'"),
    };
    format!(r#"-m {seconds} {method} "{base}{prefix}{path}{query}""#)
}

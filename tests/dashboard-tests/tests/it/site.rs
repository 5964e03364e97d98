//! A fixture of test nodes and a machine store that lists them. The first node is also the workstation.

use std::fs;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};

use fleet_join::{Authority, Holder, MEMBER_LIFE, MemberRole, SigningRequest};
use serde_json::{Value, json};
use swarm_tests::{Lab, Node, built, installed};
use time::OffsetDateTime;

const PROGRAMS: [&str; 7] = ["rmachine", "engined", "fleetd", "fleetctl", "kvd", "kvctl", "hostos-units"];
const ENGINE_WITH_TLS: &str = r#"#!/bin/sh
tls=${0%/bin/*}/$(hostname)
exec "${0%/*}/engined" "$@" -H tcp://0.0.0.0:2376 --tlsverify --tlscacert "$tls/ca.pem" --tlscert "$tls/cert.pem" --tlskey "$tls/key.pem"
"#;

pub(crate) struct Site {
    pub(crate) nodes: Vec<Node>,
    authority: Authority,
    dir: tempfile::TempDir,
}

impl Site {
    /// Starts machines that run only an engine. Returns `None` if the test must be skipped.
    pub(crate) fn new(machines: u8) -> Option<Self> {
        let tool = ["chromium", "certutil", "openssl", "curl"].into_iter().find(|it| installed(it).is_none());
        if let Some(missing) = tool.or(PROGRAMS.into_iter().find(|it| !built(it).exists())) {
            must_run::skip(format!("{missing} is missing"));
            return None;
        }
        let lab = Lab::new()?;
        let authority = Authority::create("demo", OffsetDateTime::now_utc()).unwrap();
        let mut site = Self { nodes: Vec::new(), authority, dir: tempfile::tempdir().unwrap() };
        site.write("bin/engine", ENGINE_WITH_TLS);
        fs::set_permissions(site.path("bin/engine"), fs::Permissions::from_mode(0o755)).unwrap();
        for (name, program) in PROGRAMS.map(|it| (it, it)).into_iter().chain([("journalctl", "hostos-units")])
        {
            symlink(built(program), site.path("bin").join(name)).unwrap();
        }
        for number in 1..=machines {
            site.certify_machine(number);
            site.nodes.push(lab.node_of(&site.path("bin/engine")));
            site.run(&format!("rmachine create -d none --url tcp://192.168.77.{number} node{number}"));
            site.certify_user(&format!("store/machines/node{number}"), Holder::Admin);
        }
        Some(site)
    }

    /// Starts the cluster `demo`, whose members run these daemons.
    pub(crate) fn cluster(machines: u8, daemons: &str) -> Option<Self> {
        let site = Self::new(machines)?;
        site.certify_user("store/clusters/demo", Holder::Admin);
        site.write("member.sh", include_str!("member.sh"));
        let peers: Vec<_> =
            site.nodes.iter().map(|it| format!("{}=https://{}:2380", it.name, it.address)).collect();
        let mut cluster =
            json!({"version": 1, "name": "demo", "created": "", "token": "", "network": "192.168.77.0"});
        for node @ Node { name, address, .. } in &site.nodes {
            let id = machine_id(address.octets()[3]);
            let file = format!("store/machines/{name}/config.json");
            let mut record: Value = serde_json::from_slice(&fs::read(site.path(&file)).unwrap()).unwrap();
            record["Id"] = json!(id);
            record["HostOptions"]["Cluster"] = json!("demo");
            site.write(&file, &record.to_string());
            cluster["members"][name] =
                json!({"address": address, "machine": id, "founder": true, "complete": true});
            let settings = format!("TLS=$SITE/{name} ID={id} ADDRESS={address} PEERS={}", peers.join(","));
            site.run_on(node, &format!("{settings} sh $SITE/member.sh {daemons}"));
        }
        site.write("store/clusters/demo/cluster.json", &cluster.to_string());
        site.run("until rmachine kvctl get ready; do sleep 0.2; done");
        Some(site)
    }

    /// Runs a script on the workstation; `$SITE` is the directory of [`Site::path`].
    #[track_caller]
    pub(crate) fn run(&self, script: &str) -> String {
        self.run_on(&self.nodes[0], script)
    }

    #[track_caller]
    fn run_on(&self, node: &Node, script: &str) -> String {
        let site = self.dir.path().display();
        let page = std::env::var("DASHBOARD_PAGE").unwrap_or_default();
        node.must(&format!(
            "set -e; export SITE={site} PATH={site}/bin:$PATH RMACHINE_STORAGE_PATH={site}/store DASHBOARD_PAGE='{page}' \
             FLEETCTL_REQUEST_TIMEOUT=60\n{script}"
        ))
    }

    /// Starts `rmachine dashboard` and returns the link that it prints.
    pub(crate) fn dashboard(&self, flags: &str) -> String {
        self.run(&format!(
            "setsid -f rmachine dashboard {flags} >link 2>>log; until grep http link; do sleep 0.02; done"
        ))
    }

    pub(crate) fn path(&self, file: impl AsRef<Path>) -> PathBuf {
        self.dir.path().join(file)
    }

    pub(crate) fn write(&self, file: &str, text: &str) {
        fs::create_dir_all(self.path(file).parent().unwrap()).unwrap();
        fs::write(self.path(file), text).unwrap();
    }

    pub(crate) fn certify_user(&self, directory: &str, holder: Holder) {
        let pair = self.authority.issue("user", holder, OffsetDateTime::now_utc()).unwrap();
        self.write_keys(directory, &pair.cert, &pair.key);
    }

    fn certify_machine(&self, number: u8) {
        let id = machine_id(number);
        let names = [format!("node{number}"), format!("192.168.77.{number}")];
        let SigningRequest { request, key } = SigningRequest::create(&id).unwrap();
        let cert = self.authority.sign(
            &request,
            &id,
            &names,
            MemberRole::Manager,
            OffsetDateTime::now_utc(),
            MEMBER_LIFE,
        );
        self.write_keys(&names[0], &cert.unwrap(), &key);
    }

    fn write_keys(&self, directory: &str, cert: &str, key: &str) {
        let ca = self.authority.pair();
        let both = [cert, key].concat();
        for (name, text) in
            [("cert", cert), ("key", key), ("identity", &both), ("ca", &ca.cert), ("ca-key", &ca.key)]
        {
            self.write(&format!("{directory}/{name}.pem"), text);
        }
    }
}

pub(crate) fn machine_id(number: u8) -> String {
    number.to_string().repeat(32)
}

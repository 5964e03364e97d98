//! Deploys the example as its guide says, with images of Debian's programs, and observes it.

use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use serde_json::Value;
use system_tests::debian_root;

use crate::software::{NODES, Site, until};

/// The node with the volumes. The operator's commands go there too.
const DATA_NODE: &str = NODES[0];
const PACKAGES: [&str; 5] = ["python3-aiohttp", "python3-redis", "redis-server", "nginx", "iproute2-"];
/// The variables that name the images. The names point to a registry at a closed port of the node, so nothing is
/// pulled.
const IMAGES: &str = "TRAEFIK_IMAGE=localhost:1/web-traefik PROMETHEUS_IMAGE=localhost:1/web-prometheus \
    API_IMAGE=localhost:1/web-debian NGINX_IMAGE=localhost:1/web-debian REDIS_IMAGE=localhost:1/web-debian";
const CREATE_SECRETS: &str = "openssl rand -hex 16 >redis-password
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key.pem -out cert.pem \
        -subj /CN=localhost -addext subjectAltName=DNS:localhost";

/// Deploys the stack `web`, with its volumes on the first node, and waits until it serves.
pub fn deploy(site: &dyn Site) -> Result<()> {
    Platform::new(site).install()
}

/// Waits until all tasks run, every node serves both applications, and Prometheus scrapes them.
pub fn check(site: &dyn Site) -> Result<()> {
    let platform = Platform::new(site);
    platform.until_serving()?;
    platform.until_scraped(NODES.len())
}

/// Gives a node the images that [`deploy`] has packed.
pub fn import_images(site: &dyn Site, node: &str) -> Result<()> {
    for name in ["debian", "traefik"].into_iter().chain((node == DATA_NODE).then_some("prometheus")) {
        let archive = site.dir().join(format!("web-platform/{name}.tar"));
        site.import(node, &archive, &format!("localhost:1/web-{name}"))?;
    }
    Ok(())
}

/// Returns the path of a file in the directory of this source file.
pub(super) fn test_file(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/it/software/web").join(name)
}

pub(super) struct Platform<'a> {
    pub(super) site: &'a dyn Site,
    /// Flags of `stack deploy`.
    files: String,
}

impl<'a> Platform<'a> {
    pub(super) fn new(site: &'a dyn Site) -> Self {
        Self { site, files: "-c stack.yml".into() }
    }

    pub(super) fn without_balancers(site: &'a dyn Site) -> Self {
        Self { site, files: format!("-c stack.yml -c '{}'", test_file("without-balancers.yml").display()) }
    }

    /// Runs a script in the workstation's copy of the example.
    pub(super) fn sh(&self, script: &str) -> Result<String> {
        self.site.sh(DATA_NODE, &format!("cd web-platform\n{script}"))
    }

    pub(super) fn install(&self) -> Result<()> {
        self.site.copy_example("web-platform")?;
        let root = debian_root("web", &PACKAGES)?;
        self.sh(&format!("sh -e '{}' '{}'", test_file("images.sh").display(), root.display()))?;
        std::thread::scope(|scope| {
            let imports = NODES.map(|node| scope.spawn(move || import_images(self.site, node)));
            imports.into_iter().try_for_each(|import| import.join().expect("no panic"))
        })?;
        self.sh(CREATE_SECRETS)?;
        self.sh(&format!("docker node update --label-add web-data=true {DATA_NODE}"))?;
        self.deploy(1)?;
        self.until_serving()
    }

    pub(super) fn deploy(&self, version: u32) -> Result<()> {
        let deploy = format!("docker-current stack deploy -d --resolve-image never {} web", self.files);
        self.sh(&format!("{IMAGES} VERSION={version} {deploy}")).map(drop)
    }

    pub(super) fn request(&self, node: &str, method: &str, path: &str) -> Result<String> {
        let endpoint = self.site.endpoint(node, 443)?;
        let curl = format!("curl -fsS -m 20 --noproxy '*' --cacert cert.pem --connect-to ::{endpoint}");
        self.sh(&format!("{curl} -X {method} https://localhost{path}"))
    }

    pub(super) fn until_serving(&self) -> Result<()> {
        self.until_settled()?;
        NODES.iter().try_for_each(|node| {
            until(&format!("{node} serves"), || {
                let visit = || anyhow::Ok(self.request(node, "POST", "/api/visits")?.parse::<u64>()?);
                ensure!(visit()? < visit()?, "Redis does not count");
                ensure!(self.request(node, "GET", "/")?.contains("visitor"), "the page is another one");
                Ok(())
            })
        })
    }

    /// Waits until each service has as many running tasks as it should: none is starting or stopping.
    pub(super) fn until_settled(&self) -> Result<()> {
        until("the services have their tasks", || {
            let counts = self.sh("docker stack services --format '{{.Replicas}}' web")?;
            let pairs = counts.lines().filter_map(|line| line.split_once('/'));
            let complete = pairs.filter(|(running, desired)| running == desired && *desired != "0");
            ensure!(complete.count() == 5, "{}", self.sh("docker stack ps --no-trunc web")?);
            Ok(())
        })
    }

    pub(super) fn until_update_is(&self, state: &str, services: &[&str]) -> Result<()> {
        services.iter().try_for_each(|service| {
            let inspect = format!("docker service inspect -f '{{{{.UpdateStatus.State}}}}' web_{service}");
            self.site.wait_for(DATA_NODE, &inspect, state)
        })
    }

    /// Waits until Prometheus has exactly the targets that it should, and all are up.
    pub(super) fn until_scraped(&self, active_nodes: usize) -> Result<()> {
        let mut expected = vec!["containers web_prometheus up"];
        expected.extend(["tasks web_api up"; 3]);
        expected.extend(vec!["tasks web_traefik up"; active_nodes]);
        let describe = |target: &Value| {
            let fields = [&target["labels"]["job"], &target["labels"]["name"], &target["health"]];
            fields.map(|field| field.as_str().unwrap_or_default()).join(" ")
        };
        let query = "docker exec $(docker ps -qf name=web_prometheus) \
                     wget -qO- http://127.0.0.1:9090/api/v1/targets?state=active";
        until("Prometheus scrapes its targets", || {
            let reply: Value = serde_json::from_str(&self.sh(query)?)?;
            let targets = reply["data"]["activeTargets"].as_array().into_iter().flatten();
            let mut found: Vec<_> = targets.map(describe).collect();
            found.sort();
            ensure!(found == expected, "{found:?}");
            Ok(())
        })
    }
}

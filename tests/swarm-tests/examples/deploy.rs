//! Changes one line of an application, and measures the time until the new version answers on three servers. Prints
//! JSON.
//!
//! `cargo xtask bench --only deploy` runs it. `rmachine deploy` takes turns with `docker compose build`, `compose push`
//! and `stack deploy` on three dockerd, which have a registry and a fourth dockerd on the workstation. Both sides get the
//! same Compose file and the same client. The first argument is the path of Debian 13's dockerd, and a second one sets the
//! number of rounds.
//!
//! Each new container requests its own page and sends the answer to the workstation. No port is published, because
//! dockerd's routing mesh needs IPVS, which not every kernel has, and because polling would take CPU time from both.

use std::fs;
use std::io::Read as _;
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Stdio;
use std::sync::mpsc::{self, Receiver};
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use swarm_tests::users::{CURRENT_DOCKER, User, first_token};
use swarm_tests::{Lab, Node, machines};

const ROUNDS: usize = 5;
const SERVERS: usize = 3;
const TIMEOUT: Duration = Duration::from_secs(80);
/// The update settings that are measured, by the names of their figures. The first are `rmachine deploy`'s defaults for
/// a web service, and the last are Docker's defaults.
const SETTINGS: [(&str, &str); 3] = [
    ("rolling", "{order: start-first, parallelism: 1}"),
    ("at_once", "{order: start-first, parallelism: 0}"),
    ("stop_first", "{order: stop-first, parallelism: 1}"),
];
/// The application has 50 MB of dependencies, which do not change.
const DOCKERFILE: &str = "FROM busybox
RUN head -c 50000000 /dev/urandom >/dependencies
COPY serve index.html /app/
CMD [\"sh\", \"/app/serve\"]
";
const SERVE: &str = "trap exit TERM; httpd -h /app
until wget -qO /tmp/answer 127.0.0.1 && timeout 2 nc $WORKSTATION 9000 </tmp/answer; do sleep 0.05; done
sleep 9999 & wait
";
const REGISTRY: &str = "printf 'version: 0.1\\nstorage: {filesystem: {rootdirectory: %s}}\\nhttp: {addr: \":5000\"}\\n' \
    $PWD/registry >registry.yml; setsid -f docker-registry serve registry.yml >/dev/null 2>&1";

/// A workstation and its cluster.
struct Side {
    desk: Node,
    _servers: [Node; SERVERS],
    /// The directory of the project.
    project: std::path::PathBuf,
    /// The shell line that deploys the project, and returns when the update is complete.
    deploy: String,
    answers: Receiver<(Instant, String)>,
}

fn main() {
    let dockerd = std::env::args().nth(1).expect("the first argument is the path of dockerd");
    let rounds = std::env::args().nth(2).map_or(ROUNDS, |text| text.parse().expect("a number of rounds"));
    let lab = Lab::new().expect("a swarm can run here");
    let programs = tempfile::tempdir().expect("a directory");
    let sides = [ours(&lab), dockers(&lab, Path::new(&dockerd), programs.path())];
    let mut version = 0;
    let mut figures = json!({});
    for side in &sides {
        side.release(version, SETTINGS[0].1);
    }
    for (name, settings) in SETTINGS {
        let mut times = [Vec::new(), Vec::new()];
        for _ in 0..rounds {
            version += 1;
            for (side, times) in sides.iter().zip(&mut times) {
                times.push(side.release(version, settings));
            }
        }
        eprintln!("{name}: {times:.2?}");
        let [ours, dockers] = times.map(|mut times| {
            times.sort();
            Value::from(times[rounds / 2].as_secs_f64())
        });
        figures[name] = json!({ "rmachine_s": ours, "docker_s": dockers });
    }
    println!("{figures}");
}

fn ours(lab: &Lab) -> Side {
    let servers: [Node; SERVERS] = std::array::from_fn(|_| lab.node());
    machines::provision(&servers, SERVERS);
    servers.iter().for_each(machines::boot);
    servers[0].wait_for("docker node ls --format '{{.Status}}'", &["Ready"; SERVERS].join("\n"));
    let desk = lab.node();
    desk.stop_engine();
    let user = User::log_in(&desk, "ana", &first_token(&servers[0], "ana"));
    let deploy = user.line(&format!("{CURRENT_DOCKER}; cd ../../shop; rmachine deploy --yes"));
    Side::new(desk, servers, deploy)
}

fn dockers(lab: &Lab, dockerd: &Path, programs: &Path) -> Side {
    // A lab's engines are told not to pull, but these must.
    let script = format!(
        "#!/bin/sh\nunset DOCKER_SERVICE_PREFER_OFFLINE_IMAGE\nPATH='{0}':'{0}/../bin':$PATH \
         exec '{1}' --insecure-registry 192.168.77.0/24 \"$@\"\n",
        dockerd.parent().expect("it is in a directory").display(),
        dockerd.display(),
    );
    let engine = programs.join("engine");
    fs::write(&engine, script).expect("written");
    fs::set_permissions(&engine, fs::Permissions::from_mode(0o755)).expect("it is ours");
    let servers: [Node; SERVERS] = std::array::from_fn(|_| lab.node_of(&engine));
    servers[0].init();
    servers[1..].iter().for_each(|server| server.join(&servers[0], "manager"));
    let desk = lab.node_of(&engine);
    desk.must(REGISTRY);
    desk.wait_for("curl -fs 127.0.0.1:5000/v2/", "{}");
    let deploy = format!(
        "set -e; {CURRENT_DOCKER}; cd shop; docker compose build; docker compose push; \
         docker -H unix://{} stack deploy --detach=false -c compose.yaml shop",
        servers[0].socket().display()
    );
    Side::new(desk, servers, deploy)
}

impl Side {
    fn new(desk: Node, servers: [Node; SERVERS], deploy: String) -> Self {
        let project = desk.dir().join("shop");
        fs::create_dir(&project).expect("it is new");
        for (name, text) in [("Dockerfile", DOCKERFILE), ("serve", SERVE)] {
            fs::write(project.join(name), text).expect("written");
        }
        let listener = desk.inside(|| TcpListener::bind("0.0.0.0:9000")).expect("the port is free");
        let (sender, answers) = mpsc::channel();
        // The thread ends with the program.
        std::thread::spawn(move || {
            for mut stream in listener.incoming().map_while(Result::ok) {
                let mut page = [0; 64];
                let length = stream.read(&mut page).expect("the container sends its page");
                let answer = (Instant::now(), String::from_utf8_lossy(&page[..length]).into_owned());
                sender.send(answer).expect("the benchmark is running");
            }
        });
        Self { desk, _servers: servers, project, deploy, answers }
    }

    /// Deploys a new version, and returns the time until it has answered on all servers.
    fn release(&self, version: usize, settings: &str) -> Duration {
        let compose = format!(
            "services:
  web:
    build: .
    image: {0}:5000/web
    environment: {{WORKSTATION: {0}}}
    deploy: {{mode: global, endpoint_mode: dnsrr, update_config: {settings}}}
",
            self.desk.address
        );
        let page = format!("version {version}\n");
        fs::write(self.project.join("compose.yaml"), compose).expect("written");
        fs::write(self.project.join("index.html"), &page).expect("written");
        let start = Instant::now();
        let output = self.desk.command(&self.deploy).stdout(Stdio::null()).output().expect("nsenter starts");
        assert!(output.status.success(), "{}: {}", self.deploy, String::from_utf8_lossy(&output.stderr));
        let answers =
            std::iter::repeat_with(|| self.answers.recv_timeout(TIMEOUT).expect("each server answers"));
        let (last, _) = answers.filter(|(_, text)| *text == page).nth(SERVERS - 1).expect("it is endless");
        last - start
    }
}

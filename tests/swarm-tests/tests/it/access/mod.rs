//! Tests cluster users through rmachine's commands and stock clients. The manager runs our ssh server, and the worker
//! runs OpenSSH.

mod removal;
mod roles;
mod stacks;

use swarm_tests::machines::{boot, provision};
use swarm_tests::users::{User, first_token};
use swarm_tests::{Lab, Node, built};

const MANAGER: &str = "192.168.77.1";
const WORKER: &str = "192.168.77.2";
const CURL: &str = "curl -sN --http1.1 --cacert $KEYS/ca.pem --cert $KEYS/cert.pem --key $KEYS/key.pem";
const DOCKER: &str = "docker -H tcp://192.168.77.1:49153 --tlsverify --tlscacert $KEYS/ca.pem --tlscert $KEYS/cert.pem --tlskey $KEYS/key.pem";
const ETCDCTL: &str = "etcdctl --endpoints https://192.168.77.1:2379 --cacert $KEYS/ca.pem --cert $KEYS/cert.pem --key $KEYS/key.pem";
const SSH: &str = "ssh -F /dev/null -o BatchMode=yes -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null -o IdentitiesOnly=yes -i $KEYS/id_ed25519 -l root";

struct Team {
    manager: Node,
    worker: Node,
    /// The node outside the cluster where the users work.
    desk: Node,
}

impl Team {
    fn start() -> Option<Self> {
        let lab = ["ssh", "sshd", "etcdctl", "curl", "systemd-cat", "docker-current"]
            .into_iter()
            .all(test_kit::has)
            .then(Lab::new)??;
        let nodes = [lab.node(), lab.node()];
        provision(&nodes, 1);
        let [manager, worker] = nodes;
        for node in [&manager, &worker] {
            node.must("echo DOCKER_SERVICE_PREFER_OFFLINE_IMAGE=1 >>etc/fleet.env; ln -s $(command -v journalctl) bin");
            boot(node);
            node.must("mkdir /etc/ssh && ssh-keygen -q -t ed25519 -N '' -f /etc/ssh/ssh_host_ed25519_key");
        }
        manager.wait_for("docker node ls --format '{{.Status}}'", "Ready\nReady");
        manager.must(&format!("setsid -f {:?} --listen 0.0.0.0:22 >>log 2>&1", built("hostos-sshd")));
        worker.must(
            "echo sshd:x:900:900::/run/sshd:/bin/false >>/etc/passwd; echo 'root:*:1::::::' >/etc/shadow",
        );
        let team = Self { manager, worker, desk: lab.node() };
        team.start_openssh();
        Some(team)
    }

    /// Starts OpenSSH's server. It logs to systemd's journal, which stays in the node's own `/run`.
    fn start_openssh(&self) {
        self.worker.must(
            "mkdir -p /etc/systemd; printf '%s\\n' [Journal] Storage=volatile ReadKMsg=no Audit= ForwardToWall=no >/etc/systemd/journald.conf; \
             SYSTEMD_LOG_TARGET=console setsid -f /lib/systemd/systemd-journald >>log 2>&1",
        );
        self.worker.wait_for("test -S /run/systemd/journal/stdout", "");
        self.worker.must(
            "mkdir /run/sshd; sshd=$(command -v sshd); LD_LIBRARY_PATH=${sshd%/sbin/*}/lib/$(uname -m)-linux-gnu \
             setsid -f systemd-cat $sshd -De -f /dev/null -h /etc/ssh/ssh_host_ed25519_key >>log 2>&1",
        );
        self.worker.wait_for("test -s /run/sshd.pid", "");
    }

    fn first_administrator(&self) -> User<'_> {
        User::log_in(&self.desk, "ana", &first_token(&self.manager, "ana"))
    }
}

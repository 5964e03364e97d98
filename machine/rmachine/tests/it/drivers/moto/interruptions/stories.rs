//! The commands that are interrupted, each with the cluster that it starts from and the outcome that it must have.

use super::Cloud;

pub(super) struct Story {
    /// The arguments with which the cluster is created.
    pub(super) machines: &'static str,
    /// Brings the cluster into the state before the command. It saves the workers' join token in the file `token`, and
    /// the certificates to try in `credentials`.
    pub(super) prepare: fn(&Cloud),
    pub(super) command: &'static str,
    /// The errors of a repetition that finds nothing left to do.
    pub(super) already_done: &'static [&'static str],
    /// The errors of a second workstation that cannot repeat the command, so that the first must.
    pub(super) needs_first: &'static [&'static str],
    /// What `observe` reports after an uninterrupted run.
    pub(super) outcome: &'static str,
}

const SAVE_TOKEN: &str = "rmachine cluster token prod > token";

fn save_token(cloud: &Cloud) {
    cloud.ok(SAVE_TOKEN);
}

pub(super) fn save_certificate(cloud: &Cloud, machine: &str) {
    cloud.ok(&format!(
        "rmachine ssh {machine} sudo cat /var/lib/fleet/tls/cert.pem /var/lib/fleet/tls/key.pem > credentials/{machine}"
    ));
}

fn add_kim(cloud: &Cloud) {
    cloud.ok("rmachine -s kim cluster login $(rmachine cluster user add prod kim --role admin)
        cat kim/clusters/prod/cert.pem kim/clusters/prod/key.pem > credentials/kim");
}

pub(super) const RESTORE: Story = Story {
    machines: "--managers 2 a b w",
    prepare: |cloud| {
        add_kim(cloud);
        save_certificate(cloud, "w");
        cloud.ok("rmachine cluster cert issue prod db --prefix /db/ -o db; cat db/cert.pem db/key.pem > credentials/db
            rmachine cluster token prod; rmachine cluster backup prod prod.db; rmachine kvctl put key later
            rmachine cluster token prod --rotate > token
            rmachine -s second cluster user rm prod kim; rmachine -s second cluster cert revoke prod db
            rmachine ssh w sudo systemctl stop fleet; rmachine -s second rm -f w");
        // No revoked certificate may work at any moment.
        let any_works = "for file in credentials/*; do
            for host in $hosts; do curl -fsko /dev/null -m 5 --cert $file https://$host:2379/version && echo $file; done
        done";
        let hosts = "hosts=$(rmachine ip a b)";
        cloud.eventually(&format!(r#"{hosts}; test -z "$({any_works} || true)""#));
        cloud.ok(&format!(
            "{hosts}; (for round in $(seq 600); do {any_works} || true; sleep 0.5; done) > violations 2> /dev/null &"
        ));
    },
    command: "cluster restore -f prod prod.db",
    already_done: &[],
    needs_first: &[],
    outcome: "machines a:voter b:voter
        members a b
        nodes a:Active b:Active
        key kept
        users ops
        token kept
        db refused
        kim refused
        w refused",
};

/// `kim` is removed while `a` is off, so only the first workstation and the worker know of it.
pub(super) const RECOVER: Story = Story {
    machines: "--managers 3 a b c w",
    prepare: |cloud| {
        add_kim(cloud);
        save_certificate(cloud, "b");
        save_certificate(cloud, "w");
        save_token(cloud);
        cloud.eventually("rmachine -s kim ssh a true");
        cloud.ok("rmachine ssh a sudo systemctl stop fleet kv");
        cloud.eventually("rmachine cluster user rm prod kim");
        cloud.eventually("! rmachine ssh w sudo grep kim /var/lib/fleet/tls/users.json");
        cloud.ok("for host in b c; do rmachine ssh $host 'sudo systemctl stop kv; sudo systemctl kill fleet -s STOP; sudo kill $(cat /run/sshd.pid)'; done
            rmachine ssh a sudo systemctl start kv fleet");
    },
    command: "cluster recover -f prod --from a",
    already_done: &["there is nothing to recover"],
    needs_first: &[],
    outcome: "machines a:voter w:-
        members a
        nodes a:Active w:Active
        key kept
        users ops
        token kept
        b refused
        kim refused
        w valid",
};

pub(super) const ROTATE: Story = Story {
    machines: "--managers 1 a w",
    prepare: |cloud| {
        add_kim(cloud);
        save_token(cloud);
        cloud.ok("cat .rmachine/clusters/prod/cert.pem .rmachine/clusters/prod/key.pem > credentials/stolen");
    },
    command: "cluster rotate -f prod",
    already_done: &[],
    // Once the CA is replaced, no other login works.
    needs_first: &["new token", "UnknownIssuer"],
    outcome: "machines a:voter w:-
        members a
        nodes a:Active w:Active
        key kept
        token new
        kim refused
        stolen refused",
};

const THREE_MANAGERS: &str = "machines a:voter b:voter c:voter
    members a b c
    nodes a:Active b:Active c:Active
    key kept
    users ops
    token kept";

/// Until a new server's daemons run, it accepts only the ssh key of the workstation that created it.
const UNJOINED_SERVER: &[&str] = &["has a server `c` already", "already exists"];

pub(super) const CREATE: Story = Story {
    machines: "a b",
    prepare: save_token,
    command: "create $(cat flags) --cluster prod c",
    already_done: &["already exists"],
    needs_first: UNJOINED_SERVER,
    outcome: THREE_MANAGERS,
};

pub(super) const JOIN: Story = Story {
    machines: "a b",
    prepare: |cloud| {
        cloud.ok(&format!("{SAVE_TOKEN}; rmachine create $(cat flags) c"));
    },
    command: "cluster join prod c",
    already_done: &["already"],
    // Until it has joined, the machine is the first workstation's own.
    needs_first: &["does not exist"],
    outcome: THREE_MANAGERS,
};

pub(super) const UPGRADE: Story = Story {
    machines: "a b c",
    prepare: |cloud| {
        save_token(cloud);
        cloud.configure(&format!("echo '# the next release' >> {}", cloud.path("hostbox").display()));
    },
    command: "upgrade a b c",
    already_done: &[],
    needs_first: &[],
    outcome: THREE_MANAGERS,
};

pub(super) const APPLY: Story = Story {
    machines: "a b",
    prepare: |cloud| {
        let server = format!(
            "driver: hetzner, hostos: false, hetzner-ssh-user: ubuntu, engine-opt: [cgroup-parent={}]",
            cloud.cgroup()
        );
        let file = format!("name: prod\nmachines: [{{ names: [a, b, c], role: manager, {server} }}]");
        cloud.ok(&format!("{SAVE_TOKEN}; echo '{file}' > cluster.yaml"));
    },
    command: "apply -y cluster.yaml",
    already_done: &[],
    needs_first: UNJOINED_SERVER,
    outcome: THREE_MANAGERS,
};

pub(super) const REMOVE: Story = Story {
    machines: "a b c",
    prepare: |cloud| {
        save_token(cloud);
        save_certificate(cloud, "c");
    },
    command: "rm -y c",
    already_done: &["does not exist"],
    needs_first: &[],
    outcome: "machines a:voter b:voter
        members a b
        nodes a:Active b:Active
        key kept
        users ops
        token kept
        c refused",
};

pub(super) const LEAVE: Story =
    Story { command: "cluster leave -y c", already_done: &["is in no cluster", "does not exist"], ..REMOVE };

//! Moves volumes between real nodes, and lets rsync compare what arrives with what was there.

use swarm_tests::{Lab, Node, eventually, machines};

const DATA: &str = "root/volumes/data/_data";
const STAGING: &str = "root/volumes/.cluster/staging";
/// A service that appends the number of the next line to a file, and notes when it is asked to stop.
const WRITER: &str = r#"docker service create -d --no-resolve-image --name writer --mount src=data,dst=/data busybox sh -c '
    trap "echo \$(hostname) >>/data/stops; exit" TERM; touch /data/lines
    while :; do echo $(($(wc -l </data/lines) + 1)) >>/data/lines; sleep 0.05; done'"#;
const FILL: &str = r#"set -e; mkdir -p files/deep; cd files
    echo text >deep/file; ln deep/file link; ln -s /etc/passwd symlink; mkfifo fifo; mknod null c 1 3
    echo program >setuid; chown 1234:5678 setuid; chmod 4751 setuid; echo odd >$(printf 'not\377utf8')
    head -c 20M /dev/urandom >large; truncate -s 1G sparse; echo end >>sparse
    setfacl -m u:42:rw deep/file; setfacl -m d:g:43:rx deep; touch -d '2001-02-03 04:05:06.123456789' large
    python3 -c 'import os; os.setxattr("large", "user.note", b"kept")'
    chown 999:998 ..; chmod 750 .."#;

/// Starts the writer on `source`, and fills its volume. A reference copy of the files is left in `expected` there.
fn start_writer(manager: &Node, source: &Node, others: &[&Node]) {
    let set_availability = |availability: &str| {
        for node in others {
            manager.must(&format!("docker node update --availability {availability} {}", node.name));
        }
    };
    set_availability("pause");
    manager.must(WRITER);
    source.wait_for(&format!("ls {DATA}"), "lines");
    set_availability("active");
    source.must(&format!("cd {DATA}; {FILL}"));
    source.must(&format!("rsync -aHAXS {DATA}/files/ expected"));
}

/// Checks that the writer has continued on `holder` without losing a line, and that the other files are intact.
#[track_caller]
fn assert_runs_on(holder: &Node, first: &Node, manager: &Node) {
    assert_eq!(manager.volume("data")["hostname"], holder.name);
    let lines = || holder.must(&format!("cat {DATA}/lines"));
    let before = lines().len();
    eventually("the writer writes", || lines().len() > before);
    assert!(lines().lines().zip(1..).all(|(line, number)| line.parse() == Ok(number)), "{}", lines());
    let expected = first.dir().join("expected");
    let compare =
        format!("rsync --dry-run -aHAXci --numeric-ids --delete {}/ {DATA}/files", expected.display());
    assert_eq!(holder.must(&compare), "");
    assert_eq!(
        holder.must(&format!("stat -c '%u:%g %a' {DATA}; du -k {DATA}/files/sparse | cut -f1")),
        "999:998 750\n4"
    );
}

/// Slows down what a node sends, so that the first pass takes several seconds.
fn throttle(node: &Node) {
    node.must("tc qdisc add dev eth0 root tbf rate 16mbit burst 64k latency 20ms");
}

fn wait_for_bytes(manager: &Node) {
    manager.wait_for_volume("data", |volume| {
        volume["transfer"]["phase"] == "copying" && volume["progress"]["bytes"].as_u64() > Some(1 << 20)
    });
}

fn moves_there_and_back([manager, first, second]: &[Node; 3]) {
    start_writer(manager, first, &[manager, second]);
    for (to, stops) in [(second, "1"), (manager, "2"), (first, "3")] {
        manager.begin_move("data", to);
        manager.end_of_move("data").unwrap();
        assert_runs_on(to, first, manager);
        // What the task wrote while it stopped has arrived too.
        assert_eq!(to.must(&format!("wc -l <{DATA}/stops")), stops);
    }
    second.wait_for("docker volume ls -q", "");
}

#[test]
fn a_volume_moves_between_standalone_nodes_with_all_its_metadata() {
    let Some(lab) = Lab::new() else { return };
    let nodes = lab.swarm();
    moves_there_and_back(&nodes);
    let tls = "/run/docker/swarm/tls";
    let keys = format!(
        "etcdctl --endpoints https://{}:2377 --cacert {tls}/ca.pem --cert {tls}/identity.pem --key {tls}/identity.pem \
         get --keys-only --prefix /_rmachine/swarm/state/machine/",
        nodes[0].address
    );
    eventually("the reports are deleted", || {
        let keys = nodes[0].must(&keys);
        keys.contains("/volumes") && !keys.contains("/transfer/")
    });
}

#[test]
fn a_volume_moves_between_hosted_nodes_with_all_its_metadata() {
    let Some(lab) = Lab::new() else { return };
    moves_there_and_back(&machines::cluster(&lab));
}

#[test]
fn a_move_continues_after_either_side_is_killed() {
    let Some(lab) = Lab::new() else { return };
    let [manager, source, receiver] = &lab.swarm();
    start_writer(manager, source, &[manager, receiver]);
    throttle(source);
    manager.begin_move("data", receiver);
    wait_for_bytes(manager);

    // Only the receiver may read the files.
    let volume = manager.volume("data");
    let path =
        [&volume["id"], &volume["transfer"]["id"], &volume["transfer"]["step"]].map(|it| it.to_string());
    let tls = "/run/docker/swarm/tls";
    let answer = manager.must(&format!(
        "curl -sS --cacert {tls}/ca.pem --cert {tls}/identity.pem -X POST https://{}:2377/swarm-node/volumes/{}",
        source.address,
        path.join("/")
    ));
    assert!(answer.contains("is not receiving the volume"), "{answer}");

    source.kill("fleetd");
    let staged =
        || receiver.must(&format!("cat {STAGING}/*/_data/files/large | wc -c")).parse::<u64>().unwrap();
    let before = staged();
    eventually("the copy continues", || staged() > before + (1 << 20));
    receiver.kill("fleetd");
    assert!(staged() < 20 << 20);
    manager.end_of_move("data").unwrap();
    assert_runs_on(receiver, source, manager);
}

#[test]
fn a_move_that_cannot_finish_leaves_the_service_running() {
    let Some(lab) = Lab::new() else { return };
    let [source, receiver] = &lab.swarm();
    start_writer(source, source, &[receiver]);
    let task = source.must("docker ps -q");
    let failure = || {
        source.begin_move("data", receiver);
        source.end_of_move("data").unwrap_err()
    };

    source.must("docker run -d --name visitor -v data:/data busybox sleep 600");
    test_kit::contains(&failure(), "the container visitor on node1 uses volume data").unwrap();
    source.must("docker rm -f visitor");

    receiver.wait_for(&format!("ls {STAGING}"), "");
    receiver.must(&format!("mount -t tmpfs -o size=10M tmpfs {STAGING}/.."));
    test_kit::contains(&failure(), "the disk is too full").unwrap();
    receiver.wait_for(&format!("ls {STAGING}"), "");
    receiver.must("umount -l root/volumes/.cluster");

    throttle(source);
    source.begin_move("data", receiver);
    wait_for_bytes(source);
    source.cancel_move("data");
    receiver.wait_for(&format!("ls {STAGING}"), "");

    assert_eq!(source.must("docker ps -q"), task);
    assert_runs_on(source, source, source);
}

//! Moves a volume back and forth between two nodes, and copies the same files with rsync. Prints JSON.
//!
//! `cargo xtask bench --only moves` runs it. A move lasts from the request until the service runs on the other node,
//! and the service keeps changing one of the files. rsync makes a single copy, over ssh and also without encryption,
//! and then syncs the disk, as a move does. An argument divides the sizes, for a quick look.

use std::fs;
use std::path::Path;
use std::time::Instant;

use rand::Rng as _;
use serde_json::{Value, json};
use swarm_tests::{Lab, Node, eventually, installed};

const ROUNDS: usize = 3;
const FILES_PER_DIRECTORY: usize = 500;
const DATA: &str = "root/volumes/data/_data";
/// Overwrites a page of a file ten times a second, and notes the system's uptime at each start and stop.
const SERVICE: &str = r#"docker service create -d --no-resolve-image --name writer --mount src=data,dst=/data busybox sh -c '
    cd /data; trap "cat /proc/uptime >>stops; exit" TERM; cat /proc/uptime >>starts
    while :; do
        dd if=/dev/urandom of=0/0 bs=4096 count=1 seek=$((RANDOM % 1000)) conv=notrunc 2>/dev/null; sleep 0.1 & wait
    done'"#;
/// Starts sshd and rsync's daemon. The node's own copies of the account files give sshd the users that it needs.
const SERVERS: &str = r#"set -e; mkdir /run/sshd copies
    printf 'root:x:0:0::/:/bin/sh\nsshd:x:900:900::/run/sshd:/bin/false\n' >passwd; echo 'root:*:1::::::' >shadow
    mount --bind passwd /etc/passwd; mount --bind shadow /etc/shadow; ssh-keygen -q -t ed25519 -N '' -f key
    LD_LIBRARY_PATH=$(echo $(dirname $SSHD)/../lib/*-linux-gnu) $SSHD -f /dev/null -h $PWD/key -o PidFile=none \
        -o AuthorizedKeysFile=$PWD/key.pub -o StrictModes=no
    printf 'uid = 0\ngid = 0\nreverse lookup = no\n[copies]\npath = %s\nread only = no\n' $PWD/copies >rsyncd.conf
    rsync --daemon --config rsyncd.conf --log-file /dev/null"#;

fn main() {
    let divisor = std::env::args().nth(1).map_or(1, |text| text.parse().expect("the argument is a number"));
    let figures = json!({
        "large": measure(8, 125_000_000 / divisor),
        "10000_small": measure(10_000 / divisor, 4096),
        "100000_small": measure(100_000 / divisor, 4096),
    });
    println!("{figures}");
}

fn measure(files: usize, size: usize) -> Value {
    let lab = Lab::new().expect("a swarm can run here");
    let sshd = installed("sshd").expect("sshd is in PATH");
    let [manager]: [Node; 1] = lab.swarm();
    manager.must(SERVICE);
    manager.wait_for(&format!("ls {DATA}"), "starts");
    fill(&manager.dir().join(DATA), files, size);
    let worker = lab.node();
    worker.join(&manager, "worker");
    for node in [&manager, &worker] {
        node.must(&format!("SSHD={}; {SERVERS}", sshd.display()));
    }
    let mut source = &manager;
    let mut receiver = &worker;
    let mut rounds = Vec::new();
    for _ in 0..ROUNDS {
        let directory = receiver.dir().display();
        let ssh = format!(
            "ssh -F /dev/null -i {directory}/key -c aes128-gcm@openssh.com -o StrictHostKeyChecking=no \
             -o UserKnownHostsFile=/dev/null"
        );
        let over_ssh =
            rsync(source, receiver, &format!("-e '{ssh}' {}:{directory}/copies", receiver.address));
        let unencrypted = rsync(source, receiver, &format!("{}::copies", receiver.address));
        let (moved, stopped) = move_volume(&manager, source, receiver);
        rounds.push([moved, stopped, over_ssh, unencrypted]);
        std::mem::swap(&mut source, &mut receiver);
    }
    let median = |column: usize| {
        let mut seconds: Vec<f64> = rounds.iter().map(|round| round[column]).collect();
        seconds.sort_by(f64::total_cmp);
        seconds[ROUNDS / 2]
    };
    json!({ "move_s": median(0), "stopped_s": median(1), "rsync_ssh_s": median(2), "rsync_plain_s": median(3) })
}

fn fill(directory: &Path, files: usize, size: usize) {
    let mut contents = vec![0; size];
    rand::rng().fill_bytes(&mut contents);
    for number in 0..files {
        let parent = directory.join((number / FILES_PER_DIRECTORY).to_string());
        let written =
            fs::create_dir_all(&parent).and_then(|()| fs::write(parent.join(number.to_string()), &contents));
        written.expect("the disk has room");
    }
}

/// Returns the seconds that rsync needs. `destination` holds its arguments that name the receiver.
fn rsync(source: &Node, receiver: &Node, destination: &str) -> f64 {
    prepare(source);
    let start = Instant::now();
    source.must(&format!("rsync -aHAXS --numeric-ids {DATA}/ {destination}/data && sync -f ."));
    let seconds = start.elapsed().as_secs_f64();
    receiver.must("rm -r copies/data");
    seconds
}

/// Returns the seconds that a move takes, and for how many of them the service is stopped.
fn move_volume(manager: &Node, source: &Node, receiver: &Node) -> (f64, f64) {
    let starts = uptimes(&source.dir().join(DATA).join("starts")).len();
    prepare(source);
    let requested = uptimes(Path::new("/proc/uptime"))[0];
    manager.begin_move("data", receiver);
    // Files are watched instead of the API, because each call would take CPU time from the move.
    let data = receiver.dir().join(DATA);
    eventually("the service runs on the receiver", || uptimes(&data.join("starts")).len() > starts);
    manager.end_of_move("data").expect("the move succeeds");
    let started = uptimes(&data.join("starts"))[starts];
    let stopped = uptimes(&data.join("stops"))[starts - 1];
    (started - requested, started - stopped)
}

/// Brings the files into the page cache, and leaves the disk idle.
fn prepare(source: &Node) {
    source.must(&format!("find {DATA} -type f -exec cat {{}} + >/dev/null; sync -f ."));
}

fn uptimes(file: &Path) -> Vec<f64> {
    let text = fs::read_to_string(file).unwrap_or_default();
    text.lines().filter_map(|line| line.split_once(' ')?.0.parse().ok()).collect()
}

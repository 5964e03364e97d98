//! Backs up a volume to SeaweedFS, and the same files with restic. Also measures fleetd's memory. Prints JSON.
//!
//! `cargo xtask bench --only backups` runs it. The volume's service keeps changing one of the files, so each backup
//! includes a pause. A backup lasts from the request until fleetd logs its end. An argument divides the sizes, for a
//! quick look.

use std::fs::{self, File};
use std::io::{Read as _, Write as _};
use std::path::Path;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use swarm_tests::{Desk, Lab, Node, machines};
use test_kit::Wait;

const ROUNDS: usize = 3;
const FILES_PER_DIRECTORY: usize = 500;
const DATA: &str = "root/volumes/data/_data";
/// Overwrites a page of a file ten times a second.
const SERVICE: &str = "docker service create -d --no-resolve-image --stop-signal KILL --name writer \
    --mount src=data,dst=/data busybox sh -c '
    while :; do dd if=/dev/urandom of=/data/0/0 bs=4096 count=1 conv=notrunc 2>/dev/null; sleep 0.1; done'";
const WAIT: Wait = Wait::up_to(Duration::from_mins(20)).every_ms(10);

fn main() {
    let divisor = std::env::args().nth(1).map_or(1, |text| text.parse().expect("the argument is a number"));
    let figures = json!({
        "large": compare(8, 125_000_000 / divisor),
        "10000_small": compare(10_000 / divisor, 4096),
        "100000_small": compare(100_000 / divisor, 4096),
        "million": memory(1_000_000 / divisor),
    });
    println!("{figures}");
}

/// Returns the median times. Each round has a new cluster and a new bucket, since only one backup is the first.
fn compare(files: usize, size: usize) -> Value {
    let round = |_| {
        let bench = Bench::new(files, size);
        bench.restic("init");
        let restic = || bench.restic(&format!("backup {DATA}"));
        let [restic_first, restic_repeated] = [restic(), restic()];
        let figures = [bench.back_up(), bench.back_up(), restic_first, restic_repeated];
        eprintln!("{files} files: {figures:.2?}");
        figures
    };
    let rounds: Vec<_> = (0..ROUNDS).map(round).collect();
    let median = |column: usize| {
        let mut seconds: Vec<f64> = rounds.iter().map(|round| round[column]).collect();
        seconds.sort_by(f64::total_cmp);
        seconds[ROUNDS / 2]
    };
    json!({"first_s": median(0), "repeated_s": median(1), "restic_first_s": median(2), "restic_repeated_s": median(3)})
}

/// Returns fleetd's peak memory for each operation. The repeated backup includes the prune of the first.
fn memory(files: usize) -> Value {
    let bench = Bench::new(files, 100);
    let node = &bench.node;
    let fleetd = node.path(&format!("/proc/{}", node.pids("fleetd")[0]));
    let peak_mib = || {
        let status = fs::read_to_string(fleetd.join("status")).expect("fleetd still runs");
        let line = status.lines().find(|line| line.starts_with("VmHWM:")).expect("the status has the peak");
        fs::write(fleetd.join("clear_refs"), "5").expect("the peak can be reset");
        line.split_whitespace().nth(1).and_then(|kib| kib.parse::<u64>().ok()).map(|kib| kib / 1024)
    };
    let first = (bench.back_up(), peak_mib());
    let repeated_s = bench.back_up();
    let list = format!("volumes/{}/backups", bench.id);
    // The machine begins another backup only after its prune.
    bench.back_up();
    let repeated_mib = peak_mib();
    let slowly = WAIT.every_ms(500);
    slowly.until("one backup is left", || bench.call("GET", &list, "")[1].is_null());

    // The disk has too few inodes for both copies.
    node.must("docker service scale writer=0");
    fs::remove_dir_all(node.dir().join(DATA))
        .and_then(|()| fs::create_dir(node.dir().join(DATA)))
        .expect("it is unused");
    let request = json!({"backup": bench.call("GET", &list, "")[0]});
    let start = Instant::now();
    bench.call("POST", &format!("volumes/{}/restore", bench.id), &request.to_string());
    slowly.until("the restore ends", || {
        let volume = node.volume("data");
        assert!(volume["transfer"]["phase"] != "failed", "{volume}");
        !volume.is_null() && volume["transfer"].is_null()
    });
    let restore_s = start.elapsed().as_secs_f64();
    assert_eq!(node.must(&format!("find {DATA} -type f | wc -l")), files.to_string());
    json!({
        "first_s": first.0, "first_mib": first.1, "repeated_s": repeated_s, "repeated_mib": repeated_mib,
        "restore_s": restore_s, "restore_mib": peak_mib(),
    })
}

/// A cluster of one machine with a full volume, and its bucket.
struct Bench {
    node: Node,
    desk: Desk,
    id: String,
}

impl Bench {
    fn new(files: usize, size: usize) -> Self {
        let lab = Lab::new().expect("a swarm can run here");
        let [node] = machines::cluster(&lab);
        let desk = Desk::start_large(&lab);
        node.must(SERVICE);
        let volume = node.wait_for_volume("data", |volume| volume["origin"] == "marked");
        let bench = Self { node, desk, id: volume["id"].as_str().expect("a volume has an id").to_owned() };
        bench.call("PUT", "backups/settings", &bench.desk.settings(0, 1).to_string());
        fill(&bench.node.dir().join(DATA), files, size).expect("the disk has room");
        bench
    }

    fn call(&self, method: &str, path: &str, body: &str) -> Value {
        let curl = "curl -sS --fail-with-body --unix-socket /run/fleet.sock";
        let answer = self.node.must(&format!("{curl} -X {method} -d '{body}' http://fleet/fleet/v1/{path}"));
        serde_json::from_str(&answer).expect("the answer is JSON")
    }

    /// Returns the seconds that a backup takes.
    fn back_up(&self) -> f64 {
        // The log is watched instead of the API, because each call would take CPU time from the backup.
        let count = || {
            let log = self.node.log();
            assert!(!log.contains("backup of a volume failed"));
            log.matches("volume backed up").count()
        };
        let before = count();
        self.timed(|| {
            self.call("POST", &format!("volumes/{}/backup", self.id), "");
            WAIT.until("the backup ends", || count() > before);
        })
    }

    /// Returns the seconds that restic takes, with a repository and a cache of its own.
    fn restic(&self, arguments: &str) -> f64 {
        self.timed(|| {
            self.node.must(&format!(
                "AWS_ACCESS_KEY_ID=operator AWS_SECRET_ACCESS_KEY=bucket-secret RESTIC_PASSWORD=password \
                 restic -q --cache-dir cache -r s3:http://{}:8333/backups/restic {arguments}",
                self.desk.node.address
            ));
        })
    }

    fn timed(&self, work: impl FnOnce()) -> f64 {
        self.node.must("sync -f .");
        let start = Instant::now();
        work();
        start.elapsed().as_secs_f64()
    }
}

/// Writes files that neither compress nor repeat each other.
fn fill(directory: &Path, files: usize, size: usize) -> std::io::Result<()> {
    let mut random = File::open("/dev/urandom")?;
    let mut contents = vec![0; size];
    for number in 0..files {
        let parent = directory.join((number / FILES_PER_DIRECTORY).to_string());
        fs::create_dir_all(&parent)?;
        random.read_exact(&mut contents)?;
        File::create(parent.join(number.to_string()))?.write_all(&contents)?;
    }
    Ok(())
}

//! Starts etcd or kvd clusters on free loopback ports, with their data on disk. Dropping a cluster stops it.

use std::{
    net::TcpStream,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use test_kit::free_port;

/// Why a cluster could not be measured.
#[derive(Debug, thiserror::Error)]
pub enum ServersError {
    #[error("could not prepare `{}`", .path.display())]
    Prepare {
        path: PathBuf,
        #[source]
        source: std::io::Error,
    },
    #[error("could not start `{program}`; is it on the path?")]
    Start {
        program: String,
        #[source]
        source: std::io::Error,
    },
    #[error("`{program}` does not serve within {limit:?}; its log is {}", .log.display())]
    NotServing { program: String, limit: Duration, log: PathBuf },
}

/// The unit in which Linux reports CPU time: a hundredth of a second.
const TICK: Duration = Duration::from_millis(10);

struct Member {
    log: PathBuf,
    client: String,
    peer: String,
    child: Option<Child>,
}

impl Member {
    /// Reads a file in the `/proc` directory of the member's process.
    fn proc(&self, name: &str) -> Option<String> {
        std::fs::read_to_string(format!("/proc/{}/{name}", self.child.as_ref()?.id())).ok()
    }

    /// Returns the named field of `smaps_rollup`, in MiB.
    fn memory(&self, name: &str) -> Option<f64> {
        let text = self.proc("smaps_rollup")?;
        let kib = text.lines().find_map(|line| line.strip_prefix(name)?.split_whitespace().next())?;
        Some(kib.parse::<f64>().ok()? / 1024.0)
    }
}

/// A cluster whose members all run the same server program.
pub(crate) struct Servers {
    program: String,
    dir: PathBuf,
    members: Vec<Member>,
    /// The number of members that bootstrapped the cluster.
    initial: usize,
}

impl Servers {
    /// Starts `count` members of `program` with their data below `dir`.
    pub(crate) fn start(program: &str, count: usize, dir: &Path) -> Result<Self, ServersError> {
        std::fs::create_dir_all(dir).map_err(|source| ServersError::Prepare { path: dir.into(), source })?;
        let mut servers =
            Self { program: program.to_owned(), dir: dir.into(), members: Vec::new(), initial: count };
        for _ in 0..count {
            servers.add();
        }
        for at in 0..count {
            servers.boot(at)?;
        }
        servers.wait()?;
        Ok(servers)
    }

    /// Chooses the ports of one more member, without starting it. Returns its peer URL.
    pub(crate) fn add(&mut self) -> String {
        let [client, peer] = [(); 2].map(|()| format!("http://127.0.0.1:{}", free_port()));
        let log = self.dir.join(format!("m{}.log", self.members.len()));
        self.members.push(Member { log, client, peer: peer.clone(), child: None });
        peer
    }

    fn args(&self, at: usize) -> impl Iterator<Item = String> {
        let Member { log, client, peer, .. } = &self.members[at];
        let cluster = self.members.iter().enumerate().map(|(at, member)| format!("m{at}={}", member.peer));
        let flags = [
            ("name", format!("m{at}")),
            ("data-dir", log.with_extension("").display().to_string()),
            ("listen-client-urls", client.clone()),
            ("advertise-client-urls", client.clone()),
            ("listen-peer-urls", peer.clone()),
            ("initial-advertise-peer-urls", peer.clone()),
            ("initial-cluster", cluster.collect::<Vec<_>>().join(",")),
            ("initial-cluster-state", if at < self.initial { "new" } else { "existing" }.to_owned()),
            ("log-level", "error".to_owned()),
            ("quota-backend-bytes", (16_u64 << 30).to_string()),
        ];
        flags.into_iter().map(|(flag, value)| format!("--{flag}={value}"))
    }

    pub(crate) fn endpoints(&self) -> Vec<String> {
        self.members.iter().map(|member| member.client.clone()).collect()
    }

    /// Starts a member, with its existing data if it has any.
    pub(crate) fn boot(&mut self, at: usize) -> Result<(), ServersError> {
        let member = &self.members[at];
        let log = std::fs::File::options()
            .create(true)
            .append(true)
            .open(&member.log)
            .map_err(|source| ServersError::Prepare { path: member.log.clone(), source })?;
        let child = Command::new(&self.program)
            .args(self.args(at))
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log)
            .spawn()
            .map_err(|source| ServersError::Start { program: self.program.clone(), source })?;
        self.members[at].child = Some(child);
        Ok(())
    }

    /// Kills a member with SIGKILL.
    pub(crate) fn kill(&mut self, at: usize) {
        if let Some(mut child) = self.members[at].child.take() {
            let _ = child.kill();
            let _ = child.wait();
        }
    }

    /// Returns the index and the log path of the first member whose process has ended.
    pub(crate) fn ended(&mut self) -> Option<(usize, PathBuf)> {
        self.members.iter_mut().enumerate().find_map(|(at, member)| {
            let ended = member.child.as_mut()?.try_wait().is_ok_and(|status| status.is_some());
            ended.then(|| (at, member.log.clone()))
        })
    }

    /// Returns the total size in bytes of the members' data files.
    pub(crate) fn stored(&self) -> u64 {
        fn below(dir: &Path) -> u64 {
            let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
            let sizes = entries.map(|entry| match entry.metadata() {
                Ok(found) if found.is_dir() => below(&entry.path()),
                Ok(found) => found.len(),
                Err(_) => 0,
            });
            sizes.sum()
        }
        self.members.iter().map(|member| below(&member.log.with_extension(""))).sum()
    }

    fn wait(&self) -> Result<(), ServersError> {
        let limit = Duration::from_secs(30);
        let deadline = Instant::now() + limit;
        for member in &self.members {
            let address = member.client.trim_start_matches("http://");
            while TcpStream::connect(address).is_err() {
                if Instant::now() > deadline {
                    let program = self.program.clone();
                    let log = member.log.clone();
                    return Err(ServersError::NotServing { program, limit, log });
                }
                std::thread::sleep(Duration::from_millis(50));
            }
        }
        Ok(())
    }

    /// Returns the resident and proportional set sizes of the largest member, in MiB.
    pub(crate) fn memory(&self) -> (f64, f64) {
        let all = self.members.iter().filter_map(|member| member.memory("Rss:").zip(member.memory("Pss:")));
        all.fold((0.0, 0.0), |largest, one| if one.0 > largest.0 { one } else { largest })
    }

    /// Returns the largest anonymous resident memory of any member, in MiB.
    pub(crate) fn anonymous_memory(&self) -> f64 {
        self.members.iter().filter_map(|member| member.memory("Anonymous:")).fold(0.0, f64::max)
    }

    /// Returns the total CPU time of the running members.
    pub(crate) fn cpu_time(&self) -> Duration {
        let ticks = |member: &Member| {
            let stat = member.proc("stat")?;
            let user_and_system = stat.rsplit(')').next()?.split_whitespace().skip(11).take(2);
            user_and_system.map(|ticks| ticks.parse::<u32>().ok()).sum::<Option<u32>>()
        };
        TICK * self.members.iter().filter_map(ticks).sum::<u32>()
    }

    /// Returns the total number of log syncs that the members' metrics report.
    pub(crate) async fn syncs(&self) -> u64 {
        let mut total = 0;
        for member in &self.members {
            let url = format!("{}/metrics", member.client);
            let limit = Duration::from_secs(5);
            let Ok((_, _, text)) = kv_client::fetch::fetch(http::Method::GET, &url, None, None, limit).await
            else {
                continue;
            };
            let name = "etcd_disk_wal_fsync_duration_seconds_count ";
            let count = text.lines().find_map(|line| line.strip_prefix(name)?.trim().parse::<f64>().ok());
            total += count.unwrap_or(0.0) as u64;
        }
        total
    }
}

impl Drop for Servers {
    fn drop(&mut self) {
        for at in 0..self.members.len() {
            self.kill(at);
        }
    }
}

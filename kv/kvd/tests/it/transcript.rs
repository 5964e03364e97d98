//! Tests the command lines of etcdctl 3.4 and 3.5 as users type them.
//!
//! Each script line holds the arguments of an etcdctl command. The text after `<<<` is the command's standard input, in
//! which `\n` separates lines. Watches, locks and elections use the form `A ||| B; C`, which keeps `A` running while
//! `B` and `C` run, and then interrupts `A`.

use std::{
    cell::Cell,
    io::Write as _,
    path::Path,
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use tempfile::NamedTempFile;

use crate::{
    golden::{Block, answer_lengths, check_script, command, compare, lines, normalise},
    process::{KVD, Layout, Member, etcdctl, eventually, has, serves},
    proxies::curl,
};

const COMMANDS: &str = include_str!("commands.txt");

/// The timeout of a command. A hang counts as the command's result, and must not block the rest of the script.
const TIMEOUT: Duration = Duration::from_secs(30);

/// A command and the files it prints to.
struct Running {
    child: Child,
    stdout: NamedTempFile,
    stderr: NamedTempFile,
}

impl Running {
    /// Returns the command's stdout so far, followed by its stderr.
    fn output(&self) -> String {
        let [stdout, stderr] = [&self.stdout, &self.stderr]
            .map(|file| String::from_utf8_lossy(&std::fs::read(file).expect("read")).into_owned());
        stdout + &stderr.lines().filter(|line| line.starts_with("Error")).collect::<Vec<_>>().join("\n")
    }

    /// Waits until the command exits, the condition holds, or `limit` passes.
    fn wait(&mut self, limit: Duration, until: impl Fn(&Self) -> bool) {
        let deadline = Instant::now() + limit;
        while self.is_running() && Instant::now() < deadline && !until(self) {
            std::thread::sleep(Duration::from_millis(5));
        }
    }

    fn is_running(&mut self) -> bool {
        self.child.try_wait().is_ok_and(|status| status.is_none())
    }
}

struct Session<'s> {
    program: &'s str,
    member: Member,
    layout: Layout,
    dir: tempfile::TempDir,
    lease: String,
}

impl Session<'_> {
    /// Starts etcdctl with a line's arguments and standard input.
    fn start(&self, line: &str) -> Running {
        let (arguments, input) = line.split_once(" <<< ").unwrap_or((line, ""));
        let scratch = self.dir.path().to_string_lossy().into_owned();
        let member = if line.contains("MEMBER") { member_id(&self.member.client) } else { String::new() };
        let [stdout, stderr] = [(); 2].map(|()| NamedTempFile::new().expect("a file"));
        let arguments = arguments
            .replace("LEASE", &self.lease)
            .replace("MEMBER", &member)
            .replace("SCRATCH", &scratch)
            .replace("CLIENT", &self.member.client);
        let mut child = Command::new(self.program)
            .env("ETCDCTL_API", "3")
            .args(["--endpoints", &self.member.client, "--command-timeout", "10s"])
            .args(split(&arguments))
            .stdin(Stdio::piped())
            .stdout(stdout.reopen().expect("opened"))
            .stderr(stderr.reopen().expect("opened"))
            .spawn()
            .expect("etcdctl starts");
        let mut stdin = child.stdin.take().expect("piped");
        let _ = stdin.write_all(input.replace("\\n", "\n").as_bytes());
        if line.contains("watch -i") {
            // Keep stdin open, because `watch -i` exits at the end of its input.
            std::mem::forget(stdin);
        }
        Running { child, stdout, stderr }
    }

    fn finish(&mut self, line: &str, mut running: Running) -> String {
        running.wait(TIMEOUT, |_| false);
        let _ = running.child.kill();
        let status = running.child.wait().expect("etcdctl ends");
        let text = running.output();
        if line.starts_with("lease grant")
            && let Some(id) = text.strip_prefix("lease ")
        {
            self.lease = id.split(' ').next().unwrap_or("0").to_owned();
        }
        let text = text.replace(&*self.dir.path().to_string_lossy(), "SCRATCH");
        let shown = normalise(&text, &self.layout);
        let code = status.code().map_or("interrupted".to_owned(), |code| format!("exit {code}"));
        format!("{shown}\n[{code}]")
    }

    fn one(&mut self, line: &str, expected: usize) -> String {
        let Some((long, meanwhile)) = line.split_once(" |||") else {
            let child = self.start(line);
            return self.finish(line, child);
        };
        eventually("earlier watches end", TIMEOUT, || self.has_watchers(0));
        let mut running = self.start(long);
        if long.starts_with("watch") && !meanwhile.is_empty() {
            let commands = long.split_once(" <<< ").map_or(long, |(_, input)| input);
            running.wait(TIMEOUT, |_| self.has_watchers(commands.matches("watch ").count()));
        }
        for short in meanwhile.split(" ; ").map(str::trim).filter(|short| !short.is_empty()) {
            let child = self.start(short);
            let _ = self.finish(short, child);
        }
        // Waits for as much as etcd printed, then a moment for anything more.
        running.wait(TIMEOUT, |it| it.output().lines().count() >= expected);
        running.wait(Duration::from_millis(if expected == 0 { 1000 } else { 150 }), |_| false);
        if running.is_running() {
            let _ = Command::new("kill").arg(running.child.id().to_string()).status();
        }
        let mut answer = self.finish(long, running);
        // Its exit status after a signal does not matter.
        answer.truncate(answer.rfind("\n[").unwrap_or(answer.len()));
        answer
    }

    fn has_watchers(&self, count: usize) -> bool {
        curl(&self.member.client, "/metrics", &[])
            .contains(&format!("\netcd_debugging_mvcc_watcher_total {count}\n"))
    }
}

fn run_all(program: &str, server: &str) -> Vec<Block> {
    run_some(program, server, |_| true)
}

fn run_some(program: &str, server: &str, wanted: impl Fn(&str) -> bool) -> Vec<Block> {
    let transcript = if program == "etcdctl" { "transcript.txt" } else { "transcript-3.5.txt" };
    let dir = tempfile::tempdir().expect("temporary directory");
    let layout = Layout::new("one", dir.path());
    let member = Member::start(
        server,
        &layout,
        &["--bcrypt-cost=4", "--initial-cluster", &format!("one={}", layout.peer)],
    );
    serves(&member.client);
    let mut session = Session { program, member, layout, dir, lease: "0".to_owned() };
    let wanted = lines(COMMANDS).zip(answer_lengths(transcript)).filter(|(line, _)| wanted(line));
    wanted
        .map(|(line, length)| Block { line: line.to_owned(), answer: session.one(command(line), length) })
        .collect()
}

fn member_id(endpoint: &str) -> String {
    let output = etcdctl(endpoint, &["member", "list"], "");
    String::from_utf8_lossy(&output.stdout).split(',').next().unwrap_or_default().to_owned()
}

fn split(line: &str) -> Vec<String> {
    let mut words = Vec::new();
    let mut word = String::new();
    let mut quoted = false;
    let mut any = false;
    for letter in line.chars() {
        match letter {
            '\'' => {
                quoted = !quoted;
                any = true;
            }
            ' ' if !quoted => {
                if any || !word.is_empty() {
                    words.push(std::mem::take(&mut word));
                }
                any = false;
            }
            letter => word.push(letter),
        }
    }
    if any || !word.is_empty() {
        words.push(word);
    }
    words
}

#[test]
fn etcdctl_sees_no_difference() {
    if has("etcdctl") {
        check_script("transcript.txt", "etcd", 150, |server| run_all("etcdctl", server));
    }
}

#[test]
#[ignore = "needs etcd 3.5: `cargo xtask test --long` runs it"]
fn etcdctl_of_3_5_sees_no_difference() {
    if has("etcdctl-3.5") && has("etcdctl") {
        check_script("transcript-3.5.txt", "etcd-3.5", 150, |server| run_all("etcdctl-3.5", server));
    }
}

/// Selects the lines about users and roles. For other commands, kvctl has its own help and usage errors.
fn is_about_users(line: &str) -> bool {
    let subcommands = ["auth ", "user ", "role ", "get own --user ann:wrong", "get own --user nobody:a"];
    // JSON output is left out, because its header depends on what the skipped lines have done.
    subcommands.iter().any(|start| line.starts_with(start)) && !line.contains("-w json")
}

/// Selects the lines before the first watch, which cover replies in all formats. Omits lines for which kvctl has its
/// own help, and lines that crash etcdctl.
fn about_replies() -> impl Fn(&str) -> bool {
    let before = COMMANDS.split(" |||").next().unwrap_or_default();
    let last = lines(before).count() - 1;
    let at = Cell::new(0);
    move |line| {
        let own =
            ["lease", "lease bogus", "get w/1 --bogus", "txn <<< value(\"x\") ~", "txn <<< lease(\"x\")"];
        at.set(at.get() + 1);
        at.get() <= last
            && !own.iter().any(|own| line == *own || own.contains("<<<") && line.starts_with(own))
    }
}

#[test]
fn kvctl_prints_replies_as_etcdctl_does() {
    let program = Path::new(KVD).with_file_name("kvctl");
    if !program.is_file() {
        return must_run::skip("kvctl is not built: cargo build -p kvctl");
    }
    if has("etcdctl") {
        let ours = run_some(&program.to_string_lossy(), KVD, about_replies());
        compare("transcript-3.5.txt", 130, about_replies(), &ours);
    }
}

#[test]
fn kvctl_says_of_users_what_etcdctl_says() {
    let program = Path::new(KVD).with_file_name("kvctl");
    if !program.is_file() {
        return must_run::skip("kvctl is not built: cargo build -p kvctl");
    }
    if has("etcdctl") {
        let ours = run_some(&program.to_string_lossy(), KVD, is_about_users);
        compare("transcript-3.5.txt", 60, is_about_users, &ours);
    }
}

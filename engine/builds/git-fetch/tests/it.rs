//! Tests that fetch from git's own server programs and compare the result with git's checkout. engined's tests cover
//! TLS and ssh.

use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::AtomicBool;

use git_fetch::{Address, Environment, HttpClient};

/// A script that creates the test repositories. In `app.git`, the tag `v1` is stored in a pack, and a later commit is
/// stored as loose objects. The submodule of `app.git` points to a commit that is not the tip of `lib.git`.
const REPOSITORIES: &str = r#"
git init -q -b main lib; cd lib; echo old >l; git add .; git commit -qm 1; pinned=$(git rev-parse HEAD)
echo new >l; git commit -qam 2; git update-server-info; cd ..
git init -q -b main app; cd app; mkdir -p d/e lib; seq 3000 >d/e/long; seq 3001 >d/similar; echo 1 >d.version
echo run >'größe x.sh'; chmod +x *.sh; ln -s d/e link; printf 'a\nb\n' | tee a.bat d/b.bat d/e/c.bat >auto.txt
printf 'a\0\n' >binary.txt; echo '$Id$' >id; printf 'a\0\n\0' >wide; echo '/b.bat binary' >d/.gitattributes
printf '[attr]dos eol=crlf\n*.bat dos\n*.txt text=auto eol=crlf\nid ident\nwide working-tree-encoding=UTF-16LE\n' >.gitattributes
printf '[submodule "lib"]\npath = lib\nurl = ../lib.git\n' >.gitmodules
git add .; git update-index --add --cacheinfo 160000,$pinned,lib; git commit -qm 1; git tag -am 1 v1; git repack -qad
echo 2 >d.version; git commit -qam 2; git update-server-info; cd ..; ln -s app/.git app.git; ln -s lib/.git lib.git"#;

struct Bench {
    directory: tempfile::TempDir,
    server: Child,
    port: u16,
    runtime: tokio::runtime::Runtime,
    secret: (String, &'static str),
    room: u64,
    cancelled: AtomicBool,
}

impl Bench {
    fn start(hash: &str) -> Option<Self> {
        if ["git", "python3"].iter().any(|name| Command::new(name).arg("--version").output().is_err()) {
            must_run::skip("needs git and python3");
            return None;
        }
        let directory = tempfile::tempdir().unwrap();
        let mut command = Command::new("python3");
        command.args(["-c", include_str!("server.py"), "0"]).current_dir(&directory).stdout(Stdio::piped());
        let mut bench = Self {
            server: command.spawn().unwrap(),
            directory,
            port: 0,
            runtime: tokio::runtime::Runtime::new().unwrap(),
            secret: Default::default(),
            room: u64::MAX,
            cancelled: AtomicBool::new(false),
        };
        let printed = BufReader::new(bench.server.stdout.take().unwrap()).lines().next();
        bench.port = printed.unwrap().unwrap().parse().unwrap();
        bench.shell(&format!("export GIT_DEFAULT_HASH={hash}; {REPOSITORIES}"));
        Some(bench)
    }

    fn shell(&self, script: &str) -> String {
        let mut command = Command::new("sh");
        command.args(["-ec", script]).current_dir(&self.directory).env("HOME", self.directory.path());
        command.envs(["GIT_AUTHOR_NAME", "GIT_COMMITTER_NAME", "EMAIL"].map(|name| (name, "test")));
        let output = command.env("GIT_COMMITTER_DATE", "1600000000 +0000").output().unwrap();
        assert!(output.status.success(), "{script}: {output:?}");
        String::from_utf8(output.stdout).unwrap().trim().to_owned()
    }

    /// Fetches into `out`. `HOST` in the URL stands for the server.
    fn fetch(&self, url: &str) -> Result<(), String> {
        let _runtime = self.runtime.enter();
        let address = Address::parse(&url.replace("HOST", &format!("127.0.0.1:{}", self.port)))?;
        let scratch = tempfile::tempdir_in(&self.directory).unwrap();
        let files =
            git_fetch::check_out(&address, &git_fetch::resolve(&address, self)?, scratch.path(), self)?;
        self.shell(&format!("rm -rf out; mv {} out", files.display()));
        Ok(())
    }

    fn fails(&self, url: &str, message: &str) {
        let error = self.fetch(url).expect_err(url);
        assert!(error.contains(message), "{url}: {error}");
    }
}

impl Drop for Bench {
    fn drop(&mut self) {
        self.server.kill().and_then(|()| self.server.wait()).unwrap();
    }
}

impl Environment for Bench {
    fn http_client(&self, _: &str) -> Result<HttpClient, String> {
        let tls = net_tls::client(net_tls::ServerCheck::Any).with_no_client_auth();
        Ok(internet_client::builder(tls)
            .no_proxy()
            .redirect(reqwest::redirect::Policy::none())
            .build()
            .unwrap())
    }

    fn secret(&self, id: &str) -> Result<Option<Vec<u8>>, String> {
        Ok((id == self.secret.0).then(|| self.secret.1.into()))
    }

    fn agent(&self) -> Option<tokio::net::UnixStream> {
        None
    }

    fn progress(&self, _: u64) {}

    fn room(&self) -> u64 {
        self.room
    }

    fn cancelled(&self) -> &AtomicBool {
        &self.cancelled
    }
}

#[test]
fn every_protocol_gives_what_git_checks_out() {
    for hash in ["sha1", "sha256"] {
        let Some(bench) = Bench::start(hash) else { return };
        bench.shell("git -c protocol.file.allow=always clone -q --recursive -b v1 app expected");
        for server in ["http://HOST/v2", "http://HOST/v0", "http://HOST/dumb", "git://HOST"] {
            bench.fetch(&format!("{server}/app.git?keep-git-dir#v1")).expect(server);
            let check =
                "diff -r --no-dereference -x .git expected out; cd out; git fsck --no-dangling; git status -s
                git describe";
            assert_eq!(bench.shell(check), "v1", "{hash} {server}");
            bench.fetch(&format!("{server}/app.git?submodules=false")).expect(server);
            assert_eq!(
                bench.shell("cd out; test ! -e .git; ls -A lib; cat d.version"),
                "2",
                "{hash} {server}"
            );
        }
    }
}

#[test]
fn the_url_chooses_the_commit_and_its_part() {
    let Some(bench) = Bench::start("sha1") else { return };
    let first = bench.shell("git -C app rev-parse main~");
    for (end, check, expected) in [
        (format!("#{first}"), "cat d.version", "1"),
        (format!("?tag=v1&checksum={}", &first[..7]), "cat d.version", "1"),
        (format!("?ref=main&checksum={first}&fetch-by-commit"), "cat d.version", "1"),
        ("#:d/e".into(), "ls -A", "c.bat\nlong"),
        ("?subdir=lib&mtime=commit".into(), "cat l; stat -c %Y l", "old\n1600000000"),
        ("?keep-git-dir".into(), "git log --format=%s main", "2"),
    ] {
        bench.fetch(&format!("http://HOST/v2/app.git{end}")).unwrap();
        assert_eq!(bench.shell(&format!("cd out; {check}")), expected, "{end}");
    }
    bench.fails(&format!("git://HOST/app.git?checksum={first}"), "expected checksum to match");
    bench.fails("git://HOST/app.git?branch=v1", "does not contain ref refs/heads/v1");
    bench.fails("git://HOST/app.git#:link", "has no directory \"link\"");
    bench.fails("git://HOST/nosuch.git", "remote: access denied");
    bench.fails("ssh://git@HOST/app.git", "--ssh default");
}

#[test]
fn credentials_stay_with_their_origin() {
    let Some(mut bench) = Bench::start("sha1") else { return };
    bench
        .fails("http://HOST/private/app.git", "401 Unauthorized: members only; if the repository is private");
    bench.fetch("http://x-access-token:sesame@HOST/private/app.git?keep-git-dir").unwrap();
    bench.shell("! grep -r sesame out");
    bench.fails("http://x-access-token:sesame@HOST/to-localhost/app.git", "401");
    for secret in [
        ("GIT_AUTH_TOKEN".to_owned(), "sesame\r\n"),
        (format!("GIT_AUTH_HEADER.127.0.0.1:{}", bench.port), "Basic eC1hY2Nlc3MtdG9rZW46c2VzYW1l"),
    ] {
        bench.secret = secret;
        bench.fetch("http://HOST/to-127.0.0.1/app.git").unwrap();
        bench.fails("http://HOST/to-localhost/app.git", "401");
    }
}

#[test]
fn damaged_repositories_and_transfers_are_errors() {
    let Some(mut bench) = Bench::start("sha1") else { return };
    bench.fails("http://HOST/cut/app.git", "closed the connection early");
    bench.shell(
        r#"cd lib; tree=$(git rev-parse main:); link=$(printf .. | git hash-object -w --stdin)
        branch() { git branch $1 $(git commit-tree -m x $(printf "$2" | git mktree)); }
        branch up "40000 tree $tree\t..\n"; branch twice "120000 blob $link\ta\n40000 tree $tree\ta\n"
        file() { git rev-parse $1 | sed 's,..,.git/objects/&/,'; }
        cp -f $(file main~:l) $(file main:l); git update-server-info"#,
    );
    bench.fails("http://HOST/dumb/lib.git#up", "invalid file name \"..\"");
    bench.fails("http://HOST/dumb/lib.git#twice", "a: File exists");
    bench.fails("http://HOST/dumb/lib.git", "is corrupt");
    bench.room = 20_000;
    bench.fails("git://HOST/app.git", "no space left");
    bench.cancelled = AtomicBool::new(true);
    bench.fails("git://HOST/app.git", "context canceled");
}

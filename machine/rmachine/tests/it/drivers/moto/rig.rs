//! Starts `cloud.py` or `hetzner.py`, and runs commands on its workstation. A [`Cloud`] can also stand for an
//! [`Account`] at a provider, for the stories that need nothing but commands.

use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use super::real_account::Account;

const ENDPOINT: &str = "http://127.0.0.1:5000";
const TIMEOUT: Duration = Duration::from_secs(120);
/// The script that starts the rig. Other users may be unable to read the checkout, so its programs are bind-mounted.
/// The `hostbox` to install is a script that runs the real program, which avoids copying a large debug build.
const START: &str = r#"chmod 755 .; mkdir -p bin home/.aws; mount --bind "$PROGRAMS" bin
printf '#!/bin/bash\nexec -a "${0##*/}" %s/bin/hostbox "$@"\n' "$PWD" > hostbox
printf '[default]\naws_access_key_id = a\naws_secret_access_key = s\n' > home/.aws/credentials
chown -R 65534 home; exec /usr/bin/python3 -BS "$0""#;

pub(super) struct Cloud {
    /// The first process of the rig's namespaces, or `None` with an account.
    holder: Option<Child>,
    pub(super) account: Option<Account>,
    dir: tempfile::TempDir,
    pub(super) references: PathBuf,
}

impl Cloud {
    pub(super) fn start() -> Option<Self> {
        Self::start_with("cloud.py")
    }

    pub(super) fn start_with(script: &str) -> Option<Self> {
        let programs = Path::new(env!("CARGO_BIN_EXE_rmachine")).parent().unwrap();
        let references = programs
            .ancestors()
            .map(|dir| dir.join("references"))
            .find(|dir| dir.exists())
            .unwrap_or_default();
        let needed =
            [references.join("moto/moto"), references.join("usr/sbin/sshd"), programs.join("hostbox")];
        if let Some(missing) = needed.iter().find(|path| !path.exists()) {
            must_run::skip(format!("{} is missing: run `cargo xtask test`", missing.display()));
            return None;
        }
        if !test_kit::can_unshare(&["--net"]) {
            return None;
        }
        let dir = tempfile::Builder::new().prefix("moto-").tempdir_in("/tmp").unwrap();
        let mut holder = Command::new("unshare")
            .args(["--net", "--mount", "--pid", "--fork", "--mount-proc", "sh", "-ec", START])
            .arg(format!("{}/tests/it/drivers/moto/{script}", env!("CARGO_MANIFEST_DIR")))
            .current_dir(dir.path())
            .env_clear()
            .env("PATH", "/usr/sbin:/usr/bin")
            .envs([
                ("PROGRAMS", programs),
                ("REFERENCES", &references),
                ("PYTHONPATH", &references.join("moto")),
            ])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut line = String::new();
        BufReader::new(holder.stdout.as_mut().unwrap()).read_line(&mut line).unwrap();
        let cloud = Self { holder: Some(holder), account: None, dir, references };
        assert_eq!(line, "ready\n", "{script} did not start");
        Some(cloud)
    }

    /// Runs commands on this computer, with `dir` for their files. The directory stays until the caller deletes it.
    pub(super) fn of_account(account: Account, mut dir: tempfile::TempDir) -> Self {
        dir.disable_cleanup(true);
        std::fs::create_dir(dir.path().join("home")).unwrap();
        Self { holder: None, account: Some(account), dir, references: PathBuf::new() }
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Returns the cgroup for the hosts' containers.
    pub(super) fn cgroup(&self) -> String {
        format!("rmtest-{}", self.dir.path().file_name().unwrap().display())
    }

    /// Puts a reference program into the workstation's PATH.
    pub(super) fn add_tool(&self, program: &str, name: &str) {
        let program = test_kit::installed(program).expect("`cargo xtask test` provides the program");
        std::fs::create_dir_all(self.path("tools")).unwrap();
        std::fs::copy(program, self.path("tools").join(name)).unwrap();
    }

    /// Gives the workstation Docker's client with its plugins Compose and buildx.
    pub(super) fn add_compose(&self) {
        self.add_tool("docker-current", "docker");
        let client = test_kit::installed("docker-current").and_then(|link| link.canonicalize().ok()).unwrap();
        let plugins = client.with_file_name("cli-plugins");
        self.ok("mkdir -p .docker/cli-plugins");
        if self.account.is_some() {
            self.ok(&format!("ln -s '{}'/* .docker/cli-plugins", plugins.display()));
            return;
        }
        self.configure(&format!(
            "mount --bind -o ro {} {}",
            plugins.display(),
            self.path("home/.docker/cli-plugins").display()
        ));
    }

    /// Creates the cluster `prod` with these flags and names, and gives the workstation Docker's client.
    pub(super) fn create_prod(&self, machines: &str) {
        self.add_tool("docker-current", "docker");
        let flags = format!("--amazonec2-ami {} --engine-opt cgroup-parent={}", self.image(), self.cgroup());
        self.ok(&format!("rmachine create -d amazonec2 {flags} --cluster prod {machines}"));
        self.eventually("rmachine ssh a docker node ls");
    }

    pub(super) fn enter(&self) -> Command {
        let mut command = Command::new("/usr/bin/nsenter");
        let pid = self.holder.as_ref().expect("an account has no namespaces").id();
        command.args([format!("--target={pid}"), format!("--pid=/proc/{pid}/ns/pid_for_children")]);
        command.args(["--net", "--mount"]).stdin(Stdio::null()).env_clear();
        command.env("PATH", format!("{0}/bin:{0}/tools:/usr/sbin:/usr/bin", self.dir.path().display()));
        command
    }

    /// Runs a script as root on the workstation.
    pub(super) fn configure(&self, script: &str) {
        assert!(self.enter().args(["sh", "-ec", script]).status().unwrap().success(), "{script}");
    }

    /// Runs a script as the workstation's user.
    pub(super) fn run(&self, script: &str) -> crate::RunOutput {
        if let Some(account) = &self.account {
            return account.run(self.dir.path(), script);
        }
        let mut command = self.enter();
        let start = Instant::now();
        command.args(["setpriv", "--reuid=65534", "--regid=65534", "--clear-groups", "sh", "-ec"]);
        command
            .arg(format!("cd; {script}"))
            .env("HOME", self.path("home"))
            .env("RMACHINE_HOSTBOX", self.path("hostbox"));
        command.envs([
            ("AWS_ENDPOINT_URL", ENDPOINT),
            ("AWS_REGION", "eu-central-1"),
            ("AWS_EC2_METADATA_DISABLED", "true"),
            ("HCLOUD_ENDPOINT", ENDPOINT),
            ("HCLOUD_TOKEN", "t"),
        ]);
        let output = crate::decode_output(command.output().unwrap());
        println!("$ {script:.200} ({:.1?})\n{:.2000}{}", start.elapsed(), output.out, output.err);
        output
    }

    #[track_caller]
    pub(super) fn ok(&self, script: &str) -> String {
        let output = self.run(script);
        assert_eq!(output.code, 0, "{script}: {}{}", output.out, output.err);
        output.out.trim().to_owned()
    }

    /// Asserts that the script's last command prints `text`, on either stream.
    #[track_caller]
    pub(super) fn prints(&self, script: &str, text: &str) {
        let output = self.ok(&format!("{script} 2>&1"));
        assert!(output.contains(text), "{output}");
    }

    #[track_caller]
    pub(super) fn eventually(&self, script: &str) {
        test_kit::Wait::up_to(TIMEOUT).every_ms(500).until(script, || self.run(script).code == 0);
    }

    fn request(&self, action: &str) -> String {
        // moto reads the region and the service from the signature, and does not check it.
        let header = "Authorization: AWS4-HMAC-SHA256 Credential=a/20260101/eu-central-1/ec2/aws4_request";
        self.ok(&format!("curl -sSf -H '{header}' -d 'Version=2016-11-15&Action={action}' {ENDPOINT}"))
    }

    /// Calls EC2 without rmachine, and returns the text of every `element` in the response.
    pub(super) fn ec2(&self, action: &str, element: &str) -> Vec<String> {
        texts(&self.request(action), element)
    }

    /// Returns the id of an image for amd64.
    pub(super) fn image(&self) -> String {
        self.ec2("DescribeImages&Filter.1.Name=architecture&Filter.1.Value.1=x86_64", "imageId").remove(0)
    }

    /// Returns the sorted address ranges that may connect to `port`, according to the security groups that match the
    /// filter.
    pub(super) fn sources(&self, filter: &str, value: &str, port: u16) -> Vec<String> {
        let groups =
            self.request(&format!("DescribeSecurityGroups&Filter.1.Name={filter}&Filter.1.Value.1={value}"));
        let inbound =
            groups.split("<ipPermissions>").skip(1).filter_map(|it| it.split("</ipPermissions>").next());
        let bound = |rule, name| texts(rule, name)[0].parse::<u16>().unwrap();
        let rules = inbound.flat_map(|rules| rules.split("<ipProtocol>").skip(1));
        let matching = rules.filter(|rule| (bound(rule, "fromPort")..=bound(rule, "toPort")).contains(&port));
        let mut sources: Vec<String> = matching.flat_map(|rule| texts(rule, "cidrIp")).collect();
        sources.sort();
        sources
    }
}

fn texts(xml: &str, element: &str) -> Vec<String> {
    xml.split(&format!("<{element}>"))
        .skip(1)
        .filter_map(|rest| Some(rest.split_once('<')?.0.into()))
        .collect()
}

impl Drop for Cloud {
    fn drop(&mut self) {
        let Some(holder) = &mut self.holder else { return };
        // `wait` closes the holder's stdin, which ends every process in the namespaces.
        let _ = holder.wait();
        let pattern = format!("*/{}*", self.cgroup());
        let mut find = Command::new("find");
        let _ = find.args(["/sys/fs/cgroup", "-depth", "-type", "d", "-path", &pattern, "-delete"]).status();
    }
}

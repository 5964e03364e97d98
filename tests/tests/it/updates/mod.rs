//! Tests updates and rollbacks of machines that boot from their own disk.

mod arm64;
pub(crate) mod bare;
mod boot_menu;
mod disk_image;
mod in_turn;
mod installed;
mod one_machine;
mod timing;

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result};
use system_tests::{Config, Release, Workstation};

const TIMEOUT: Duration = Duration::from_secs(240);

/// The kernel argument that makes a release fail the health check in the machine's config.
const UNHEALTHY: &str = "story.unhealthy";
/// The kernel argument of a release that panics.
const PANICS: &str = "rdinit=/missing";

/// A process that ends with the test.
pub(crate) struct Process {
    pub(crate) child: Child,
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// A release source behind a stock web server, with a store of its own.
struct Source {
    _server: Process,
    publisher: Workstation,
    port: String,
}

impl Source {
    fn start() -> Result<Self> {
        let publisher = Workstation::new()?;
        let mut python = Command::new("python3");
        python
            .args(["-um", "http.server", "0", "--bind", "127.0.0.1", "--directory"])
            .arg(publisher.store().join("www"));
        let mut server = Process { child: python.stdout(Stdio::piped()).stderr(Stdio::null()).spawn()? };
        let mut greeting = String::new();
        BufReader::new(server.child.stdout.as_mut().context("no output")?).read_line(&mut greeting)?;
        let port =
            greeting.split(' ').skip_while(|word| *word != "port").nth(1).context("no port")?.to_owned();
        Ok(Self { _server: server, publisher, port })
    }

    /// Writes the config of a machine that follows this source, and returns its path.
    fn config(&self, base: Config, tries: u8) -> Result<String> {
        let settings =
            format!("SOURCE=http://10.0.2.2:{}\nINTERVAL=2s\nTRIES={tries}\nHEALTH_SETTLE=1s\n", self.port);
        let check = format!(
            "[Unit]\nBefore=boot-complete.target\n[Service]\nType=oneshot\nExecStart=/bin/grep -qv {UNHEALTHY} /proc/cmdline\n\
             [Install]\nRequiredBy=boot-complete.target\n"
        );
        let config = base
            .file("/etc/rmachine/update.conf", 0o644, &settings)
            .file("/etc/rmachine/update-keys.pem", 0o644, &self.publisher.rmachine(&["image", "keys"])?)
            .unit("check.service", &check);
        let path = self.publisher.store().join("config.ign");
        fs::write(&path, config.text())?;
        Ok(path.display().to_string())
    }

    fn publish(&self, version: &str, argument: &str) -> Result<()> {
        self.publish_image(&variant(&self.publisher, version, argument)?)
    }

    fn publish_image(&self, image: &str) -> Result<()> {
        let www = self.publisher.store().join("www").display().to_string();
        let mut command = self.publisher.command(&["image", "publish", &www, "--image", image]);
        system_tests::ran(command.env_remove("RMACHINE_SIGNING_KEY"))?.stdout_if_ok("image publish").map(drop)
    }
}

/// Creates a copy of the release under test with another version and a further kernel argument, and returns its
/// directory.
pub(crate) fn variant(here: &Workstation, version: &str, argument: &str) -> Result<String> {
    variant_of(&Release::find()?, here, version, argument)
}

pub(crate) fn variant_of(
    release: &Release,
    here: &Workstation,
    version: &str,
    argument: &str,
) -> Result<String> {
    let dir = here.store().join(version);
    let mut manifest: serde_json::Value =
        serde_json::from_slice(&fs::read(release.dir().join("manifest.json"))?)?;
    manifest["version"] = version.into();
    manifest["cmdline"] = format!("{} {argument}", release.word("cmdline")).into();
    fs::create_dir(&dir)?;
    for name in manifest["files"].as_object().context("no files")?.keys() {
        std::os::unix::fs::symlink(release.dir().join(name).canonicalize()?, dir.join(name))?;
    }
    fs::write(dir.join("manifest.json"), manifest.to_string())?;
    Ok(dir.display().to_string())
}

fn console(here: &Workstation, machine: &str) -> String {
    read_log(&here.machine_dir(machine).join("serial.log"))
}

fn read_log(path: &Path) -> String {
    String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).into_owned()
}

/// Waits until the text that `read` returns has a line with all these parts; `$` stands for the line's end.
fn wait_for_line(parts: &[&str], read: impl Fn() -> String) -> Result<()> {
    let took =
        test_kit::Wait::up_to(TIMEOUT).every_ms(200).try_until(&format!("a line with {parts:?}"), || {
            let text = read();
            let is_it = |line: &str| parts.iter().all(|part| format!("{}$", line.trim_end()).contains(part));
            if text.lines().any(is_it) { Ok(()) } else { Err(text) }
        })?;
    println!("{:6.1} s until {parts:?}", took.as_secs_f64());
    Ok(())
}

//! Tests power control through management controllers, using the Redfish emulator of sushy-tools and the IPMI emulator
//! of pyghmi. No computer is attached, so every wait for a computer times out.

use std::fs;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;
use system_tests::lan::{Lan, ROUTER};
use system_tests::{Workstation, eventually, ran};
use test_kit::{Authority, Daemon};

use super::{create_with_vm_image, refused, run};

const START_TIMEOUT: Duration = Duration::from_secs(90);
/// The only password that fakebmc accepts.
const PASSWORD: &str = "password";
const SYSTEM: &str = "/redfish/v1/Systems/27946b59-9e44-4fa7-8e91-f3527a1ef094";

/// The state of a management controller, as the test reads it without using rmachine.
#[derive(Debug)]
struct Seen {
    is_on: bool,
    boots_from_network: bool,
}

#[test]
fn redfish_switches_the_power() -> Result<()> {
    let lan = Lan::new()?;
    let here = &Workstation::new()?;
    let dir = here.store().join("sushy");
    let (cert, key) = Authority::new(&dir, "vendor").issue("controller", "", "controller");
    let settings = format!(
        "import bcrypt, pathlib\nSUSHY_EMULATOR_STATE_DIR = '.'\nSUSHY_EMULATOR_AUTH_FILE = 'users'\n\
         pathlib.Path('users').write_bytes(b'admin:' + bcrypt.hashpw(b'{PASSWORD}', bcrypt.gensalt(4)))\n"
    );
    fs::write(dir.join("settings.py"), settings)?;
    let mut sushy = python(&lan, "sushy_tools.emulator.main")?;
    sushy.args(["--fake", "-i", &ROUTER.to_string(), "-p", "443", "--config"]).arg(dir.join("settings.py"));
    let _sushy =
        Daemon::spawn(sushy.arg("--ssl-certificate").arg(&cert).arg("--ssl-key").arg(key).current_dir(&dir))?;
    let observe = || {
        let text = output(&format!("curl -fsSk --noproxy * -u admin:{PASSWORD} https://{ROUTER}{SYSTEM}"))?;
        let system: Value = serde_json::from_str(&text)?;
        let boots_from_network = system["Boot"]["BootSourceOverrideTarget"] == "Pxe";
        Ok(Seen { is_on: system["PowerState"] == "On", boots_from_network })
    };
    eventually("it answers", START_TIMEOUT, || observe().map(drop))?;

    let controller = format!("redfish://admin@{ROUTER}");
    refused(here, &create(here, &controller, PASSWORD)?, "is not trusted")?;
    let line = output(&format!("openssl x509 -noout -sha256 -fingerprint -in {}", cert.display()))?;
    let (_, hash) = line.split_once('=').context("no fingerprint")?;
    story(here, &format!("{controller} --metal-controller-fingerprint {hash}"), observe)
}

#[test]
fn ipmi_switches_the_power() -> Result<()> {
    let lan = Lan::new()?;
    let here = &Workstation::new()?;
    let _fakebmc = Daemon::spawn(&mut python(&lan, "pyghmi.cmd.fakebmc")?)?;
    let chassis = |words| {
        output(&format!("ipmitool -I lanplus -C 3 -H {ROUTER} -U admin -P {PASSWORD} chassis {words}"))
    };
    let observe = || {
        let boots_from_network = chassis("bootparam get 5")?.contains("Force PXE");
        Ok(Seen { is_on: chassis("power status")?.contains("is on"), boots_from_network })
    };
    eventually("it answers", START_TIMEOUT, || observe().map(drop))?;
    story(here, &format!("ipmi://admin@{ROUTER}?cipher=3"), observe)
}

fn story(here: &Workstation, controller: &str, observe: impl Fn() -> Result<Seen>) -> Result<()> {
    refused(here, &create(here, controller, "wrong")?, "user and password")?;
    ensure!(run(here, "ls -q")?.is_empty());
    ensure!(matches!(observe()?, Seen { is_on: false, boots_from_network: false }));
    refused(here, &create(here, controller, PASSWORD)?, "no installer answered")?;
    ensure!(matches!(observe()?, Seen { is_on: true, boots_from_network: true }));
    refused(here, &create(here, controller, PASSWORD)?, "reports that it is on")?;
    fs::remove_file(here.store().join("secret"))?;
    ensure!(!run(here, "inspect a")?.contains(PASSWORD));

    // Edit the record to imitate a computer that was installed and whose system now hangs.
    let path = here.machine_dir("a").join("config.json");
    let mut record: Value = serde_json::from_slice(&fs::read(&path)?)?;
    record["Progress"] = "done".into();
    record["Driver"]["IPAddress"] = "192.168.77.101".into();
    fs::write(&path, record.to_string())?;
    for (off, on) in [("kill a", "start"), ("stop a", "restart")] {
        ensure!(run(here, "status a")? == "Starting\n");
        run(here, off)?;
        ensure!(!observe()?.is_on);
        ensure!(run(here, "status a")? == "Stopped\n");
        refused(here, &format!("{on} --timeout 1 a"), "did not answer at")?;
        ensure!(observe()?.is_on);
    }
    Ok(())
}

fn create(here: &Workstation, controller: &str, password: &str) -> Result<String> {
    fs::write(here.store().join("secret"), format!("{password}\n"))?;
    Ok(format!(
        "{} --metal-mac 52:54:00:77:00:01 --metal-boot-timeout 0 --timeout 1 --metal-controller {controller} \
         --metal-controller-password-file secret a",
        create_with_vm_image()?
    ))
}

fn python(lan: &Lan, module: &str) -> Result<Command> {
    let test = std::env::current_exe()?;
    let packages = test.ancestors().map(|dir| dir.join("references/controllers")).find(|dir| dir.exists());
    let mut command = lan.on_router("/usr/bin/python3");
    command.args(["-m", module]).env("PYTHONPATH", packages.context("run it with `cargo xtask test`")?);
    Ok(command)
}

fn output(line: &str) -> Result<String> {
    let words: Vec<&str> = line.split(' ').collect();
    ran(Command::new(words[0]).args(&words[1..]))?.stdout_if_ok(line)
}

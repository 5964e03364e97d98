//! Tests a compose application and a swarm stack, both started by units with the machine's own `docker`.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, anyhow};
use system_tests::{Plain, Web, busybox, ran, sha256};

const FILES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/configs/servers");
const LOADER: &str = "/lib64/ld-linux-x86-64.so.2";

/// Reads the real compose plugin. If it is dynamically linked, it is patched to use the loader that the config
/// installs.
fn compose() -> Result<Vec<u8>> {
    let mut find = Command::new("sh");
    find.args(["-c", r#"readlink -e "$(command -v docker-current)""#]);
    let client = ran(&mut find)?.stdout_if_ok("no docker-current: `cargo xtask setup --references`")?;
    let mut program = fs::read(Path::new(client.trim()).with_file_name("cli-plugins/docker-compose"))?;
    if let Some(at) = program[..4096].windows(LOADER.len()).position(|bytes| bytes == LOADER.as_bytes()) {
        program[at..at + 6].copy_from_slice(b"/opt/l");
    }
    Ok(program)
}

#[test]
fn units_start_a_compose_application_and_a_stack() -> Result<()> {
    let machine = Plain::new()?.memory(768).disk(1024)?;
    fs::write(machine.path("compose"), compose()?)?;
    let web = Web::serve_files(BTreeMap::from([
        ("/compose".into(), fs::read(machine.path("compose"))?),
        ("/loader".into(), fs::read(LOADER)?),
        ("/busybox.tar".into(), fs::read(busybox(&machine.path(""))?)?),
    ]))?;

    // Use the examples unchanged, except for the plugin's source and hash.
    let read = |name: &str| fs::read_to_string(Path::new(FILES).join(name));
    let mut example = read("compose-behind-proxy.bu")?;
    let hash = format!("sha256-{}", sha256(&machine.path("compose"))?);
    for (key, local) in [("source: ", web.from_machine("/compose")), ("hash: ", hash)] {
        let public = example.lines().find_map(|line| line.trim().strip_prefix(key)).context(key)?;
        example = example.replace(public, &local);
    }
    fs::write(machine.path("compose-behind-proxy.bu"), example)?;
    fs::write(machine.path("swarm-stack.bu"), read("swarm-stack.bu")?)?;
    let both = read("applications.bu")?.replace("WEB", &web.from_machine(""));
    let both = both.replace("KEY", &format!("{:?}", machine.key()?.trim()));
    let parsed = config_file::parse(both.as_bytes(), Path::new("applications.bu"), Some(&machine.path("")))
        .map_err(|rejected| anyhow!("{rejected}"))?;

    let machine = machine.config(&serde_json::to_string(&parsed.config)?)?;
    let mut running = machine.start()?;
    running.reached("ready")?;
    let script = Path::new(FILES).join("applications.sh");
    ran(running.copier("scp").arg(script).arg("core@127.0.0.1:/tmp"))?.stdout_if_ok("scp")?;
    running.ssh("sudo sh -ex /tmp/applications.sh >&2").map(drop)
}

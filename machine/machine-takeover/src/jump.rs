//! Copies the release to the old system, and makes the old system start our installer.

use hostos_api::manifest::{MANIFEST_FILE, SIGNATURE_FILE};
use install_api::takeover::{CONFIG_FILE, KEXEC_FILE, OWN_CONFIG};
use machine_core::driver::{DriverError, Session};
use machine_provision::{Shell, quote};
use machine_ssh::KeyPair;
use machine_store::Image;
use takeover_core::{Stage, checks};

use crate::plan::{Plan, drivers_of};
use crate::record::Record;
use crate::{Request, step, watch};

/// The file with the output of the kexec command.
pub(crate) const LOG: &str = "/run/rmachine-takeover.log";
/// The size of the pieces in which a file is uploaded. Ctrl-C is noticed between pieces.
const PIECE: usize = 8 << 20;

pub(crate) fn jump(plan: Plan, request: &dyn Request, session: &Session<'_>) -> Result<Record, DriverError> {
    let Plan { facts, image, disk, kept, directory } = plan;
    // Log in again, because the user may have taken a long time to answer the confirmation prompt.
    let shell = request.log_in(session)?;
    let host_key = KeyPair::generate("")
        .map_err(|error| DriverError::failed("could not create an ssh key").source(error))?;
    let config = kept.for_installer(&host_key);
    let mut record = Record {
        stage: Stage::Untouched,
        deadline: 2 * session.ready_limit.as_secs().clamp(30, 1800),
        old_boot: watch::boot_id(&shell)?,
        host_key: host_key.public,
        disk,
        named: crate::named(request),
        config_digest: String::new(),
        drivers: drivers_of(&image)?,
        kept,
    };
    let loaded = copy(&shell, &directory, &image, &config, session)
        .and_then(|()| load(&shell, &directory, &image, record.deadline))
        .and_then(|()| record.save(Stage::Jumped, session.place));
    if let Err(error) = loaded {
        if shell.root(&format!("rm -rf {directory}")).is_err() {
            crate::warn(session, format!("{directory} stays on the server, until the next attempt"));
        }
        return Err(error);
    }
    let start = if facts.init_can_kexec() { "systemctl kexec" } else { "/proc/self/fd/3 start" };
    let script = format!(
        "exec 3<{directory}/kexec; rm -rf {directory}; trap '' HUP; (sleep 1; {start}) </dev/null >{LOG} 2>&1 &"
    );
    if let Err(error) = shell.root(&format!("sh -c {}", quote(&script))) {
        // The command may have arrived despite the error. Only waiting for our system will show that.
        crate::warn(session, error.message);
    }
    step(session, "starting our system in its memory");
    Ok(record)
}

fn copy(
    shell: &Shell,
    directory: &str,
    image: &Image,
    config: &str,
    session: &Session<'_>,
) -> Result<(), DriverError> {
    let files = &image.manifest.files;
    let megabytes = files.values().map(|file| file.size).sum::<u64>() / 1_000_000;
    step(session, format!("copying the image {}, {megabytes} MB", image.id));
    let unreadable = || DriverError::failed(format!("could not read the image {}", image.id));
    let read = |name: &str| std::fs::read(image.dir.join(name)).map_err(|error| unreadable().source(error));
    shell.root(&format!("rm -rf {directory} && mkdir -p {directory}/release && chmod 700 {directory}"))?;
    for name in files.keys().map(String::as_str).chain([MANIFEST_FILE, SIGNATURE_FILE]) {
        for piece in read(name)?.chunks(PIECE) {
            session.cancel.check()?;
            shell.root_with(&format!("cat >> {directory}/release/{}", quote(name)), piece)?;
        }
    }
    let program =
        zstd::decode_all(read(KEXEC_FILE)?.as_slice()).map_err(|error| unreadable().source(error))?;
    shell.write(&format!("{directory}/kexec"), 0o700, &program)?;
    shell.write(&format!("{directory}/release/{CONFIG_FILE}"), 0o600, config.as_bytes())?;
    session.cancel.check()
}

fn load(shell: &Shell, directory: &str, image: &Image, deadline: u64) -> Result<(), DriverError> {
    let manifest = &image.manifest;
    let line = format!(
        "{} {} {OWN_CONFIG} rmachine.trial={deadline}",
        manifest.cmdline,
        install_api::KERNEL_ARGUMENT
    );
    let arguments = [&manifest.kernel, &manifest.initramfs, &line].map(|word| quote(word)).join(" ");
    let output = shell
        .root(&format!("{directory}/kexec load {directory}/release {arguments} 2>&1 && echo loaded; true"))?;
    match output.lines().last().unwrap_or_default() {
        "loaded" => Ok(()),
        reason => Err(crate::refused(checks::failed_load(reason))),
    }
}

//! Upgrades a machine that boots from its own disk. It hands the release to the machine's updater over ssh, and follows
//! the updater's progress.

use std::time::{Duration, Instant};

use boot_disk::Release;
use hostos_api::manifest::MANIFEST_FILE;
use hostos_api::update::{ReleaseId, Status};
use machine_cluster::upgrades::IMAGE_UPLOAD as UPLOAD;
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::machine::Machine;
use machine_control::progress::Printer;
use machine_control::ssh::{CommandError, output_as_root, run_as_root, ssh_failure, target};
use machine_control::tasks::runtime;
use machine_ssh::Session;
use machine_store::Image;

use super::Upgrade;
use super::job::{Job, Target};

const STATUS_TIMEOUT: Duration = Duration::from_secs(15);
/// The interval between status polls. Each poll is a login, which takes time from a slow machine that is still booting.
const POLL_INTERVAL: Duration = Duration::from_secs(3);
/// The timeout for each step after the upload. It is long enough for three boot attempts that each hang until the
/// watchdog resets the machine.
const STEP_TIMEOUT: Duration = Duration::from_secs(40 * 60);

pub(super) fn status(machine: &Machine) -> Result<Status, Failure> {
    let text = output_as_root(machine, "hostos update status --format json", STATUS_TIMEOUT)?;
    serde_json::from_str(&text)
        .map_err(|error| Failure::because("its updater gave an unexpected answer", &error))
}

/// Returns whether the machine runs the `metal` image, judging by its kernel. In every release, only the `vm` image has
/// Debian's cloud kernel.
pub(super) fn is_metal(machine: &Machine) -> Result<bool, Failure> {
    Ok(!output_as_root(machine, "uname -r", STATUS_TIMEOUT)?.contains("-cloud-"))
}

pub(super) fn upgrade(job: &mut Job<'_>, target: &Target) -> Result<(), Failure> {
    let Target { image, release } = target;
    job.ensure_running()?;
    let name = job.machine.record.name.clone();
    if follow(job, job.timeout(), |status| !status.on_trial)?.release != *release {
        deliver(job.context, job.args, &job.machine, &job.printer, target)
            .and_then(|()| apply(job, release))
            .map_err(|failure| failure.within(&format!("machine `{name}` is not upgraded")))?;
        let status = follow(job, STEP_TIMEOUT, |status| {
            !status.on_trial && !status.locking && status.pending.as_ref() != Some(release)
        })?;
        if status.release != *release {
            return Err(Failure::new(format!("machine `{name}` runs its old {status}"))
                .hint(format!("see `rmachine ssh {name} journalctl -b -1`")));
        }
    }
    job.printer.step(&format!("runs image {}", image.id));
    if job.machine.driver.image().is_some() { job.set_image(&image.id) } else { Ok(()) }
}

/// Copies the image to where the machine's updater will look for it. With `--retry`, lifts the image's rejection.
pub(super) fn deliver(
    context: &Context,
    args: &Upgrade,
    machine: &Machine,
    printer: &Printer,
    Target { image, release }: &Target,
) -> Result<(), Failure> {
    printer.step(&format!("copying image {release}"));
    upload(context, machine, image)?;
    if args.retry {
        // Ignore errors, because the command fails if the release was not rejected.
        let _ = run_as_root(machine, &format!("hostos update allow {release}"));
    }
    Ok(())
}

fn upload(context: &Context, machine: &Machine, image: &Image) -> Result<(), Failure> {
    let release = Release::open(&image.dir)
        .and_then(|release| release.check_bootable().map(|()| release))
        .map_err(|error| Failure::because("the image cannot be used", &error))?;
    run_as_root(machine, &format!("rm -rf {UPLOAD} && mkdir -p {UPLOAD}"))?;
    let target = target(machine)?;
    let copy = async {
        let failed = |error| Failure::because("could not copy the image", &error);
        let session = Session::connect_as_root(&target).await.map_err(|error| ssh_failure(&error))?;
        let files = session.files().await.map_err(failed)?;
        for name in release.slot_files().into_iter().chain([MANIFEST_FILE]) {
            context.cancel().check()?;
            files.upload(&release.dir().join(name), UPLOAD, false).await.map_err(failed)?;
        }
        Ok(())
    };
    // Each request of the copy has its own timeout.
    runtime()?.block_on(copy).inspect_err(|_| {
        // Remove the partial upload, because the disk may be full. If the connection was lost, this command fails too,
        // and the next upload removes the files.
        let _ = run_as_root(machine, &format!("rm -rf {UPLOAD}"));
    })
}

/// Makes the machine's updater apply the uploaded release. The command runs as root and names the release's digest, so
/// the machine trusts the release without knowing the key that signed it.
fn apply(job: &Job<'_>, release: &ReleaseId) -> Result<(), Failure> {
    let mut command = format!("hostos update apply {UPLOAD} --digest {}", release.digest);
    if job.args.allows_downgrade() {
        command.push_str(" --allow-downgrade");
    }
    if job.machine.record.host_options.cluster.is_some() && !job.lock.is_shared() {
        command.push_str(" --force");
    }
    let Err(failure) = output_as_root(&job.machine, &command, STEP_TIMEOUT) else { return Ok(()) };
    let error = failure.source().and_then(|source| source.downcast_ref::<CommandError>());
    let printed = error.map_or("", |error| error.stderr.as_str());
    // If the command printed no error, the restart has cut the connection. The updater's status will show the outcome.
    printed.split_once("error: ").map_or(Ok(()), |(_, reason)| Err(Failure::new(reason)))
}

/// Prints each change of the updater's status until `is_done` returns true. Tolerates the machine being unreachable for
/// up to `silence`.
fn follow(job: &Job<'_>, silence: Duration, is_done: impl Fn(&Status) -> bool) -> Result<Status, Failure> {
    let name = &job.machine.record.name;
    let mut shown = String::new();
    let mut changed = Instant::now();
    let mut answered = Instant::now();
    while changed.elapsed() < STEP_TIMEOUT {
        job.context.cancel().check()?;
        match status(&job.machine) {
            Ok(status) if is_done(&status) => return Ok(status),
            Ok(status) if status.to_string() != shown => {
                shown = status.to_string();
                changed = Instant::now();
                answered = Instant::now();
                job.printer.step(&shown);
            }
            Ok(_) => answered = Instant::now(),
            Err(failure) if answered.elapsed() > silence => return Err(failure),
            Err(_) => {}
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    Err(Failure::new(format!("the update of machine `{name}` makes no progress: {shown}"))
        .hint(format!("it continues by itself; `rmachine ssh {name} sudo hostos update cancel` ends it")))
}

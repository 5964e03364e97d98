//! `rmachine apply --restore`: rebuilds a cluster from its file and its bucket, after the loss of everything.
//!
//! The order is machines, store, volumes, and then the rest of the file. The restored services wait by themselves
//! until their volumes are back, because the restored records name machines that are gone. Each part is skipped if the
//! cluster shows that it is done, so the command can be repeated, and never rolls back a cluster that works.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use backup_core::Bucket;
use machine_cluster::backups::source::{self, Fetched};
use machine_cluster::kv::{Kv, eventually};
use machine_cluster::{backups, cluster, restore, turn};
use machine_control::confirm::{Answer, ask};
use machine_control::failure::Failure;
use swarm_api::volumes::{Condition, Phase, RestoreRequest, Volume, VolumeStatus};
use volume_health::age;

use super::input::Input;
use super::observe::ANSWER_TIMEOUT;
use super::{Run, converge, stacks};
use crate::volumes::{Volumes, after_loss, now, select, watch};

/// How long the managers may refuse a restore, while the restored swarm gets to know its new machines.
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// How long the preferred machine may be refused before any other will do.
const PREFERENCE_TIMEOUT: Duration = Duration::from_secs(10);

/// Changes the file's meaning for a rehearsal, which has no floating addresses and only reads the bucket.
pub(super) fn make_rehearsal(input: &mut Input) {
    input.file.addresses = None;
    if let Some(settings) = &mut input.backups {
        settings.source = settings.upload.take().map(|upload| upload.bucket);
    }
}

pub(super) fn run(run: &Run<'_>, key: &Path) -> Result<ExitCode, Failure> {
    let settings = run.input.backups.as_ref();
    let Some((settings, bucket)) = settings.and_then(|it| Some((it, it.readable_bucket()?))) else {
        return Err(Failure::new(format!("{} names no bucket to restore from", run.args.file.display()))
            .hint("add the lost cluster's settings under `backups`, with `to`"));
    };
    source::read_key(key)?;
    // The backup is fetched first, so that a wrong key or a damaged backup costs no servers.
    let backup = if needs_store(run, bucket)? { Some(fetch(run, bucket, key)?) } else { None };
    if let Some(backup) = &backup {
        print_plan(run, bucket, backup)?;
        let machines = Run { machines_only: true, ..*run };
        let code = converge(&machines)?;
        if run.args.dry_run.is_set() {
            return Ok(code);
        }
    }
    let _turn =
        if run.args.dry_run.is_set() { None } else { Some(turn::take(run.context, run.cluster, "apply")?) };
    // The cluster may have had no quorum before, so only now is it certain that its store has nothing of value.
    if let Some(backup) = &backup
        && needs_store(run, bucket)?
    {
        restore::restore_fetched(run.context, run.cluster, backup, Answer::Yes).map(drop)?;
    }
    if !run.args.dry_run.is_set() {
        let present =
            eventually(run.context, ANSWER_TIMEOUT, || backups::settings(run.context, run.cluster))?;
        if present.readable_bucket().is_none() {
            backups::set(run.context, run.cluster, settings)?;
        }
    }
    restore_volumes(run, backup.is_some())?;
    converge(run)
}

/// Returns whether the store has yet to be restored. Fails if that would replace anything of value.
fn needs_store(run: &Run<'_>, bucket: &Bucket) -> Result<bool, Failure> {
    let name = run.cluster;
    let Some(record) = cluster::find(run.context, name)?.filter(|record| record.is_bootstrapped()) else {
        return Ok(true);
    };
    let is_being_created = record.members.values().any(|member| !member.complete && !member.worker);
    if record.members.is_empty() || (is_being_created && Volumes::if_serving(run.context, name)?.is_none()) {
        return Ok(true);
    }
    let is_unfinished = restore::is_unfinished(run.context, name);
    let limit = if is_unfinished { ANSWER_TIMEOUT } else { Duration::ZERO };
    eventually(run.context, limit, || Volumes::of(run.context, name)).map_err(|_| {
        Failure::new(format!("this storage path knows a cluster `{name}`, which has no quorum")).hint(format!(
            "if all of its machines are lost, run `rmachine cluster rm --destroy --cluster {name}` first; otherwise see `rmachine status \
             --cluster {name}`"
        ))
    })?;
    let manager = stacks::manager(run)?;
    let swarm = manager.swarm_id()?;
    let has_services = !manager.list("/services")?.is_empty();
    let units = Kv::of(run.context, name)?.fleet("/units")?;
    let facts = Facts {
        is_from_bucket: source::list(bucket)?.iter().any(|backup| backup.swarm() == Some(&swarm)),
        has_work: has_services || units["units"].as_array().is_some_and(|units| !units.is_empty()),
        uploads: backups::settings(run.context, name)?.upload.is_some(),
        is_unfinished,
        is_rehearsal: run.args.rehearsal,
    };
    facts.needs_store(name.as_str())
}

/// What is known about a cluster that exists already.
#[derive(Clone, Copy, Default)]
struct Facts {
    /// Whether its swarm is one that the bucket has backups of: the original, or a restored copy.
    is_from_bucket: bool,
    has_work: bool,
    uploads: bool,
    /// Whether a restore of its store was interrupted.
    is_unfinished: bool,
    is_rehearsal: bool,
}

impl Facts {
    fn needs_store(self, name: &str) -> Result<bool, Failure> {
        if self.is_rehearsal && self.uploads {
            return Err(Failure::new(format!("cluster `{name}` uploads backups, so it is not a rehearsal"))
                .hint("rehearse with a copy of the file that names another cluster and other machines"));
        }
        if self.is_from_bucket {
            return Ok(self.is_unfinished && !self.uploads);
        }
        if self.has_work {
            return Err(Failure::new(format!("cluster `{name}` has services or units of its own")).hint(
                format!(
                    "`rmachine cluster restore --cluster {name} …` replaces them; then repeat this command"
                ),
            ));
        }
        Ok(true)
    }
}

fn fetch(run: &Run<'_>, bucket: &Bucket, key: &Path) -> Result<Fetched, Failure> {
    let mut bucket = bucket.clone();
    if let Some(location) = &run.args.backup {
        bucket.location = location.clone();
    }
    let backup = Fetched::from_bucket(run.context, &bucket, key).map_err(|failure| {
        let hint = failure.hint.replace("name one backup;", "name one backup with `--backup`;");
        failure.hint(hint)
    })?;
    if run.args.rehearsal { backup.without_addresses(run.context) } else { Ok(backup) }
}

fn print_plan(run: &Run<'_>, bucket: &Bucket, backup: &Fetched) -> Result<(), Failure> {
    run.out.effect(format_args!(
        "Once its machines exist, cluster {} is restored from {}.",
        run.cluster,
        backup.origin()
    ));
    for volume in source::volumes(bucket)? {
        if let Some(last) = &volume.last_backup {
            run.out.effect(format_args!(
                "volume: {} of {} has a backup of {} ago",
                volume.title(),
                volume.hostname,
                age(last.time, now())
            ));
        }
    }
    Ok(())
}

/// Restores the volumes whose machines are gone. `is_confirmed` says whether the user has just confirmed that.
fn restore_volumes(run: &Run<'_>, is_confirmed: bool) -> Result<(), Failure> {
    let context = run.context;
    let volumes = eventually(context, ANSWER_TIMEOUT, || Volumes::of(context, run.cluster))?;
    let machines = volumes.machines()?;
    let records = volumes.list_after_restore()?.volumes;
    let saved = Vec::from_iter(volumes.saved()?.into_iter().map(|saved| saved.volume));
    let mounted = super::volumes::mounted_names(run);
    let selection = select(&records, &saved, &mounted);
    for (volume, request) in &selection.restores {
        after_loss::check_former_holder(&volumes, volume)?;
        run.out.effect(format_args!(
            "volume: {} is restored from its backup of {} ago",
            volume.title(),
            age(request.backup.time, now())
        ));
    }
    selection.notes.iter().for_each(|note| run.out.effect(format_args!("volume: {note}")));
    if run.args.dry_run.is_set() {
        return Ok(());
    }
    if !selection.restores.is_empty() && !is_confirmed && !run.args.yes && !ask("Restore these volumes?")? {
        return Err(Failure::new("no volume was restored").hint("`--yes` skips the question"));
    }
    let mut started = Vec::from_iter(selection.under_way.into_iter().map(|volume| vec![volume]));
    // The new machines by the former ones. Volumes that were together stay together where that is allowed.
    let mut successors = BTreeMap::new();
    let deadline = Instant::now() + START_TIMEOUT;
    let mut failures = Vec::new();
    for (volume, request) in selection.restores {
        let namesake = machines.iter().find(|(name, _)| name.as_str() == volume.hostname).map(|(_, id)| id);
        let preferred = namesake.or(successors.get(&volume.machine));
        let is_needed =
            !volume.users.is_empty() || !volume.claim.is_empty() || mounted.contains(&volume.name);
        // A volume that fits no machine must not keep the others from coming back.
        let records = start(&volumes, &volume, &request, preferred, deadline).unwrap_or_else(|failure| {
            if is_needed {
                failures.push(failure);
            } else {
                eprintln!("warning: {}; no service uses it, and its backups stay", failure.message);
            }
            Vec::new()
        });
        context.cancel().check()?;
        if let Some(transfer) = records.first().and_then(|record| record.transfer.as_ref()) {
            successors.insert(volume.machine, transfer.to.clone());
        }
        started.push(records);
    }
    started.iter().try_for_each(|started| watch::transfer(&volumes, started))?;
    if let Some(failure) = Failure::join(failures) {
        return Err(
            failure.hint("change that, for example with `docker service update`, and repeat this command")
        );
    }
    let ask_which = |(old, newer): &(Volume, Volume)| {
        let command = |verb: &str, id: &str| volumes.command(&format!("{verb} {id}"));
        Failure::new(format!(
            "volume {} was created again after the store's backup, so its services wait",
            old.title()
        ))
        .hint(format!(
            "run {} for the original volume ({}), or {} for the one that was created again ({}); then repeat this \
             command",
            command("restore", &old.id),
            select::describe_backup(saved.iter().find(|it| it.id == old.id).unwrap_or(old)),
            command("restore", &newer.id),
            select::describe_backup(newer)
        ))
    };
    Failure::join(selection.replaced.iter().map(ask_which).collect()).map_or(Ok(()), Err)?;
    if !selection.lacking.is_empty() {
        return Err(Failure::new(format!("the bucket has no backup of {}", selection.lacking.join(", ")))
            .hint(format!(
                "their services wait; {} lets them start empty, and the same command then continues",
                volumes.command("rm NAME")
            )));
    }
    Ok(())
}

/// Starts to restore a volume, on the `preferred` machine if the managers accept that one.
fn start(
    volumes: &Volumes<'_>,
    volume: &Volume,
    request: &RestoreRequest,
    preferred: Option<&String>,
    deadline: Instant,
) -> Result<Vec<Volume>, Failure> {
    let attempt = |to: &str, limit| {
        let mut request = request.clone();
        to.clone_into(&mut request.to);
        eventually(volumes.context, limit, || volumes.start_restore(&volume.id, &request))
    };
    if volume.per_machine {
        // A global service waits for its volume only on the machine of the same name.
        let has_namesake = volumes.machines()?.iter().any(|(name, _)| name.as_str() == volume.hostname);
        let limit =
            if has_namesake { deadline.saturating_duration_since(Instant::now()) } else { Duration::ZERO };
        return attempt(&volume.hostname, limit).or_else(|failure| {
            volumes.context.cancel().check()?;
            if has_namesake {
                let subject = format!("could not restore {}@{}", volume.name, volume.hostname);
                let forget = volumes.command(&format!("rm {}", volume.id));
                return Err(Failure::new(format!(
                    "{subject}, which {forget} would give up: {}",
                    failure.message
                )));
            }
            let command = volumes.command(&format!("restore {} --as NAME", volume.id));
            eprintln!("warning: {}@{} is not restored: {}", volume.name, volume.hostname, failure.message);
            eprintln!("hint: {command} restores it beside the present volumes");
            Ok(Vec::new())
        });
    }
    if let Some(Ok(started)) = preferred.map(|to| attempt(to, PREFERENCE_TIMEOUT)) {
        return Ok(started);
    }
    let left = deadline.saturating_duration_since(Instant::now());
    let outcome = attempt("", Duration::ZERO).or_else(|failure| {
        eprintln!("Waiting up to {} s for the new machines, because {}", left.as_secs(), failure.message);
        attempt("", left)
    });
    outcome.map_err(|failure| failure.within(&format!("could not restore {}", volume.title())))
}

/// What to do about the volumes of a restored store.
#[derive(Default)]
struct Selection {
    restores: Vec<(Volume, RestoreRequest)>,
    /// The volumes that an interrupted run has begun to restore.
    under_way: Vec<Volume>,
    /// The volumes that were deleted and created again after the store's backup, each with the id of the newer one.
    replaced: Vec<(Volume, Volume)>,
    /// The names of the volumes that services wait for, and that have no backup.
    lacking: Vec<String>,
    notes: Vec<String>,
}

/// Selects each recorded volume whose machine is gone. The bucket also has volumes that were deleted before the store's
/// backup, or created after it. Of those, the newest one of each name that the file's stacks mount is selected.
fn select(records: &[VolumeStatus], saved: &[Volume], mounted: &BTreeSet<String>) -> Selection {
    let mut selection = Selection::default();
    let request_for = |saved: &Volume| {
        let mut request = RestoreRequest::default();
        request.backup = saved.last_backup.clone()?;
        request.saved = Some(saved.clone());
        Some(request)
    };
    for VolumeStatus { volume, condition, .. } in records {
        if volume.transfer.as_ref().is_some_and(|it| it.backup.is_some() && it.phase != Phase::Failed) {
            selection.under_way.push(volume.clone());
        } else if *condition == Condition::MachineRemoved {
            let request = saved.iter().find(|saved| saved.id == volume.id).and_then(request_for);
            if let Some(newer) = select::successor(volume, saved) {
                selection.replaced.push((volume.clone(), newer.clone()));
                continue;
            }
            match request {
                Some(request) => selection.restores.push((volume.clone(), request)),
                None if !volume.claim.is_empty() => selection.notes.push(format!(
                    "{} has no backup, so its pods wait until you delete the claim",
                    volume.claim
                )),
                None if !volume.users.is_empty() && !volume.per_machine => {
                    selection.lacking.push(volume.name.clone())
                }
                None => selection.notes.push(format!("{} of {} has no backup", volume.name, volume.hostname)),
            }
        }
    }
    let mut others =
        Vec::from_iter(saved.iter().filter(|saved| records.iter().all(|it| it.volume.id != saved.id)));
    others.sort_by_key(|saved| std::cmp::Reverse(saved.last_backup.as_ref().map(|backup| backup.time)));
    let mut taken = BTreeSet::from_iter(records.iter().map(|status| status.volume.name.as_str()));
    for saved in others {
        if mounted.contains(&saved.name) && taken.insert(&saved.name) {
            selection.restores.extend(request_for(saved).map(|request| (saved.clone(), request)));
        } else {
            let target = if saved.persistent_volume().is_some() { " --as NAMESPACE/CLAIM" } else { "" };
            selection.notes.push(format!(
                "{} of {} is only in the bucket; `rmachine volume restore {}{target}` brings it back",
                saved.title(),
                saved.hostname,
                saved.id
            ));
        }
    }
    selection
}

#[cfg(test)]
mod tests {
    use swarm_api::Timestamp;
    use swarm_api::volumes::Backup;

    use super::*;
    use crate::volumes::example;

    #[test]
    fn only_an_empty_or_half_restored_store_is_replaced() {
        let empty = Facts::default();
        let restored = Facts { is_from_bucket: true, has_work: true, ..empty };
        let original = Facts { uploads: true, ..restored };
        for (facts, expected) in [
            (empty, Some(true)),
            (Facts { has_work: true, ..empty }, None),
            (restored, Some(false)),
            (Facts { is_unfinished: true, ..restored }, Some(true)),
            (Facts { is_rehearsal: true, ..restored }, Some(false)),
            (original, Some(false)),
            (Facts { is_unfinished: true, ..original }, Some(false)),
            (Facts { is_rehearsal: true, ..original }, None),
        ] {
            assert_eq!(facts.needs_store("prod").ok(), expected);
        }
    }

    #[test]
    fn lost_volumes_and_those_that_are_younger_than_the_store_are_restored() {
        let lost = |name| {
            let mut status = example(name, "old");
            status.condition = Condition::MachineRemoved;
            status
        };
        let saved = |name, machine, time| {
            let mut backup = Backup::default();
            backup.time = Timestamp(time);
            let mut volume = example(name, machine).volume;
            volume.last_backup = Some(backup);
            volume
        };
        let records = [lost("rows"), lost("unsaved"), example("back", "new")];
        let bucket = [
            saved("rows", "old", 5),
            saved("rows", "deleted", 9),
            saved("back", "new", 5),
            saved("young", "deleted", 1),
            saved("young", "old", 2),
            saved("unwanted", "old", 2),
        ];
        let selection = select(&records, &bucket, &["rows", "young"].map(String::from).into());
        let ids = Vec::from_iter(selection.restores.iter().map(|(volume, _)| volume.id.as_str()));
        assert_eq!(ids, ["rows-on-old", "young-on-old"]);
        assert_eq!(selection.lacking, ["unsaved"]);
        assert_eq!(selection.notes.len(), 3);
    }

    #[test]
    fn a_volume_that_was_created_again_does_not_return_with_its_deleted_data() {
        let saved = |machine, time| {
            let mut volume = example("rows", machine).volume;
            volume.created_at = Timestamp(time);
            volume.last_backup.get_or_insert_default().time = Timestamp(time + 1);
            volume
        };
        let mut lost = example("rows", "old");
        lost.condition = Condition::MachineRemoved;
        let bucket = [saved("old", 1), saved("newer", 5)];
        let selection = select(&[lost], &bucket, &BTreeSet::from(["rows".to_owned()]));
        assert!(selection.restores.is_empty());
        assert_eq!(selection.replaced[0].1.id, bucket[1].id);
    }
}

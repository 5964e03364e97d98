//! Derives the relations between units from unit files, symlinks, implicit dependencies and defaults.

use std::path::Path;

use unit_file::{UnitKind, UnitName};

use crate::config::general::Relation;
use crate::host::{Fragment, Host};
use crate::ids::UnitId;
use crate::states::LoadState;
use crate::unit::Detail;
use crate::units::Units;

impl<H: Host> Units<H> {
    pub(crate) fn relate(&mut self, id: UnitId) {
        let unit = self.unit(id);
        let name = unit.name.clone();
        let config = unit.config.clone();
        for (relation, other) in &config.relations {
            self.add_relation(id, *relation, other);
        }
        for (suffix, relation) in
            [("wants", Relation::Wants), ("requires", Relation::Requires), ("upholds", Relation::Upholds)]
        {
            for other in self.host.links(&name, suffix) {
                self.add_relation(id, relation, &other);
            }
        }
        let triggered = match &self.unit(id).detail {
            Detail::Timer(timer) => Some(timer.config.unit.clone()),
            Detail::Path(path) => Some(path.config.unit.clone()),
            Detail::Socket(socket) if !socket.config.accept => Some(socket.config.unit.clone()),
            _ => None,
        };
        if let Some(other) = triggered {
            self.add_relation(id, Relation::Triggers, &other);
            self.add_relation(id, Relation::Before, &other);
        }
        if let Detail::Service(service) = &self.unit(id).detail {
            let sockets = service.config.sockets.clone();
            for socket in sockets.iter().filter_map(|name| name.parse::<UnitName>().ok()) {
                for relation in [Relation::Wants, Relation::After, Relation::TriggeredBy] {
                    self.add_relation(id, relation, &socket);
                }
            }
        }
        self.relate_paths(id);
        if config.default_dependencies {
            self.relate_by_default(id, name.kind());
        }
    }

    /// Makes a unit depend on the mounts of its paths.
    pub(crate) fn relate_paths(&mut self, id: UnitId) {
        for path in [self.unit(id).config.mounts_for.clone(), self.implied_paths(id)].concat() {
            self.relate_mounts(id, &path);
        }
    }

    /// Returns the paths that a unit needs implicitly, without listing them in `RequiresMountsFor=`.
    fn implied_paths(&self, id: UnitId) -> Vec<String> {
        let options = &self.options;
        match &self.unit(id).detail {
            Detail::Service(service) => {
                let exec = &service.config.exec;
                let working = exec.working_directory.iter().map(|(path, _)| path.clone());
                let root = exec.root_directory.iter().map(|path| path.display().to_string());
                let kinds = [
                    (&exec.state, &options.state_dir),
                    (&exec.cache, &options.cache_dir),
                    (&exec.logs, &options.logs_dir),
                ];
                let own = kinds.into_iter().flat_map(|(directories, base)| {
                    directories.names.iter().map(|name| base.join(name).display().to_string())
                });
                working.chain(root).chain(own).filter(|path| path.starts_with('/')).collect()
            }
            Detail::Mount(mount) => {
                let config = &mount.config;
                let above = Path::new(&config.mount_point).parent().map(|path| path.display().to_string());
                let source = Some(config.what.clone())
                    .filter(|what| what.starts_with('/') && !H::is_device_name(what));
                above.into_iter().chain(source).collect()
            }
            Detail::Swap(swap) if !H::is_device_name(&swap.config.what) => {
                vec![swap.config.what.clone()]
            }
            _ => Vec::new(),
        }
    }

    /// Makes a unit depend on the mount units of a path and its ancestors.
    fn relate_mounts(&mut self, id: UnitId, path: &str) {
        for parent in Path::new(path).ancestors().filter(|parent| *parent != Path::new("/")) {
            let name = format!("{}.mount", unit_file::escape_path(&parent.display().to_string()));
            let Ok(name) = name.parse::<UnitName>() else { continue };
            if matches!(self.host.fragment(&name), Fragment::File(_)) {
                self.add_relation(id, Relation::Requires, &name);
                self.add_relation(id, Relation::After, &name);
            }
        }
    }

    fn relate_by_default(&mut self, id: UnitId, kind: UnitKind) {
        use Relation::{After, Before, Conflicts, Requires, Wants};
        let usual: &[(Relation, &str)] = match kind {
            UnitKind::Service => {
                &[(Requires, "sysinit.target"), (After, "sysinit.target"), (After, "basic.target")]
            }
            UnitKind::Timer => {
                &[(Requires, "sysinit.target"), (After, "sysinit.target"), (Before, "timers.target")]
            }
            UnitKind::Path => {
                &[(Requires, "sysinit.target"), (After, "sysinit.target"), (Before, "paths.target")]
            }
            UnitKind::Socket => {
                &[(Requires, "sysinit.target"), (After, "sysinit.target"), (Before, "sockets.target")]
            }
            UnitKind::Mount if self.is_remote_mount(id) => &[
                (Conflicts, "umount.target"),
                (Before, "umount.target"),
                (Before, "remote-fs.target"),
                (After, "remote-fs-pre.target"),
                (After, "network.target"),
                (After, "network-online.target"),
                (Wants, "network-online.target"),
            ],
            UnitKind::Mount => &[
                (Conflicts, "umount.target"),
                (Before, "umount.target"),
                (Before, "local-fs.target"),
                (After, "local-fs-pre.target"),
                (Wants, "local-fs-pre.target"),
            ],
            UnitKind::Swap => {
                &[(Conflicts, "umount.target"), (Before, "umount.target"), (Before, "swap.target")]
            }
            UnitKind::Target | UnitKind::Scope => &[],
            _ => return,
        };
        // Nothing waits for a filesystem that may be missing.
        let may_fail =
            matches!(&self.unit(id).detail, Detail::Mount(mount) if mount.config.has_option("nofail"));
        let usual = usual
            .iter()
            .filter(|(relation, other)| !(may_fail && *relation == Before && other.ends_with("-fs.target")));
        let down: &[(Relation, &str)] = if matches!(kind, UnitKind::Mount | UnitKind::Swap) {
            &[]
        } else {
            &[(Conflicts, "shutdown.target"), (Before, "shutdown.target")]
        };
        for (relation, other) in usual.chain(down) {
            let other = other.parse().expect("a valid name");
            self.add_relation(id, *relation, &other);
        }
    }

    fn is_remote_mount(&self, id: UnitId) -> bool {
        matches!(&self.unit(id).detail, Detail::Mount(mount) if mount.config.is_remote())
    }

    pub(crate) fn add_relation(&mut self, id: UnitId, relation: Relation, other: &UnitName) {
        let other = self.reference(other);
        if other != id {
            self.link(id, relation, other);
        }
    }

    fn link(&mut self, id: UnitId, relation: Relation, other: UnitId) {
        let own = (relation, other);
        if !self.unit(id).own_relations.contains(&own) {
            self.unit_mut(id).own_relations.push(own);
        }
        self.unit_mut(id).relations.insert(own);
        self.unit_mut(other).relations.insert((relation.inverse(), id));
    }

    /// Orders a target after the units that it pulls in, unless either unit specifies otherwise.
    pub(crate) fn order_targets(&mut self, id: UnitId) {
        const PULLS: [Relation; 4] =
            [Relation::Wants, Relation::Requires, Relation::BindsTo, Relation::Requisite];
        let mut pairs: Vec<(UnitId, UnitId)> = Vec::new();
        for relation in PULLS {
            pairs.extend(self.unit(id).related(relation).map(|other| (id, other)));
            pairs.extend(self.unit(id).related(relation.inverse()).map(|target| (target, id)));
        }
        for (target, other) in pairs {
            let t = self.unit(target);
            let o = self.unit(other);
            let both_loaded = t.load == LoadState::Loaded && o.load == LoadState::Loaded;
            let both_default = t.config.default_dependencies && o.config.default_dependencies;
            if t.kind() == UnitKind::Target
                && both_loaded
                && both_default
                && !t.is_related(Relation::Before, other)
            {
                self.link(target, Relation::After, other);
            }
        }
    }

    /// Removes the relations that this unit's file declared. Relations that other units declared remain.
    pub(crate) fn forget_relations(&mut self, id: UnitId) {
        self.wake_neighbours(id);
        for (relation, other) in std::mem::take(&mut self.unit_mut(id).own_relations) {
            let theirs = (relation.inverse(), id);
            if !self.unit(other).own_relations.contains(&theirs) {
                self.unit_mut(id).relations.remove(&(relation, other));
                self.unit_mut(other).relations.remove(&theirs);
            }
        }
    }
}

//! Says how a service's dump is taken and loaded. A manager derives that from the service, and each dump has a copy, so
//! that it can be loaded after the service is gone.

use backup_core::dumps::Commands;
use serde::{Deserialize, Serialize};
use swarm_api::MountType;
use swarm_api::volumes::Volume;
use swarm_core::ServiceRecord;
use swarm_core::images::Need;
use swarm_core::registry_auth::Stored;

use crate::swarm::{Node, Result};

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Recipe {
    pub(super) service: String,
    pub(super) commands: Commands,
    pub(super) image: Need,
    pub(super) env: Vec<String>,
    pub(super) user: String,
    pub(super) working_directory: String,
    #[serde(default)]
    pub(super) grants: Grants,
}

/// What only a manager may give to the restore command. A machine writes the copy in a backup, so that copy has none.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Grants {
    /// The sources and targets of the service's read-only bind mounts.
    pub(super) binds: Vec<(String, String)>,
    pub(super) registry_auth: String,
}

/// The file that accompanies a dump.
#[derive(Serialize, Deserialize)]
pub(super) struct SavedRecipe {
    pub(super) recipe: Recipe,
    /// The owner and the mode of the volume's directory.
    pub(super) uid: u32,
    pub(super) gid: u32,
    pub(super) mode: u32,
}

impl Node {
    /// Returns the recipes of a volume's services that have one, or what is wrong with their labels.
    pub(super) async fn recipes_for(&self, volume: &Volume) -> Result<Vec<Result<Recipe, String>>> {
        let recipes = self.control.read(|state| {
            let users = state.services.values().filter(|service| {
                volume.users.contains(&service.spec.name)
                    || volume.replica.as_ref().is_some_and(|replica| replica.service_id == service.id)
            });
            Ok(users.filter_map(|service| recipe_of(service).transpose()).collect())
        });
        Ok(recipes.await?)
    }
}

fn recipe_of(service: &ServiceRecord) -> Result<Option<Recipe>, String> {
    let spec = &service.spec;
    let Some(container) = &spec.task_template.container_spec else { return Ok(None) };
    let mounts = |kind| container.mounts.iter().filter(move |mount| mount.kind == kind);
    let label = |name: &str| spec.labels.get(name).or(container.labels.get(name)).map(String::as_str);
    let mount_points = Vec::from_iter(mounts(MountType::Volume).map(|mount| mount.target.as_str()));
    let commands =
        Commands::of(label, &mount_points).map_err(|error| format!("service {}: {error}", spec.name))?;
    let binds = mounts(MountType::Bind).filter(|mount| mount.read_only);
    let grants = Grants {
        binds: binds.map(|mount| (mount.source.clone(), mount.target.clone())).collect(),
        registry_auth: Stored::current(service).for_image_of(&spec.task_template).to_owned(),
    };
    Ok(commands.map(|commands| Recipe {
        service: spec.name.clone(),
        commands,
        image: Need::of(container),
        env: container.env.clone(),
        user: container.user.clone(),
        working_directory: container.dir.clone(),
        grants,
    }))
}

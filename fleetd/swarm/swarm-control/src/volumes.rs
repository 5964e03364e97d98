//! Serves operators' requests about volumes, which `swarm_core::volumes` decides.

use std::collections::BTreeMap;

use swarm_api::ServiceSpec;
use swarm_api::volumes::{MoveRequest, RestoreRequest, Volume};
use swarm_core::volumes::requests::{Accepted, Requests};
use swarm_core::volumes::{self, Report};
use swarm_store::keys;

use crate::{Control, Result, new_id, now};

impl Control {
    /// Reports all volumes, and what [`Control::volume_report`] says about the replicas.
    pub async fn volumes(&self) -> Result<Report> {
        self.synchronise(keys::SERIAL).await?;
        let mirror = self.mirror.borrow();
        Ok(volumes::report(&mirror.state, &mirror.homes, &mirror.catalog))
    }

    /// Returns the replicated volumes whose last current copy is on a machine, by machine.
    pub async fn last_copies(&self) -> Result<BTreeMap<String, Vec<Volume>>> {
        self.synchronise(keys::SERIAL).await?;
        let mirror = self.mirror.borrow();
        let on = |machine: &String| {
            (machine.clone(), volumes::last_copies_on(&mirror.state, &mirror.catalog, machine))
        };
        Ok(mirror.state.nodes.keys().map(on).collect())
    }

    /// Checks that the cluster can provide the replicated volumes of a service. The leader checks that again, so the
    /// state as last seen is good enough.
    pub(crate) fn check_copies(&self, spec: &ServiceSpec) -> Result<()> {
        let mirror = self.mirror.borrow();
        volumes::check_copies(&mirror.state, &mirror.catalog, spec)
    }

    /// Begins to move a volume, and returns the records of all volumes that move with it.
    pub async fn move_volume(&self, id: &str, request: &MoveRequest) -> Result<Vec<Volume>> {
        self.request(&|requests| requests.move_volume(id, request)).await
    }

    /// Begins to restore a backup, and returns the record of the volume that gets the data.
    pub async fn restore_volume(&self, id: &str, request: &RestoreRequest) -> Result<Vec<Volume>> {
        self.request(&|requests| requests.restore_volume(id, request)).await
    }

    /// Continues a replicated volume with the copy on the request's machine, although it may be stale.
    pub async fn promote_copy(&self, id: &str, request: &MoveRequest) -> Result<()> {
        self.request(&|requests| requests.promote_copy(id, request)).await.map(drop)
    }

    /// Gives up a volume's move or restore.
    pub async fn cancel_transfer(&self, id: &str) -> Result<()> {
        self.request(&|requests| requests.cancel_transfer(id)).await.map(drop)
    }

    /// Deletes a volume's record.
    pub async fn forget_volume(&self, id: &str) -> Result<()> {
        self.request(&|requests| requests.forget_volume(id)).await.map(drop)
    }

    async fn request(
        &self,
        check: &(dyn Fn(Requests<'_>) -> Result<Accepted> + Sync),
    ) -> Result<Vec<Volume>> {
        let mut volumes = Vec::new();
        self.write_data(&mut |mirror| {
            let accepted =
                check(Requests::new(&mirror.state, &mirror.homes, &mirror.catalog, &mut new_id, now()))?;
            volumes = accepted.volumes;
            Ok(accepted.changes)
        })
        .await?;
        Ok(volumes)
    }
}

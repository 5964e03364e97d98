//! The metrics of volumes, in Prometheus' text format.

use swarm_api::Timestamp;
use swarm_api::volumes::VolumeStatus;

use crate::Listing;

impl Listing {
    /// Returns each volume's last backup and its number of problems.
    #[must_use]
    pub fn prometheus(&self, now: Timestamp) -> String {
        let last_backup = |status: &VolumeStatus| {
            status.volume.last_backup.as_ref().map_or(0, |backup| backup.time.0 / 1_000_000_000).to_string()
        };
        self.gauge("rmachine_volume_last_backup_timestamp_seconds", last_backup)
            + &self
                .gauge("rmachine_volume_problems", |status| self.problems(status, "", now).len().to_string())
    }

    fn gauge(&self, name: &str, value: impl Fn(&VolumeStatus) -> String) -> String {
        let line = |status: &VolumeStatus| {
            let volume = &status.volume;
            let [id, volume, holder] = [&volume.id, volume.title(), &volume.hostname].map(escape);
            format!(
                "{name}{{volume=\"{volume}\",volume_id=\"{id}\",holder=\"{holder}\"}} {}\n",
                value(status)
            )
        };
        std::iter::once(format!("# TYPE {name} gauge\n")).chain(self.volumes.iter().map(line)).collect()
    }
}

fn escape(label: &str) -> String {
    label.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n")
}

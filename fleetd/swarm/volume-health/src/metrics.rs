//! The metrics of volumes, in Prometheus' text format.

use replication_core::CopySummary;
use swarm_api::Timestamp;
use swarm_api::volumes::VolumeStatus;

use crate::Listing;

impl Listing {
    /// Returns each volume's last backup, its number of problems, and the state of its copies.
    #[must_use]
    pub fn prometheus(&self, now: Timestamp) -> String {
        let last_backup = |status: &VolumeStatus| {
            status.volume.last_backup.as_ref().map_or(0, |backup| backup.time.0 / 1_000_000_000).to_string()
        };
        self.gauge("rmachine_volume_last_backup_timestamp_seconds", last_backup)
            + &self
                .gauge("rmachine_volume_problems", |status| self.problems(status, "", now).len().to_string())
            + &self
                .gauge_of_copies("rmachine_volume_copy_current", |copy| u8::from(copy.percent == 100).into())
            + &self
                .gauge_of_copies("rmachine_volume_copy_synced_ratio", |copy| f64::from(copy.percent) / 100.0)
    }

    fn gauge_of_copies(&self, name: &str, value: impl Fn(&CopySummary) -> f64) -> String {
        let mut lines =
            Vec::from_iter((!self.replicated.is_empty()).then(|| format!("# TYPE {name} gauge\n")));
        for summary in &self.replicated {
            for (copy, role) in summary.copies.iter().zip(["primary", "secondary"]) {
                let [id, volume, holder] = [&summary.id, &summary.name, &copy.hostname].map(|it| escape(it));
                let labels =
                    format!("volume=\"{volume}\",volume_id=\"{id}\",holder=\"{holder}\",role=\"{role}\"");
                lines.push(format!("{name}{{{labels}}} {}\n", value(copy)));
            }
        }
        lines.concat()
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

//! Decides whether machines may leave although they have copies of replicated volumes. It does no I/O.

use replication_core::Summary;

/// A replicated volume with a copy on a machine that leaves.
pub(super) struct Affected {
    pub(super) volume: Summary,
    /// Whether no current copy stays in the cluster.
    pub(super) is_lost: bool,
    /// Whether the command must not go ahead until the user has named the volume.
    pub(super) needs_name: bool,
    /// Whether the volume would be saved by waiting, because a copy that stays can still become current.
    pub(super) can_catch_up: bool,
}

impl Affected {
    /// Returns `None` if the volume has no copy on the machines that leave. `is_accepted` says whether the user accepts
    /// its loss.
    pub(super) fn of(volume: &Summary, is_leaving: impl Fn(&str) -> bool, is_accepted: bool) -> Option<Self> {
        let leaving = Vec::from_iter(volume.copies.iter().filter(|copy| is_leaving(&copy.machine)));
        if leaving.is_empty() {
            return None;
        }
        let has_staying_copy = leaving.len() < volume.copies.len();
        let is_lost = !has_staying_copy || leaving.iter().any(|copy| copy.is_indispensable);
        Some(Self {
            volume: volume.clone(),
            is_lost,
            needs_name: is_lost && !is_accepted,
            can_catch_up: is_lost && has_staying_copy,
        })
    }

    pub(super) fn line(&self) -> String {
        let fate = if self.is_lost {
            "loses its last current copy"
        } else if self.volume.copies.len() == 2 {
            "continues with only its other copy until a new one is built"
        } else {
            "continues with its other copies"
        };
        format!("volume: {} {fate}; it is on {}", self.volume.name, self.volume.describe_copies())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_last_current_copy_leaves_only_if_the_user_names_its_volume() {
        let needs_name = |is_indispensable: bool, leaving: &[&str], is_accepted| {
            let copies =
                json!([{ "machine": "a", "is_indispensable": is_indispensable }, { "machine": "b" }]);
            let volume = serde_json::from_value(json!({ "copies": copies })).unwrap();
            Affected::of(&volume, |machine| leaving.contains(&machine), is_accepted).map(|it| it.needs_name)
        };
        assert_eq!(needs_name(true, &["c"], false), None);
        assert_eq!(needs_name(true, &["b"], false), Some(false));
        assert_eq!(needs_name(false, &["a"], false), Some(false));
        assert_eq!(needs_name(true, &["a"], false), Some(true));
        assert_eq!(needs_name(false, &["a", "b"], false), Some(true));
        assert_eq!(needs_name(true, &["a"], true), Some(false));
    }

    #[test]
    fn waiting_helps_only_if_a_copy_stays() {
        let copies = json!([{ "machine": "a", "is_indispensable": true }, { "machine": "b" }]);
        let volume = serde_json::from_value(json!({ "copies": copies })).unwrap();
        let can_catch_up = |leaving: &[&str]| {
            Affected::of(&volume, |machine| leaving.contains(&machine), false).unwrap().can_catch_up
        };
        assert!(can_catch_up(&["a"]));
        assert!(!can_catch_up(&["b"]));
        assert!(!can_catch_up(&["a", "b"]));
    }
}

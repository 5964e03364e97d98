//! Computes the reservation of a plain container, that is, a container that is not a task. The cluster endpoint uses
//! this rule when it places containers, and nodes use it in their reports.

use engine_node_api::TASK_LABEL;
use swarm_api::Labels;

use super::Reservation;

/// The label that the cluster endpoint puts on a container when it reserves resources for that container. Nodes report
/// only containers with this label. Any other container may belong to a unit, and so be covered by that unit's
/// reservation.
pub const PLACED_LABEL: &str = "org.rmachine.reserves";
/// The label that records how many CPUs `--cpu-shares` reserved. The engine itself gets only a CPU weight.
pub const CPUS_LABEL: &str = "com.docker.swarm.cpus";
/// The unit of [`Reservation::nano_cpus`].
pub const NANOS_PER_CPU: u64 = 1_000_000_000;

/// Whether a container in this state holds its ports and its reservation.
pub fn is_active(state: &str) -> bool {
    !["exited", "dead", "removing"].contains(&state)
}

/// Returns the reservation of a container with these labels and `HostConfig` fields. A task's container reserves
/// nothing, since the task itself holds the reservation.
pub fn reservation(labels: &Labels, nano_cpus: i64, memory: i64, memory_reservation: i64) -> Reservation {
    if labels.contains_key(TASK_LABEL) {
        return Reservation::default();
    }
    let cpus: u64 = labels.get(CPUS_LABEL).and_then(|it| it.parse().ok()).unwrap_or(0);
    Reservation {
        nano_cpus: cpus.saturating_mul(NANOS_PER_CPU).max(nano_cpus.try_into().unwrap_or(0)),
        memory: memory.max(memory_reservation).try_into().unwrap_or(0),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn labelled(key: &str, value: &str) -> Labels {
        [(key.to_owned(), value.to_owned())].into()
    }

    #[test]
    fn the_larger_request_counts_and_a_negative_one_does_not() {
        let two_cpus = labelled(CPUS_LABEL, "2");
        assert_eq!(
            reservation(&two_cpus, 5, 10, 20),
            Reservation { nano_cpus: 2 * NANOS_PER_CPU, memory: 20 }
        );
        assert_eq!(reservation(&Labels::new(), 5, 30, 20), Reservation { nano_cpus: 5, memory: 30 });
        assert_eq!(reservation(&Labels::new(), -1, -1, -1), Reservation::default());
    }

    #[test]
    fn the_container_of_a_task_is_not_counted_again() {
        assert_eq!(reservation(&labelled(TASK_LABEL, "t"), 5, 10, 20), Reservation::default());
    }
}

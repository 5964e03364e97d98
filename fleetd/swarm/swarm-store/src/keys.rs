//! The layout below `/_rmachine/swarm/`. `M` is a machine id, the common name of its certificate.
//!
//! | key | value | written by | a worker may |
//! | --- | --- | --- | --- |
//! | `assign/M/task/ID`, `assign/M/grant/KEY` | `Assignment`, `Grant` | leader | read its own |
//! | `data/ID` | content of a secret or config, sealed | API | |
//! | `state/cluster` | `Swarm`, without tokens | API | |
//! | `state/{service,node,secret,config}/ID` | what users set | API | |
//! | `state/{task,progress,health,grant}/..` | tasks, updates, node states, granted addresses | leader | |
//! | `state/home/SERVICE.SLOT` | the node that has a replica's volumes | leader | |
//! | `state/removed/M`, `state/vni` | removed nodes, the last VXLAN id | API | |
//! | [`SERIAL`], [`PASS`] | empty or a random number; their revisions reveal concurrent writes | API, leader | |
//! | `state/mesh/{network,frontend,endpoint}/..` | `swarm_api::mesh` | API, leader | read |
//! | `state/machine/M/{presence,report/ID,attach/KEY}` | `Presence`, `TaskStatus`, `AttachRequest` | M | read and write its own |
//! | `state/machine/M/key` | its public key for encrypted networks | M | read and write its own |
//! | `state/machine/M/containers` | what its plain containers reserve, if anything | M | read and write its own |
//! | `state/mesh/volume/ID` | `swarm_api::volumes::Volume` | API, leader | read |
//! | `state/kubernetes-volume/NAME` | `swarm_api::volumes::KubernetesVolume` | a manager's kubed | |
//! | `state/machine/M/{volumes,transfer/ID,backup/ID}` | `Inventory`, `TransferReport`, `BackupReport` | M | read and write its own |
//! | `state/mesh/replicated/ID` | `replication_core::Record` | API, leader | read |
//! | `state/machine/M/copy/ID` | `replication_core::Report` | M | read and write its own |
//! | `state/machine/M/room` | the bytes that M can spare for copies | M | read and write its own |
//! | `state/mesh/key/M` | a copy of that key, while M is a node | leader | read |
//!
//! Managers keep `state/` in memory; the content of secrets is outside it.

/// The prefix of all keys of swarm mode.
pub const ROOT: &str = "/_rmachine/swarm/";
/// The prefix of the records that managers keep in memory.
pub const STATE: &str = "/_rmachine/swarm/state/";
/// The key of the swarm's settings.
pub const CLUSTER: &str = "/_rmachine/swarm/state/cluster";
/// The key that is written with every change that a user makes.
pub const SERIAL: &str = "/_rmachine/swarm/state/serial";
/// The key that is written with every transaction of the leader.
pub const PASS: &str = "/_rmachine/swarm/state/pass";
/// The prefix of the records that every machine watches.
pub const MESH: &str = "/_rmachine/swarm/state/mesh/";
/// The prefix of the volumes' records, which is followed by a volume's id.
pub const VOLUMES: &str = "/_rmachine/swarm/state/mesh/volume/";
/// The prefix of the records of replicated volumes, which is followed by a volume's id.
pub const REPLICATED: &str = "/_rmachine/swarm/state/mesh/replicated/";
/// The prefix of the records of pushed images, `NAME@ARCHITECTURE`. It is outside [`ROOT`].
pub const IMAGES: &str = "/_rmachine/images/";
/// The key with which an administrator sets how long an unused image is kept, such as `48h`.
pub const IMAGE_RETENTION: &str = "/_rmachine/images/retention";
/// The prefix of the records of Kubernetes' local volumes, which is followed by the name of a PersistentVolume.
pub const KUBERNETES_VOLUMES: &str = "/_rmachine/swarm/state/kubernetes-volume/";

/// Returns the key prefix under which the ids of a pushed image are stored, one key for each architecture. The prefix
/// is outside [`ROOT`]. Returns `None` for a name with a digest.
pub fn builds_of(image: &str) -> Option<String> {
    if image.contains('@') {
        return None;
    }
    Some(format!("{IMAGES}{}@", swarm_api::images::short_name(image)))
}

/// The prefix of what the leader assigns to a machine.
pub fn assigned_to(machine: &str) -> String {
    format!("{ROOT}assign/{machine}/")
}

/// Returns the key of a task's assignment to a machine.
pub fn assignment(machine: &str, task: &str) -> String {
    format!("{}task/{task}", assigned_to(machine))
}

/// Returns the key of the response to an [`attach_request`].
pub fn grant(machine: &str, request: &str) -> String {
    format!("{}grant/{request}", assigned_to(machine))
}

/// Returns the key of the content of a secret or config.
pub fn data(id: &str) -> String {
    format!("{ROOT}data/{id}")
}

/// The prefix of what a machine writes.
pub fn written_by(machine: &str) -> String {
    format!("{STATE}machine/{machine}/")
}

/// Returns the key of a machine's presence record. The record exists until the machine's lease ends.
pub fn presence(machine: &str) -> String {
    format!("{}presence", written_by(machine))
}

/// Returns the store key of the machine's public key for encrypted networks. The entry is not attached to the machine's
/// lease, because the machine's traffic continues after the lease has expired.
pub fn announced_key(machine: &str) -> String {
    format!("{}key", written_by(machine))
}

/// Returns the key for the reservations of containers that the cluster endpoint placed. The entry is attached to the
/// same lease as the machine's presence record.
pub fn containers(machine: &str) -> String {
    format!("{}containers", written_by(machine))
}

/// Returns the store key of the copy of [`announced_key`] that other machines read.
pub fn published_key(machine: &str) -> String {
    format!("{MESH}key/{machine}")
}

/// Returns the key of a task's reported status.
pub fn report(machine: &str, task: &str) -> String {
    format!("{}report/{task}", written_by(machine))
}

/// Returns the key of a plain container's request for an address.
pub fn attach_request(machine: &str, request: &str) -> String {
    format!("{}attach/{request}", written_by(machine))
}

/// Returns the key of the list of a machine's volumes.
pub fn inventory(machine: &str) -> String {
    format!("{}volumes", written_by(machine))
}

/// Returns the key of a machine's report about receiving a volume.
pub fn transfer_report(machine: &str, volume: &str) -> String {
    format!("{}transfer/{volume}", written_by(machine))
}

/// Returns the key of a machine's report about the backups of a volume.
pub fn backup_report(machine: &str, volume: &str) -> String {
    format!("{}backup/{volume}", written_by(machine))
}

/// Returns the key of a machine's report about its copy of a replicated volume.
pub fn copy_report(machine: &str, volume: &str) -> String {
    format!("{}copy/{volume}", written_by(machine))
}

//! The desired and the observed state of a cluster. If the cluster file omits a value, that value is not compared.
//!
//! Options and contents may hold secrets, so these types do not implement `Debug`, and a plan's steps name the keys of
//! options but not their values.

use std::collections::{BTreeMap, BTreeSet};

use cluster_core::Role;
use machine_types::MachineName;

/// The labels of a swarm node.
pub type Labels = BTreeMap<String, String>;

/// The desired state of the cluster, as the cluster file describes it.
#[derive(Clone, Default)]
#[non_exhaustive]
pub struct Desired {
    /// The machines, in the file's order, with at least one manager.
    pub machines: Vec<DesiredMachine>,
    /// The desired objects. Objects of the same kind are stored in this order.
    pub objects: Vec<Object>,
    /// The kinds of object that the file lists completely. An unlisted object of such a kind is surplus.
    pub listed: BTreeSet<Kind>,
}

/// A machine that the cluster file describes.
#[derive(Clone)]
#[non_exhaustive]
pub struct DesiredMachine {
    pub name: MachineName,
    /// The index of the machine's entry in the file. The machines of an entry are created together.
    pub group: usize,
    pub role: Role,
    pub labels: Option<Labels>,
    /// The options by key, in the same spelling as the observed options.
    pub options: BTreeMap<String, String>,
    pub release: Option<String>,
}

impl DesiredMachine {
    /// Creates a desired machine that specifies only its role.
    pub fn new(name: MachineName, group: usize, role: Role) -> Self {
        Self { name, group, role, labels: None, options: BTreeMap::new(), release: None }
    }
}

/// The current state of the cluster. The default value describes a cluster that does not exist.
#[derive(Clone, Default)]
#[non_exhaustive]
pub struct Observed {
    pub machines: Vec<ObservedMachine>,
    /// The number of the store's voters, including those whose machine is unknown.
    pub voters: usize,
    /// The number of voters that respond.
    pub serving: usize,
    pub objects: Vec<Object>,
}

/// A machine of the cluster.
#[derive(Clone)]
#[non_exhaustive]
pub struct ObservedMachine {
    pub name: MachineName,
    pub state: State,
    /// The role that was last requested for the machine. The machine eventually gains or loses its vote in the store to
    /// match this role.
    pub role: Role,
    /// Whether the machine is a voter of the store.
    pub votes: bool,
    /// Whether the machine is a voter and responds.
    pub serves: bool,
    pub labels: Labels,
    /// The options by key, each with the kind of change that a new value requires.
    pub options: BTreeMap<String, (String, Change)>,
    pub release: Option<String>,
    /// Whether an upgrade has begun and not ended. Such an upgrade may block the upgrades of other machines.
    pub is_upgrading: bool,
}

impl ObservedMachine {
    /// Creates a healthy machine of this role.
    pub fn new(name: MachineName, role: Role) -> Self {
        Self {
            name,
            state: State::Running,
            role,
            votes: role == Role::Manager,
            serves: role == Role::Manager,
            labels: Labels::new(),
            options: BTreeMap::new(),
            release: None,
            is_upgrading: false,
        }
    }
}

/// The lifecycle state of a machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum State {
    /// The machine's creation was interrupted.
    Unfinished,
    /// The machine is created, but its entry into the cluster was interrupted.
    Joining,
    Running,
    /// The machine is off, and its driver can start it.
    Stopped,
    /// The machine does not work, and needs its administrator.
    Down,
    /// This workstation cannot tell whether the machine works. No plan touches it.
    Unknown,
    /// The machine's removal or reinstallation was interrupted after it had left the cluster.
    Departed,
}

/// What it takes to change an option of a machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Change {
    /// The machine keeps running.
    Live,
    Restart,
    /// The machine is erased and reinstalled on the same computer.
    Reinstall,
    /// The machine is removed and created again.
    Replace,
    /// The new value applies only to machines that are created later.
    Never,
    /// Only the workstation that created the machine can change it.
    Elsewhere,
    /// The option says which computer the machine is. A machine that is down is replaced by the computer that the file
    /// names. A running machine stays, because its disk may have been moved into that computer.
    Computer,
}

/// The kinds of cluster objects other than machines, in the order in which they are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Kind {
    Backups,
    /// A user. Changing a user revokes the user's credential, so such a change is planned only with `prune`, like a
    /// removal.
    User,
    Address,
    Kubernetes,
    Unit,
    Stack,
    /// A service that is no longer in its stack's files.
    Service,
    /// A port or a range of ports that a cloud's firewall opens to every address.
    Port,
}

/// A cluster object, such as a stack or a user, that is stored as a whole.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Object {
    pub kind: Kind,
    /// The object's name, which is empty if a cluster can have only one object of this kind.
    pub name: String,
    /// A text that changes if and only if the object must be stored again.
    pub content: String,
}

impl Object {
    pub fn new(kind: Kind, name: impl Into<String>, content: impl Into<String>) -> Self {
        Self { kind, name: name.into(), content: content.into() }
    }
}

//! What the workstation does for machines that run release 0.5.0 or older. A newer machine does each of these things by
//! itself, from a stored request or a stored operation. Nothing outside this module signs a joining member's
//! certificate, writes the daemons' settings, or sends shell text that changes a store.
//!
//! | module | in the place of |
//! | --- | --- |
//! | [`joining`] | `swarm_node::joining` |
//! | [`drain`] | `fleet_lock::removal` |
//! | [`store`] | `swarm_node::restore::pending` |

pub(crate) mod drain;
pub(crate) mod joining;
pub(crate) mod store;

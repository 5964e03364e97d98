//! Decides, without I/O, whether a cluster encrypts its pods' traffic between nodes.

use kube_core::{Network, Settings};
use machine_core::driver::DriverError;

use crate::Result;

/// Decides whether the cluster encrypts its traffic. The user's choice, if any, takes precedence. Otherwise an existing
/// cluster keeps its setting. A new cluster encrypts if three conditions hold: its traffic leaves the workstation, it
/// uses the built-in network, and all its machines support encryption. `unable` names the machines that cannot encrypt.
pub fn choose(
    settings: &mut Settings,
    requested: Option<bool>,
    is_new: bool,
    unable: &[String],
) -> Result<()> {
    if let (Some(true), Some(name)) = (requested, unable.first()) {
        let problem =
            format!("`{name}` cannot encrypt: its release is too old, or its kernel lacks WireGuard");
        let hint =
            format!("run `rmachine upgrade {name}`; on a host of your own, install the module `wireguard`");
        return Err(DriverError::check(problem).hint(hint));
    }
    let by_default = settings.always_tunnel && settings.network == Network::Builtin && unable.is_empty();
    if let Some(encrypted) = requested.or(is_new.then_some(by_default)) {
        settings.set_encrypted(encrypted);
    }
    settings.check().map_err(DriverError::check)
}

#[cfg(test)]
mod tests {
    use kube_core::Version;

    use super::*;

    #[test]
    fn only_a_new_cluster_across_networks_encrypts_unasked() {
        let local = Settings::new("k", Version::DEFAULT);
        let mut cloud = local.clone();
        cloud.always_tunnel = true;
        let mut plugins = cloud.clone();
        let mut encrypted = cloud.clone();
        plugins.network = Network::Cni;
        encrypted.set_encrypted(true);
        let none = &[][..];
        let old = &["old".to_owned()][..];
        // Older releases refuse format 2.
        let on = Some((true, 2));
        let off = Some((false, 1));
        for (before, requested, is_new, unable, expected) in [
            (&cloud, None, true, none, on),
            (&cloud, None, false, none, off),
            (&cloud, None, true, old, off),
            (&cloud, Some(true), true, old, None),
            (&cloud, Some(false), true, none, off),
            (&local, None, true, none, off),
            (&local, Some(true), false, none, on),
            (&plugins, None, true, none, off),
            (&plugins, Some(true), true, none, None),
            (&encrypted, None, false, old, on),
            (&encrypted, Some(false), false, old, off),
        ] {
            let mut after = before.clone();
            let chosen = choose(&mut after, requested, is_new, unable).ok();
            let found = chosen.map(|()| (after.is_encrypted(), after.format));
            assert_eq!(found, expected, "{before:?} {requested:?} {is_new} {unable:?}");
        }
    }
}

//! The options of `[Network]` that attach a link to the virtual links declared in `.netdev` files.

use super::client_id::ClientId;
use super::sections::Setting;

/// The bond or bridge that a link belongs to, and the VLANs on the link.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Stacking {
    /// The kind and name of the bond or bridge given in `Bond=` or `Bridge=`.
    pub(crate) controller: Option<(&'static str, String)>,
    /// `PrimarySlave=`: whether the link is its bond's primary port.
    pub(crate) is_primary: bool,
    /// `VLAN=`: the names of the VLANs on the link.
    pub(crate) vlans: Vec<String>,
    /// `ConfigureWithoutCarrier=`: whether to configure the link before it has a carrier.
    pub(crate) without_carrier: bool,
    /// The DHCP client identifier. It is unrelated to stacking, and is stored here only because adding a field to the
    /// public `NetworkFile` would break its API.
    pub(crate) client_id: ClientId,
}

impl Stacking {
    /// Applies a setting. Returns false if it is not a stacking option.
    pub(super) fn set(&mut self, setting: &Setting) -> Result<bool, String> {
        match setting.key.as_str() {
            "Bond" | "Bridge" if setting.value.is_empty() => self.controller = None,
            "Bond" => self.controller = Some(("bond", setting.link_name()?)),
            "Bridge" => self.controller = Some(("bridge", setting.link_name()?)),
            "PrimarySlave" => self.is_primary = setting.boolean()?,
            "VLAN" => setting.list(&mut self.vlans, |name| Some(name.to_owned()))?,
            "ConfigureWithoutCarrier" => self.without_carrier = setting.boolean()?,
            _ => return Ok(false),
        }
        Ok(true)
    }
}

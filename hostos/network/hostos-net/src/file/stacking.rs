//! The options of `[Network]` that connect a link to those of `.netdev` files.

use super::client_id::ClientId;
use super::sections::Setting;

/// What a link is a port of, and what it carries.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Stacking {
    /// `Bond=` or `Bridge=`: the kind, and the name.
    pub(crate) controller: Option<(&'static str, String)>,
    /// `PrimarySlave=`.
    pub(crate) is_primary: bool,
    /// `VLAN=`.
    pub(crate) vlans: Vec<String>,
    /// `ConfigureWithoutCarrier=`.
    pub(crate) without_carrier: bool,
    /// It is here because the fields of the public `NetworkFile` are fixed.
    pub(crate) client_id: ClientId,
}

impl Stacking {
    /// False if the option is not one of these.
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

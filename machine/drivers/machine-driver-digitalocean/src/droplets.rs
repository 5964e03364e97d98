//! Droplets and their actions. A `shutdown` action completes as soon as it is issued; only the droplet's status shows
//! whether the droplet is off.

use std::fmt::Display;

use machine_cloud::ApiResult;
use machine_core::driver::DriverError;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::DropletConfig;
use crate::client::{Client, Rejection};

pub(crate) const DROPLETS: &str = "/v2/droplets";

/// A droplet as the API describes it.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Droplet {
    /// The droplet's id.
    pub id: u64,
    /// The droplet's status: `new`, `active`, `off` or `archive`.
    pub status: String,
    /// Whether an action is pending on the droplet. DigitalOcean refuses further actions until the pending action is
    /// done.
    #[serde(default)]
    pub locked: bool,
    #[serde(default)]
    networks: Networks,
    tags: Option<Vec<String>>,
    #[serde(default)]
    region: Value,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
struct Networks {
    #[serde(default)]
    v4: Vec<Address>,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
struct Address {
    ip_address: String,
    #[serde(rename = "type")]
    kind: String,
}

impl Droplet {
    /// Returns the droplet's public IPv4 address, once it has one.
    #[must_use]
    pub fn address(&self) -> Option<&str> {
        let public = self.networks.v4.iter().find(|address| address.kind == "public")?;
        Some(&public.ip_address)
    }

    pub(crate) fn region(&self) -> Option<String> {
        self.region["slug"].as_str().map(str::to_owned)
    }

    pub(crate) fn private_address(&self) -> Option<String> {
        Some(self.networks.v4.iter().find(|address| address.kind == "private")?.ip_address.clone())
    }
}

#[derive(Deserialize)]
struct Action {
    id: u64,
    #[serde(default)]
    status: String,
}

impl Client<'_> {
    pub(crate) fn droplets(&self, tag: &str) -> ApiResult<Vec<Droplet>> {
        self.list(&format!("{DROPLETS}?tag_name={tag}&"), "droplets")
    }

    /// The droplets of one machine.
    pub(crate) fn droplets_of(&self, config: &DropletConfig) -> ApiResult<Vec<Droplet>> {
        let tag = config.tag();
        if config.size.starts_with("gpu-") { self.gpu_droplets(&tag) } else { self.droplets(&tag) }
    }

    /// Lists the GPU droplets with this tag. The API lists GPU droplets only on request, and cannot filter them by tag.
    pub(crate) fn gpu_droplets(&self, tag: &str) -> ApiResult<Vec<Droplet>> {
        let mut all: Vec<Droplet> = self.list(&format!("{DROPLETS}?type=gpus&"), "droplets")?;
        all.retain(|droplet| droplet.tags.iter().flatten().any(|own| own == tag));
        Ok(all)
    }

    /// Deletes a tag. A tag does not disappear with its droplets. If the token may not delete the tag, this method only
    /// warns, because tags cost nothing.
    pub(crate) fn delete_tag(&self, tag: &str) -> ApiResult<()> {
        self.delete(&format!("/v2/tags/{tag}")).or_else(|error| match Rejection::of(&error) {
            Some(cause) => {
                self.call.warn(format!("the tag {tag} stays in the account: {cause}"));
                Ok(())
            }
            None => Err(error),
        })
    }

    pub(crate) fn droplet(&self, id: u64) -> ApiResult<Droplet> {
        self.get(&format!("{DROPLETS}/{id}"), "droplet")
    }

    /// Requests a new droplet, without retrying.
    pub(crate) fn create_droplet(
        &self,
        config: &DropletConfig,
        key: u64,
        user_data: &str,
        vpc: Option<&str>,
    ) -> ApiResult<Droplet> {
        let mut tags = config.tags.clone();
        tags.push(config.tag());
        let image = config.image.parse::<u64>().map_or_else(|_| json!(config.image), |id| json!(id));
        let mut request = json!({
            "name": config.machine_name, "region": config.region, "size": config.size, "image": image,
            "ssh_keys": [key], "backups": config.backups, "ipv6": config.ipv6,
            "monitoring": config.monitoring, "tags": tags, "user_data": user_data,
        });
        if let Some(vpc) = vpc {
            request["vpc_uuid"] = vpc.into();
        }
        self.send("POST", DROPLETS, &request)?.field("droplet")
    }

    pub(crate) fn delete_droplets(&self, tag: &str) -> ApiResult<()> {
        self.delete(&format!("{DROPLETS}?tag_name={tag}"))
    }

    pub(crate) fn delete_droplet(&self, id: impl Display) -> ApiResult<()> {
        self.delete(&format!("{DROPLETS}/{id}"))
    }

    /// Requests an action once, and waits for its end.
    pub(crate) fn act(&self, droplet: impl Display, kind: &str) -> ApiResult<()> {
        // `/v2/actions` would require an additional token scope.
        let path = format!("{DROPLETS}/{droplet}/actions");
        let Action { id, .. } = self.send("POST", &path, &json!({ "type": kind }))?.field("action")?;
        self.call.wait_for(&format!("the action {kind}"), || {
            match self.get::<Action>(&format!("{path}/{id}"), "action")?.status.as_str() {
                "completed" => Ok(Some(())),
                "errored" => Err(DriverError::failed(format!("DigitalOcean: {kind}"))
                    .source(Rejection { status: 200, message: "the action failed".into() })
                    .hint("see the droplet's history in DigitalOcean's control panel")
                    .into()),
                _ => Ok(None),
            }
        })
    }
}

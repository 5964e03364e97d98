//! Manages the tag, the firewall and the VPC of a cluster. There is no placement group, because DigitalOcean has no way
//! to keep droplets on separate hosts.
//!
//! Neither a firewall nor a VPC can be tagged, so they refer to their owner through the cluster's tag in other ways.
//! The firewall applies to that tag, and the VPC has the tag as its description.

use machine_cloud::{ApiResult, ClusterNetwork, Owner, claims, optional};
use machine_core::driver::{DriverError, MachineDir};
use machine_driver::Resource;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::DropletConfig;
use crate::client::{Client, Rejection};
use crate::firewall::{self, CloudFirewall, FIREWALLS};

const FIREWALL: &str = "firewall";
const VPC: &str = "vpc";
const TAG: &str = "tag";
const VPCS: &str = "/v2/vpcs";
const TAGS: &str = "/v2/tags";
const TAG_PREFIX: &str = "rmachine-cluster:";

#[derive(Deserialize)]
struct Vpc {
    id: String,
    name: String,
    region: String,
    description: Option<String>,
    #[serde(default)]
    default: bool,
}

impl Vpc {
    fn owner(&self) -> Option<Owner> {
        owner_of_tag(self.description.as_deref()?)
    }

    fn check_region(&self, wanted: &str) -> Result<(), DriverError> {
        let region = &self.region;
        if region == wanted {
            return Ok(());
        }
        Err(DriverError::check(format!("the cluster's network is in {region}, not in {wanted}"))
            .hint(format!("use `--digitalocean-region {region}`")))
    }
}

pub(crate) fn tag_of(owner: Owner) -> String {
    format!("{TAG_PREFIX}{}:{}", owner.machine, owner.store.unwrap_or_default())
}

pub(crate) fn owner_of_tag(tag: &str) -> Option<Owner> {
    let (id, store) = tag.strip_prefix(TAG_PREFIX)?.split_once(':')?;
    Some(Owner { machine: id.parse().ok()?, store: Some(store.parse().ok()?) })
}

impl Client<'_> {
    /// Fails if the droplet is incompatible with the cluster's existing resources.
    pub(crate) fn check_cluster(
        &self,
        machine: &MachineDir,
        network: &ClusterNetwork,
        ssh_port: u16,
        named_region: Option<&str>,
    ) -> ApiResult<()> {
        let owner = network.owner(machine)?;
        if let Some(firewall) = self.firewall(owner)? {
            network.check_rules(&firewall.rules(), ssh_port)?;
        }
        let Some(vpc) = self.find_vpc(&|vpc| vpc.owner() == Some(owner))? else {
            return Ok(network.check_is_new(machine)?);
        };
        Ok(named_region.map_or(Ok(()), |region| vpc.check_region(region))?)
    }

    /// Returns the region of the cluster's VPC, if that exists.
    pub(crate) fn region_of_cluster(&self, owner: Owner) -> ApiResult<Option<String>> {
        Ok(self.find_vpc(&|vpc| vpc.owner() == Some(owner))?.map(|vpc| vpc.region))
    }

    /// Deletes the VPC of a cluster that has no droplet yet.
    pub(crate) fn remove_vpc(&self, owner: Owner) -> ApiResult<()> {
        let Some(vpc) = self.find_vpc(&|vpc| vpc.owner() == Some(owner))? else { return Ok(()) };
        let resource = owner.resource(VPC, &vpc.id, &vpc.name);
        if self.delete_unused(&resource)? {
            return Ok(());
        }
        Err(DriverError::failed(in_use(&resource))
            .hint("DigitalOcean's control panel shows what uses it")
            .into())
    }

    /// Creates the cluster's missing resources, adds the cluster's tag to the droplet, and returns the id of the VPC.
    /// The caller holds the cluster's lock.
    pub(crate) fn prepare_cluster(
        &self,
        machine: &MachineDir,
        network: &ClusterNetwork,
        owner: Owner,
        config: &mut DropletConfig,
    ) -> ApiResult<String> {
        let name = network.name(owner);
        let tag = tag_of(owner);
        let region = &config.region;

        // Make sure that the cluster's VPC is not the region's first. The first VPC becomes the default, which cannot
        // be deleted and receives all other droplets.
        let default = json!({ "name": format!("default-{region}"), "region": region });
        self.ensure_vpc(&default, &|vpc| vpc.region == *region)?;
        let own = json!({ "name": name, "region": region, "description": tag });
        let vpc = self.ensure_vpc(&own, &|vpc| vpc.owner() == Some(owner))?;
        vpc.check_region(region)?;

        let create = || {
            self.call.step(format!("creating the firewall {name}"));
            if !network.other_members(machine)?.is_empty() {
                network.warn_of_lost_rules(self.call);
            }
            // A firewall takes only tags that exist. Creating a tag again has no effect.
            self.call.retry(|| self.send("POST", TAGS, &json!({ "name": tag })))?;
            self.send("POST", FIREWALLS, &firewall::describe(&name, &tag, config.ssh_port)).map(drop)
        };
        claims::find_or_create(self.call, FIREWALL, || self.firewall(owner), create)?;
        config.tags.push(tag);
        Ok(vpc.id)
    }

    /// Gives an existing droplet the cluster's tag, and so its firewall.
    pub(crate) fn tag_droplet(&self, droplet: u64, owner: Owner) -> ApiResult<()> {
        let body =
            json!({ "resources": [{ "resource_id": droplet.to_string(), "resource_type": "droplet" }] });
        let path = format!("{TAGS}/{}/resources", tag_of(owner));
        self.call.retry(|| self.send("POST", &path, &body)).map(drop)
    }

    fn ensure_vpc(&self, request: &Value, is_wanted: &dyn Fn(&Vpc) -> bool) -> ApiResult<Vpc> {
        let create = || {
            self.call.step(format!("creating the VPC {}", request["name"].as_str().unwrap_or_default()));
            self.send("POST", VPCS, request).map(drop)
        };
        claims::find_or_create(self.call, "VPC", || self.find_vpc(is_wanted), create)
    }

    fn find_vpc(&self, is_wanted: &dyn Fn(&Vpc) -> bool) -> ApiResult<Option<Vpc>> {
        Ok(self.list(&format!("{VPCS}?"), "vpcs")?.into_iter().find(is_wanted))
    }

    /// The resources of all clusters, in the order of their deletion.
    pub(crate) fn cluster_resources(&self) -> ApiResult<Vec<Resource>> {
        let mut resources = Vec::new();
        for firewall in self.list_if_allowed::<CloudFirewall>(&format!("{FIREWALLS}?"), "firewalls")? {
            resources
                .extend(firewall.owner().map(|owner| owner.resource(FIREWALL, &firewall.id, &firewall.name)));
        }
        for vpc in self.list_if_allowed::<Vpc>(&format!("{VPCS}?"), "vpcs")?.iter().filter(|vpc| !vpc.default)
        {
            resources.extend(vpc.owner().map(|owner| owner.resource(VPC, &vpc.id, &vpc.name)));
        }
        for tag in self.list_if_allowed::<Value>(&format!("{TAGS}?"), "tags")? {
            let name = tag["name"].as_str().unwrap_or_default();
            resources.extend(owner_of_tag(name).map(|owner| owner.resource(TAG, &name, "of a cluster")));
        }
        Ok(resources)
    }

    /// Deletes the resources of a cluster that has lost its last machine, and stops at the first resource that is still
    /// in use.
    pub(crate) fn remove_cluster(&self, owner: Owner) -> ApiResult<()> {
        let firewall = self.firewall(owner)?.map(|it| owner.resource(FIREWALL, &it.id, &it.name));
        let tag = owner.resource(TAG, &tag_of(owner), "of the cluster");
        let vpc = self.find_vpc(&|vpc| vpc.owner() == Some(owner) && !vpc.default)?;
        let vpc = vpc.map(|it| owner.resource(VPC, &it.id, &it.name));
        for resource in firewall.into_iter().chain([tag]).chain(vpc) {
            if !self.delete_unused(&resource)? {
                self.call
                    .warn(format!("{}; `rmachine gc -d digitalocean` removes it later", in_use(&resource)));
                break;
            }
        }
        Ok(())
    }

    /// Deletes a resource unless it is in use, and returns whether it is gone. The check is needed because DigitalOcean
    /// deletes a firewall even if it still protects droplets.
    pub(crate) fn delete_unused(&self, resource: &Resource) -> ApiResult<bool> {
        let Resource { kind, id, machine, store, .. } = resource;
        let owner = Owner { machine: *machine, store: *store };
        let path = format!("/v2/{kind}s/{id}");
        let is_used = || -> ApiResult<bool> {
            let has_other_users = match kind.as_str() {
                VPC => {
                    let members = optional(self.list::<Value>(&format!("{path}/members?"), "members"))?;
                    return Ok(members.is_some_and(|members| !members.is_empty()));
                }
                FIREWALL => self.firewall(owner)?.is_some_and(|firewall| {
                    firewall.droplet_ids.iter().flatten().count() + firewall.tags.iter().flatten().count() > 1
                }),
                // Keep the tag while the firewall exists, because the firewall is looked up by that tag.
                _ => self.firewall(owner)?.is_some(),
            };
            let tag = tag_of(owner);
            Ok(has_other_users || !self.droplets(&tag)?.is_empty() || !self.gpu_droplets(&tag)?.is_empty())
        };
        // A deleted droplet is detached somewhat later.
        let deleted = self.call.poll(self.call.timing.settle * 3, || {
            if is_used()? {
                return Ok(None);
            }
            match self.delete(&path) {
                Err(error)
                    if Rejection::of(&error).is_some_and(|cause| cause.message.contains("members")) =>
                {
                    Ok(None)
                }
                Ok(()) if kind == VPC => Ok(self.find_vpc(&|vpc| vpc.id == *id)?.is_none().then_some(())),
                result => result.map(Some),
            }
        })?;
        Ok(deleted.is_some())
    }
}

pub(crate) fn in_use(Resource { kind, name, .. }: &Resource) -> String {
    format!("the {kind} {name} is still in use")
}

//! Chooses the regions in which a droplet is requested if the user has named none. A size has one price in all regions.
//! Only regions in the default region's country are tried, because data should not move abroad unasked.

use machine_cloud::{ApiResult, Owner, UploadedImage, claims};
use machine_core::driver::MachineDir;

use crate::client::Client;
use crate::images;
use crate::inventory::Account;
use crate::provider::DropletProvider;

/// The regions in the USA, beginning with the default and ordered by their distance from it.
pub(crate) const REGIONS: [&str; 6] = ["nyc3", "nyc1", "nyc2", "atl1", "sfo3", "sfo2"];
const NEW_YORK: &[&str] = REGIONS.split_at(3).0;

/// Returns the regions that may take the place of the default region. A custom image that is named by its id exists only
/// in some regions. A cluster without a VPC has nothing that records its region, so its droplets stay in one city.
pub(crate) fn allowed(image: &str, is_in_cluster: bool, has_vpc: bool) -> &'static [&'static str] {
    if image.parse::<u64>().is_ok() {
        &[]
    } else if is_in_cluster && !has_vpc {
        NEW_YORK
    } else {
        &REGIONS
    }
}

impl DropletProvider {
    /// Returns the regions in the order of the attempts. There is at least one. The caller holds the cluster's lock.
    pub(crate) fn regions(&self, client: &Client<'_>, cluster: Option<Owner>) -> ApiResult<Vec<String>> {
        let mut regions = vec![self.config.region.clone()];
        if self.allowed_regions.is_empty() {
            return Ok(regions);
        }
        let of_cluster = cluster.map(|owner| client.region_of_cluster(owner)).transpose()?.flatten();
        if let Some(region) = of_cluster {
            return Ok(vec![region]);
        }
        // An interrupted create may have got its droplet.
        if let Some(region) = client.droplets_of(&self.config)?.iter().find_map(|droplet| droplet.region()) {
            return Ok(vec![region]);
        }
        let listed = client.regions_of_size(&self.config.size)?;
        let has_size = |region: &String| listed.as_ref().is_none_or(|listed| listed.contains(region));
        regions.extend(self.allowed_regions[1..].iter().map(|region| (*region).to_owned()).filter(has_size));
        Ok(regions)
    }

    /// Deletes what was prepared in a region that has refused the droplet.
    pub(crate) fn leave_region(
        &self,
        client: &Client<'_>,
        machine: &MachineDir,
        region: &str,
        cluster: Option<Owner>,
    ) -> ApiResult<()> {
        let id = images::id_of(&self.config.image, region);
        let provider = Self::new(self.config.clone(), self.token.clone());
        let account = Account { provider, timing: client.call.timing };
        if let Some(image) = UploadedImage::claimed_by(machine, id, Box::new(account)) {
            claims::remove(machine, id)?;
            if let Err(error) = image.delete_if_unused(client.call.cancel) {
                client.call.warn(format!(
                    "the image in {region} is billed until `rmachine gc -d digitalocean` deletes it: {error}"
                ));
            }
        }
        cluster.map_or(Ok(()), |owner| client.remove_vpc(owner))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_droplet_moves_only_where_its_image_and_its_cluster_can_follow() {
        assert_eq!(allowed("ubuntu-24-04-x64", false, false), REGIONS);
        assert_eq!(allowed("https://releases.example/disk.qcow2.gz", true, true), REGIONS);
        assert_eq!(allowed("ubuntu-24-04-x64", true, false), ["nyc3", "nyc1", "nyc2"]);
        assert!(allowed("4711", false, false).is_empty());
    }
}

//! The flags of the driver digitalocean, as docker-machine names them.

use std::path::PathBuf;

use clap::Args;
use clap::parser::ValueSource;
use machine_cloud::{ClusterNetwork, check_endpoint, credentials, user_data};
use machine_core::driver::DriverError;
use machine_driver::CreateRequest;
use machine_driver::flags::invalid;

use crate::provider::{DropletProvider, MAX_USER_DATA};
use crate::regions::{self, REGIONS};
use crate::{DigitalOceanDriver, DropletConfig};

/// The name of the token among the stored credentials.
pub(crate) const TOKEN: &str = "AccessToken";
const UBUNTU: &str = "ubuntu-24-04-x64";

/// Flags of the driver digitalocean.
#[derive(Debug, Args)]
#[command(next_help_heading = "Driver digitalocean")]
pub(crate) struct DigitalOcean {
    /// Token of the API; later commands read it from the environment
    #[arg(long, env = "DIGITALOCEAN_ACCESS_TOKEN", hide_env_values = true, value_name = "TOKEN")]
    digitalocean_access_token: Option<String>,
    /// URL or id of rmachine's disk image, or slug of a distribution [default:
    /// the disk image below RMACHINE_RELEASE_URL, else Ubuntu 24.04]
    #[arg(long, env = "DIGITALOCEAN_IMAGE", value_name = "IMAGE")]
    digitalocean_image: Option<String>,
    /// Region [default: the cluster's; else nyc3, or another in the USA if it refuses]
    #[arg(long, env = "DIGITALOCEAN_REGION", default_value = REGIONS[0], hide_default_value = true)]
    #[arg(value_name = "SLUG")]
    digitalocean_region: String,
    /// Droplet size
    #[arg(long, env = "DIGITALOCEAN_SIZE", default_value = "s-1vcpu-1gb", value_name = "SLUG")]
    digitalocean_size: String,
    /// Enable IPv6
    #[arg(long, env = "DIGITALOCEAN_IPV6")]
    digitalocean_ipv6: bool,
    /// Enable backups
    #[arg(long, env = "DIGITALOCEAN_BACKUPS")]
    digitalocean_backups: bool,
    /// Enable monitoring
    #[arg(long, env = "DIGITALOCEAN_MONITORING")]
    digitalocean_monitoring: bool,
    /// Additional tags, separated by commas
    #[arg(long, env = "DIGITALOCEAN_TAGS", value_delimiter = ',', value_name = "TAGS")]
    digitalocean_tags: Vec<String>,
    /// User to log in as [default: core, or root on a distribution]
    #[arg(long, env = "DIGITALOCEAN_SSH_USER", value_name = "USER")]
    digitalocean_ssh_user: Option<String>,
    /// Port of the ssh server
    #[arg(long, env = "DIGITALOCEAN_SSH_PORT", default_value_t = 22, value_name = "PORT")]
    digitalocean_ssh_port: u16,
    /// Use this SSH key from your account instead of a new key; `rm` does not delete it
    #[arg(long, env = "DIGITALOCEAN_SSH_KEY_FINGERPRINT", value_name = "MD5")]
    digitalocean_ssh_key_fingerprint: Option<String>,
    /// Private key file for the account's SSH key [default: from ~/.ssh or ssh-agent]
    #[arg(long, env = "DIGITALOCEAN_SSH_KEY_PATH", value_name = "FILE")]
    digitalocean_ssh_key_path: Option<PathBuf>,
    /// File with user data for a distribution's cloud-init
    #[arg(long, env = "DIGITALOCEAN_USERDATA", value_name = "FILE")]
    digitalocean_userdata: Option<PathBuf>,
    /// Give the cluster a firewall and a VPC.
    /// This is the default with --hostos, or if the cluster already has them
    #[arg(long)]
    digitalocean_cluster_network: bool,
    /// Create the droplet without the cluster's firewall and VPC
    #[arg(long, conflicts_with = "digitalocean_cluster_network")]
    digitalocean_no_cluster_network: bool,
    /// Accepted for compatibility: every droplet has a private address
    #[arg(long, hide = true)]
    digitalocean_private_networking: bool,
    /// URL of the API [default: https://api.digitalocean.com]
    #[arg(long, env = "DIGITALOCEAN_ENDPOINT", default_value = "", hide_default_value = true)]
    #[arg(value_name = "URL")]
    digitalocean_endpoint: String,
}

impl DigitalOcean {
    /// The driver of a new machine.
    pub(crate) fn driver(&self, request: &CreateRequest<'_>) -> Result<DigitalOceanDriver, DriverError> {
        let machine = request.machine;
        let workstation = request.workstation;
        // `--hostos` installs over a stock distribution. That route needs no image import and allows IPv6.
        let prefers_distribution = workstation.is_docker_machine() || workstation.wants_hostos();
        let ours = || if prefers_distribution { None } else { workstation.disk_image_url() };
        let image = self.digitalocean_image.clone().or_else(ours).unwrap_or_else(|| UBUNTU.into());
        let tags = self.digitalocean_tags.iter().map(|tag| tag.trim().to_owned());
        let mut config = DropletConfig {
            region: self.digitalocean_region.clone(),
            size: self.digitalocean_size.clone(),
            ipv6: self.digitalocean_ipv6,
            backups: self.digitalocean_backups,
            monitoring: self.digitalocean_monitoring,
            tags: tags.filter(|tag| !tag.is_empty()).collect(),
            ssh_port: self.digitalocean_ssh_port,
            ..DropletConfig::new(machine.name.as_str(), machine.id, &image)
        };
        if config.boots_distribution() {
            config.ssh_user = "root".into();
        } else if self.digitalocean_userdata.is_some() {
            return Err(invalid("rmachine's image takes --ignition instead of --digitalocean-userdata"));
        } else if self.digitalocean_ssh_key_fingerprint.is_some() {
            return Err(invalid(
                "rmachine's image takes --ignition instead of --digitalocean-ssh-key-fingerprint",
            ));
        } else if config.ipv6 || config.monitoring {
            let flag = if config.ipv6 { "ipv6" } else { "monitoring" };
            return Err(invalid(&format!("DigitalOcean has no --digitalocean-{flag} for custom images"))
                .hint(format!("leave it out, or use a distribution: `--digitalocean-image {UBUNTU}`")));
        }
        config.ssh_user = self.digitalocean_ssh_user.clone().unwrap_or(config.ssh_user);
        let mut provider = self.in_account(config)?;
        provider.user_data = user_data(None, self.digitalocean_userdata.as_deref(), MAX_USER_DATA)?;
        provider.existing_key = self.fingerprint().map(str::to_owned);
        if !self.digitalocean_no_cluster_network {
            provider.cluster_network =
                ClusterNetwork::choose(request, crate::NAME, self.digitalocean_cluster_network)?;
        }
        if request.flags.value_source("digitalocean_region") == Some(ValueSource::DefaultValue) {
            let has_vpc = provider.cluster_network.is_some();
            provider.allowed_regions = regions::allowed(&image, workstation.cluster().is_some(), has_vpc);
        }
        // Callers of docker-machine pass the token to `create` only.
        let stored = workstation.is_docker_machine().then_some(("digitalocean_access_token", TOKEN));
        let secrets = credentials::from_command_line(request.flags, stored.as_slice());
        Ok(DigitalOceanDriver::for_create(provider, request, secrets))
    }

    /// Returns the key's fingerprint. The flag may have the prefix that `ssh-keygen -E md5` prints.
    fn fingerprint(&self) -> Option<&str> {
        Some(self.digitalocean_ssh_key_fingerprint.as_ref()?.trim_start_matches("MD5:"))
    }

    /// If the flags select one of the account's ssh keys, reads the matching private key. Otherwise returns `None`. The
    /// returned bytes are empty if ssh-agent's keys are used instead.
    pub(crate) fn login_key(&self) -> Result<Option<Vec<u8>>, DriverError> {
        let path = match (self.fingerprint(), &self.digitalocean_ssh_key_path) {
            (None, None) => return Ok(None),
            (None, Some(_)) => {
                return Err(invalid(
                    "--digitalocean-ssh-key-path requires --digitalocean-ssh-key-fingerprint",
                ));
            }
            (Some(fingerprint), path) => path.clone().or_else(|| key_in_home(fingerprint)),
        };
        match path {
            Some(path) => machine_provision::read_private_key(&path).map(Some),
            None if credentials::variable("SSH_AUTH_SOCK").is_some() => Ok(Some(Vec::new())),
            None => {
                Err(DriverError::check("~/.ssh has no key with that fingerprint, and there is no ssh-agent")
                    .hint("name the private key with `--digitalocean-ssh-key-path`"))
            }
        }
    }

    /// Builds a provider that uses the endpoint and the token from these flags.
    pub(crate) fn in_account(&self, config: DropletConfig) -> Result<DropletProvider, DriverError> {
        let config = DropletConfig { endpoint: self.digitalocean_endpoint.clone(), ..config };
        check_endpoint(config.endpoint())?;
        Ok(DropletProvider::new(config, self.digitalocean_access_token.clone()))
    }
}

/// Finds the default ssh key in `~/.ssh` that has this fingerprint. If no key matches, falls back to a default key
/// without a public key file, since that key's fingerprint is unknown.
fn key_in_home(fingerprint: &str) -> Option<PathBuf> {
    let dir = PathBuf::from(credentials::variable("HOME")?).join(".ssh");
    let keys = ["id_rsa", "id_ecdsa", "id_ed25519"].map(|name| dir.join(name));
    let own = |key: &PathBuf| crate::fingerprint(&std::fs::read_to_string(key.with_extension("pub")).ok()?);
    let with = |wanted| keys.iter().find(|key| key.exists() && own(key).as_deref() == wanted);
    with(Some(fingerprint)).or_else(|| with(None)).cloned()
}

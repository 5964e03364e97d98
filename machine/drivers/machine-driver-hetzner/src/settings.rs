//! The driver's flags, and the settings of machines that docker-machine's plugin created.

use std::path::PathBuf;

use clap::Args;
use machine_cloud::ClusterNetwork;
use serde::{Deserialize, Serialize};
use serde_json::Value;

pub(crate) const IMAGE: &str = "ubuntu-24.04";
const ENDPOINT: &str = "https://api.hetzner.cloud/v1";

/// The flags of `create`, which are also the stored settings.
#[derive(Args, Default, Serialize, Deserialize)]
#[command(next_help_heading = "Driver hetzner")]
#[serde(rename_all = "PascalCase", default)]
pub struct Hetzner {
    /// API token of the project [default: HCLOUD_TOKEN, then hcloud's context]
    #[arg(id = "hetzner-api-token", long, env = "HETZNER_API_TOKEN", value_name = "TOKEN")]
    #[serde(skip_serializing)]
    pub(crate) api_token: Option<String>,
    /// System image
    #[arg(id = "hetzner-image", long, env = "HETZNER_IMAGE")]
    #[arg(default_value = IMAGE, value_name = "NAME")]
    pub(crate) image: String,
    /// Image or snapshot, by id
    #[arg(id = "hetzner-image-id", long, env = "HETZNER_IMAGE_ID", value_name = "ID")]
    pub(crate) image_id: Option<u64>,
    /// Boot --hetzner-image-id directly, as a snapshot built from `rmachine image disk`
    #[arg(id = "hetzner-hostos", long)]
    pub(crate) hostos: bool,
    /// Server type, which also determines the image's architecture
    #[arg(id = "hetzner-server-type", long, env = "HETZNER_TYPE")]
    #[arg(default_value = "cx23", value_name = "TYPE")]
    pub(crate) server_type: String,
    /// Location, such as fsn1 [default: one that has the type in stock]
    #[arg(id = "hetzner-server-location", long, env = "HETZNER_LOCATION", value_name = "NAME")]
    pub(crate) server_location: Option<String>,
    /// Log in with this SSH key from the project instead of a new key
    #[arg(id = "hetzner-existing-key-id", long, env = "HETZNER_EXISTING_KEY_ID", value_name = "ID")]
    pub(crate) existing_key_id: Option<u64>,
    /// Private key to log in with; its public key is added to the project if missing
    #[arg(id = "hetzner-existing-key-path", long, env = "HETZNER_EXISTING_KEY_PATH", value_name = "FILE")]
    pub(crate) existing_key_path: Option<PathBuf>,
    /// User data for cloud-init
    #[arg(id = "hetzner-user-data", long, env = "HETZNER_USER_DATA", value_name = "TEXT")]
    #[serde(skip_serializing)]
    pub(crate) user_data: Option<String>,
    /// File with user data for cloud-init
    #[arg(id = "hetzner-user-data-file", long, env = "HETZNER_USER_DATA_FILE", value_name = "FILE")]
    pub(crate) user_data_file: Option<PathBuf>,
    /// Network to attach, by name or id
    #[arg(id = "hetzner-networks", long, env = "HETZNER_NETWORKS")]
    #[arg(value_name = "NAME", value_delimiter = ',')]
    pub(crate) networks: Vec<String>,
    /// Firewall to apply, by name or id
    #[arg(id = "hetzner-firewalls", long, env = "HETZNER_FIREWALLS")]
    #[arg(value_name = "NAME", value_delimiter = ',')]
    pub(crate) firewalls: Vec<String>,
    /// Volume to attach, by name or id; `rm` keeps it
    #[arg(id = "hetzner-volumes", long, env = "HETZNER_VOLUMES")]
    #[arg(value_name = "NAME", value_delimiter = ',')]
    pub(crate) volumes: Vec<String>,
    /// Existing placement group, by name or id
    #[arg(id = "hetzner-placement-group", long, env = "HETZNER_PLACEMENT_GROUP", value_name = "NAME")]
    pub(crate) placement_group: Option<String>,
    /// Give the cluster a firewall, a private network and managers on separate hosts.
    /// This is the default with --hostos, or if the cluster already has them
    #[arg(id = "hetzner-cluster-network", long)]
    #[serde(skip)]
    pub(crate) wants_cluster_network: bool,
    /// Create the server without the cluster's firewall, network and placement
    #[arg(id = "hetzner-no-cluster-network", long, conflicts_with = "hetzner-cluster-network")]
    #[serde(skip)]
    pub(crate) no_cluster_network: bool,
    #[arg(skip)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) cluster_network: Option<ClusterNetwork>,
    /// Whether the server joins its cluster's placement group.
    #[arg(skip)]
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) spread: bool,
    /// Reach the server at its private address
    #[arg(id = "hetzner-use-private-network", long, env = "HETZNER_USE_PRIVATE_NETWORK")]
    pub(crate) use_private_network: bool,
    /// Do not assign public addresses; implies --hetzner-use-private-network
    #[arg(id = "hetzner-disable-public", long, env = "HETZNER_DISABLE_PUBLIC")]
    pub(crate) disable_public: bool,
    /// Do not assign a public IPv4 address; connect by private network, or else IPv6
    #[arg(id = "hetzner-disable-public-ipv4", long, env = "HETZNER_DISABLE_PUBLIC_IPV4")]
    #[arg(alias = "hetzner-disable-public-4")]
    pub(crate) disable_public_ipv4: bool,
    /// Do not assign a public IPv6 address
    #[arg(id = "hetzner-disable-public-ipv6", long, env = "HETZNER_DISABLE_PUBLIC_IPV6")]
    #[arg(alias = "hetzner-disable-public-6")]
    pub(crate) disable_public_ipv6: bool,
    /// Label of the server
    #[arg(id = "hetzner-server-label", long, env = "HETZNER_SERVER_LABELS")]
    #[arg(value_name = "KEY=VALUE", value_delimiter = ',')]
    pub(crate) server_label: Vec<String>,
    /// Label of the ssh key
    #[arg(id = "hetzner-key-label", long, env = "HETZNER_KEY_LABELS")]
    #[arg(value_name = "KEY=VALUE", value_delimiter = ',')]
    pub(crate) key_label: Vec<String>,
    /// User to log in as
    #[arg(id = "hetzner-ssh-user", long, env = "HETZNER_SSH_USER")]
    #[arg(default_value = "root", value_name = "USER")]
    pub(crate) ssh_user: String,
    /// Port of the ssh server
    #[arg(id = "hetzner-ssh-port", long, env = "HETZNER_SSH_PORT")]
    #[arg(default_value = "22", value_name = "PORT")]
    pub(crate) ssh_port: u16,
    /// URL of the API
    #[arg(id = "hetzner-endpoint", long, env = "HCLOUD_ENDPOINT", default_value = ENDPOINT, value_name = "URL")]
    pub(crate) endpoint: String,
    #[arg(skip)]
    #[serde(skip)]
    pub(crate) adopted: Option<Adopted>,
}

/// The resources that docker-machine's plugin created, which lack our labels.
#[derive(Clone, Copy)]
pub(crate) struct Adopted {
    pub(crate) server: u64,
    pub(crate) key: Option<u64>,
}

impl Hetzner {
    pub(crate) fn adopt(data: &Value) -> Option<Self> {
        let key = data["KeyID"].as_u64().filter(|id| *id != 0 && data["IsExistingKey"] == false);
        Some(Self {
            adopted: Some(Adopted { server: data["ServerID"].as_u64()?, key }),
            api_token: data["AccessToken"].as_str().map(str::to_owned),
            use_private_network: data["UsePrivateNetwork"] == true,
            ssh_user: data["SSHUser"].as_str()?.to_owned(),
            ssh_port: data["SSHPort"].as_u64()?.try_into().ok()?,
            endpoint: std::env::var("HCLOUD_ENDPOINT").unwrap_or_else(|_| ENDPOINT.into()),
            ..Self::default()
        })
    }
}

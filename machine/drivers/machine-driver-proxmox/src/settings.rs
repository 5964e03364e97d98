//! The driver's flags.

use std::net::Ipv4Addr;
use std::path::PathBuf;

use clap::Args;
use machine_core::driver::DriverError;
use machine_driver::flags::invalid;
use serde::{Deserialize, Serialize};

/// The flags of `create`, which are also the stored settings.
#[derive(Args, Default, Serialize, Deserialize)]
#[command(next_help_heading = "Driver proxmox")]
#[serde(rename_all = "PascalCase", default)]
pub struct Proxmox {
    /// URL of a node, such as https://pve.example:8006
    #[arg(id = "proxmox-url", long, env = "PROXMOX_URL", value_name = "URL")]
    pub(crate) url: Option<String>,
    /// Id of the API token
    #[arg(id = "proxmox-token-id", long, env = "PROXMOX_TOKEN_ID", value_name = "USER@REALM!NAME")]
    pub(crate) token_id: Option<String>,
    /// Secret of the API token
    #[arg(id = "proxmox-token-secret", long, env = "PROXMOX_TOKEN_SECRET", value_name = "SECRET")]
    #[serde(skip_serializing)]
    pub(crate) token_secret: Option<String>,
    /// Fingerprint of the node's certificate, if that is self-signed
    #[arg(id = "proxmox-fingerprint", long, env = "PROXMOX_FINGERPRINT", value_name = "SHA256")]
    pub(crate) fingerprint: Option<String>,
    /// Node to create the machine on
    #[arg(id = "proxmox-node", long, env = "PROXMOX_NODE", default_value = "pve", value_name = "NAME")]
    pub(crate) node: String,
    /// Storage for disks
    #[arg(id = "proxmox-storage", long, env = "PROXMOX_STORAGE")]
    #[arg(default_value = "local-lvm", value_name = "NAME")]
    pub(crate) storage: String,
    /// Storage for uploads, with the content type Import
    #[arg(id = "proxmox-image-storage", long, env = "PROXMOX_IMAGE_STORAGE")]
    #[arg(default_value = "local", value_name = "NAME")]
    pub(crate) image_storage: String,
    /// Host image: a directory, or an id or version from `image ls`
    #[arg(id = "proxmox-image", long, value_name = "IMAGE")]
    pub(crate) image: Option<String>,
    /// CPU type; x86-64-v3 and host have AVX [default: x86-64-v2-AES]
    #[arg(id = "proxmox-cpu-type", long, env = "PROXMOX_CPU_TYPE", value_name = "TYPE")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) cpu_type: Option<String>,
    /// Resource pool
    #[arg(id = "proxmox-pool", long, env = "PROXMOX_POOL", value_name = "NAME")]
    pub(crate) pool: Option<String>,
    /// Leave the machine off when its node boots
    #[arg(id = "proxmox-no-onboot", long, env = "PROXMOX_NO_ONBOOT")]
    pub(crate) no_onboot: bool,
    /// Network bridge
    #[arg(id = "proxmox-bridge", long, env = "PROXMOX_BRIDGE")]
    #[arg(default_value = "vmbr0", value_name = "NAME")]
    pub(crate) bridge: String,
    /// VLAN tag
    #[arg(id = "proxmox-vlan", long, env = "PROXMOX_VLAN", value_name = "TAG")]
    pub(crate) vlan: Option<u16>,
    /// Static address, incremented for each additional machine [default: DHCP]
    #[arg(id = "proxmox-address", long, value_name = "ADDRESS/BITS")]
    pub(crate) address: Option<String>,
    /// Default gateway
    #[arg(id = "proxmox-gateway", long, env = "PROXMOX_GATEWAY", value_name = "ADDRESS")]
    pub(crate) gateway: Option<Ipv4Addr>,
    /// Name server [default: the gateway, or DHCP's]
    #[arg(id = "proxmox-dns", long, env = "PROXMOX_DNS", value_name = "ADDRESS")]
    pub(crate) dns: Option<Ipv4Addr>,
    /// Port of the ssh server, if the Ignition config changes it
    #[arg(id = "proxmox-ssh-port", long, default_value = "22", value_name = "PORT")]
    pub(crate) ssh_port: u16,
    /// The memory in MiB.
    #[arg(skip = 1024_u32)]
    pub(crate) memory: u32,
    #[arg(skip = 1_u32)]
    pub(crate) cpus: u32,
    /// The size of the disk in MB.
    #[arg(skip = 20_000_u64)]
    pub(crate) disk: u64,
    /// The disk image to upload, relative to the store.
    #[arg(skip)]
    pub(crate) disk_image: PathBuf,
    /// Whether this process creates the machine.
    #[arg(skip)]
    #[serde(skip)]
    pub(crate) is_new: bool,
}

impl Proxmox {
    /// Returns `--proxmox-address` plus `offset`, with its prefix length.
    pub(crate) fn nth_address(&self, offset: usize) -> Result<(Ipv4Addr, u32), DriverError> {
        let parse = || {
            let (address, bits) = self.address.as_ref()?.split_once('/')?;
            Some((
                address.parse::<Ipv4Addr>().ok()?.to_bits(),
                bits.parse::<u32>().ok().filter(|bits| (1..=30).contains(bits))?,
            ))
        };
        let (first, bits): (u32, u32) = parse()
            .ok_or_else(|| invalid("--proxmox-address requires a free address, such as 192.168.1.50/24"))?;
        let address = first.saturating_add(offset.try_into().unwrap_or(u32::MAX));
        let hosts = u32::MAX >> bits;
        if first & hosts == 0 || address >= first | hosts {
            return Err(invalid(&format!(
                "{} is not a host address of that network",
                Ipv4Addr::from(address)
            )));
        }
        Ok((address.into(), bits))
    }
}

//! Disks, arrays, encrypted volumes and filesystems as a config declares them.

use super::{Resource, section};

section! {
    /// A disk and its partition table.
    pub struct Disk {
        /// Path of the device.
        pub device: String,
        /// The desired partitions.
        pub partitions: Vec<Partition>,
        /// Start from an empty table.
        pub wipe_table: Option<bool>,
    }

    /// A partition in a GUID partition table.
    pub struct Partition {
        /// The partition's unique GUID.
        pub guid: Option<String>,
        /// The partition's label, of at most 36 characters.
        pub label: Option<String>,
        /// The partition's number, counted from 1. 0 selects the next free number.
        pub number: i64,
        /// Whether to grow a partition that otherwise matches (since spec 3.2).
        pub resize: Option<bool>,
        /// Whether the partition should exist. If false, it is deleted.
        pub should_exist: Option<bool>,
        /// The size in MiB. 0 takes all free space at that position.
        #[serde(rename = "sizeMiB")]
        pub size_mib: Option<i64>,
        /// The start in MiB. 0 selects the start of the largest gap.
        #[serde(rename = "startMiB")]
        pub start_mib: Option<i64>,
        /// The partition's type GUID. The default is Linux data.
        pub type_guid: Option<String>,
        /// Whether to replace an existing partition that does not match.
        pub wipe_partition_entry: Option<bool>,
    }

    /// A filesystem on a device.
    pub struct Filesystem {
        /// Path of the device.
        pub device: String,
        /// The format: `ext4`, `btrfs`, `xfs`, `vfat`, `swap` or, since spec 3.3, `none`.
        pub format: Option<String>,
        /// Label of the filesystem.
        pub label: Option<String>,
        /// The mount options to use while the config is applied (since spec 3.1).
        pub mount_options: Vec<String>,
        /// Extra arguments of mkfs.
        pub options: Vec<String>,
        /// The filesystem's mount point while the config is applied.
        pub path: Option<String>,
        /// Id of the filesystem.
        pub uuid: Option<String>,
        /// Whether to recreate the filesystem even if the existing one matches.
        pub wipe_filesystem: Option<bool>,
    }

    /// A software RAID array.
    pub struct Raid {
        /// The array's member devices.
        pub devices: Vec<String>,
        /// The RAID level, as mdadm names it.
        pub level: Option<String>,
        /// Name of the array.
        pub name: String,
        /// Extra arguments of mdadm.
        pub options: Vec<String>,
        /// The number of spare members.
        pub spares: Option<i64>,
    }

    /// An encrypted volume (since spec 3.2).
    pub struct Luks {
        /// The settings for keys in an IBM Z crypto card (since spec 3.5).
        pub cex: Cex,
        /// The settings for automatic unlocking.
        pub clevis: Clevis,
        /// Path of the device.
        pub device: Option<String>,
        /// Whether to pass discards to the device (since spec 3.4).
        pub discard: Option<bool>,
        /// The source of the volume's key.
        pub key_file: Resource,
        /// Label of the volume.
        pub label: Option<String>,
        /// Name of the opened volume.
        pub name: String,
        /// The stored options for opening the volume (since spec 3.4).
        pub open_options: Vec<String>,
        /// Extra arguments of cryptsetup.
        pub options: Vec<String>,
        /// Id of the volume.
        pub uuid: Option<String>,
        /// Whether to recreate the volume even if the existing one matches.
        pub wipe_volume: Option<bool>,
    }

    /// Keys kept by an IBM Z crypto card.
    pub struct Cex {
        /// Whether to use the crypto card.
        pub enabled: Option<bool>,
    }

    /// The settings for unlocking a volume automatically with Clevis.
    pub struct Clevis {
        /// A custom Clevis pin, which excludes all other pins.
        pub custom: ClevisCustom,
        /// Servers that hold a share of the key.
        pub tang: Vec<Tang>,
        /// How many pins must agree.
        pub threshold: Option<i64>,
        /// Bind to the TPM.
        pub tpm2: Option<bool>,
    }

    /// A custom Clevis pin.
    pub struct ClevisCustom {
        /// The pin's configuration, in Clevis' format.
        pub config: Option<String>,
        /// Whether the pin needs the network.
        pub needs_network: Option<bool>,
        /// The pin's name.
        pub pin: Option<String>,
    }

    /// A server that holds a share of the key.
    pub struct Tang {
        /// The server's signed keys, for offline binding (since spec 3.4).
        pub advertisement: Option<String>,
        /// Thumbprint of a trusted key.
        pub thumbprint: Option<String>,
        /// The Tang server's URL.
        pub url: String,
    }
}

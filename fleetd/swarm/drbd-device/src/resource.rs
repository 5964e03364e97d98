//! The operations on one DRBD resource, which has one device.

use std::fs;
use std::net::Ipv6Addr;
use std::path::{Path, PathBuf};

use replication_core::{Device, Disk};

use crate::tools::{load_module, run};
use crate::{Error, RUN_DIRECTORY, backing, failed_to, state};

const FIRST_PORT: u16 = 7800;
/// The exit code of `drbdsetup` for a resource or device that does not exist.
const UNKNOWN: i32 = 10;
/// With this fencing policy, a primary that loses its peer suspends all writes. The rest tunes a resynchronisation to
/// use an idle link fully, and to yield to the volume's users. Their writes queue behind the blocks that are in flight, so
/// the fill target is small, and so is the rate with which a resynchronisation begins.
const DISK_OPTIONS: &str = "--fencing=resource-and-stonith --on-io-error=detach --c-fill-target=512K --c-min-rate=4M \
                            --c-max-rate=1G --resync-rate=1M";
/// A silent peer is given up after six seconds at most: an interval of three seconds, and a timeout of 30 tenths.
const NET_OPTIONS: &str = "--protocol=C --ping-int=3 --ping-timeout=30 --connect-int=2 --max-buffers=4096";

/// One machine's side of a replicated volume.
#[derive(Clone, Debug)]
pub struct Resource {
    name: String,
    minor: u16,
}

/// A link-local address, and the interface that it is valid on.
pub type Address<'a> = (Ipv6Addr, &'a str);

impl Resource {
    /// Names a resource. `name` must consist of letters and digits.
    pub fn new(name: &str, minor: u16) -> Self {
        Self { name: name.to_owned(), minor }
    }

    /// The block device, which can be opened only while it is the primary.
    pub fn device(&self) -> PathBuf {
        PathBuf::from(format!("/dev/drbd{}", self.minor))
    }

    /// The resource's directory below [`RUN_DIRECTORY`].
    pub fn run_directory(&self) -> PathBuf {
        Path::new(RUN_DIRECTORY).join(&self.name)
    }

    /// Writes the metadata of an empty copy into the files from [`backing::reserve`].
    pub async fn create_metadata(&self, copy: &Path) -> Result<(), Error> {
        let created = self.change_metadata(copy, "create-md").await;
        created.and(unbind(copy))
    }

    /// Tells DRBD that a new copy holds only zeros, as every new copy of this resource does. It then marks the blocks
    /// that are written, and copies only those to a peer that is still in this state.
    pub async fn declare_zeros(&self, copy: &Path) -> Result<(), Error> {
        // The first attachment marks all blocks.
        self.attach(copy).await?;
        run(&format!("drbdsetup new-current-uuid {} --clear-bitmap", self.minor)).await?;
        self.down(copy).await?;
        // DRBD reserves the small UUIDs, and the lowest bit.
        let uuid =
            self.name.bytes().fold(0_u64, |sum, byte| sum.wrapping_mul(257) ^ u64::from(byte)) << 1 | 1 << 63;
        let declared = self.change_metadata(copy, &format!("set-gi {uuid:016X}:0:0:0:1:1")).await;
        declared.and(unbind(copy))
    }

    /// Makes a copy the disk of an unconnected secondary. The resource must be [down](Self::down).
    pub async fn attach(&self, copy: &Path) -> Result<(), Error> {
        let Self { name, minor } = self;
        // After a crash, this marks the blocks that were being written as out of sync.
        self.change_metadata(copy, "apply-al").await?;
        let [data, metadata] = backing::files(copy);
        // The filesystem sends no flushes: see `replication_core::MOUNT_OPTION`.
        backing::make_synchronous(&data)
            .map_err(failed_to(format!("make {} synchronous", data.display())))?;
        let disks = [bind(&data)?, bind(&metadata)?].join(" ");
        run(&format!("drbdsetup new-resource {name}")).await?;
        run(&format!("drbdsetup new-minor {name} {minor} 0")).await?;
        run(&format!("drbdsetup attach {minor} {disks} flexible {DISK_OPTIONS}")).await.map(drop)
    }

    /// Makes the device as large as both copies allow, as soon as the peer has answered. The new blocks are zeros in
    /// both, so they are not copied.
    pub async fn grow(&self) -> Result<(), Error> {
        run(&format!("drbdsetup resize {} --assume-clean", self.minor)).await.map(drop)
    }

    /// Starts to connect. If both copies have changed since they parted, the one that `yields` loses its changes.
    pub async fn connect(&self, own: Address<'_>, peer: Address<'_>, yields: bool) -> Result<(), Error> {
        let discard = if yields { "--discard-my-data" } else { "" };
        let ends = self.ends(own, peer);
        run(&format!("drbdsetup connect {} {ends} {NET_OPTIONS} {discard}", self.name)).await.map(drop)
    }

    /// Drops the connection without the peer's consent, and stops reconnecting. A primary suspends its writes.
    pub async fn disconnect(&self, own: Address<'_>, peer: Address<'_>) -> Result<(), Error> {
        run(&format!("drbdsetup disconnect {} --force", self.ends(own, peer))).await.map(drop)
    }

    /// Makes the device writable. The caller vouches that the peer is fenced.
    pub async fn promote(&self) -> Result<(), Error> {
        let permit = self.permit();
        fs::write(&permit, "").map_err(failed_to(format!("create {}", permit.display())))?;
        let promoted = run(&format!("drbdsetup primary {}", self.minor)).await;
        self.withdraw_permit().and(promoted.map(drop))
    }

    /// Makes the handler fail again. Call it before connecting, because a process may have died in [`Self::promote`].
    pub fn withdraw_permit(&self) -> Result<(), Error> {
        match fs::remove_file(self.permit()) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
            removed => removed.map_err(failed_to("withdraw the fence-peer handler's permit")),
        }
    }

    /// Completes the suspended writes on this copy alone. The caller vouches that the peer is fenced.
    pub async fn resume(&self) -> Result<(), Error> {
        run(&format!("drbdsetup resume-io {}", self.minor)).await.map(drop)
    }

    /// Makes the device a secondary. This fails while it is open.
    pub async fn demote(&self) -> Result<(), Error> {
        run(&format!("drbdsetup secondary {}", self.minor)).await.map(drop)
    }

    /// Removes the resource from the kernel, if it is there, and releases the copy's files.
    pub async fn down(&self, copy: &Path) -> Result<(), Error> {
        if self.state().await?.is_some() {
            run(&format!("drbdsetup down {}", self.name)).await?;
        }
        unbind(copy)
    }

    /// Returns the device's state, or `None` if the resource does not exist.
    pub async fn state(&self) -> Result<Option<Device>, Error> {
        load_module().await?;
        let listing = run(&format!("drbdsetup events2 {} --now --statistics", self.name)).await?;
        let Some(mut device) = state::parse(&listing) else { return Ok(None) };
        if device.disk != Disk::Failed {
            match run(&format!("drbdsetup get-gi {}", self.minor)).await {
                Err(Error::Command { code: Some(UNKNOWN), .. }) => return Ok(None),
                identifiers => state::add_generations(&mut device, &identifiers?),
            }
        }
        Ok(Some(device))
    }

    async fn change_metadata(&self, copy: &Path, command: &str) -> Result<(), Error> {
        let [_, metadata] = backing::files(copy);
        let disk = bind(&metadata)?;
        run(&format!("drbdmeta {} v08 {disk} flex-external {command} --force", self.minor)).await.map(drop)
    }

    fn permit(&self) -> PathBuf {
        self.run_directory().join("fenced")
    }

    fn ends(&self, own: Address<'_>, peer: Address<'_>) -> String {
        let port = FIRST_PORT + self.minor;
        [own, peer].map(|(address, interface)| format!("ipv6:[{address}%{interface}]:{port}")).join(" ")
    }
}

fn bind(file: &Path) -> Result<String, Error> {
    let device =
        backing::bind(file).map_err(failed_to(format!("bind {} to a loop device", file.display())))?;
    Ok(device.display().to_string())
}

fn unbind(copy: &Path) -> Result<(), Error> {
    let released = backing::files(copy).iter().try_for_each(|file| backing::unbind(file));
    released.map_err(failed_to(format!("release the loop devices of {}", copy.display())))
}

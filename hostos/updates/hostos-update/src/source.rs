//! Reads releases and channels from a web server or a directory, and decides whether they are authentic.

use std::fs;
use std::path::Path;

use anyhow::{Context as _, Result, bail, ensure};
use boot_disk::Release;
use hostos_api::Arch;
use hostos_api::manifest::{MANIFEST_FILE, SIGNATURE_FILE};
use hostos_api::update::Rejection;
use machine_release::{PublicKey, ReleaseError};
use update_core::Settings;
use update_core::channel::{Channel, Choice, Subscriber, index_name};

use crate::host::{Host, OWN_KEYS, SETTINGS, now};
use crate::http;
use crate::record::Urgency;
use crate::updater::Updater;

/// The subdirectory of the updater's directory for downloads. Partial files stay there, and the next attempt resumes
/// them.
const DOWNLOAD: &str = "download";
/// Bytes that a download leaves free for the machine's services.
const RESERVE: u64 = 16 << 20;

/// A release whose manifest is authentic. Its files may still have to be fetched.
pub(crate) struct Offer {
    pub(crate) release: Release,
    address: String,
}

impl Offer {
    /// Opens the release at a URL or in a directory. If `digest` is given, the manifest must match it. Without
    /// `digest`, the manifest must have a trusted signature. The release must also be for this machine's architecture.
    pub(crate) fn open(host: &Host, address: &str, digest: Option<&str>) -> Result<Self> {
        let file = join(address, MANIFEST_FILE);
        let text = match digest {
            Some(_) => read(host, &file)?,
            None => read_signed(host, &file, &join(address, SIGNATURE_FILE))?,
        };
        let dir = if is_url(address) { host.state_file(DOWNLOAD) } else { address.into() };
        let release = Release::new(&dir, text).context(file.clone())?;
        let is_expected = digest.is_none_or(|digest| digest.eq_ignore_ascii_case(&release.id().digest));
        ensure!(is_expected, "{file} does not have the expected digest; publish or copy the release again");
        release.manifest().check_arch(Arch::NATIVE)?;
        Ok(Self { release, address: address.to_owned() })
    }

    /// Writes the release to the spare slot.
    pub(crate) fn stage(&self, updater: &mut Updater<'_>, urgency: Urgency) -> Result<()> {
        let host = updater.host;
        updater.stage(&self.release, urgency, || self.fetch(host, &self.release.slot_files()))?;
        remove_download(host);
        Ok(())
    }

    /// Downloads the named files of the release into its directory. Does nothing if the release came from a local
    /// directory.
    pub(crate) fn fetch(&self, host: &Host, names: &[&str]) -> Result<()> {
        if !is_url(&self.address) {
            return Ok(());
        }
        let dir = self.release.dir();
        let files = &self.release.manifest().files;
        fs::create_dir_all(dir).with_context(|| format!("cannot create {}", dir.display()))?;
        let missing = |name: &&str| {
            files[*name].size.saturating_sub(fs::metadata(dir.join(name)).map_or(0, |file| file.len()))
        };
        check_room(dir, names.iter().map(missing).fold(RESERVE, u64::saturating_add))?;
        let client = http::remote()?;
        for name in names {
            let url = join(&self.address, name);
            let path = dir.join(name);
            let result = host.runtime.block_on(machine_release::fetch_file(
                &client,
                &url,
                &files[*name],
                &path,
                &|_| {},
            ));
            if let Err(ReleaseError::Write { .. }) = result {
                remove_download(host);
            }
            result?;
        }
        Ok(())
    }
}

pub(crate) fn remove_download(host: &Host) {
    // A failure is harmless, because the next download overwrites any leftover files.
    let _ = fs::remove_dir_all(host.state_file(DOWNLOAD));
}

/// The result of checking a channel for a release for this machine.
pub(crate) enum Lookup {
    UpToDate,
    Available(Box<Offer>),
    /// A newer release exists, but is held back for this reason.
    HeldBack(String),
}

/// Looks for a newer release in the machine's channel. An automatic update waits until the rollout reaches this
/// machine, but a manual update does not.
pub(crate) fn look_up(
    updater: &mut Updater<'_>,
    settings: &Settings,
    rejected: &[Rejection],
    urgency: Urgency,
) -> Result<Lookup> {
    let host = updater.host;
    let source = settings
        .source
        .as_ref()
        .with_context(|| format!("there is no release source; set SOURCE in {SETTINGS}"))?;
    let channel = read_channel(updater, source, &index_name(&settings.channel, Arch::NATIVE))?;
    let machine = Subscriber {
        machine_id: &host.machine_id(),
        version: updater.running.version(),
        flavor: updater.running.manifest().flavor,
        rejected,
        now: (urgency == Urgency::Automatic).then(now),
    };
    Ok(match channel.choose(&machine) {
        Choice::UpToDate => Lookup::UpToDate,
        Choice::Take(entry) => {
            let path = entry.path_for(Arch::NATIVE);
            // Object stores read a plus as a space.
            let path = if is_url(source) { path.replace('+', "%2B") } else { path };
            Lookup::Available(Offer::open(host, &join(source, &path), Some(&entry.digest))?.into())
        }
        Choice::NotYet(entry) => {
            Lookup::HeldBack(format!("the rollout of {} has not reached this machine", entry.id()))
        }
        Choice::Rejected(rejection) => Lookup::HeldBack(skipped(rejection)),
    })
}

pub(crate) fn skipped(Rejection { release, machine, .. }: &Rejection) -> String {
    format!(
        "{release} is skipped since its rollback on {machine}, until `hostos update allow {}`",
        release.version
    )
}

fn read_channel(updater: &mut Updater<'_>, source: &str, name: &str) -> Result<Channel> {
    let address = join(source, &format!("{name}.json"));
    let text = read_signed(updater.host, &address, &format!("{address}.sig"))?;
    let channel: Channel =
        serde_json::from_slice(&text).with_context(|| format!("{address} is not a channel index"))?;
    let seen = updater.record().index_dates.get(&address).copied().unwrap_or(0);
    channel.check(name, seen, now()).with_context(|| format!("{address} is not used"))?;
    updater.change(|record| {
        record.index_dates.insert(address, channel.date);
        record.minimum_version = record.minimum_version.take().max(channel.minimum_version.clone());
    })?;
    Ok(channel)
}

fn read_signed(host: &Host, address: &str, signatures: &str) -> Result<Vec<u8>> {
    let text = read(host, address)?;
    ensure!(text.starts_with(b"{"), "{address} is not JSON; check the address, and any proxy on the way");
    if !PublicKey::any_signed(&host.trusted_keys()?, &text, &read(host, signatures)?) {
        bail!(
            "{address} is not signed by a trusted key; if you trust its publisher, add the key to {OWN_KEYS}"
        );
    }
    Ok(text)
}

pub(crate) fn read(host: &Host, address: &str) -> Result<Vec<u8>> {
    if is_url(address) {
        Ok(host.runtime.block_on(machine_release::fetch_small(&http::remote()?, address))?)
    } else {
        fs::read(address).with_context(|| format!("cannot read {address}"))
    }
}

fn check_room(dir: &Path, needed: u64) -> Result<()> {
    let filesystem = nix::sys::statvfs::statvfs(dir)?;
    let free = filesystem.blocks_available() * filesystem.fragment_size();
    ensure!(
        free >= needed,
        "the download needs {} MiB below /var, and {} are free; free some space there",
        needed >> 20,
        free >> 20
    );
    Ok(())
}

fn is_url(address: &str) -> bool {
    address.starts_with("http://") || address.starts_with("https://")
}

fn join(base: &str, name: &str) -> String {
    format!("{}/{name}", base.trim_end_matches('/'))
}

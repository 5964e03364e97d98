//! The objects of one repository, stored as git stores them. Each is verified against its ID.

use std::fs::{self, File, Permissions};
use std::io::{self, BufReader, Read};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;

use gix_hash::ObjectId;
use gix_object::{Kind, TagRefIter};
use gix_pack::Bundle;
use gix_pack::data::DecodeLimits;

use crate::dumb::Dumb;
use crate::remote::Remote;
use crate::session::Session;
use crate::transport::Server;
use crate::{git_dir, with_causes};

/// The maximum size of an object, since objects are unpacked in memory. GitHub accepts files up to 100 MiB.
const LARGEST_OBJECT: usize = 512 << 20;
/// Applying a delta needs room for the base, the delta and the result.
const LIMITS: DecodeLimits = DecodeLimits {
    max_entry_bytes: Some(LARGEST_OBJECT as u64),
    max_decode_workspace_bytes: Some(3 * LARGEST_OBJECT as u64),
};
const MAX_NESTED_TAGS: usize = 16;

pub(crate) struct Objects<'a> {
    git_dir: PathBuf,
    packs: Vec<Bundle>,
    /// The dumb-protocol server, from which objects are fetched on demand.
    dumb: Option<Box<Dumb<'a>>>,
}

impl<'a> Objects<'a> {
    /// Makes a commit or tag available, with its trees and files.
    pub(crate) fn fetch(
        session: &'a Session<'a>,
        remote: &Remote,
        id: ObjectId,
        git_dir: &Path,
    ) -> io::Result<Self> {
        let directory = git_dir.join("objects/pack");
        git_dir::create_directories(&directory)?;
        let mut objects = Self { git_dir: git_dir.to_owned(), packs: Vec::new(), dumb: None };
        match Server::connect(session, remote)? {
            Server::Dumb(server) => objects.dumb = Some(server),
            Server::Smart(mut server) => {
                objects.packs.extend(store_pack(session, &mut server.pack(id)?, id.kind(), &directory)?);
            }
        }
        Ok(objects)
    }

    /// Follows tags from `id` until it reaches a commit.
    pub(crate) fn peel(&mut self, mut id: ObjectId) -> io::Result<ObjectId> {
        for _ in 0..MAX_NESTED_TAGS {
            let (Kind::Tag, tag) = self.find(id)? else { break };
            id = TagRefIter::from_bytes(&tag, id.kind()).target_id().map_err(with_causes)?;
        }
        Ok(id)
    }

    pub(crate) fn read(&mut self, id: ObjectId, expected: Kind) -> io::Result<Vec<u8>> {
        match self.find(id)? {
            (kind, data) if kind == expected => Ok(data),
            (kind, _) => Err(io::Error::other(format!("{id} is a {kind}, not a {expected}"))),
        }
    }

    fn find(&mut self, id: ObjectId) -> io::Result<(Kind, Vec<u8>)> {
        let found = match self.packed(id)? {
            Some(found) => Some(found),
            None => self.download(id)?,
        };
        let (kind, data) =
            found.ok_or_else(|| io::Error::other(format!("repository does not contain {id}")))?;
        // Only a dumb server's objects need verifying. The object IDs in a smart server's pack were computed locally.
        if self.dumb.is_some() && gix_object::compute_hash(id.kind(), kind, &data).map_err(with_causes)? != id
        {
            return Err(io::Error::other(format!("the object {id} is corrupt on the server")));
        }
        Ok((kind, data))
    }

    fn packed(&self, id: ObjectId) -> io::Result<Option<(Kind, Vec<u8>)>> {
        let mut data = Vec::new();
        for pack in &self.packs {
            let found = pack.find(&id, &mut data, &mut Default::default(), &mut gix_pack::cache::Never);
            if let Some(kind) = found.map_err(with_causes)?.map(|(object, _)| object.kind) {
                return Ok(Some((kind, data)));
            }
        }
        Ok(None)
    }

    fn download(&mut self, id: ObjectId) -> io::Result<Option<(Kind, Vec<u8>)>> {
        let Some(server) = &self.dumb else { return Ok(None) };
        let hex = id.to_string();
        let path = format!("objects/{}/{}", &hex[..2], &hex[2..]);
        if server.download(&path, &self.git_dir)? {
            return read_loose(&self.git_dir.join(path)).map(Some);
        }
        if let Some(Bundle { pack, index }) = server.pack_with(id, &self.git_dir)? {
            self.packs.push(Bundle { pack: pack.with_decode_limits(LIMITS), index });
        }
        self.packed(id)
    }
}

/// Stores and indexes a pack. Returns `None` if the pack is empty.
fn store_pack(
    session: &Session<'_>,
    pack: &mut dyn Read,
    hash: gix_hash::Kind,
    directory: &Path,
) -> io::Result<Option<Bundle>> {
    let cancelled = session.environment.cancelled();
    let stored = Bundle::write_to_directory(
        &mut BufReader::new(pack),
        Some(directory),
        &mut gix_utils::progress::Discard,
        &|| cancelled.load(Ordering::Relaxed),
        None::<gix_object::find::Never>,
        hash,
        gix_pack::bundle::write::Options { decode_limits: LIMITS, ..Default::default() },
    )
    .map_err(with_causes)?;
    stored.keep_path.iter().try_for_each(fs::remove_file)?;
    for path in stored.data_path.iter().chain(&stored.index_path) {
        fs::set_permissions(path, Permissions::from_mode(0o444))?;
    }
    stored.to_bundle().transpose().map_err(with_causes)
}

fn read_loose(path: &Path) -> io::Result<(Kind, Vec<u8>)> {
    let mut data = Vec::new();
    flate2::read::ZlibDecoder::new(File::open(path)?)
        .take(LARGEST_OBJECT as u64 + 1)
        .read_to_end(&mut data)?;
    if data.len() > LARGEST_OBJECT {
        return Err(io::Error::other("it is larger than 512 MiB"));
    }
    let (kind, _, header) = gix_object::decode::loose_header(&data).map_err(with_causes)?;
    data.drain(..header);
    Ok((kind, data))
}

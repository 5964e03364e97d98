//! Creates and opens a repository, and reads and writes its objects.

use std::io::Read as _;
use std::ops::Range;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::Id;
use crate::crypto::{Key, KeyFile};
use crate::error::{Error, Result, damaged};

/// The size of the largest object that is written or read at once. Only the listing of a directory with millions of
/// entries comes near it; other objects have about 8 MiB.
pub const MAX_OBJECT: usize = 128 << 20;
/// The limit for a decompressed blob or document.
pub(crate) const MAX_PLAIN: usize = 1 << 30;
pub(crate) const COMPRESSION_LEVEL: i32 = 3;

const CONFIG: &str = "config";
const VERSION: u32 = 2;
/// restic refuses a repository without an irreducible polynomial, although only its own chunker uses it.
const POLYNOMIAL: &str = "3da3358b4dc173";
/// The first byte of a document that is compressed.
const COMPRESSED: u8 = 2;
const MAX_KEYS: usize = 20;
/// How many small objects are requested at once.
const PARALLEL_READS: usize = 8;

/// The place that holds a repository's objects. Paths are relative to the repository, as in `index/ID`.
pub trait Storage: Sync {
    /// Returns the paths and sizes of all objects at any depth below a directory such as `data`.
    fn list(&self, directory: &str) -> Result<Vec<(String, u64)>>;

    /// Reads an object or a part of it. Returns `None` if the object does not exist, and fewer bytes if it ends early.
    fn read(&self, path: &str, range: Option<Range<u64>>) -> Result<Option<Vec<u8>>>;

    /// Stores a whole object, durably.
    fn write(&self, path: &str, bytes: Vec<u8>) -> Result<()>;

    /// Deletes an object, and succeeds if there is none.
    fn delete(&self, path: &str) -> Result<()>;
}

/// The kinds of objects that are named by their digest.
#[derive(Clone, Copy)]
pub(crate) enum Kind {
    Key,
    Lock,
    Snapshot,
    Index,
    Pack,
}

impl Kind {
    fn directory(self) -> &'static str {
        match self {
            Self::Key => "keys",
            Self::Lock => "locks",
            Self::Snapshot => "snapshots",
            Self::Index => "index",
            Self::Pack => "data",
        }
    }

    pub(crate) fn path(self, id: Id) -> String {
        let name = id.to_string();
        match self {
            Self::Pack => format!("data/{}/{name}", &name[..2]),
            _ => format!("{}/{name}", self.directory()),
        }
    }

    /// Lists the objects of this kind with their sizes. An object with another name is not ours, and is left out.
    pub(crate) fn list(self, storage: &dyn Storage) -> Result<Vec<(Id, u64)>> {
        let parse = |(path, size): (String, u64)| {
            let id = Id::parse(path.rsplit('/').next()?)?;
            (self.path(id) == path).then_some((id, size))
        };
        let mut objects: Vec<_> = storage.list(self.directory())?.into_iter().filter_map(parse).collect();
        objects.sort_unstable();
        Ok(objects)
    }
}

#[derive(Serialize, Deserialize)]
struct Config {
    version: u32,
    id: Id,
    chunker_polynomial: String,
}

/// An open repository. Reading it writes nothing, not even a lock.
pub struct Repository<'a> {
    pub(crate) storage: &'a dyn Storage,
    pub(crate) key: Key,
}

impl<'a> Repository<'a> {
    /// Creates a repository where [`Repository::open`] found none. The password must be too random to be guessed.
    pub fn create(storage: &'a dyn Storage, password: &str) -> Result<Self> {
        // An interrupted attempt has left a key, and restic only tries the first key that the password opens.
        let key = match find_key(storage, password)? {
            Some(key) => key,
            None if !Kind::Snapshot.list(storage)?.is_empty() => return Err(Error::WrongPassword),
            None => {
                let key = Key::random();
                let file = to_json(&KeyFile::new(&key, password)?);
                storage.write(&Kind::Key.path(Id::of(&file)), file)?;
                key
            }
        };
        let config =
            Config { version: VERSION, id: Id(rand::random()), chunker_polynomial: POLYNOMIAL.into() };
        storage.write(CONFIG, key.seal(&to_json(&config)))?;
        Ok(Self { storage, key })
    }

    /// Opens a repository, or returns `None` if there is none.
    pub fn open(storage: &'a dyn Storage, password: &str) -> Result<Option<Self>> {
        let Some(sealed) = storage.read(CONFIG, None)? else { return Ok(None) };
        let key = find_key(storage, password)?.ok_or(Error::WrongPassword)?;
        let config = key.open(&sealed).and_then(|plain| serde_json::from_slice::<Config>(&plain).ok());
        match config.ok_or_else(|| damaged("its object `config` is not valid"))?.version {
            VERSION => Ok(Some(Self { storage, key })),
            other => Err(damaged(format!("it has version {other} of restic's format, and not {VERSION}"))),
        }
    }

    /// Reads and decodes an index file, a snapshot or a lock. Returns `None` if it does not exist.
    pub(crate) fn read_document<T: DeserializeOwned>(&self, kind: Kind, id: Id) -> Result<Option<T>> {
        let path = kind.path(id);
        let Some(sealed) = self.storage.read(&path, None)? else { return Ok(None) };
        if Id::of(&sealed) != id {
            return Err(damaged(format!("the object {path} does not match its checksum")));
        }
        let json = self.key.open(&sealed).and_then(|plain| match plain.split_first() {
            Some((&COMPRESSED, compressed)) => decompress(compressed),
            _ => Some(plain),
        });
        let document = json.and_then(|json| serde_json::from_slice(&json).ok());
        document.map(Some).ok_or_else(|| damaged(format!("the object {path} is not valid")))
    }

    /// Reads all documents of a kind, and passes each to `each`, which decides what a damaged one means.
    pub(crate) fn read_documents<T: DeserializeOwned + Send>(
        &self,
        kind: Kind,
        mut each: impl FnMut(Id, Result<Option<T>>) -> Result<()>,
    ) -> Result<()> {
        for batch in kind.list(self.storage)?.chunks(PARALLEL_READS) {
            std::thread::scope(|scope| {
                let start = |&(id, _): &(Id, u64)| (id, scope.spawn(move || self.read_document(kind, id)));
                let reads: Vec<_> = batch.iter().map(start).collect();
                reads
                    .into_iter()
                    .try_for_each(|(id, read)| each(id, read.join().expect("reading does not panic")))
            })?;
        }
        Ok(())
    }

    /// Encodes a document, and returns it with its id.
    fn seal_document(&self, document: &impl Serialize) -> (Id, Vec<u8>) {
        let mut plain = vec![COMPRESSED];
        zstd::stream::copy_encode(to_json(document).as_slice(), &mut plain, COMPRESSION_LEVEL)
            .expect("compressing in memory does not fail");
        let sealed = self.key.seal(&plain);
        (Id::of(&sealed), sealed)
    }

    pub(crate) fn write_document(&self, kind: Kind, document: &impl Serialize) -> Result<Id> {
        let (id, sealed) = self.seal_document(document);
        self.storage.write(&kind.path(id), sealed)?;
        Ok(id)
    }
}

fn find_key(storage: &dyn Storage, password: &str) -> Result<Option<Key>> {
    let mut keys = Kind::Key.list(storage)?;
    // Our own key file is the smallest. One that a user has added with restic takes a second to try.
    keys.sort_by_key(|(_, size)| *size);
    let mut failure = None;
    for (id, _) in keys.into_iter().take(MAX_KEYS) {
        let path = Kind::Key.path(id);
        let Some(bytes) = storage.read(&path, None)? else { continue };
        let opened = match serde_json::from_slice::<KeyFile>(&bytes) {
            Ok(file) if Id::of(&bytes) == id => file.open(password),
            _ => Err(damaged(format!("the object {path} is not valid"))),
        };
        match opened {
            Ok(Some(key)) => return Ok(Some(key)),
            Ok(None) => {}
            Err(error) => failure = Some(error),
        }
    }
    failure.map_or(Ok(None), Err)
}

fn decompress(compressed: &[u8]) -> Option<Vec<u8>> {
    let mut plain = Vec::new();
    zstd::Decoder::with_buffer(compressed).ok()?.take(MAX_PLAIN as u64).read_to_end(&mut plain).ok()?;
    Some(plain)
}

pub(crate) fn to_json(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("the format has only strings, numbers, and times with four-digit years")
}

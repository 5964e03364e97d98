//! Implements git's dumb protocol, in which a plain web server serves the repository's files and `git
//! update-server-info` lists them.

use std::io::{self, Read};
use std::path::Path;

use gix_hash::ObjectId;
use gix_pack::Bundle;

use crate::references::{self, Reference};
use crate::transport::{Http, LARGEST_LISTING, Stream};
use crate::{git_dir, with_causes};

pub(crate) struct Dumb<'a> {
    http: Http<'a>,
    listed: Vec<Reference>,
}

impl<'a> Dumb<'a> {
    /// Starts the dumb protocol. `listing` is the content of `info/refs`.
    pub(crate) fn begin(http: Http<'a>, listing: Stream<'_>) -> io::Result<Self> {
        let mut listed = Vec::new();
        read_text(listing)?.lines().try_for_each(|line| references::add_line(&mut listed, line))?;
        Ok(Self { http, listed })
    }

    pub(crate) fn references(mut self) -> io::Result<Vec<Reference>> {
        let head = self.text("HEAD")?;
        let line = match head.trim().strip_prefix("ref: ") {
            Some(branch) => {
                let found = self.listed.iter().find(|reference| reference.name == branch);
                found.map(|reference| format!("{} HEAD symref-target:{branch}", reference.id))
            }
            None => (!head.is_empty()).then(|| format!("{head} HEAD")),
        };
        if let Some(line) = line {
            references::add_line(&mut self.listed, &line)?;
        }
        Ok(self.listed)
    }

    /// Downloads a file of the repository into `git_dir` unless it already exists. Returns false if the server does not
    /// have the file.
    pub(crate) fn download(&self, path: &str, git_dir: &Path) -> io::Result<bool> {
        if git_dir.join(path).exists() {
            return Ok(true);
        }
        let Some(mut stream) = self.http.get(path)? else { return Ok(false) };
        io::copy(&mut stream, &mut git_dir::create_file(&git_dir.join(path))?)?;
        Ok(true)
    }

    /// Downloads the pack that contains the object `id`.
    pub(crate) fn pack_with(&self, id: ObjectId, git_dir: &Path) -> io::Result<Option<Bundle>> {
        let listing = self.text("objects/info/packs")?;
        let names = listing.lines().filter_map(|line| line.strip_prefix("P ")?.strip_suffix(".pack"));
        for name in names.filter(|name| !name.contains('/')) {
            let [index, pack] = ["idx", "pack"].map(|extension| format!("objects/pack/{name}.{extension}"));
            if !self.download(&index, git_dir)? {
                continue;
            }
            let index = gix_pack::index::File::at(git_dir.join(index), id.kind()).map_err(with_causes)?;
            if index.lookup(id).is_some() {
                self.download(&pack, git_dir)?;
                return Bundle::at(git_dir.join(pack), id.kind()).map(Some).map_err(with_causes);
            }
        }
        Ok(None)
    }

    /// Downloads a text file of the repository. Returns an empty string if the file is missing.
    fn text(&self, path: &str) -> io::Result<String> {
        self.http.get(path)?.map_or(Ok(String::new()), read_text)
    }
}

fn read_text(stream: Stream<'_>) -> io::Result<String> {
    let mut bytes = Vec::new();
    if stream.take(LARGEST_LISTING + 1).read_to_end(&mut bytes)? as u64 > LARGEST_LISTING {
        return Err(io::Error::other("the server's list of refs or packs is larger than 128 MiB"));
    }
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

//! Parses a server's list of refs, and resolves names against it. Pure.

use std::io;

use gix_hash::ObjectId;

use crate::Address;

/// The object that an address resolved to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Revision {
    /// A commit or an annotated tag.
    pub(crate) id: ObjectId,
    /// The ref's full name, which is a valid name below `refs/`.
    pub(crate) name: Option<String>,
}

#[derive(Clone)]
pub(crate) struct Reference {
    pub name: String,
    pub id: ObjectId,
    /// For an annotated tag, the commit that the tag points to.
    peeled: Option<ObjectId>,
    /// The branch that `HEAD` points to.
    pub target: Option<String>,
}

impl Reference {
    pub(crate) fn verified(self, checksum: &str) -> io::Result<Revision> {
        let commit = self.peeled.unwrap_or(self.id);
        if ![self.id, commit].iter().any(|id| id.to_string().starts_with(checksum)) {
            return Err(io::Error::other(format!("expected checksum to match {checksum}, got {commit}")));
        }
        // Validate the name, because it becomes a path in `.git`.
        let name = self.target.unwrap_or(self.name);
        let is_valid =
            name.starts_with("refs/") && gix_validate::reference::name(name.as_str().into()).is_ok();
        Ok(Revision { id: self.id, name: is_valid.then_some(name) })
    }
}

/// Parses a line `ID NAME [ATTRIBUTE…]` from any protocol version and adds the reference to `listed`.
pub(crate) fn add_line(listed: &mut Vec<Reference>, line: &str) -> io::Result<()> {
    let mut words = line.split_ascii_whitespace();
    let (Some(id), Some(name)) = (words.next().and_then(full_id), words.next()) else {
        return Err(io::Error::other("the server's answer is not a list of git refs; check the URL"));
    };
    let attribute = |prefix: &str| words.clone().find_map(|word| word.strip_prefix(prefix));
    match (name.strip_suffix("^{}"), listed.last_mut()) {
        (Some(tag), Some(last)) if last.name == tag => last.peeled = Some(id),
        (Some(_), _) => {}
        (None, _) => listed.push(Reference {
            name: name.to_owned(),
            id,
            peeled: attribute("peeled:").and_then(full_id),
            target: attribute("symref-target:").map(str::to_owned),
        }),
    }
    Ok(())
}

/// Resolves an address that contains a full commit ID, without contacting the server.
pub(crate) fn pinned(address: &Address) -> io::Result<Option<Reference>> {
    let pinned = |id, name| Some(Reference { name, id, peeled: None, target: None });
    match (full_id(&address.reference), full_id(&address.checksum)) {
        (Some(id), _) => Ok(pinned(id, String::new())),
        _ if !address.fetch_by_commit => Ok(None),
        (None, Some(id)) => Ok(pinned(id, candidates(&address.reference).swap_remove(0))),
        (None, None) => Err(io::Error::other("fetch-by-commit needs the commit's full ID as checksum")),
    }
}

/// Returns the full ref names that a short name may stand for. As in BuildKit, a branch takes precedence over a tag.
pub(crate) fn candidates(name: &str) -> Vec<String> {
    match name {
        "" | "HEAD" => vec!["HEAD".into()],
        _ if name.starts_with("refs/") => vec![name.into()],
        _ => ["refs/heads/", "refs/tags/", "refs/"].map(|prefix| format!("{prefix}{name}")).into(),
    }
}

pub(crate) fn choose(listed: Vec<Reference>, name: &str) -> io::Result<Reference> {
    let found = candidates(name).iter().find_map(|full| listed.iter().find(|it| it.name == *full));
    found.cloned().ok_or_else(|| match name {
        "" => io::Error::other("the repository has no default branch; name one with #BRANCH"),
        _ => io::Error::other(format!(
            "repository does not contain ref {name}; name a branch, a tag or a commit's full ID"
        )),
    })
}

fn full_id(text: &str) -> Option<ObjectId> {
    ObjectId::from_hex(text.as_bytes()).ok()
}

//! Expands `storage.trees`, which turns a local directory into files and links. Explicit entries in the config override
//! the attributes of these files and links.

use super::Translator;
use super::schema::{OWNER, TREE};
use crate::files::Entry;
use crate::output::{DIRECTORIES, FILES, LINKS};
use crate::yaml::{Node, Result, hint};

const MAX_DEPTH: usize = 64;

struct Tree<'n> {
    node: &'n Node,
    /// `user` and `group`, where they are given.
    owners: Vec<(&'static str, &'n Node)>,
    file_mode: Option<i64>,
    dir_mode: Option<i64>,
}

impl Translator<'_> {
    pub(super) fn tree(&mut self, node: &Node) -> Result<()> {
        let mut tree = Tree { node, owners: Vec::new(), file_mode: None, dir_mode: None };
        for (key, value) in node.entries()? {
            match TREE.iter().find(|field| field.0 == key) {
                None => self.out.unknown_key(key, value, TREE.iter().map(|field| field.0)),
                Some((_, _, since)) if *since > self.minor => self.too_new(key, value, *since),
                Some((key @ ("user" | "group"), ..)) => tree.owners.push((key, value)),
                Some(("file_mode", ..)) => tree.file_mode = Some(self.mode(value)?),
                Some(("dir_mode", ..)) => tree.dir_mode = Some(self.mode(value)?),
                Some(_) => {}
            }
        }
        let target = node.get("path").map_or(Ok("/"), Node::text)?;
        self.directory(&tree, node.require("local")?.text()?, target.trim_end_matches('/'), 0)
    }

    /// Translates a local directory. `target` has no trailing slash, so it is empty for the root.
    fn directory(&mut self, tree: &Tree<'_>, local: &str, target: &str, depth: usize) -> Result<()> {
        let at = &tree.node.at;
        if depth > MAX_DEPTH {
            return Err(at.error(format!("the tree is more than {MAX_DEPTH} directories deep")));
        }
        // A directory gets its own entry only if the tree sets a directory mode or an owner. Otherwise it is created
        // implicitly as a parent, or left unchanged if it exists.
        if !target.is_empty() && (tree.dir_mode.is_some() || !tree.owners.is_empty()) {
            let directory = self.out.entry(DIRECTORIES, "path", target, at);
            self.out.set_default(&format!("{directory}.mode"), tree.dir_mode.unwrap_or(0o755), at);
            self.set_owners(tree, &directory)?;
        }
        for (name, entry) in self.includes.list(local, at)? {
            let local = format!("{}/{name}", local.trim_end_matches('/'));
            let target = format!("{target}/{name}");
            match entry {
                Entry::Directory => self.directory(tree, &local, &target, depth + 1)?,
                Entry::Link(destination) => {
                    let link = self.claim(tree, LINKS, &target, "target")?;
                    self.out.set(&format!("{link}.target"), destination, at);
                }
                Entry::File | Entry::Executable => {
                    let file = self.claim(tree, FILES, &target, "contents.source")?;
                    let mode = if entry == Entry::Executable { 0o755 } else { 0o644 };
                    self.out.set_default(&format!("{file}.mode"), tree.file_mode.unwrap_or(mode), at);
                    self.out.embed(&format!("{file}.contents"), &self.includes.read(&local, at)?, at);
                }
            }
        }
        Ok(())
    }

    /// Finds or creates the entry for the path `target` in `list`, and returns the entry's JSON path. `content` is the
    /// key that the tree is about to set, such as `contents.source` for a file. Fails if the config has already set
    /// that key.
    fn claim(&mut self, tree: &Tree<'_>, list: &str, target: &str, content: &str) -> Result<String> {
        let entry = self.out.entry(list, "path", target, &tree.node.at);
        if self.out.get(&format!("{entry}.{content}")).is_some() {
            let error =
                tree.node.at.error(format!("{target} is in this tree, and the config defines it already"));
            return Err(hint(error, "an entry for a path in a tree may only set attributes such as `mode`"));
        }
        self.set_owners(tree, &entry)?;
        Ok(entry)
    }

    fn set_owners(&mut self, tree: &Tree<'_>, entry: &str) -> Result<()> {
        for (key, owner) in &tree.owners {
            let path = format!("{entry}.{key}");
            if self.out.get(&path).is_none() {
                self.value(owner, OWNER, &path)?;
            }
        }
        Ok(())
    }
}

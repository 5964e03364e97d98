//! Writes a bbolt file sequentially. The first page points to the last pages, so their page numbers must be known in
//! advance. Each bucket is therefore read twice: once to count its pages and once to write them.

use std::io;

use bytes::{BufMut as _, Bytes, BytesMut};

use crate::{BRANCH, FREE, IS_BUCKET, LEAF, MAGIC, META, PAGE, PAGE_HEAD, Pair, Pairs, VERSION, checksum};

const LEAF_ENTRY: usize = 16;
const BRANCH_ENTRY: usize = 16;
const FREE_LIST: u64 = 2;

/// A bucket to write. Its pairs are read twice and must be the same both times.
pub struct Bucket<'a> {
    pub name: &'static str,
    pub pairs: Box<dyn Fn() -> io::Result<Pairs<'a>> + 'a>,
}

/// An iterator over the file's contents, in pieces of one or more pages.
pub type Pieces<'a> = Box<dyn Iterator<Item = io::Result<Bytes>> + 'a>;

/// The layout of one leaf. A leaf with a single pair may span several pages.
struct Leaf {
    first: Bytes,
    pairs: usize,
    bytes: usize,
}

impl Leaf {
    fn pages(&self) -> u64 {
        self.bytes.div_ceil(PAGE) as u64
    }
}

/// The planned layout of a bucket's pages in the file.
struct Plan {
    first: u64,
    leaves: Vec<Leaf>,
    /// The branch pages, from the lowest level up. Each entry has the branch's page number, and the first key and page
    /// number of each of its children.
    branches: Vec<(u64, Vec<(Bytes, u64)>)>,
    root: u64,
}

/// Returns the file's size and an iterator over its contents. Buckets must be sorted by name.
///
/// # Errors
/// Fails if a bucket cannot be read.
pub fn pages<'b, 'a: 'b>(buckets: &'b [Bucket<'a>]) -> io::Result<(u64, Pieces<'b>)> {
    let mut next = FREE_LIST + 1;
    let plans =
        buckets.iter().map(|bucket| plan((bucket.pairs)()?, &mut next)).collect::<io::Result<Vec<_>>>()?;
    let names: Vec<Pair> = buckets
        .iter()
        .zip(&plans)
        .map(|(bucket, plan)| (Bytes::from_static(bucket.name.as_bytes()), root(plan.root)))
        .collect();
    let top = leaf(next, IS_BUCKET, &names);
    let end = next + (top.len() / PAGE) as u64;
    let head = [meta(0, next, end), meta(1, next, end), page(FREE_LIST, FREE, 0, BytesMut::new())];
    let bodies = buckets.iter().zip(plans).flat_map(|(bucket, plan)| match (bucket.pairs)() {
        Ok(pairs) => body(pairs, plan),
        Err(error) => Box::new(std::iter::once(Err(error))),
    });
    Ok((end * PAGE as u64, Box::new(head.into_iter().map(Ok).chain(bodies).chain([Ok(top)]))))
}

fn plan(pairs: Pairs<'_>, next: &mut u64) -> io::Result<Plan> {
    let mut leaves: Vec<Leaf> = Vec::new();
    for pair in pairs {
        let (key, value) = pair?;
        let size = LEAF_ENTRY + key.len() + value.len();
        match leaves.last_mut() {
            Some(leaf) if leaf.bytes + size <= PAGE => {
                leaf.pairs += 1;
                leaf.bytes += size;
            }
            _ => leaves.push(Leaf { first: key, pairs: 1, bytes: PAGE_HEAD + size }),
        }
    }
    if leaves.is_empty() {
        leaves.push(Leaf { first: Bytes::new(), pairs: 0, bytes: PAGE_HEAD });
    }
    let first = *next;
    let mut level = Vec::with_capacity(leaves.len());
    for leaf in &leaves {
        level.push((leaf.first.clone(), *next));
        *next += leaf.pages();
    }
    let mut branches = Vec::new();
    while level.len() > 1 {
        let mut above = Vec::new();
        for children in split(level) {
            above.push((children[0].0.clone(), *next));
            let bytes = PAGE_HEAD + children.iter().map(|(key, _)| BRANCH_ENTRY + key.len()).sum::<usize>();
            branches.push((*next, children));
            *next += bytes.div_ceil(PAGE) as u64;
        }
        level = above;
    }
    Ok(Plan { first, leaves, branches, root: level[0].1 })
}

/// Splits children into one group per branch. A group has at least two children, so that each level is smaller than the
/// level below.
fn split(children: Vec<(Bytes, u64)>) -> Vec<Vec<(Bytes, u64)>> {
    let mut branches: Vec<Vec<(Bytes, u64)>> = Vec::new();
    let mut bytes = 0;
    for child in children {
        let size = BRANCH_ENTRY + child.0.len();
        match branches.last_mut() {
            Some(branch) if branch.len() < 2 || bytes + size <= PAGE => {
                branch.push(child);
                bytes += size;
            }
            _ => {
                branches.push(vec![child]);
                bytes = PAGE_HEAD + size;
            }
        }
    }
    branches
}

fn body<'a>(mut pairs: Pairs<'a>, plan: Plan) -> Pieces<'a> {
    let Plan { first, leaves, branches, .. } = plan;
    let mut id = first;
    let leaves = leaves.into_iter().map(move |planned| {
        let held = pairs.by_ref().take(planned.pairs).collect::<io::Result<Vec<_>>>()?;
        let page = leaf(id, 0, &held);
        if held.len() != planned.pairs || page.len() as u64 != planned.pages() * PAGE as u64 {
            return Err(io::Error::other("a bucket was not the same the second time"));
        }
        id += planned.pages();
        Ok(page)
    });
    Box::new(leaves.chain(branches.into_iter().map(|(id, children)| Ok(branch(id, &children)))))
}

fn leaf(id: u64, flags: u32, pairs: &[Pair]) -> Bytes {
    let mut out = BytesMut::new();
    let mut data = pairs.len() * LEAF_ENTRY;
    for (at, (key, value)) in pairs.iter().enumerate() {
        out.put_u32_le(flags);
        out.put_u32_le((data - at * LEAF_ENTRY) as u32);
        out.put_u32_le(key.len() as u32);
        out.put_u32_le(value.len() as u32);
        data += key.len() + value.len();
    }
    for (key, value) in pairs {
        out.put_slice(key);
        out.put_slice(value);
    }
    page(id, LEAF, pairs.len(), out)
}

fn branch(id: u64, children: &[(Bytes, u64)]) -> Bytes {
    let mut out = BytesMut::new();
    let mut data = children.len() * BRANCH_ENTRY;
    for (at, (key, child)) in children.iter().enumerate() {
        out.put_u32_le((data - at * BRANCH_ENTRY) as u32);
        out.put_u32_le(key.len() as u32);
        out.put_u64_le(*child);
        data += key.len();
    }
    children.iter().for_each(|(key, _)| out.put_slice(key));
    page(id, BRANCH, children.len(), out)
}

/// Encodes a page, with overflow pages if the content needs them.
fn page(id: u64, kind: u16, entries: usize, content: BytesMut) -> Bytes {
    let pages = (PAGE_HEAD + content.len()).div_ceil(PAGE);
    let mut out = BytesMut::with_capacity(pages * PAGE);
    out.put_u64_le(id);
    out.put_u16_le(kind);
    out.put_u16_le(entries as u16);
    out.put_u32_le(pages as u32 - 1);
    out.put_slice(&content);
    out.resize(pages * PAGE, 0);
    out.freeze()
}

fn root(first: u64) -> Bytes {
    let mut out = BytesMut::new();
    out.put_u64_le(first);
    out.put_u64_le(0);
    out.freeze()
}

fn meta(transaction: u64, top: u64, pages: u64) -> Bytes {
    let mut out = BytesMut::new();
    for number in [MAGIC, VERSION, PAGE as u32, 0] {
        out.put_u32_le(number);
    }
    out.put_slice(&root(top));
    for number in [FREE_LIST, pages, transaction] {
        out.put_u64_le(number);
    }
    out.put_u64_le(checksum(&out));
    page(transaction, META, 0, out)
}

//! Reads the buckets of a file. The contents are untrusted: corruption causes an error, never an endless loop.

use std::{fs::File, io, os::unix::fs::FileExt as _};

use bytes::{Buf as _, Bytes};

use crate::{BRANCH, IS_BUCKET, LEAF, MAGIC, PAGE, PAGE_HEAD, VERSION, checksum};

/// The limit on the depth of a tree. No valid file reaches it.
const HIGHEST: usize = 32;

/// Reads the buckets of a bbolt file.
pub struct Reader {
    file: File,
    page_size: u64,
    top: u64,
}

struct Page {
    kind: u16,
    entries: usize,
    /// The page's bytes, starting at the first entry.
    content: Bytes,
}

fn damaged(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("the bbolt file has a damaged {what}"))
}

impl Reader {
    /// Opens a bbolt file for reading.
    ///
    /// # Errors
    /// Fails if the file cannot be read or is not a bbolt file.
    pub fn open(file: File) -> io::Result<Self> {
        // The first meta page gives the page size, which is the offset of the second. If the first page is damaged,
        // assume the usual page size.
        let first = meta(&file, 0);
        let second = meta(&file, first.as_ref().map_or(PAGE as u64, |meta| meta.1));
        let newest = [first, second].into_iter().flatten().max_by_key(|(transaction, ..)| *transaction);
        let (_, page_size, top) = newest.ok_or_else(|| damaged("head"))?;
        Ok(Self { file, page_size, top })
    }

    /// Returns the buckets' names, in order.
    ///
    /// # Errors
    /// Fails if the file cannot be read or is damaged.
    pub fn buckets(&self) -> io::Result<Vec<Bytes>> {
        let mut names = Vec::new();
        self.walk(self.page(self.top)?, HIGHEST, &mut |flags, key, _| {
            if flags & IS_BUCKET != 0 {
                names.push(key);
            }
            Ok(())
        })?;
        Ok(names)
    }

    /// Visits the pairs of a bucket in key order. A missing bucket is treated as empty.
    ///
    /// # Errors
    /// Fails if the file cannot be read or is damaged, or if `visit` fails.
    pub fn each(
        &self,
        bucket: impl AsRef<[u8]>,
        visit: &mut dyn FnMut(Bytes, Bytes) -> io::Result<()>,
    ) -> io::Result<()> {
        let mut found = None;
        self.walk(self.page(self.top)?, HIGHEST, &mut |flags, key, value| {
            if flags & IS_BUCKET != 0 && key == bucket.as_ref() {
                found = Some(value);
            }
            Ok(())
        })?;
        let Some(mut found) = found else { return Ok(()) };
        let first = found.try_get_u64_le().map_err(|_| damaged("bucket"))?;
        let page = if first == 0 { parse(found.split_off(8.min(found.len())))? } else { self.page(first)? };
        self.walk(page, HIGHEST, &mut |_, key, value| visit(key, value))
    }

    fn walk(
        &self,
        page: Page,
        height: usize,
        visit: &mut dyn FnMut(u32, Bytes, Bytes) -> io::Result<()>,
    ) -> io::Result<()> {
        let height = height.checked_sub(1).ok_or_else(|| damaged("tree"))?;
        for at in 0..page.entries {
            let mut entry = page.content.get(at * 16..at * 16 + 16).ok_or_else(|| damaged("page"))?;
            let piece = |from: usize, length: usize| {
                let from = from + at * 16;
                let end = from.checked_add(length).filter(|end| *end <= page.content.len());
                end.map(|end| page.content.slice(from..end)).ok_or_else(|| damaged("entry"))
            };
            match page.kind {
                BRANCH => {
                    entry.advance(8);
                    self.walk(self.page(entry.get_u64_le())?, height, visit)?;
                }
                LEAF => {
                    let flags = entry.get_u32_le();
                    let [key, key_length, length] = [(); 3].map(|()| entry.get_u32_le() as usize);
                    visit(flags, piece(key, key_length)?, piece(key + key_length, length)?)?;
                }
                _ => return Err(damaged("page")),
            }
        }
        Ok(())
    }

    fn page(&self, id: u64) -> io::Result<Page> {
        let at = id.checked_mul(self.page_size).ok_or_else(|| damaged("page number"))?;
        let mut head = [0; PAGE_HEAD];
        self.file.read_exact_at(&mut head, at)?;
        let further = u64::from(u32::from_le_bytes(head[12..].try_into().expect("four bytes")));
        let length = (further + 1) * self.page_size;
        if at + length > self.file.metadata()?.len() {
            return Err(damaged("page length"));
        }
        let mut whole = vec![0; length as usize];
        self.file.read_exact_at(&mut whole, at)?;
        parse(whole.into())
    }
}

fn parse(mut page: Bytes) -> io::Result<Page> {
    if page.len() < PAGE_HEAD {
        return Err(damaged("page"));
    }
    page.advance(8);
    let kind = page.get_u16_le();
    let entries = page.get_u16_le().into();
    page.advance(4);
    Ok(Page { kind, entries, content: page })
}

/// Reads the meta page at offset `at`. If its checksum is valid, returns the transaction number, page size and root
/// page.
fn meta(file: &File, at: u64) -> Option<(u64, u64, u64)> {
    let mut bytes = [0; PAGE_HEAD + 64];
    file.read_exact_at(&mut bytes, at).ok()?;
    let (content, mut sum) = bytes[PAGE_HEAD..].split_at(56);
    let mut rest = content;
    let magic = rest.get_u32_le();
    let version = rest.get_u32_le();
    let page_size = rest.get_u32_le();
    rest.advance(4);
    let top = rest.get_u64_le();
    rest.advance(24);
    let sane = magic == MAGIC && version == VERSION && page_size >= 512;
    (sane && checksum(content) == sum.get_u64_le()).then(|| (rest.get_u64_le(), page_size.into(), top))
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;
    use crate::{Bucket, Pair, pages};

    fn written(buckets: &[Bucket<'_>]) -> File {
        let path = std::env::temp_dir().join(format!("kv-bolt-{}-{:p}", std::process::id(), buckets));
        let mut file =
            File::options().read(true).write(true).create(true).truncate(true).open(&path).expect("a file");
        std::fs::remove_file(&path).expect("just made");
        let (size, pieces) = pages(buckets).expect("in memory");
        for piece in pieces {
            file.write_all(&piece.expect("in memory")).expect("written");
        }
        assert_eq!(file.metadata().expect("open").len(), size);
        file
    }

    fn numbered(count: u64, value: usize) -> Vec<Pair> {
        let pair =
            |at: u64| (Bytes::copy_from_slice(&at.to_be_bytes()), vec![b'v'; at as usize * 7 % value].into());
        (0..count).map(pair).collect()
    }

    #[test]
    fn buckets_come_back_whatever_their_size() {
        let many = [numbered(0, 1), numbered(3, 9), numbered(20, 30_000), numbered(100_000, 50)];
        let names = ["empty", "few", "large", "many"];
        let bucket = |(name, pairs): (&'static str, &'static [Pair])| Bucket {
            name,
            pairs: Box::new(|| Ok(Box::new(pairs.iter().cloned().map(Ok)))),
        };
        let pairs = many.clone().map(|pairs| &*pairs.leak());
        let buckets: Vec<Bucket<'_>> = names.into_iter().zip(pairs).map(bucket).collect();
        let reader = Reader::open(written(&buckets)).expect("a file of bbolt");
        for (name, wanted) in names.into_iter().zip(many) {
            let mut found = Vec::new();
            let collect = &mut |key, value| {
                found.push((key, value));
                Ok(())
            };
            reader.each(name, collect).expect("whole");
            assert!(found == wanted, "{name}");
        }
    }

    #[test]
    fn what_is_no_file_of_bbolt_is_refused() {
        assert!(Reader::open(File::open("/dev/null").expect("there")).is_err());
    }
}

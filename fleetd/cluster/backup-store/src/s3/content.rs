//! The body of an upload with its checksums, in a form that can be sent more than once.
//!
//! A bucket with Object Lock needs a checksum header beside the signed SHA-256. We send `Content-MD5`, because some
//! providers refuse the newer `x-amz-checksum-*` headers.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;

use anyhow::Result;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use md5::Md5;
use reqwest::Body;
use sha2::{Digest as _, Sha256};
use stall_timeout::StallTimeout;
use tokio::task::spawn_blocking;

const PIECE: usize = 64 << 10;

#[derive(Clone)]
pub(super) enum Source {
    Memory(Bytes),
    /// A file and its size. It is read by position, so an abandoned attempt cannot disturb the next one.
    File(Arc<File>, u64),
}

impl Source {
    pub(super) fn size(&self) -> u64 {
        match self {
            Self::Memory(bytes) => bytes.len() as u64,
            Self::File(_, size) => *size,
        }
    }

    fn offsets(&self) -> impl Iterator<Item = u64> + use<> {
        (0..self.size()).step_by(PIECE)
    }

    fn piece(&self, offset: u64) -> io::Result<Bytes> {
        let length = (self.size() - offset).min(PIECE as u64) as usize;
        match self {
            Self::Memory(bytes) => Ok(bytes.slice(offset as usize..offset as usize + length)),
            Self::File(file, _) => {
                let mut piece = vec![0; length];
                file.read_exact_at(&mut piece, offset)?;
                Ok(piece.into())
            }
        }
    }

    /// Returns the body for one attempt. Each piece that is sent restarts `stall`.
    pub(super) fn body(&self, stall: StallTimeout) -> Body {
        let source = self.clone();
        Body::wrap_stream(stream::iter(self.offsets()).then(move |offset| {
            stall.note_progress();
            let source = source.clone();
            async move {
                match source {
                    Self::Memory(_) => source.piece(offset),
                    Self::File(..) => spawn_blocking(move || source.piece(offset)).await?,
                }
            }
        }))
    }
}

pub(super) struct Content {
    pub(super) source: Source,
    /// In hexadecimal.
    pub(super) sha256: String,
    /// In Base64.
    pub(super) md5: String,
}

impl Content {
    /// Computes the checksums. The SHA-256 is computed only if it is not given.
    pub(super) async fn new(source: Source, sha256: Option<String>) -> Result<Self> {
        let compute = move || {
            let mut md5 = Md5::new();
            let mut hash = Sha256::new();
            for offset in source.offsets() {
                let piece = source.piece(offset)?;
                md5.update(&piece);
                if sha256.is_none() {
                    hash.update(&piece);
                }
            }
            let sha256 = sha256.unwrap_or_else(|| hex::encode(hash.finalize()));
            Ok(Self { source, sha256, md5: STANDARD.encode(md5.finalize()) })
        };
        spawn_blocking(compute).await?
    }
}

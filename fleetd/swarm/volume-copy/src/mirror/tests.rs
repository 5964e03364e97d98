//! Gives both sides messages that the other side would never send.

use std::ops::Range;

use bytes::Bytes;

use super::*;
use crate::metadata::Metadata;
use crate::protocol::{Frame, Listed, Want, Writer};

fn encode(frames: &[Frame]) -> Response {
    let mut chunks = Vec::new();
    let mut send = |chunk| {
        chunks.push(Ok(chunk));
        Ok(())
    };
    let progress = Progress::default();
    let mut writer = Writer::new(&mut send, &progress);
    frames.iter().for_each(|frame| writer.frame(frame).unwrap());
    writer.flush().unwrap();
    Box::new(chunks.into_iter())
}

fn listing(names: &[&[u8]]) -> Response {
    let version = Version::default();
    let entry = |name: &&[u8]| {
        Frame::Entry(Listed {
            name: name.to_vec(),
            kind: Kind::File,
            version,
            is_linked: false,
            data_bytes: 0,
        })
    };
    let frames = [Frame::Directory(version)].into_iter().chain(names.iter().map(entry)).chain([Frame::End]);
    encode(&Vec::from_iter(frames))
}

#[track_caller]
fn assert_refused(responses: Vec<Response>) {
    let directory = tempfile::tempdir().unwrap();
    let mut responses = responses.into_iter();
    let passed = Mirror::new(directory.path()).pull(|_| responses.next().unwrap(), &Progress::default());
    assert!(matches!(passed, Err(CopyError::Protocol(_))), "{passed:?}");
}

#[test]
fn invalid_names_are_refused() {
    for name in [&b""[..], b".", b"..", b"../x", b"/x", b"a/b", b"a\0", &[b'n'; 256]] {
        assert_refused(vec![listing(&[name])]);
    }
    assert_refused(vec![listing(&[b"a", b"a"])]);
    assert_refused(vec![listing(&[b"b", b"a"])]);
}

#[test]
fn invalid_frames_are_refused() {
    let found = |mode| {
        let metadata = Metadata {
            mode,
            uid: 0,
            gid: 0,
            size: 10,
            mtime: (0, 0),
            device: (0, 0),
            target: Vec::new(),
            attributes: Vec::new(),
        };
        Frame::Found(metadata)
    };
    let block = |index, extent: Range<usize>| Frame::Block { index, digest: [0; 16], extents: vec![extent] };
    for frame in [block(0, 0..11), block(1, 0..1), block(u64::MAX, 1..usize::MAX), Frame::Same(1), Frame::End]
    {
        assert_refused(vec![listing(&[b"a"]), encode(&[found(0o100600), frame])]);
    }
    assert_refused(vec![listing(&[b"a"]), encode(&[found(0o120777)])]);
    assert_refused(vec![encode(&[Frame::Gone])]);
    assert_refused(vec![Box::new([Ok(Bytes::from_static(&[0xff; 8]))].into_iter())]);
}

#[test]
fn the_source_refuses_invalid_requests() {
    let directory = tempfile::tempdir().unwrap();
    let fetch =
        |path: &str| Request::Fetch(vec![Want { path: path.into(), kind: Kind::Directory, digests: None }]);
    let requests = ["..", "/", "a/../..", "a//b"].map(|path| fetch(path).encode());
    for request in requests.into_iter().chain([vec![], vec![2, 0], vec![1, 9]]) {
        let progress = Progress::default();
        let mut chunks = Vec::new();
        let send = |chunk| {
            chunks.push(Ok(chunk));
            Ok(())
        };
        crate::serve(directory.path(), &request, &progress, send).unwrap();
        let first = Reader::new(Box::new(chunks.into_iter()), &progress).frame();
        assert!(matches!(first, Err(CopyError::Source { is_permanent: true, .. })), "{first:?}");
    }
}

//! Rewrites the `docker save` archive of an untrusted engine.
//!
//! An image's id is the digest of its configuration, which has the digests of its layers. This module checks the
//! configuration, and the engine that loads the archive checks the layers against it. The manifest is written here, and
//! only after that check, so the sender can add neither a tag nor another image.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, BufRead, Write};

use engine_image::Digest;
use engine_image::archive::{Entry, Kind, NoWatch, Reader, Writer};
use serde_json::json;

/// The largest configuration that an engine loads.
const LARGEST_CONFIGURATION: u64 = 8 << 20;

/// Writes an archive with the image `id`. Each of its `layers` that is `present` on the receiver becomes an empty file,
/// which the receiver does not read.
pub(crate) fn rewrite(
    input: impl BufRead,
    output: impl Write,
    id: Digest,
    layers: &[Digest],
    present: &BTreeSet<Digest>,
) -> io::Result<()> {
    let mut reader = Reader::new(input, NoWatch);
    let mut writer = Writer::new(output);
    for layer in present {
        writer.file(&file(&path(layer)), &[])?;
    }
    let lacking = layers.iter().filter(|layer| !present.contains(layer));
    let mut lacking: BTreeMap<_, _> = lacking.map(|layer| (path(layer), layer)).collect();
    let mut configuration = Vec::new();
    while let Some(entry) = reader.next_entry()? {
        let name = String::from_utf8_lossy(&entry.path).into_owned();
        if name == path(&id) {
            configuration = reader.content_bytes(LARGEST_CONFIGURATION)?;
        } else if lacking.remove(&name).is_some() {
            let mut layer = file(&name);
            layer.size = reader.content_left();
            writer.entry(&layer)?;
            reader.content(|bytes| writer.write_all(bytes))?;
        }
    }
    if Digest::of(&configuration) != id {
        return Err(io::Error::other("the sender's archive does not have the requested image"));
    }
    if let Some((_, layer)) = lacking.first_key_value() {
        return Err(io::Error::other(format!("the sender's archive lacks the layer {layer}")));
    }
    writer.file(&file("config.json"), &configuration)?;
    let manifest = json!([{"Config": "config.json", "Layers": Vec::from_iter(layers.iter().map(path))}]);
    writer.file(&file("manifest.json"), manifest.to_string().as_bytes())?;
    writer.finish()?.flush()
}

fn path(digest: &Digest) -> String {
    format!("blobs/sha256/{}", digest.hex())
}

fn file(name: &str) -> Entry {
    Entry::new(name, Kind::File, 0o644)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Rewrites an archive for a receiver that has the layer `base`, and returns the result's members.
    fn rewritten(members: &[(&str, &str)]) -> io::Result<BTreeMap<String, String>> {
        let mut writer = Writer::new(Vec::new());
        for (name, content) in members {
            writer.file(&file(name), content.as_bytes())?;
        }
        let layers = [Digest::of(b"base"), Digest::of(b"new")];
        let mut output = Vec::new();
        rewrite(&writer.finish()?[..], &mut output, Digest::of(b"{}"), &layers, &[layers[0]].into())?;
        let mut reader = Reader::new(&output[..], NoWatch);
        let mut members = BTreeMap::new();
        while let Some(entry) = reader.next_entry()? {
            let [name, content] = [entry.path, reader.content_bytes(1000)?].map(String::from_utf8);
            members.insert(name.unwrap(), content.unwrap());
        }
        Ok(members)
    }

    #[test]
    fn only_the_requested_image_and_its_lacking_layers_pass() {
        let [base, new, config] = ["base", "new", "{}"].map(|content| path(&Digest::of(content.as_bytes())));
        let tagged = ("manifest.json", r#"[{"Config":"other.json","RepoTags":["planted"]}]"#);
        let members = [(&*base, "base"), (&new, "new"), (&config, "{}"), ("other.json", "{}"), tagged];
        let manifest = json!([{"Config": "config.json", "Layers": [base, new]}]).to_string();
        let expected = [(&*base, ""), (&new, "new"), ("config.json", "{}"), ("manifest.json", &manifest)];
        assert_eq!(
            rewritten(&members).unwrap(),
            expected.map(|(name, text)| (name.into(), text.into())).into()
        );

        let error = |members: &[(&str, &str)]| rewritten(members).unwrap_err().to_string();
        assert!(error(&[(&new, "new"), (&config, "{ }")]).contains("does not have the requested image"));
        assert!(error(&[(&config, "{}")]).contains("lacks the layer"));
    }
}

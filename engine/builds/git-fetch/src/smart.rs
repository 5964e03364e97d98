//! Implements the client side of git's smart protocol, which talks to `git-upload-pack`.
//!
//! In version 2 of the protocol, the server greets with its capabilities and lists refs on request. In version 0, which
//! most ssh servers use, the greeting lists all refs, and the capabilities follow the first ref. In both versions, the
//! client then requests objects and a depth, and receives a pack.

use std::collections::BTreeSet;
use std::io::{self, Read};

use gix_hash::ObjectId;

use crate::packets::{self, DELIMITER, FLUSH, SideBand, encode};
use crate::references::{self, Reference};
use crate::transport::{LARGEST_LISTING, Stream};

pub(crate) struct Smart<'a> {
    stream: Stream<'a>,
    capabilities: Vec<String>,
    /// The refs from the server's greeting. `None` in protocol version 2.
    advertised: Option<Vec<Reference>>,
}

impl<'a> Smart<'a> {
    /// Reads the greeting.
    pub(crate) fn begin(mut stream: Stream<'a>) -> io::Result<Self> {
        let mut lines = read_section(&mut stream)?;
        if lines.first().is_some_and(|line| line.starts_with("# service=")) {
            lines = read_section(&mut stream)?;
        }
        if lines.first().is_some_and(|line| line == "version 2") {
            let words = lines.iter().flat_map(|line| line.trim_start_matches("fetch=").split(' '));
            return Ok(Self { stream, capabilities: words.map(str::to_owned).collect(), advertised: None });
        }
        let mut capabilities = Vec::new();
        let mut listed = Vec::new();
        for line in lines.into_iter().filter(|line| line != "version 1" && !line.starts_with("shallow ")) {
            let (line, words) = line.split_once('\0').unwrap_or((&line, ""));
            capabilities.extend(words.split_whitespace().map(str::to_owned));
            references::add_line(&mut listed, line)?;
        }
        if let Some(head) = listed.iter_mut().find(|reference| reference.name == "HEAD") {
            head.target =
                capabilities.iter().find_map(|it| it.strip_prefix("symref=HEAD:")).map(str::to_owned);
        }
        Ok(Self { stream, capabilities, advertised: Some(listed) })
    }

    /// Lists the server's refs that match `names`. The result may include other refs.
    pub(crate) fn references(mut self, names: &[String]) -> io::Result<Vec<Reference>> {
        if let Some(listed) = self.advertised {
            return Ok(listed);
        }
        let mut arguments = vec!["peel".to_owned(), "symrefs".to_owned()];
        arguments.extend(names.iter().map(|name| format!("ref-prefix {name}")));
        self.stream.send(self.command("ls-refs", &arguments))?;
        let mut listed = Vec::new();
        for line in read_section(&mut self.stream)? {
            references::add_line(&mut listed, &line)?;
        }
        Ok(listed)
    }

    /// Requests a pack that contains the commit or tag `id`. The history is left out if the server supports shallow
    /// fetches.
    pub(crate) fn pack(&mut self, id: ObjectId) -> io::Result<SideBand<'_>> {
        let request = match &self.advertised {
            Some(listed) => self.request_of_version_0(listed, id)?,
            None => {
                let mut arguments = vec![format!("want {id}"), "ofs-delta".into(), "no-progress".into()];
                arguments.extend(self.can("shallow").then(|| "deepen 1".into()));
                arguments.push("done".into());
                self.command("fetch", &arguments)
            }
        };
        self.stream.send(request)?;
        let mut head = self.stream.by_ref().take(LARGEST_LISTING);
        while !matches!(packets::read_line(&mut head)?.as_deref(), Some("packfile" | "NAK")) {}
        Ok(SideBand::new(&mut self.stream))
    }

    fn request_of_version_0(&self, listed: &[Reference], id: ObjectId) -> io::Result<String> {
        let is_offered = self.can("allow-reachable-sha1-in-want") || listed.iter().any(|it| it.id == id);
        // If the commit cannot be requested directly, request all refs in order to find it in their history.
        let wanted: BTreeSet<ObjectId> =
            if is_offered { [id].into() } else { listed.iter().map(|it| it.id).collect() };
        let band = ["side-band-64k", "side-band"].into_iter().find(|name| self.can(name));
        let band = band.ok_or_else(|| io::Error::other("the git server is too old: it has no side-band"))?;
        // Azure DevOps refuses clients without `multi_ack_detailed`.
        let chosen = [band, "multi_ack_detailed", "ofs-delta", "no-progress", "shallow"];
        let chosen = chosen.into_iter().filter(|name| self.can(name)).chain(self.object_format());
        let mut capabilities: String = chosen.flat_map(|name| [" ", name]).collect();
        let mut request = String::new();
        for id in wanted {
            request += &encode(&format!("want {id}{}\n", std::mem::take(&mut capabilities)));
        }
        if is_offered && self.can("shallow") {
            request += &encode("deepen 1\n");
        }
        Ok(format!("{request}{FLUSH}{}", encode("done\n")))
    }

    /// Encodes a request in protocol version 2.
    fn command(&self, name: &str, arguments: &[String]) -> String {
        let line = |text: &str| encode(&format!("{text}\n"));
        let format = self.object_format().map(line).unwrap_or_default();
        let arguments: String = arguments.iter().map(|argument| line(argument)).collect();
        format!("{}{format}{DELIMITER}{arguments}{FLUSH}", line(&format!("command={name}")))
    }

    fn can(&self, capability: &str) -> bool {
        self.capabilities.iter().any(|known| known == capability)
    }

    fn object_format(&self) -> Option<&str> {
        self.capabilities.iter().map(String::as_str).find(|it| it.starts_with("object-format="))
    }
}

fn read_section(stream: &mut Stream<'_>) -> io::Result<Vec<String>> {
    let mut lines = Vec::new();
    let mut size = 0;
    while let Some(line) = packets::read_line(stream)? {
        size += (line.len() + size_of::<String>()) as u64;
        if size > LARGEST_LISTING {
            return Err(io::Error::other("the server's list of refs is larger than 128 MiB"));
        }
        lines.push(line);
    }
    Ok(lines)
}

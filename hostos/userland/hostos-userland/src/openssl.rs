//! The commands of `openssl` that installers call: digests, random bytes and Base64. No keys or certificates.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, Read, Write as _};
use std::process::ExitCode;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ring::rand::{SecureRandom as _, SystemRandom};
use ring::{digest, hmac};

const HELP: &str = "\
usage: openssl dgst|md5|sha1|sha256|sha384|sha512 [-DIGEST] [-r|-hex|-binary] [-hmac KEY] [-out FILE] [FILE…]
       openssl rand [-hex|-base64] [-out FILE] BYTES
       openssl base64 [-d] [-A] [-in FILE] [-out FILE]
       openssl version
For keys, certificates and ciphers, run OpenSSL in a container.
";

/// The maximum number of bytes that `rand` generates and `base64` reads.
const MAX_BYTES: usize = 256 << 20;

/// A digest's option name, display name and algorithm. The algorithm is `None` for MD5, which ring lacks.
type Digest = (&'static str, &'static str, Option<hmac::Algorithm>);

fn digest_named(name: &str) -> Option<Digest> {
    let all = [
        ("md5", "MD5", None),
        ("sha1", "SHA1", Some(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY)),
        ("sha256", "SHA2-256", Some(hmac::HMAC_SHA256)),
        ("sha384", "SHA2-384", Some(hmac::HMAC_SHA384)),
        ("sha512", "SHA2-512", Some(hmac::HMAC_SHA512)),
    ];
    all.into_iter().find(|(known, ..)| known.eq_ignore_ascii_case(name))
}

/// A parsed command line: single-dash options followed by operands.
#[derive(Default)]
struct Call {
    options: Vec<(String, String)>,
    operands: Vec<String>,
}

impl Call {
    fn parse(mut words: impl Iterator<Item = String>, is_known: impl Fn(&str) -> bool) -> io::Result<Self> {
        let mut call = Self::default();
        while let Some(word) = words.next() {
            let name = word.trim_start_matches('-');
            if name == word || name.is_empty() {
                call.operands.push(word);
                continue;
            }
            if name != "out" && !is_known(name) {
                return Err(io::Error::other(format!("unknown option {word}\n{HELP}")));
            }
            let value =
                if matches!(name, "in" | "out" | "hmac") { words.next() } else { Some(String::new()) };
            call.options.push((
                name.to_owned(),
                value.ok_or_else(|| io::Error::other(format!("{word} needs a value")))?,
            ));
        }
        Ok(call)
    }

    fn get(&self, name: &str) -> Option<&str> {
        self.options.iter().rfind(|(given, _)| given == name).map(|(_, value)| value.as_str())
    }
}

pub(crate) fn run(args: Vec<OsString>) -> ExitCode {
    let mut words = args.iter().skip(1).map(|word| word.to_string_lossy().into_owned());
    let command = words.next().unwrap_or_else(|| "help".to_owned());
    execute(&command, words)
        .map_or_else(|error| crate::failed("openssl", error.to_string().trim_end()), |()| ExitCode::SUCCESS)
}

fn execute(command: &str, words: impl Iterator<Item = String>) -> io::Result<()> {
    let (is_known, work): (fn(&str) -> bool, fn(&str, &Call) -> io::Result<Vec<u8>>) = match command {
        "help" | "-help" | "--help" => (|_| false, |_, _| Ok(HELP.into())),
        "version" => (|_| false, |_, _| Ok("rmachine's openssl: digests, rand and base64 only\n".into())),
        "rand" => (|name| matches!(name, "hex" | "base64"), random),
        "base64" | "enc" => (|name| matches!(name, "base64" | "a" | "A" | "d" | "e" | "in"), base64),
        _ if command == "dgst" || digest_named(command).is_some() => {
            (|name| matches!(name, "r" | "hex" | "binary" | "hmac") || digest_named(name).is_some(), digests)
        }
        _ => return Err(io::Error::other(format!("`{command}` is not supported\n{HELP}"))),
    };
    let call = Call::parse(words, is_known)?;
    let output = work(command, &call)?;
    match call.get("out").filter(|path| *path != "-") {
        Some(path) => fs::write(path, output).map_err(|error| crate::named(path.as_ref(), &error)),
        None => io::stdout().write_all(&output).and_then(|()| io::stdout().flush()),
    }
}

fn digests(command: &str, call: &Call) -> io::Result<Vec<u8>> {
    let mut names = call.options.iter().rev().map(|(name, _)| name.as_str()).chain([command, "sha256"]);
    let (_, label, algorithm) = names.find_map(digest_named).expect("the last one exists");
    let mut output = Vec::new();
    let files = call.operands.iter().map(|path| Some(path.as_str()));
    for path in files.chain(call.operands.is_empty().then_some(None)) {
        let name = path.unwrap_or("stdin");
        let sum = hash(open(path)?, algorithm, call.get("hmac"))?;
        let kind = if call.get("hmac").is_some() && path.is_some() { "HMAC-" } else { "" };
        output.extend(match (call.get("binary"), call.get("r")) {
            (Some(_), _) => sum,
            (None, Some(_)) => format!("{} *{name}\n", hex::encode(sum)).into_bytes(),
            (None, None) => format!("{kind}{label}({name})= {}\n", hex::encode(sum)).into_bytes(),
        });
    }
    Ok(output)
}

/// Computes the digest, or the HMAC if there is a key. The algorithm `None` means MD5.
pub(crate) fn hash(
    mut source: impl Read,
    algorithm: Option<hmac::Algorithm>,
    key: Option<&str>,
) -> io::Result<Vec<u8>> {
    let mut feed = |update: &mut dyn FnMut(&[u8])| -> io::Result<()> {
        let mut buffer = vec![0; 64 * 1024];
        while let length @ 1.. = source.read(&mut buffer)? {
            update(&buffer[..length]);
        }
        Ok(())
    };
    match (algorithm, key) {
        (Some(algorithm), Some(key)) => {
            let mut context = hmac::Context::with_key(&hmac::Key::new(algorithm, key.as_bytes()));
            feed(&mut |bytes| context.update(bytes)).map(|()| context.sign().as_ref().to_vec())
        }
        (Some(algorithm), None) => {
            let mut context = digest::Context::new(algorithm.digest_algorithm());
            feed(&mut |bytes| context.update(bytes)).map(|()| context.finish().as_ref().to_vec())
        }
        (None, None) => {
            let mut context = md5::Context::new();
            feed(&mut |bytes| context.consume(bytes)).map(|()| context.finalize().to_vec())
        }
        (None, Some(_)) => Err(io::Error::other("-hmac is not supported with MD5")),
    }
}

fn random(_: &str, call: &Call) -> io::Result<Vec<u8>> {
    let count = call.operands.first().and_then(|count| count.parse().ok());
    let count = count.filter(|count| (1..=MAX_BYTES).contains(count) && call.operands.len() == 1);
    let mut bytes =
        vec![
            0;
            count.ok_or_else(|| io::Error::other(format!("rand takes one number from 1 to {MAX_BYTES}")))?
        ];
    SystemRandom::new().fill(&mut bytes).map_err(|_| io::Error::other("the kernel gave no random bytes"))?;
    Ok(match (call.get("hex"), call.get("base64")) {
        (Some(_), _) => (hex::encode(bytes) + "\n").into_bytes(),
        (None, Some(_)) => in_lines(&STANDARD.encode(bytes)),
        (None, None) => bytes,
    })
}

fn base64(command: &str, call: &Call) -> io::Result<Vec<u8>> {
    if command == "enc" && call.get("base64").or(call.get("a")).is_none() || !call.operands.is_empty() {
        return Err(io::Error::other(HELP));
    }
    let mut bytes = Vec::new();
    if open(call.get("in"))?.take(MAX_BYTES as u64 + 1).read_to_end(&mut bytes)? > MAX_BYTES {
        return Err(io::Error::other("the input is longer than 256 MiB; use the program base64"));
    }
    if call.get("d").is_some() {
        bytes.retain(|byte| !byte.is_ascii_whitespace());
        return STANDARD.decode(bytes).map_err(io::Error::other);
    }
    let text = STANDARD.encode(bytes);
    Ok(if call.get("A").is_some() { text.into_bytes() } else { in_lines(&text) })
}

fn in_lines(text: &str) -> Vec<u8> {
    text.as_bytes().chunks(64).flat_map(|line| line.iter().chain(b"\n")).copied().collect()
}

fn open(path: Option<&str>) -> io::Result<Box<dyn Read>> {
    Ok(match path {
        None | Some("-") => Box::new(io::stdin()),
        Some(path) => Box::new(File::open(path).map_err(|error| crate::named(path.as_ref(), &error))?),
    })
}

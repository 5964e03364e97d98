//! Translates a `RUN`, `COPY` or `ADD` into its [`Op`], for both builders.

use engine_image::{Digest, Reference};

use super::mode::Chmod;
use super::mount;
use super::op::{self, Copy, CopySource, Mount, MountKind, Op, Run, Sandbox, Selection};
use crate::BuildOptions;
use crate::dockerfile::document::Statement;
use crate::dockerfile::expand::Expander;
use crate::dockerfile::heredoc::{self, Heredoc};
use crate::dockerfile::{Command, RunForm};

/// The state of the stage in which an instruction is translated.
pub(crate) struct Scope<'a> {
    pub expander: Expander<'a>,
    /// Variables that are passed to a command but are not part of its cache key.
    pub proxy_env: Vec<String>,
    pub directory: &'a str,
    pub user: &'a str,
    pub shell: Vec<String>,
    pub hostname: &'a str,
    /// The value of `BUILDKIT_CACHE_MOUNT_NS`.
    pub cache_namespace: &'a str,
    pub options: &'a BuildOptions,
    /// The names of the stages, images and contexts that the instruction reads, collected during translation. An empty
    /// name is the main context.
    pub inputs: Vec<String>,
}

impl Scope<'_> {
    /// Translates a `RUN`, `COPY` or `ADD` into its operation.
    pub(crate) fn translate(&mut self, statement: &Statement) -> Result<Op, String> {
        match &statement.command {
            Command::Run { form, .. } => self.run(statement, form).map(Op::Run),
            Command::Copy { add, sources, destination, .. } => {
                self.copy(statement, *add, sources, destination).map(Op::Copy)
            }
            _ => Err(format!("{} changes no files", statement.text)),
        }
    }

    pub(super) fn input(&mut self, name: &str) -> usize {
        self.inputs.iter().position(|known| known == name).unwrap_or_else(|| {
            self.inputs.push(name.to_owned());
            self.inputs.len() - 1
        })
    }

    /// Expands the value of `--from` or `from=`. Fails if a non-empty value expands to nothing, because an unset
    /// variable must not select the main context.
    pub(super) fn source_name(&self, written: &str) -> Result<String, String> {
        match self.expander.word(written)? {
            name if name.is_empty() && !written.is_empty() => {
                Err(format!("from={written} expands to nothing; declare the variable with ARG in this stage"))
            }
            name => Ok(name),
        }
    }

    fn run(&mut self, statement: &Statement, form: &RunForm) -> Result<Run, String> {
        let mut mounts: Vec<Mount> = Vec::new();
        for text in statement.values("mount") {
            let agents = mounts.iter().filter(|mount| matches!(mount.kind, MountKind::Ssh { .. })).count();
            mounts.push(mount::parse(&text, self, agents)?);
        }
        let args = match form {
            RunForm::Exec(args) => args.clone(),
            RunForm::Shell(text) => {
                let script = script(text, &statement.heredocs, &mut mounts)?;
                self.shell.iter().cloned().chain([script]).collect()
            }
        };
        if args.is_empty() {
            return Err("RUN requires a command".into());
        }
        let network = match statement.value("network").to_lowercase().as_str() {
            "" | "default" => String::new(),
            mode @ ("none" | "host") => mode.to_owned(),
            other => return Err(format!("invalid network mode {other:?}; use default, none or host")),
        };
        if !matches!(statement.value("security").as_str(), "" | "sandbox") {
            return Err("RUN --security=insecure is not supported: build steps never run privileged".into());
        }
        Ok(Run {
            args,
            env: self.expander.environment.to_vec(),
            proxy_env: self.proxy_env.clone(),
            directory: self.directory.to_owned(),
            user: self.user.to_owned(),
            hostname: self.hostname.to_owned(),
            sandbox: self.sandbox(&network),
            network,
            mounts,
        })
    }

    fn sandbox(&self, own_network: &str) -> Sandbox {
        let BuildOptions { network_mode, extra_hosts, shm_size, ulimits, .. } = self.options;
        let is_default = !own_network.is_empty() || network_mode == "default";
        let hosts = extra_hosts.iter().filter_map(|host| host.split([':', '=']).next());
        let ulimits = ulimits.iter().filter_map(|it| it.as_array()).flatten();
        Sandbox {
            network: if is_default { String::new() } else { network_mode.clone() },
            hosts: hosts.map(str::to_owned).collect(),
            shm_size: *shm_size,
            ulimits: ulimits.map(ToString::to_string).collect(),
        }
    }

    fn copy(
        &mut self,
        statement: &Statement,
        add: bool,
        words: &[String],
        destination: &str,
    ) -> Result<Copy, String> {
        let checksum = self.flag(statement, "checksum")?;
        let mut heredocs = statement.heredocs.iter();
        let mut sources = Vec::new();
        for word in heredoc::joined(words.to_vec()) {
            let inline = Heredoc::of_word(&word).and_then(|_| heredocs.next());
            sources.push(match inline {
                Some(heredoc) => self.inline(heredoc)?,
                None => self.source(statement, add, &self.expander.word(&word)?, &checksum)?,
            });
        }
        if heredocs.next().is_some() {
            return Err("the destination cannot be a here-document".into());
        }
        if !checksum.is_empty() && !matches!(sources[..], [CopySource::Url { .. } | CopySource::Git { .. }]) {
            return Err("checksum can only be specified for a single HTTP(S) or git source".into());
        }
        let written = self.expander.word(destination)?;
        let mut destination = op::absolute(self.directory, &written);
        if destination != "/" && matches!(written.rsplit('/').next(), Some("" | ".")) {
            destination.push('/');
        }
        let chmod = Some(self.flag(statement, "chmod")?).filter(|text| !text.is_empty());
        let chmod = chmod.as_deref().map(Chmod::parse).transpose()?;
        let link = statement.switch("link") == Some(true);
        Ok(Copy { sources, destination, chown: self.flag(statement, "chown")?, chmod, link })
    }

    fn inline(&self, heredoc: &Heredoc) -> Result<CopySource, String> {
        let content = match heredoc.expands {
            true => Expander { escape: '\\', ..self.expander }.document(&heredoc.content())?,
            false => heredoc.content(),
        };
        Ok(CopySource::Inline { name: file_name(heredoc)?, content })
    }

    fn source(
        &mut self,
        statement: &Statement,
        add: bool,
        word: &str,
        checksum: &str,
    ) -> Result<CopySource, String> {
        let unpack = statement.switch("unpack");
        let exclude = statement.values("exclude").map(|pattern| self.expander.word(&pattern));
        let exclude: Vec<String> = exclude.collect::<Result<_, _>>()?;
        match (add, git_fetch::is_repository(word), is_http(word)) {
            (true, true, _) => {
                return Ok(CopySource::Git {
                    address: repository(statement, word, checksum)?.into(),
                    exclude,
                });
            }
            (true, false, true) => {
                let digest = (!checksum.is_empty()).then(|| checksum.parse::<Digest>()).transpose();
                let checksum = digest
                    .map_err(|error| format!("invalid --checksum {checksum}: {error}; use sha256:HEX"))?;
                return Ok(CopySource::Url {
                    url: word.to_owned(),
                    checksum,
                    unpack: unpack.unwrap_or(false),
                });
            }
            (false, _, true) => return Err("source can't be a URL for COPY; use ADD".into()),
            _ => {}
        }
        let (pivot, path) = match statement.switch("parents") {
            Some(true) => {
                word.split_once("/./").map_or((Some(""), word), |(pivot, path)| (Some(pivot), path))
            }
            _ => (None, word),
        };
        let selection = Selection {
            input: self.input(&self.source_name(&statement.value("from"))?),
            path: op::relative(path),
            wildcards: true,
            pivot: pivot.map(op::relative),
            exclude,
        };
        Ok(CopySource::Files { selection, unpack: add && unpack.unwrap_or(true) })
    }

    fn flag(&self, statement: &Statement, name: &str) -> Result<String, String> {
        self.expander.word(&statement.value(name))
    }
}

fn repository(statement: &Statement, url: &str, checksum: &str) -> Result<git_fetch::Address, String> {
    let mut address = git_fetch::Address::parse(url)?;
    if !checksum.is_empty() {
        address.require_checksum(checksum)?;
    }
    if let Some(keep) = statement.switch("keep-git-dir") {
        address.keep_git_dir(keep)?;
    }
    Ok(address)
}

/// Returns the script to pass to the shell. If the command is only a here-document, its body is the script. A body that
/// begins with `#!` is run as a program instead.
fn script(text: &str, heredocs: &[Heredoc], mounts: &mut Vec<Mount>) -> Result<String, String> {
    match heredocs {
        [only] if Heredoc::of_word(text).is_some() => {
            let content = only.content();
            if !content.starts_with("#!") {
                return Ok(content);
            }
            let target = format!("/dev/pipes/{}", file_name(only)?);
            mounts.push(Mount { target: target.clone(), kind: MountKind::Script(content) });
            Ok(target)
        }
        _ => Ok(heredoc::reassembled(text, heredocs)),
    }
}

fn file_name(heredoc: &Heredoc) -> Result<String, String> {
    match heredoc.name.rsplit('/').next() {
        None | Some("" | "." | "..") => {
            Err(format!("the here-document {:?} needs the name of a file", heredoc.name))
        }
        Some(name) => Ok(name.to_owned()),
    }
}

pub(crate) fn is_http(text: &str) -> bool {
    text.starts_with("http://") || text.starts_with("https://")
}

pub(crate) fn unknown_context(url: &str) -> String {
    format!(
        "the remote context {:?} is neither a git repository nor an http(s):// URL",
        without_credentials(url)
    )
}

/// Hides the credentials in a URL, for use in messages.
pub(crate) fn without_credentials(url: &str) -> String {
    let Some((scheme, rest)) = url.split_once("://") else { return url.to_owned() };
    let authority = rest.split('/').next().unwrap_or_default();
    authority.rfind('@').map_or_else(|| url.to_owned(), |at| format!("{scheme}://{}", &rest[at + 1..]))
}

/// Hides the credentials in every URL of an instruction.
pub(crate) fn without_any_credentials(text: &str) -> String {
    text.split(' ').map(without_credentials).collect::<Vec<_>>().join(" ")
}

/// Checks that `image` is Docker's own Dockerfile frontend. Any version is accepted, also from a mirror.
pub(crate) fn check_frontend(image: &str) -> Result<(), String> {
    let is_built_in = |reference: Reference| {
        let path = format!("/{}", reference.path());
        path.ends_with("/docker/dockerfile") || path.ends_with("/docker/dockerfile-upstream")
    };
    if Reference::parse(image).is_ok_and(is_built_in) {
        return Ok(());
    }
    Err(format!(
        "the frontend {image} is not supported: this engine builds Dockerfiles (docker/dockerfile) only; \
         other frontends need a BuildKit container: run `rmachine use MACHINE`, then `docker buildx create --use`"
    ))
}

//! `modprobe` and `lsmod`. The kernel also calls `modprobe` to load modules on demand.

use std::ffi::{CString, OsString};
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Parser;
use kernel_settings::{ModuleOptions, alias_matches};
use nix::errno::Errno;
use nix::kmod::{DeleteModuleFlags, ModuleInitFlags, delete_module, finit_module};

/// Load a kernel module and its dependencies
#[derive(Debug, Parser)]
#[command(
    name = "modprobe",
    override_usage = "modprobe [OPTIONS] MODULE [PARAMETER=VALUE]...\n       modprobe [OPTIONS] -a MODULE...\n       modprobe [OPTIONS] -r MODULE..."
)]
struct Call {
    /// Treat all arguments as module names
    #[arg(short, long)]
    all: bool,
    /// Unload modules from the kernel
    #[arg(short, long)]
    remove: bool,
    /// Do not report missing modules
    #[arg(short, long)]
    quiet: bool,
    /// Print each action
    #[arg(short, long)]
    verbose: bool,
    /// Do not actually load or unload modules
    #[arg(short = 'n', long, visible_aliases = ["show", "dry-run"])]
    dry_run: bool,
    /// Fail if the module is in the kernel already
    #[arg(long)]
    first_time: bool,
    /// Print the modules that an alias names
    #[arg(short = 'R', long)]
    resolve_alias: bool,
    /// Print the files that would be loaded
    #[arg(short = 'D', long)]
    show_depends: bool,
    /// Apply the modprobe.d blacklist to module names as well as aliases
    #[arg(short = 'b', long)]
    use_blacklist: bool,
    /// Root directory that contains lib/modules
    #[arg(short = 'd', long, value_name = "DIRECTORY", default_value = "/")]
    dirname: PathBuf,
    /// Use the modules of this kernel release instead of the running kernel's
    #[arg(short = 'S', long, value_name = "RELEASE")]
    set_version: Option<String>,
    /// The module and its parameters
    #[arg(required = true, value_name = "MODULE")]
    words: Vec<String>,
}

pub(crate) fn modprobe(args: Vec<OsString>) -> ExitCode {
    let call = match Call::try_parse_from(args) {
        Ok(call) => call,
        Err(usage) => return crate::misused(&usage),
    };
    let release = call.set_version.clone().or_else(running).unwrap_or_default();
    let mut tree = Tree::read(&call.dirname.join("lib/modules").join(release));
    tree.options = ModuleOptions::read(&call.dirname);
    let (names, parameters) = if call.all || call.remove {
        (call.words.as_slice(), "")
    } else {
        (&call.words[..1], &*call.words[1..].join(" "))
    };
    let mut code = ExitCode::SUCCESS;
    for name in names {
        if let Err(problem) = one(&call, &tree, name, parameters) {
            if !call.quiet {
                eprintln!("modprobe: {problem}");
            }
            code = ExitCode::FAILURE;
        }
    }
    code
}

fn one(call: &Call, tree: &Tree, word: &str, parameters: &str) -> Result<(), String> {
    let mut found = tree.resolve(word);
    if found.is_empty() {
        // The modules needed to mount the root filesystem were loaded from the initramfs, and have no file here.
        if tree.built_in.lines().any(|file| is_file_of(file, word)) || is_loaded(word) {
            return match call.first_time || call.remove {
                true => Err(format!("FATAL: Module {word} is builtin.")),
                false => Ok(()),
            };
        }
        return Err(format!("FATAL: Module {word} not found in directory {}", tree.base.display()));
    }
    if call.resolve_alias {
        found.iter().for_each(|name| println!("{name}"));
        return Ok(());
    }
    found.retain(|name| call.remove || !tree.leaves_out(name, word, call.use_blacklist));
    // One module of an alias may need a CPU or device that is not there: the others are tried all the same.
    let apply =
        |name: &String| if call.remove { remove(call, name) } else { insert(call, tree, name, parameters) };
    found.iter().map(apply).reduce(Result::or).unwrap_or(Ok(()))
}

fn insert(call: &Call, tree: &Tree, name: &str, parameters: &str) -> Result<(), String> {
    let files = tree.files(name);
    let Some((own, needed)) = files.split_first() else { return Ok(()) };
    // depmod lists dependencies in reverse load order.
    for (file, given) in needed.iter().rev().map(|file| (file, "")).chain([(own, parameters)]) {
        let path = tree.base.join(file);
        let parameters = tree.parameters(file, given);
        if call.verbose || call.show_depends {
            println!("insmod {} {parameters}", path.display());
        }
        if call.dry_run || call.show_depends {
            continue;
        }
        match load(&path, &parameters) {
            Err(Errno::EEXIST) if call.first_time && file == own => {
                return Err(format!("ERROR: could not insert '{name}': Module already in kernel"));
            }
            Ok(()) | Err(Errno::EEXIST) => {}
            Err(errno) => return Err(format!("ERROR: could not insert '{name}': {}", errno.desc())),
        }
    }
    Ok(())
}

fn is_loaded(name: &str) -> bool {
    fs::read(format!("/sys/module/{}/initstate", normal(name))).is_ok_and(|state| state == b"live\n")
}

fn load(path: &Path, parameters: &str) -> Result<(), Errno> {
    // The kernel would notice too, but only after the file was unpacked and read.
    if is_loaded(&name_of(&path.to_string_lossy())) {
        return Err(Errno::EEXIST);
    }
    let file = File::open(path).map_err(|error| error.raw_os_error().map_or(Errno::EIO, Errno::from_raw))?;
    let parameters = CString::new(parameters).map_err(|_| Errno::EINVAL)?;
    finit_module(&file, &parameters, ModuleInitFlags::empty())
}

fn remove(call: &Call, name: &str) -> Result<(), String> {
    if call.verbose {
        println!("rmmod {name}");
    }
    if call.dry_run {
        return Ok(());
    }
    let text = CString::new(name).map_err(|_| format!("FATAL: {name:?} is not a valid name"))?;
    match delete_module(&text, DeleteModuleFlags::O_NONBLOCK) {
        Ok(()) => Ok(()),
        Err(Errno::ENOENT) if !call.first_time => Ok(()),
        Err(Errno::ENOENT) => Err(format!("FATAL: Module {name} is not in kernel.")),
        Err(Errno::EWOULDBLOCK | Errno::EBUSY) => Err(format!("FATAL: Module {name} is in use.")),
        Err(errno) => Err(format!("ERROR: could not remove '{name}': {}", errno.desc())),
    }
}

/// The modules of a kernel, as depmod's tables list them. The tables are kept as unparsed text, since each run looks up
/// only a few names.
#[derive(Default)]
struct Tree {
    base: PathBuf,
    dependencies: String,
    aliases: String,
    built_in: String,
    /// The module options from modprobe.d.
    options: ModuleOptions,
}

impl Tree {
    /// Returns whether the blacklist excludes the module `name`, which was requested as `word`. Unless `strict` is set,
    /// the blacklist applies only if `word` is an alias, and not the module's own name.
    fn leaves_out(&self, name: &str, word: &str, strict: bool) -> bool {
        self.options.is_blacklisted(name) && (strict || normal(word) != name)
    }

    /// Returns a module's parameters from modprobe.d, followed by `given`. Later parameters take precedence.
    fn parameters(&self, file: &str, given: &str) -> String {
        let all = format!("{} {given}", self.options.parameters(&name_of(file)));
        all.trim().to_owned()
    }

    /// Reads depmod's tables, treating a missing table as empty.
    fn read(base: &Path) -> Self {
        let table = |name: &str| fs::read_to_string(base.join(name)).unwrap_or_default();
        Self {
            base: base.to_owned(),
            dependencies: table("modules.dep"),
            aliases: table("modules.alias"),
            built_in: table("modules.builtin"),
            options: ModuleOptions::default(),
        }
    }

    /// Returns a module's file followed by the files of its dependencies, or an empty list for an unknown module.
    fn files(&self, name: &str) -> Vec<&str> {
        let mut lines = self.dependencies.lines().filter_map(|line| line.split_once(':'));
        let found = lines.find(|(own, _)| is_file_of(own, name));
        found
            .into_iter()
            .flat_map(|(own, needed)| [own].into_iter().chain(needed.split_whitespace()))
            .collect()
    }

    /// Resolves a name or an alias to module names.
    fn resolve(&self, word: &str) -> Vec<String> {
        if !self.files(word).is_empty() {
            return vec![normal(word)];
        }
        let aliases = self.aliases.lines().filter_map(|line| line.strip_prefix("alias ")?.rsplit_once(' '));
        let matching = aliases.filter(|(pattern, _)| alias_matches(pattern, word));
        let mut names: Vec<String> = matching.map(|(_, name)| name.to_owned()).collect();
        names.dedup();
        names
    }
}

fn is_file_of(path: &str, name: &str) -> bool {
    alias_matches(stem(path), name)
}

/// Returns the module name for a path, such as `llc` for `kernel/net/llc/llc.ko`.
fn name_of(path: &str) -> String {
    normal(stem(path))
}

fn stem(path: &str) -> &str {
    let file = path.rsplit('/').next().unwrap_or(path);
    file.split('.').next().unwrap_or(file)
}

/// Normalizes a module name, in which `-` and `_` are equivalent.
fn normal(name: &str) -> String {
    name.replace('-', "_")
}

fn running() -> Option<String> {
    let system = nix::sys::utsname::uname().ok()?;
    Some(system.release().to_string_lossy().into_owned())
}

pub(crate) fn lsmod(args: Vec<OsString>) -> ExitCode {
    if let Some(argument) = args.get(1) {
        return crate::failed(
            "lsmod",
            &format!("unexpected argument `{}`; it takes none", argument.display()),
        );
    }
    match fs::read_to_string("/proc/modules") {
        Ok(modules) => {
            print!("{}", listing(&modules));
            ExitCode::SUCCESS
        }
        Err(error) => crate::failed("lsmod", &format!("cannot read /proc/modules: {error}")),
    }
}

/// Formats the text of /proc/modules as lsmod does.
fn listing(modules: &str) -> String {
    let mut text = String::from("Module                  Size  Used by\n");
    for line in modules.lines() {
        if let [name, size, count, users, ..] = line.split_whitespace().collect::<Vec<_>>()[..] {
            let users = users.trim_end_matches(',');
            let users = if users == "-" { "" } else { users };
            let row = format!("{name:<19} {size:>8}  {count} {users}");
            text.push_str(row.trim_end());
            text.push('\n');
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tree() -> Tree {
        let dir = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| fs::write(dir.path().join(name), text).unwrap();
        write(
            "modules.dep",
            "kernel/llc.ko:\nkernel/stp.ko: kernel/llc.ko\nkernel/br-x.ko: kernel/stp.ko kernel/llc.ko\n",
        );
        write("modules.alias", "alias rtnl-link-br br_x\nalias pci:v*d0000[0-3]* stp\nalias fs-x llc\n");
        write("modules.builtin", "kernel/fs/binfmt-script.ko\n");
        Tree::read(dir.path())
    }

    fn call(words: &[&str]) -> Call {
        Call::try_parse_from(["modprobe"].iter().chain(words)).unwrap()
    }

    #[test]
    fn a_module_is_found_by_name_and_by_alias() {
        let tree = tree();
        assert_eq!(tree.resolve("br-x"), ["br_x"]);
        assert_eq!(tree.resolve("rtnl-link-br"), ["br_x"]);
        assert_eq!(tree.resolve("pci:v12d00002sv"), ["stp"]);
        assert!(tree.resolve("pci:v12d00004sv").is_empty());
        assert_eq!(tree.files("br_x"), ["kernel/br-x.ko", "kernel/stp.ko", "kernel/llc.ko"]);
    }

    #[test]
    fn modprobe_d_gives_parameters_and_keeps_modules_out() {
        let root = tempfile::tempdir().unwrap();
        let dir = root.path().join("etc/modprobe.d");
        fs::create_dir_all(&dir).unwrap();
        fs::write(dir.join("own.conf"), "options br-x size=4\nblacklist br-x\n").unwrap();
        let tree = Tree { options: ModuleOptions::read(root.path()), ..tree() };
        assert_eq!(tree.parameters("kernel/br-x.ko", "size=8"), "size=4 size=8");
        assert_eq!(tree.parameters("kernel/llc.ko", ""), "");
        let left_out = |word, strict| tree.leaves_out("br_x", word, strict);
        assert_eq!(
            [left_out("rtnl-link-br", false), left_out("br-x", false), left_out("br-x", true)],
            [true, false, true]
        );
    }

    #[test]
    fn what_is_not_there_is_named_and_what_is_built_in_is_fine() {
        let tree = tree();
        assert_eq!(one(&call(&["binfmt_script"]), &tree, "binfmt_script", ""), Ok(()));
        let error = one(&call(&["nothing"]), &tree, "nothing", "").unwrap_err();
        assert!(error.starts_with("FATAL: Module nothing not found in directory "), "{error}");
        assert_eq!(one(&call(&["-n", "llc"]), &tree, "llc", ""), Ok(()));
    }

    #[test]
    fn the_kernels_own_call_parses() {
        let call = call(&["-q", "--", "rtnl-link-br"]);
        assert!(call.quiet);
        assert_eq!(call.words, ["rtnl-link-br"]);
    }

    #[test]
    fn modules_are_listed_as_lsmod_lists_them() {
        let modules = "bridge 319488 1 br_netfilter, Live 0xffffffffc0a1\nllc 16384 2 - Live 0x0\n";
        assert_eq!(
            listing(modules),
            "Module                  Size  Used by\nbridge                319488  1 br_netfilter\nllc                    16384  2\n"
        );
    }
}

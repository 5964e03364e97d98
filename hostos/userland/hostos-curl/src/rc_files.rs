//! Warns that the configuration files of curl and wget are not read.

use std::env::var_os;
use std::path::PathBuf;

pub(crate) fn warn_for_curl() {
    let places = [
        ("CURL_HOME", ".curlrc"),
        ("XDG_CONFIG_HOME", "curlrc"),
        ("XDG_CONFIG_HOME", ".curlrc"),
        ("HOME", ".curlrc"),
        ("HOME", ".config/curlrc"),
    ];
    warn("curl", &places.map(|(variable, name)| below(variable, name)));
}

pub(crate) fn warn_for_wget() {
    let system = var_os("SYSTEM_WGETRC").unwrap_or_else(|| "/etc/wgetrc".into());
    let own = var_os("WGETRC").map(PathBuf::from).or_else(|| below("HOME", ".wgetrc"));
    warn("wget", &[Some(system.into()), own, below("HOME", ".netrc")]);
}

fn below(variable: &str, name: &str) -> Option<PathBuf> {
    Some(PathBuf::from(var_os(variable)?).join(name))
}

fn warn(program: &str, files: &[Option<PathBuf>]) {
    for file in files.iter().flatten().filter(|file| file.metadata().is_ok_and(|it| it.len() > 0)) {
        eprintln!("{program}: warning: {} is not read; put its settings on the command line", file.display());
    }
}

//! A standalone `curl` for workstations, which acts as `wget` when called by that name. In the image, both are part of
//! hostbox.

fn main() -> std::process::ExitCode {
    let args: Vec<_> = std::env::args_os().collect();
    let is_wget = args.first().is_some_and(|name| std::path::Path::new(name).ends_with("wget"));
    if is_wget { hostos_curl::run_wget(args) } else { hostos_curl::run(args) }
}

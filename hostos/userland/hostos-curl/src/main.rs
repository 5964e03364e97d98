//! `curl` on its own, for a workstation; in the image hostbox carries it. Under the name `wget` it is that.

fn main() -> std::process::ExitCode {
    let args: Vec<_> = std::env::args_os().collect();
    let is_wget = args.first().is_some_and(|name| std::path::Path::new(name).ends_with("wget"));
    if is_wget { hostos_curl::run_wget(args) } else { hostos_curl::run(args) }
}

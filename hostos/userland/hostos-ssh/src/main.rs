//! The programs by their names, for tests and for trying them outside an image: `hostos-ssh ssh-keygen -l`.

fn main() -> std::process::ExitCode {
    let args: Vec<_> = std::env::args_os().skip(1).collect();
    if args.first().is_some_and(|name| name == "ssh-keygen") {
        hostos_ssh::keygen(args)
    } else {
        hostos_ssh::ssh(args)
    }
}

//! Runs the program that the first argument names, as in `hostos-ssh ssh-keygen -l`. For tests and for use outside an
//! image.

fn main() -> std::process::ExitCode {
    let args: Vec<_> = std::env::args_os().skip(1).collect();
    if args.first().is_some_and(|name| name == "ssh-keygen") {
        hostos_ssh::keygen(args)
    } else {
        hostos_ssh::ssh(args)
    }
}

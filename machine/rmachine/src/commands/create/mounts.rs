//! `create --mount`: the directories of this workstation that are shared with a new machine, named by flags or by the
//! user's default.

use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_core::directory::Directory;

use super::Create;
use crate::commands::mount::resolve;

/// The environment variable that names a directory to share with each new machine that has no `--mount`. By setting it,
/// the user consents to that share for all new machines.
const DEFAULT: &str = "RMACHINE_MOUNT";

/// Validates and returns the shared directories of a new machine.
pub(super) fn directories(context: &Context, args: &Create, user: &str) -> Result<Vec<Directory>, Failure> {
    if args.mount.is_empty() {
        let Some(word) = std::env::var(DEFAULT).ok().filter(|text| !text.is_empty()) else {
            return Ok(Vec::new());
        };
        let directory = resolve(context, &word, user).map_err(|failure| failure.within(DEFAULT))?;
        return Ok(vec![Directory { number: 1, ..directory }]);
    }
    let mut directories: Vec<Directory> = Vec::new();
    for (number, word) in (1..).zip(&args.mount) {
        let directory = Directory { number, ..resolve(context, word, user)? };
        if directories.iter().any(|other| other.target == directory.target) {
            return Err(Failure::new(format!("two directories are to be mounted on {}", directory.target))
                .hint("name another place for one of them: `--mount DIR:/mnt/NAME`"));
        }
        directories.push(directory);
    }
    Ok(directories)
}

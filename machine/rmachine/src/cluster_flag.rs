//! Parses the commands below `cluster`, whose `--cluster` has a default and a former spelling.
//!
//! Releases up to 0.5.0 took the cluster's name as the first argument, as in `cluster user rm prod ann`. A line is read
//! in that way if its first argument names a cluster, or if it makes no sense otherwise.

use std::ffi::OsString;

use clap::{Arg, ArgMatches, Command};
use machine_types::MachineName;

/// The result of parsing a command line.
#[derive(Debug)]
pub(crate) enum Parsed {
    Complete(ArgMatches),
    /// The line is valid, but its command needs a cluster and it names none.
    WithoutCluster(ArgMatches),
}

/// Parses a line in either spelling. `is_cluster` gets the global flags and a word.
pub(crate) fn parse(
    command: &mut Command,
    line: &[OsString],
    is_cluster: impl FnOnce(&ArgMatches, &MachineName) -> bool,
) -> Result<Parsed, clap::Error> {
    if !line.iter().any(|word| word == "cluster") {
        return command.try_get_matches_from_mut(line).map(Parsed::Complete);
    }
    let former = command.clone().mut_subcommand("cluster", with_first_argument);
    let present = command.try_get_matches_from_mut(line).map(|matches| match cluster_in(command, &matches) {
        Some(None) => Parsed::WithoutCluster(matches),
        _ => Parsed::Complete(matches),
    });
    let is_settled = match &present {
        Ok(parsed) => matches!(parsed, Parsed::Complete(_)),
        Err(error) => !error.use_stderr(),
    };
    let has_flag =
        line.iter().any(|word| word == "--cluster" || word.as_encoded_bytes().starts_with(b"--cluster="));
    if is_settled || has_flag {
        return present;
    }
    let partial = former.clone().ignore_errors(true).try_get_matches_from(line);
    let names_cluster =
        partial.is_ok_and(|it| cluster_in(command, &it).flatten().is_some_and(|name| is_cluster(&it, &name)));
    match former.try_get_matches_from(line) {
        Ok(matches) if names_cluster || present.is_err() => Ok(Parsed::Complete(matches)),
        Err(error) if names_cluster => Err(error),
        _ => present,
    }
}

/// Adds `--cluster` to a line that is valid without it.
pub(crate) fn add(line: &mut Vec<OsString>, cluster: &MachineName) {
    let end_of_flags = line.iter().position(|word| word == "--").unwrap_or(line.len());
    line.insert(end_of_flags, format!("--cluster={cluster}").into());
}

/// Returns the value of `--cluster` on a line, or `None` unless its command is below `cluster` and has that flag.
#[expect(clippy::option_option, reason = "a command without the flag differs from a line without it")]
fn cluster_in(root: &Command, matches: &ArgMatches) -> Option<Option<MachineName>> {
    let mut command = root.find_subcommand("cluster")?;
    let mut matches = matches.subcommand_matches("cluster")?;
    while let Some((name, inner)) = matches.subcommand() {
        command = command.find_subcommand(name)?;
        matches = inner;
    }
    let flag = command.get_arguments().find(|arg| is_the_flag(arg))?;
    Some(matches.try_get_one::<MachineName>(flag.get_id().as_str()).ok().flatten().cloned())
}

/// Turns `--cluster` into an argument. It becomes the first one, because every command declares it first.
fn with_first_argument(command: Command) -> Command {
    command
        .mut_args(
            |arg| if is_the_flag(&arg) { arg.long(None).value_name("CLUSTER").required(true) } else { arg },
        )
        .mut_subcommands(with_first_argument)
}

fn is_the_flag(arg: &Arg) -> bool {
    arg.get_long() == Some("cluster")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the cluster that a line names, where the clusters `prod` and `test` exist.
    fn cluster_of(line: &str) -> Result<Option<String>, clap::error::ErrorKind> {
        let words = Vec::from_iter(format!("rmachine cluster {line}").split(' ').map(OsString::from));
        let exists = |_: &ArgMatches, name: &MachineName| ["prod", "test"].contains(&name.as_str());
        match parse(&mut crate::command(), &words, exists).map_err(|error| error.kind())? {
            Parsed::Complete(matches) => {
                Ok(cluster_in(&crate::command(), &matches).flatten().map(|it| it.to_string()))
            }
            Parsed::WithoutCluster(_) => Ok(None),
        }
    }

    #[test]
    fn a_cluster_is_named_by_the_flag_by_the_first_argument_or_not_at_all() {
        for (line, expected) in [
            ("start", None),
            ("start --cluster prod", Some("prod")),
            ("start --timeout 5 prod", Some("prod")),
            ("cert renew db", None),
            ("user rm prod ann", Some("prod")),
            ("user rm test --cluster=prod", Some("prod")),
            ("join web db", None),
            ("join prod web db", Some("prod")),
            ("support-bundle out.tar.gz", None),
            ("support-bundle prod", Some("prod")),
            ("rm --destroy prod", Some("prod")),
        ] {
            assert_eq!(cluster_of(line), Ok(expected.map(str::to_owned)), "{line}");
        }
    }

    #[test]
    fn a_mistyped_cluster_is_not_replaced_by_the_current_one() {
        for line in ["start prdo", "user rm prdo ann", "port add prdo 80", "token prdo --rotate"] {
            assert_eq!(cluster_of(line), Ok(Some("prdo".to_owned())), "{line}");
        }
    }

    #[test]
    fn a_cluster_is_not_taken_for_a_forgotten_argument() {
        for line in ["user rm prod", "backup prod", "join prod"] {
            assert_eq!(cluster_of(line), Err(clap::error::ErrorKind::MissingRequiredArgument), "{line}");
        }
    }

    #[test]
    fn commands_that_stop_or_replace_a_cluster_need_its_name() {
        let hand_over = "hand-over ann --recovery-key key";
        for line in
            ["rm --destroy -y", "stop -y", "recover -y", "restore file", "rotate -y", "logout", hand_over]
        {
            assert_eq!(cluster_of(line), Err(clap::error::ErrorKind::MissingRequiredArgument), "{line}");
        }
    }

    #[test]
    fn commands_that_grant_or_end_access_need_the_name() {
        for line in [
            "user add ann --role admin",
            "user rm ann",
            "cert issue db --prefix /db/",
            "cert revoke db",
            "recovery-key key",
            "token --rotate",
            "harden",
        ] {
            assert_eq!(cluster_of(line), Err(clap::error::ErrorKind::MissingRequiredArgument), "{line}");
        }
    }
}

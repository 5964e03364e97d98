//! `cargo xtask test --real`: builds what the cloud story needs, and starts that story in the user's account. The story
//! itself asks, cleans up and reports; see `real_account` in rmachine's tests.

use std::os::unix::process::CommandExt as _;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::progress::Progress;
use crate::{cargo, current_docker, image, setup};

const STORY: &str = "drivers::moto::real_account::the_story_passes_and_leaves_nothing";

/// The flags of `test` for a real account.
#[derive(clap::Args)]
#[group(id = "real-account")]
pub(super) struct Args {
    /// Run only the cloud story, in your account at this provider, which bills you.
    /// It says what it will create, asks, and removes all of it
    #[arg(long, value_name = "DRIVER", value_parser = ["amazonec2", "digitalocean", "hetzner"], requires = "bucket")]
    #[arg(conflicts_with_all = ["quick", "fast", "system", "long", "only_long", "arch", "resume", "minutes", "filter"])]
    pub(super) real: Option<String>,
    /// With --real, an existing bucket for the story's backups
    #[arg(long, requires = "real", value_name = "s3://BUCKET")]
    bucket: Option<String>,
    /// With --real, an option of the servers, such as hetzner-server-type=cpx22
    #[arg(long, requires = "real", value_name = "KEY=VALUE")]
    option: Vec<String>,
}

pub(super) fn run(args: &Args, driver: &str) -> Result<()> {
    ensure!(
        std::path::Path::new("/usr/lib/postgresql").exists(),
        "the story makes its database's image from this computer's PostgreSQL: install the package postgresql"
    );
    let mut progress = Progress::new();
    progress.stage("setup", || setup::run(&setup::Args::default()))?;
    progress.stage("Docker's client", current_docker::install_clients)?;
    let release = image::build(&image::Args::default(), &mut progress)?;
    let program = progress.stage("the story", build_story)?;
    let mut story = Command::new(&program);
    story.args(["--ignored", "--nocapture", "--exact", STORY]);
    story.env("PATH", setup::path_with_references()).env("RMACHINE_IMAGE", &release.dir);
    story
        .env("REAL_CLOUD_DRIVER", driver)
        .env("REAL_CLOUD_DIRECTORY", cargo::target_dir().join("real-cloud"));
    story.env("REAL_CLOUD_BUCKET", args.bucket.as_deref().unwrap_or_default());
    story.env("REAL_CLOUD_OPTIONS", args.option.join("\n"));
    // The story replaces this process, and runs without nextest, so that nothing ends it while it cleans up after Ctrl-C.
    Err(story.exec()).with_context(|| format!("could not start {program}"))
}

/// Builds rmachine's integration tests, and returns their program.
fn build_story() -> Result<String> {
    let build =
        ["test", "-p", "rmachine", "--test", "it", "--no-run", "--message-format=json-render-diagnostics"];
    let messages = cargo::output(&mut cargo::cargo(build))?;
    let mut artifacts = messages.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let program = |artifact: Value| {
        if artifact["target"]["name"] == "it" {
            artifact["executable"].as_str().map(str::to_owned)
        } else {
            None
        }
    };
    artifacts.find_map(program).context("cargo named no program for rmachine's tests")
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    #[test]
    fn a_real_account_needs_a_bucket_and_runs_no_other_test() {
        let parses =
            |flags: &str| crate::Cli::try_parse_from(format!("xtask test {flags}").split(' ')).is_ok();
        assert!(
            parses("--real hetzner --bucket s3://b --option hetzner-server-type=cpx22") && parses("--long")
        );
        for flags in ["--real hetzner", "--bucket s3://b", "--real hetzner --bucket s3://b --long"] {
            assert!(!parses(flags), "{flags}");
        }
    }
}

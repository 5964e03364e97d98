//! Runs the database's story in an [`Account`]: announces it, asks, removes everything, and writes the report.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;

use anyhow::{Context as _, Result, anyhow, ensure};
use backup_store::s3::S3;
use machine_control::confirm::ask;
use machine_control::context::{Context, variable};

use super::super::database;
use super::super::rig::Cloud;
use super::account::{Account, redact};

pub(super) fn run(driver: String) -> Result<()> {
    let mut account = Account::from_environment(driver)?;
    let directory =
        PathBuf::from(variable("REAL_CLOUD_DIRECTORY").context("REAL_CLOUD_DIRECTORY is not set")?);
    let announcement = announcement(&account);
    println!("{announcement}");
    ensure!(ask("Create all of this?").map_err(|failure| anyhow!(failure.message))?, "nothing was created");

    let runtime = tokio::runtime::Runtime::new()?;
    let bucket = S3::new(&account.bucket)?;
    runtime.block_on(bucket.probe()).context("the bucket cannot be used, so nothing was created")?;
    std::fs::create_dir_all(&directory)?;
    let dir = tempfile::Builder::new().prefix("run-").tempdir_in(&directory)?;
    let report = dir.path().with_extension("txt");
    let by_hand = format!(
        "export RMACHINE_STORAGE_PATH={}/home/.rmachine; rmachine cluster rm -f prod; rmachine gc; {}",
        dir.path().display(),
        account.gc()
    );
    println!("If this command is killed, remove the servers with: {by_hand}");
    // From here on, Ctrl-C ends only the story.
    let context = Context::new(Some(dir.path().into())).map_err(|failure| anyhow!(failure.message))?;
    account.cancel = context.cancel().clone();
    let cloud = Cloud::of_account(account, dir);
    let account = cloud.account.as_ref().expect("it was just given");

    let story = catch_unwind(AssertUnwindSafe(|| database::with_commands_alone(&cloud)));
    account.is_cleaning_up.set(true);
    // The bucket comes last, because the servers write to it.
    let servers = remove_servers(&cloud, account)
        .with_context(|| format!("servers may be billed until you run: {by_hand}"));
    let objects = runtime
        .block_on(bucket.delete_all())
        .with_context(|| format!("{} is not deleted", account.bucket.location));
    let outcome = match &story {
        Ok(()) => "passed".to_owned(),
        Err(_) if account.cancel.is_cancelled() => "interrupted".to_owned(),
        Err(panic) => format!(
            "failed: {}",
            panic.downcast_ref::<String>().map_or("see the last command", String::as_str)
        ),
    };
    let summary = redact(&format!(
        "story: {outcome}\nservers: {}\nbucket: {}",
        servers.as_ref().map_or_else(|error| format!("{error:#}"), |()| "nothing is left".to_owned()),
        objects
            .as_ref()
            .map_or_else(|error| format!("{error:#}"), |count| format!("{count} objects are deleted")),
    ));
    println!("{summary}\nreport: {}", report.display());
    std::fs::write(
        &report,
        format!("{summary}\n\n{announcement}\n{}", redact(&account.transcript.borrow())),
    )?;
    if servers.is_ok() {
        std::fs::remove_dir_all(cloud.path(""))?;
    }
    ensure!(story.is_ok() && servers.is_ok() && objects.is_ok(), "see the report");
    Ok(())
}

fn announcement(account: &Account) -> String {
    let Account { driver, options, bucket, .. } = account;
    let options: Vec<String> = options.iter().map(|(key, value)| format!("{key}={value}")).collect();
    format!(
        "rmachine {} is about to create these, which you will be billed for:
  at {driver}: the cluster `prod` with the servers a, b and c, their keys, firewall and network, and any image that they need.
    There are at most three servers at a time, and eight in all. They have the driver's default size, and these options: {}
  at {}: backups below {}
All of it is removed at the end, also after a failure or Ctrl-C.
",
        env!("CARGO_PKG_VERSION"),
        options.join(" "),
        bucket.endpoint.as_deref().unwrap_or("AWS"),
        bucket.location
    )
}

/// Removes what the story's storage path has created, and fails unless the provider confirms that nothing is left.
fn remove_servers(cloud: &Cloud, account: &Account) -> Result<()> {
    let gc = account.gc();
    // Any of these fails if the story did not get that far, so only the final listing counts.
    for script in [
        "rm writing",
        "rmachine cluster rm -f prod",
        "rmachine rm -f a b c",
        "rmachine gc -y",
        &format!("{gc} -y"),
    ] {
        cloud.run(script);
    }
    let left = cloud.run(&format!("rmachine ls -q; {gc} --dry-run"));
    ensure!(left.code == 0 && left.out.is_empty(), "{}{}", left.out, left.err.trim_end());
    Ok(())
}

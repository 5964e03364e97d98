//! The project's development tasks, which are run as `cargo xtask TASK`. No other crate depends on this one.

mod arm64;
mod background;
mod bench;
mod cargo;
mod ci;
mod cross;
mod current_docker;
mod demo;
mod docs;
mod fetch;
mod fuzz;
mod image;
mod install;
mod kube_suites;
mod kubernetes;
mod markdown;
mod new_kernel;
mod newest_toolchain;
mod prerequisites;
mod previous_release;
mod private_apt;
mod progress;
mod publish;
mod python;
mod qemus;
mod quick;
mod release;
mod setup;
mod site;
mod startup_order;
mod tidy;
mod toolchain;
mod workspace;

use clap::{Parser, Subcommand};

/// Development tasks of rmachine
#[derive(Parser)]
#[command(name = "cargo xtask", bin_name = "cargo xtask", version, arg_required_else_help = true)]
struct Cli {
    #[command(subcommand)]
    task: Task,
}

#[derive(Subcommand)]
enum Task {
    /// Build rmachine and its image, and install them for this user
    Install(install::Args),
    /// Install the Debian packages that tests and benchmarks need
    Setup(setup::Args),
    /// Prepare a disposable CI container
    ///
    /// Installs clippy and rustfmt, and makes /dev/kvm accessible to all users.
    SetupRunner,
    /// Build the programs of the image and assemble a release
    Image(image::Args),
    /// Rebuild an existing release with Debian's newest kernel, and publish the result
    NewKernel(new_kernel::Args),
    /// Build the release files: packages, archive, image, digests and signature
    Release(release::Args),
    /// Record the release repository and the public signing key in the source code
    Publisher(publish::PublisherArgs),
    /// Build the release of a tag, and upload it to GitHub
    Publish(publish::Args),
    /// Run a demo that creates, uses and removes a cluster
    Demo(demo::Args),
    /// Run the static checks and the tests
    Test(ci::Args),
    /// Run what CI runs: the same as `test`
    Ci(ci::Args),
    /// Benchmark rmachine against the reference implementations, in alternating runs
    Bench(bench::Args),
    /// Fuzz the parsers
    Fuzz(fuzz::Args),
    /// Write the manual's site, help and man pages, completions and the list of crates
    Docs(docs::Args),
    /// Record which functions run at boot, so that the linker places them together
    StartupOrder,
    /// Check crate layers, crate purity, duplicate versions, links and licences
    Tidy,
    /// Type-check the crates with architecture-specific code for arm64
    CheckArm64,
    /// Compile and lint the unit tests (`test` runs this in the background)
    #[command(hide = true)]
    LintRest,
    /// Pack the already built programs and image (`test` does so during contract tests)
    #[command(hide = true)]
    PackBuilt,
    /// Build the release that the upgrade tests start from
    PreviousRelease,
}

fn main() -> std::process::ExitCode {
    let outcome = match Cli::parse().task {
        Task::Install(args) => install::run(&args),
        Task::Setup(args) => setup::run(&args),
        Task::SetupRunner => setup::runner(),
        Task::Image(args) => image::run(&args),
        Task::NewKernel(args) => new_kernel::run(&args),
        Task::Release(args) => release::run(&args),
        Task::Publisher(args) => publish::set_publisher(&args),
        Task::Publish(args) => publish::run(&args),
        Task::Demo(args) => demo::run(&args),
        Task::Test(args) | Task::Ci(args) => ci::run(&args),
        Task::Bench(args) => bench::run(&args),
        Task::Fuzz(args) => fuzz::run(&args),
        Task::Docs(args) => docs::run(&args),
        Task::PreviousRelease => previous_release::build(),
        Task::CheckArm64 => arm64::check(),
        Task::LintRest => ci::lint_rest(),
        Task::PackBuilt => release::pack_built(),
        Task::StartupOrder => startup_order::run(),
        Task::Tidy => tidy::run(),
    };
    match outcome {
        Ok(()) => std::process::ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            std::process::ExitCode::FAILURE
        }
    }
}

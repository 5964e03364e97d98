//! `verify`: checks unit files as a cluster would.

use std::path::Path;

use crate::cli::Files;
use crate::error::CliError;
use crate::unit_args::{read_with_warnings, unit_name};

pub(crate) fn run(args: &Files) -> Result<u8, CliError> {
    let mut code = 0;
    for file in &args.files {
        match unit_name(file).and_then(|name| read_with_warnings(Path::new(file), &name)) {
            Ok((options, warnings)) => {
                warnings.iter().for_each(|warning| eprintln!("warning: {file}: {warning}"));
                say!("{file}: ok, {}", options.hash());
            }
            Err(failure) => {
                eprintln!("error: {failure}");
                code = 1;
            }
        }
    }
    Ok(code)
}

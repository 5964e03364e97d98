//! Applies the instructions of `docker commit --change` and `docker import --change` to an image configuration.

use engine_image::RunConfig;

use crate::dockerfile::expand::Expander;
use crate::dockerfile::{lines, parse_instruction};
use crate::error::BuildError;
use crate::{Rules, configure};

/// Applies Dockerfile instructions that change only a configuration.
pub fn apply_changes(config: &mut RunConfig, changes: &[String]) -> Result<(), BuildError> {
    if changes.is_empty() {
        return Ok(());
    }
    let text = changes.join("\n");
    if text.trim().is_empty() {
        return Err(BuildError::bad_request("file with no instructions"));
    }
    let split = lines::split(&text)?;
    for line in split.lines {
        check_word(&line.text)?;
        // Remove this prefix from errors, because the changes do not come from a Dockerfile.
        let prefix = format!("dockerfile parse error line {}: ", line.number);
        let instruction = parse_instruction(&line.text, line.number, split.escape)
            .map_err(|error| BuildError::bad_request(error.to_string().replacen(&prefix, "", 1)))?;
        let environment = config.env.clone().unwrap_or_default();
        let expander = Expander { escape: split.escape, environment: &environment };
        // A new entry point keeps the container's command.
        let mut has_cmd = true;
        configure::apply(config, &mut has_cmd, &instruction.command, &expander, Rules::Commit)
            .map_err(|error| BuildError::bad_request(error.to_string()))?;
    }
    Ok(())
}

/// The instructions that Docker allows in `--change`.
const CHANGES: [&str; 10] =
    ["cmd", "entrypoint", "env", "expose", "healthcheck", "label", "onbuild", "user", "volume", "workdir"];

fn check_word(line: &str) -> Result<(), BuildError> {
    let word = line.split_whitespace().next().unwrap_or_default().to_lowercase();
    match CHANGES.contains(&word.as_str()) {
        true => Ok(()),
        false => Err(BuildError::bad_request(format!("{word} is not a valid change command"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variables_expand_as_in_a_build() {
        let mut config = RunConfig::default();
        let changes = ["ENV PORTS='80 53/udp'", "EXPOSE $PORTS"].map(str::to_owned);
        apply_changes(&mut config, &changes).expect("fine");
        assert_eq!(Vec::from_iter(config.exposed_ports.keys()), ["53/udp", "80/tcp"]);
        let refused = apply_changes(&mut config, &["VOLUME $UNSET".into()]).unwrap_err();
        assert_eq!(refused.to_string(), "VOLUME specified can not be an empty string");
        assert_eq!(refused.status(), 400);
    }

    #[test]
    fn changes_change() {
        let mut config = RunConfig { env: Some(vec!["A=1".into()]), ..RunConfig::default() };
        let changes = ["CMD x y", "ENV B=$A A=2", "EXPOSE 80", "WORKDIR w", "LABEL a=b"].map(str::to_owned);
        apply_changes(&mut config, &changes).expect("fine");
        assert_eq!(config.cmd, Some(vec!["/bin/sh".into(), "-c".into(), "x y".into()]));
        assert_eq!(config.env, Some(vec!["A=2".into(), "B=1".into()]));
        assert_eq!(config.working_dir, "/w");
        assert!(config.exposed_ports.contains_key("80/tcp"));
        let refused = apply_changes(&mut config, &["RUN x".into()]).unwrap_err();
        assert_eq!(refused.to_string(), "run is not a valid change command");
    }
}

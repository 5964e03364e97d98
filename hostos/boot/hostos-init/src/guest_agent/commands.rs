//! The table of the agent's commands, and the form of their responses.

use std::io;

use serde_json::{Value, json};

use super::{DELIMITER, filesystems, host};

const SHUTDOWN: &str = "guest-shutdown";
const SYNC_DELIMITED: &str = "guest-sync-delimited";

struct Command {
    name: &'static str,
    arguments: &'static [&'static str],
    /// Whether the command could block on a frozen filesystem. A blocked agent could never receive the command to thaw
    /// that filesystem.
    may_block: bool,
    run: Run,
}

type Run = fn(&mut Agent, &Value) -> io::Result<Value>;

const fn always(name: &'static str, arguments: &'static [&'static str], run: Run) -> Command {
    Command { name, arguments, may_block: false, run }
}

const fn unless_frozen(name: &'static str, arguments: &'static [&'static str], run: Run) -> Command {
    Command { name, arguments, may_block: true, run }
}

static COMMANDS: &[Command] = &[
    always("guest-sync", &["id"], sync),
    always(SYNC_DELIMITED, &["id"], sync),
    always("guest-ping", &[], |_, _| Ok(json!({}))),
    always("guest-info", &[], info),
    always("guest-get-host-name", &[], |_, _| host::name()),
    always("guest-get-osinfo", &[], |_, _| host::system()),
    always("guest-get-time", &[], |_, _| host::time()),
    always("guest-set-time", &["time"], |_, arguments| host::set_time(&arguments["time"])),
    always("guest-network-get-interfaces", &[], |_, _| host::interfaces()),
    always("guest-fsfreeze-status", &[], |agent, _| {
        Ok(json!(if agent.is_frozen { "frozen" } else { "thawed" }))
    }),
    always("guest-fsfreeze-thaw", &[], thaw),
    unless_frozen("guest-fsfreeze-freeze", &[], freeze),
    unless_frozen("guest-fsfreeze-freeze-list", &["mountpoints"], freeze),
    unless_frozen("guest-get-fsinfo", &[], |_, _| filesystems::describe()),
    // `minimum` is ignored: it allows an agent to skip small ranges, but does not require that.
    unless_frozen("guest-fstrim", &["minimum"], |_, _| filesystems::trim()),
    unless_frozen(SHUTDOWN, &["mode"], |_, arguments| host::shut_down(&arguments["mode"])),
];

#[derive(Default)]
pub(super) struct Agent {
    is_frozen: bool,
}

impl Agent {
    /// Performs a request, and returns the bytes to send.
    pub(super) fn respond(&mut self, request: &Value) -> Vec<u8> {
        let name = &request["execute"];
        let mut response = match self.perform(request) {
            Ok(_) if name == SHUTDOWN => return Vec::new(),
            Ok(value) => json!({ "return": value }),
            Err(error) => json!({ "error": error }),
        };
        if let Some(id) = request.get("id") {
            response["id"] = id.clone();
        }
        let delimiter = (name == SYNC_DELIMITED).then_some(DELIMITER);
        delimiter.into_iter().chain(format!("{response}\n").bytes()).collect()
    }

    fn perform(&mut self, request: &Value) -> Result<Value, Value> {
        let failed = |text: String| json!({ "class": "GenericError", "desc": text });
        let not_found = |text: String| json!({ "class": "CommandNotFound", "desc": text });
        let Some(name) = request["execute"].as_str() else {
            return Err(failed("expected a JSON object with `execute`".into()));
        };
        let Some(command) = COMMANDS.iter().find(|command| command.name == name) else {
            return Err(not_found(format!("this agent has no command {name}")));
        };
        if !self.allows(command) {
            return Err(not_found(format!("{name} is disabled until the filesystems are thawed")));
        }
        let arguments = &request["arguments"];
        let mut keys = arguments.as_object().into_iter().flat_map(|all| all.keys());
        if let Some(key) = keys.find(|key| !command.arguments.contains(&key.as_str())) {
            return Err(failed(format!("{name} has no argument `{key}`")));
        }
        (command.run)(self, arguments).map_err(|error| failed(error.to_string()))
    }

    fn allows(&self, command: &Command) -> bool {
        !(self.is_frozen && command.may_block)
    }
}

fn sync(_: &mut Agent, arguments: &Value) -> io::Result<Value> {
    arguments.get("id").cloned().ok_or_else(|| io::Error::other("the argument `id` is missing"))
}

fn info(agent: &mut Agent, _: &Value) -> io::Result<Value> {
    let describe = |command: &Command| {
        let name = command.name;
        json!({ "name": name, "enabled": agent.allows(command), "success-response": name != SHUTDOWN })
    };
    let commands: Value = COMMANDS.iter().map(describe).collect();
    Ok(json!({ "version": crate::system::VERSION, "supported_commands": commands }))
}

fn freeze(agent: &mut Agent, arguments: &Value) -> io::Result<Value> {
    let paths: Option<Vec<String>> = serde_json::from_value(arguments["mountpoints"].clone())?;
    let count = filesystems::freeze(paths.as_deref())?;
    agent.is_frozen = count > 0;
    Ok(count.into())
}

fn thaw(agent: &mut Agent, _: &Value) -> io::Result<Value> {
    let count = filesystems::thaw()?;
    agent.is_frozen = false;
    Ok(count.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_delimited_sync_returns_its_number_after_the_delimiter() {
        let request = json!({ "execute": SYNC_DELIMITED, "arguments": { "id": 7 } });
        assert_eq!(Agent::default().respond(&request), b"\xFF{\"return\":7}\n");
    }

    #[test]
    fn errors_have_a_class_and_the_id_of_their_request() {
        for (mut request, class) in [
            (json!({}), "GenericError"),
            (json!({ "execute": "guest-ping", "arguments": { "a": 1 } }), "GenericError"),
            (json!({ "execute": "guest-exec" }), "CommandNotFound"),
            (json!({ "execute": "guest-get-fsinfo" }), "CommandNotFound"),
        ] {
            request["id"] = "a".into();
            let response: Value =
                serde_json::from_slice(&Agent { is_frozen: true }.respond(&request)).unwrap();
            assert!(response["error"]["class"] == class && response["id"] == "a", "{response}");
        }
    }
}

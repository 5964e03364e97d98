//! The paths through which a local machine offers its user's ssh agent to containers.

/// The agent socket that containers mount, at the same path as in Docker Desktop.
pub const SOCKET: &str = "/run/host-services/ssh-auth.sock";

/// The name of the socket unit that listens on [`SOCKET`], and of the service that relays to [`UPSTREAM`].
pub const UNIT: &str = "ssh-agent-relay";

/// The directory that holds the forwarded agent socket. The relay's socket unit starts only if this directory exists.
pub const DIRECTORY: &str = "/run/ssh-agent-relay";

/// The socket that the workstation forwards to the agent over ssh.
pub const UPSTREAM: &str = "/run/ssh-agent-relay/upstream.sock";

//! The v2 commands for users and roles.

use clap::{Args, Subcommand};
use http::Method;
use serde_json::{Value, json};

use super::{
    CliError, Outcome,
    client::{Body, Client, escaped},
};
use crate::password;

#[derive(Subcommand)]
pub(super) enum User {
    /// Add a user: NAME or NAME:PASSWORD
    Add {
        #[arg(value_name = "USER")]
        args: Vec<String>,
    },
    /// Print a user's roles
    Get {
        #[arg(value_name = "USER")]
        args: Vec<String>,
    },
    /// List all users
    List,
    /// Remove a user
    Remove {
        #[arg(value_name = "USER")]
        args: Vec<String>,
    },
    /// Grant roles to a user
    Grant {
        #[arg(value_name = "USER")]
        args: Vec<String>,
        /// Roles, comma separated
        #[arg(long, value_delimiter = ',')]
        roles: Vec<String>,
    },
    /// Revoke roles of a user
    Revoke {
        #[arg(value_name = "USER")]
        args: Vec<String>,
        /// Roles, comma separated
        #[arg(long, value_delimiter = ',')]
        roles: Vec<String>,
    },
    /// Change a user's password
    Passwd {
        #[arg(value_name = "USER")]
        args: Vec<String>,
    },
}

#[derive(Subcommand)]
pub(super) enum Role {
    /// Add a role
    Add {
        #[arg(value_name = "ROLE")]
        args: Vec<String>,
    },
    /// Print a role's permissions
    Get {
        #[arg(value_name = "ROLE")]
        args: Vec<String>,
    },
    /// List all roles
    List,
    /// Remove a role
    Remove {
        #[arg(value_name = "ROLE")]
        args: Vec<String>,
    },
    /// Grant a permission to a role
    Grant(Permission),
    /// Revoke a permission from a role
    Revoke(Permission),
}

#[derive(Args)]
pub(super) struct Permission {
    #[arg(value_name = "ROLE")]
    args: Vec<String>,
    /// Key, or a prefix followed by *
    #[arg(long, default_value = "")]
    path: String,
    #[arg(long)]
    read: bool,
    #[arg(long)]
    write: bool,
    #[arg(long, visible_alias = "rw")]
    readwrite: bool,
}

#[derive(Subcommand)]
pub(super) enum Auth {
    /// Turn authentication on; anonymous clients get the role guest
    Enable,
    /// Turn authentication off
    Disable,
}

fn one(args: Vec<String>, what: &str) -> Result<String, CliError> {
    match <[String; 1]>::try_from(args) {
        Ok([name]) => Ok(name),
        Err(_) => Err(CliError::arguments(format!("Please provide a {what}"))),
    }
}

async fn send_request(client: &Client, method: Method, below: &str, body: Body) -> Result<Value, CliError> {
    let answer = client.call(method, &format!("/v2/auth/{below}"), body).await?;
    answer.good().map_err(|failure| CliError { code: CliError::ARGUMENTS, ..failure })
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn list<'v>(value: &'v Value, field: &str) -> Vec<&'v str> {
    value.as_array().into_iter().flatten().map(|one| text(&one[field])).collect()
}

fn new_password() -> Result<String, CliError> {
    password::read_hidden("New password: ").map_err(|why| CliError::arguments(why.text))
}

pub(super) async fn user(client: &Client, command: User) -> Outcome {
    let at = |name: &str| format!("users/{}", escaped(name, ""));
    let put = async |name: &str, change: Value| {
        send_request(client, Method::PUT, &at(name), Body::Json(change)).await
    };
    match command {
        User::Add { args } => {
            let who = one(args, "username")?;
            let (name, password) = match who.split_once(':') {
                Some((name, password)) => (name.to_owned(), password.to_owned()),
                None => (who, new_password()?),
            };
            put(&name, json!({"user": name, "password": password})).await?;
            say!("User {name} created");
        }
        User::Get { args } => {
            let found =
                send_request(client, Method::GET, &at(&one(args, "username")?), Body::Nothing).await?;
            say!("User: {}\nRoles: {}", text(&found["user"]), list(&found["roles"], "role").join(" "));
        }
        User::List => {
            let found = send_request(client, Method::GET, "users", Body::Nothing).await?;
            list(&found["users"], "user").iter().for_each(|name| say!("{name}"));
        }
        User::Remove { args } => {
            let name = one(args, "username")?;
            send_request(client, Method::DELETE, &at(&name), Body::Nothing).await?;
            say!("User {name} removed");
        }
        User::Grant { roles, .. } | User::Revoke { roles, .. } if roles.is_empty() => {
            return Err(CliError::arguments("No roles specified; please use `--roles`"));
        }
        User::Grant { args, roles } => {
            let name = one(args, "username")?;
            put(&name, json!({"user": name, "grant": roles})).await?;
            say!("User {name} updated");
        }
        User::Revoke { args, roles } => {
            let name = one(args, "username")?;
            put(&name, json!({"user": name, "revoke": roles})).await?;
            say!("User {name} updated");
        }
        User::Passwd { args } => {
            let name = one(args, "username")?;
            put(&name, json!({"user": name, "password": new_password()?})).await?;
            say!("Password updated");
        }
    }
    Ok(())
}

pub(super) async fn role(client: &Client, command: Role) -> Outcome {
    let at = |name: &str| format!("roles/{}", escaped(name, ""));
    match command {
        Role::Add { args } => {
            let name = one(args, "role name")?;
            let role = Body::Json(json!({"role": name}));
            send_request(client, Method::PUT, &at(&name), role).await?;
            say!("Role {name} created");
        }
        Role::Get { args } => {
            let found =
                send_request(client, Method::GET, &at(&one(args, "role name")?), Body::Nothing).await?;
            say!("Role: {}", text(&found["role"]));
            for (title, kind) in [("KV Read:", "read"), ("KV Write:", "write")] {
                say!("{title}");
                let patterns = found["permissions"]["kv"][kind].as_array().into_iter().flatten();
                patterns.for_each(|pattern| say!("\t{}", text(pattern)));
            }
        }
        Role::List => {
            let found = send_request(client, Method::GET, "roles", Body::Nothing).await?;
            list(&found["roles"], "role").iter().for_each(|name| say!("{name}"));
        }
        Role::Remove { args } => {
            let name = one(args, "role name")?;
            send_request(client, Method::DELETE, &at(&name), Body::Nothing).await?;
            say!("Role {name} removed");
        }
        Role::Grant(permission) => permit(client, "grant", permission).await?,
        Role::Revoke(permission) => permit(client, "revoke", permission).await?,
    }
    Ok(())
}

async fn permit(client: &Client, verb: &str, permission: Permission) -> Outcome {
    let Permission { args, path, read, write, readwrite } = permission;
    if path.is_empty() {
        return Err(CliError::arguments("No path specified; please use `--path`"));
    }
    if [read, write, readwrite].into_iter().filter(|kind| *kind).count() != 1 {
        return Err(CliError::arguments("Please specify exactly one of --read, --write or --readwrite"));
    }
    let name = one(args, "role name")?;
    let keys = |wanted: bool| if wanted || readwrite { vec![path.clone()] } else { Vec::new() };
    let change = json!({"role": name, verb: {"kv": {"read": keys(read), "write": keys(write)}}});
    send_request(client, Method::PUT, &format!("roles/{}", escaped(&name, "")), Body::Json(change)).await?;
    say!("Role {name} updated");
    Ok(())
}

pub(super) async fn auth(client: &Client, command: Auth) -> Outcome {
    match command {
        Auth::Enable => {
            send_request(client, Method::PUT, "enable", Body::Nothing).await?;
            say!("Authentication Enabled");
        }
        Auth::Disable => {
            send_request(client, Method::DELETE, "enable", Body::Nothing).await?;
            say!("Authentication Disabled");
        }
    }
    Ok(())
}

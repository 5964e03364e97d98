//! The commands `auth`, `user` and `role`.

use std::{future::Future, process::ExitCode};

use bytes::Bytes;
use kv_api::{
    authpb::{self, UserAddOptions, permission::Type},
    etcdserverpb::{self as pb, auth_client::AuthClient},
    prefix_end,
};
use kv_client::{Error, ErrorKind};
use tonic::{Response, Status};

use crate::{
    CliError,
    flags::{Auth, GRANT, Keys, REVOKE, Role, Session, User},
    json,
    keys::range_of,
    output::{Format, Output, header_fields, quoted},
    password,
};

/// The `range_end` of an unbounded range.
const OPEN: &[u8] = &[0];

async fn done<T>(call: impl Future<Output = Result<Response<T>, Status>>) -> Result<T, Error> {
    Ok(call.await?.into_inner())
}

pub(crate) async fn auth(session: &Session, out: Output, command: Auth) -> Result<ExitCode, CliError> {
    let mut client = AuthClient::new(session.client.reach().await?);
    match command {
        Auth::Enable => {
            match done(client.auth_enable(pb::AuthEnableRequest {})).await {
                // Authentication requires the root user to have the root role, so create and grant the role, then
                // retry.
                Err(Error::Etcd(ErrorKind::RootRoleNotExist)) => {
                    let root = "root".to_owned();
                    match done(client.role_add(pb::AuthRoleAddRequest { name: root.clone() })).await {
                        Ok(_) | Err(Error::Etcd(ErrorKind::RoleAlreadyExist)) => {}
                        Err(error) => return Err(error.into()),
                    }
                    let grant = pb::AuthUserGrantRoleRequest { user: root.clone(), role: root };
                    done(client.user_grant_role(grant)).await?;
                    done(client.auth_enable(pb::AuthEnableRequest {})).await?;
                }
                reply => drop(reply?),
            }
            say!("Authentication Enabled");
        }
        Auth::Disable => {
            done(client.auth_disable(pb::AuthDisableRequest {})).await?;
            say!("Authentication Disabled");
        }
        Auth::Status => {
            let reply = done(client.auth_status(pb::AuthStatusRequest {})).await?;
            if out.format == Format::Fields {
                return Err(out.unsupported());
            }
            let json = || {
                json::object(&[
                    ("header", json::header(reply.header.as_ref())),
                    ("enabled", reply.enabled.to_string()),
                    ("authRevision", reply.auth_revision.to_string()),
                ])
            };
            let simple =
                || say!("Authentication Status: {}\nAuthRevision: {}", reply.enabled, reply.auth_revision);
            out.reply(&reply, json, simple, || {})?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

pub(crate) async fn user(session: &Session, out: Output, command: User) -> Result<ExitCode, CliError> {
    let mut client = AuthClient::new(session.client.reach().await?);
    match command {
        User::Add { name, no_password, new_user_password, new } => {
            let (name, password) = match (name.split_once(':'), new_user_password) {
                _ if no_password => (name, String::new()),
                (_, Some(password)) => (name, password),
                (Some((name, password)), None) => (name.to_owned(), password.to_owned()),
                (None, None) => {
                    let password = password::new(&name, new.interactive)?;
                    (name, password)
                }
            };
            if name.is_empty() {
                return Err(CliError::arguments("empty user name is not allowed"));
            }
            let text = format!("User {name} created");
            let options = Some(UserAddOptions { no_password });
            let request = pb::AuthUserAddRequest { name, password, options, ..Default::default() };
            let reply = done(client.user_add(request)).await?;
            out.done(&reply, reply.header.as_ref(), &text)?;
        }
        User::Delete { name } => {
            let text = format!("User {name} deleted");
            let reply = done(client.user_delete(pb::AuthUserDeleteRequest { name })).await?;
            out.done(&reply, reply.header.as_ref(), &text)?;
        }
        User::Get { name, detail } => {
            let reply = done(client.user_get(pb::AuthUserGetRequest { name: name.clone() })).await?;
            if detail {
                say!("User: {name}");
                for role in reply.roles {
                    let found = done(client.role_get(pb::AuthRoleGetRequest { role: role.clone() })).await?;
                    say!();
                    say_role(out, &role, &found)?;
                }
                return Ok(ExitCode::SUCCESS);
            }
            if out.format == Format::Fields {
                return Err(out.unsupported());
            }
            let roles: String = reply.roles.iter().map(|role| format!(" {role}")).collect();
            let json = || names("roles", reply.header.as_ref(), &reply.roles);
            out.reply(&reply, json, || say!("User: {name}\nRoles:{roles}"), || {})?;
        }
        User::List => {
            let reply = done(client.user_list(pb::AuthUserListRequest {})).await?;
            if out.format == Format::Fields {
                return Err(out.unsupported());
            }
            let json = || names("users", reply.header.as_ref(), &reply.users);
            out.reply(&reply, json, || reply.users.iter().for_each(|name| say!("{name}")), || {})?;
        }
        User::Passwd { name, new } => {
            let password = password::new(&name, new.interactive)?;
            let request = pb::AuthUserChangePasswordRequest { name, password, ..Default::default() };
            let reply = done(client.user_change_password(request)).await?;
            out.done(&reply, reply.header.as_ref(), "Password updated")?;
        }
        User::GrantRole { name: user, role } => {
            let text = format!("Role {role} is granted to user {user}");
            let request = pb::AuthUserGrantRoleRequest { user, role };
            let reply = done(client.user_grant_role(request)).await?;
            out.done(&reply, reply.header.as_ref(), &text)?;
        }
        User::RevokeRole { name, role } => {
            let text = format!("Role {role} is revoked from user {name}");
            let request = pb::AuthUserRevokeRoleRequest { name, role };
            let reply = done(client.user_revoke_role(request)).await?;
            out.done(&reply, reply.header.as_ref(), &text)?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

pub(crate) async fn role(session: &Session, out: Output, command: Role) -> Result<ExitCode, CliError> {
    let mut client = AuthClient::new(session.client.reach().await?);
    match command {
        Role::Add { name } => {
            let text = format!("Role {name} created");
            let reply = done(client.role_add(pb::AuthRoleAddRequest { name })).await?;
            out.done(&reply, reply.header.as_ref(), &text)?;
        }
        Role::Delete { name: role } => {
            let text = format!("Role {role} deleted");
            let reply = done(client.role_delete(pb::AuthRoleDeleteRequest { role })).await?;
            out.done(&reply, reply.header.as_ref(), &text)?;
        }
        Role::Get { name } => {
            let reply = done(client.role_get(pb::AuthRoleGetRequest { role: name.clone() })).await?;
            say_role(out, &name, &reply)?;
        }
        Role::List => {
            let reply = done(client.role_list(pb::AuthRoleListRequest {})).await?;
            let json = || names("roles", reply.header.as_ref(), &reply.roles);
            let fields = || {
                header_fields(reply.header.as_ref());
                let roles: Vec<String> = reply.roles.iter().map(|name| quoted(name.as_bytes())).collect();
                say!("\"Roles\" : {}", roles.join(" "));
            };
            out.reply(&reply, json, || reply.roles.iter().for_each(|name| say!("{name}")), fields)?;
        }
        Role::GrantPermission { name, kind, keys } => {
            let text = format!("Role {name} updated");
            let (key, range_end) = keys_of(&keys, GRANT)?;
            let kind = match kind.to_ascii_lowercase().as_str() {
                "read" => Type::Read,
                "write" => Type::Write,
                "readwrite" => Type::Readwrite,
                _ => return Err(CliError::arguments(format!("invalid permission type: {kind}"))),
            };
            let perm = Some(authpb::Permission { perm_type: kind as i32, key, range_end });
            let request = pb::AuthRoleGrantPermissionRequest { name, perm };
            let reply = done(client.role_grant_permission(request)).await?;
            out.done(&reply, reply.header.as_ref(), &text)?;
        }
        Role::RevokePermission { name: role, keys } => {
            let (key, range_end) = keys_of(&keys, REVOKE)?;
            // Show the key as it was typed. An empty key has been converted to a zero byte for the request.
            let typed = if key == "\0" { &[][..] } else { &key[..] };
            let what = if range_end.is_empty() {
                format!("key {}", out.text(typed))
            } else {
                format!("range {}", shown_range(out, typed, &range_end))
            };
            let text = format!("Permission of {what} is revoked from role {role}");
            let request = pb::AuthRoleRevokePermissionRequest { role, key, range_end };
            let reply = done(client.role_revoke_permission(request)).await?;
            out.done(&reply, reply.header.as_ref(), &text)?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Returns a permission's key range. `wrong` is the error message for a missing key.
fn keys_of(keys: &Keys, wrong: &str) -> Result<(Bytes, Bytes), CliError> {
    match (&keys.args[..], keys.prefix || keys.from_key) {
        ([_, _], true) => {
            let flag = if keys.prefix { "--prefix" } else { "--from-key" };
            Err(CliError::arguments(format!("unexpected endkey argument with {flag} flag")))
        }
        ([_] | [_, _], _) => range_of(keys),
        _ => Err(CliError::arguments(wrong)),
    }
}

fn names(what: &str, header: Option<&pb::ResponseHeader>, names: &[String]) -> String {
    json::object(&[("header", json::header(header)), (what, json::texts(names))])
}

fn shown_range(out: Output, key: &[u8], end: &[u8]) -> String {
    match end {
        OPEN => format!("[{}, <open ended>", out.text(key)),
        end => format!("[{}, {})", out.text(key), out.text(end)),
    }
}

fn say_role(out: Output, name: &str, reply: &pb::AuthRoleGetResponse) -> Result<(), CliError> {
    let shown = |one: &authpb::Permission| {
        json::object(&[
            ("permType", one.perm_type.to_string()),
            ("key", json::base64(&one.key)),
            ("range_end", json::base64(&one.range_end)),
        ])
    };
    let json = || {
        let permissions = json::list(reply.perm.iter().map(shown));
        json::object(&[("header", json::header(reply.header.as_ref())), ("perm", permissions)])
    };
    let fields = || {
        header_fields(reply.header.as_ref());
        for one in &reply.perm {
            say!("\"PermType\" :  {}", one.perm_type().as_str_name());
            say!("\"Key\" : {}\n\"RangeEnd\" : {}", quoted(&one.key), quoted(&one.range_end));
        }
    };
    out.reply(reply, json, || say_permissions(out, name, &reply.perm), fields)
}

fn say_permissions(out: Output, name: &str, permissions: &[authpb::Permission]) {
    say!("Role {name}");
    for (title, other) in [("KV Read:", Type::Write), ("KV Write:", Type::Read)] {
        say!("{title}");
        for one in permissions.iter().filter(|one| one.perm_type() != other) {
            if one.range_end.is_empty() {
                say!("\t{}", out.text(&one.key));
                continue;
            }
            let is_prefix = !one.key.is_empty() && prefix_end(&one.key) == one.range_end;
            let prefix = if is_prefix { format!(" (prefix {})", out.text(&one.key)) } else { String::new() };
            say!("\t{}{prefix}", shown_range(out, &one.key, &one.range_end));
        }
    }
}

//! A blocking HTTP/1.1 client over any stream, one request per connection.
//!
//! The caller brings the stream: a [`TcpConnection`], TLS over one, or a Unix socket. It can have the stream back after
//! the response's head, for a proxy's tunnel or Docker's hijacking. Redirects and retries are the caller's policy.

mod request;
mod response;
mod tcp;
#[cfg(test)]
mod tests;

pub use request::Request;
pub use response::Response;
pub use tcp::TcpConnection;

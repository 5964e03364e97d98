//! A blocking HTTP/1.1 client over any stream, one request per connection.
//!
//! The caller supplies the stream: a [`TcpConnection`], a TLS stream or a Unix socket. The caller can take the stream
//! back after the response's head, for a proxy's tunnel or Docker's hijacking. Redirects and retries are left to the
//! caller.

mod request;
mod response;
mod tcp;
#[cfg(test)]
mod tests;

pub use request::Request;
pub use response::Response;
pub use tcp::TcpConnection;

//! Fuzzes the bytes that a client sends on one connection to the engine.
#![no_main]

use std::io;
use std::sync::Arc;

use engine_http::{Exchange, Handler, Limits, serve_connection};

struct Echo;

impl Handler for Echo {
    async fn handle(&self, exchange: &mut Exchange) -> io::Result<()> {
        let body = if exchange.head.path == "/unread" { Vec::new() } else { exchange.body(1024).await? };
        exchange.reply(http::StatusCode::OK, "text/plain", &body).await
    }
}

libfuzzer_sys::fuzz_target!(|sent: &[u8]| {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().expect("a runtime");
    let reader = Box::new(io::Cursor::new(sent.to_vec()));
    let writer = Box::new(tokio::io::sink());
    let _ = runtime.block_on(serve_connection(reader, writer, Arc::new(Echo), Limits::default(), None));
});

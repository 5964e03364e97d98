//! Fuzzes the DNS queries that containers send to the engine's resolver.
#![no_main]

#[expect(dead_code, reason = "the resolver uses more of it")]
#[path = "../../../engine/network/engine-net/src/dual_stack/dns/message.rs"]
mod message;

libfuzzer_sys::fuzz_target!(|query: &[u8]| {
    let Some(question) = message::parse(query) else { return drop(message::refuse(query)) };
    message::reverse_address(&question.name);
    let records = vec![message::encode_name(&question.name); usize::from(query[1])];
    let answer = message::respond(query, &question, message::Code::Ok, &records, false);
    assert_eq!(answer[..2], query[..2], "an answer has its query's id");
    message::respond(query, &question, message::Code::Ok, &records, true);
});

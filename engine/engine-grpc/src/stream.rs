//! Sends and receives the length-prefixed messages of one gRPC call on an HTTP/2 stream.

use std::future::poll_fn;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::Poll;

use bytes::{Buf, Bytes, BytesMut};
use h2::client::ResponseFuture;
use h2::{RecvStream, SendStream};
use prost::Message;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::{Status, Transport};

/// The size of a message's prefix, which holds a compression flag and the length.
const PREFIX: usize = 5;
/// The largest message, as in BuildKit.
const MAX_MESSAGE: usize = 16 << 20;

/// A protobuf message with a single bytes field, which carries either a chunk of a byte stream or a secret.
#[derive(Clone, PartialEq, Message)]
pub struct Data {
    #[prost(bytes = "bytes", tag = "1")]
    pub data: Bytes,
}

/// Appends a message to `out` in gRPC's length-prefixed encoding.
pub fn frame(message: &impl Message, out: &mut Vec<u8>) {
    out.push(0);
    out.extend_from_slice(&(message.encoded_len() as u32).to_be_bytes());
    message.encode(out).expect("a Vec grows");
}

/// Sends the messages of a call. All clones must be used on one task, because `h2` wakes only the task that waited
/// last.
#[derive(Clone)]
pub struct Sender {
    stream: Arc<Mutex<SendStream<Bytes>>>,
}

impl Sender {
    pub(crate) fn new(stream: SendStream<Bytes>) -> Sender {
        Sender { stream: Arc::new(Mutex::new(stream)) }
    }

    pub async fn send(&self, message: &impl Message) -> Result<(), Status> {
        let mut frames = Vec::new();
        frame(message, &mut frames);
        self.send_frames(frames).await
    }

    /// Sends the messages that [`frame`] has encoded, as fast as the peer reads them.
    pub async fn send_frames(&self, frames: Vec<u8>) -> Result<(), Status> {
        let mut rest = Bytes::from(frames);
        while !rest.is_empty() {
            self.stream().reserve_capacity(rest.len());
            let granted = poll_fn(|context| {
                let mut stream = self.stream();
                match stream.capacity() {
                    0 => stream.poll_capacity(context),
                    capacity => Poll::Ready(Some(Ok(capacity))),
                }
            });
            let capacity = granted.await.ok_or_else(Status::disconnected)??;
            if capacity > 0 {
                self.stream().send_data(rest.split_to(capacity.min(rest.len())), false)?;
            }
        }
        Ok(())
    }

    /// Ends the request of a call that the engine made.
    pub fn close(&self) {
        // If the peer has ended the call, the receiver reports why.
        let _ = self.stream().send_data(Bytes::new(), true);
    }

    /// Ends the response of a call that the engine serves.
    pub(crate) fn finish(&self, result: &Result<(), Status>) {
        // The client may have canceled the call.
        let _ = self.stream().send_trailers(Status::to_trailers(result));
    }

    pub(crate) async fn canceled(&self) {
        let _reason = poll_fn(|context| self.stream().poll_reset(context)).await;
    }

    fn stream(&self) -> MutexGuard<'_, SendStream<Bytes>> {
        self.stream.lock().expect("no code panics holding it")
    }
}

/// Receives the messages of a call.
pub struct Receiver {
    state: State,
    buffer: BytesMut,
}

enum State {
    Request(RecvStream),
    /// The response headers have not arrived yet. Go's servers send them only with the first message.
    AwaitingResponse(ResponseFuture),
    Response(RecvStream),
    Ended,
}

impl Receiver {
    pub(crate) fn of_request(body: RecvStream) -> Receiver {
        Receiver { state: State::Request(body), buffer: BytesMut::new() }
    }

    pub(crate) fn of_response(response: ResponseFuture) -> Receiver {
        Receiver { state: State::AwaitingResponse(response), buffer: BytesMut::new() }
    }

    /// The next message; `None` at a successful end.
    pub async fn next<M: Message + Default>(&mut self) -> Result<Option<M>, Status> {
        Ok(self.next_encoded().await?.map(M::decode).transpose()?)
    }

    /// Returns the next message without decoding it, or `None` at a successful end.
    pub async fn next_encoded(&mut self) -> Result<Option<Bytes>, Status> {
        loop {
            if let Some(message) = take_message(&mut self.buffer)? {
                return Ok(Some(message));
            }
            if matches!(self.state, State::Ended) {
                return if self.buffer.is_empty() { Ok(None) } else { Err(Status::disconnected()) };
            }
            self.fill().await?;
        }
    }

    /// Returns the next message, or an error if the stream ends first.
    pub async fn expect<M: Message + Default>(&mut self) -> Result<M, Status> {
        self.next().await?.ok_or_else(|| Status::failed("the client ended a call early"))
    }

    /// Waits for the end of the call, and returns how it ended.
    pub async fn end(&mut self) -> Result<(), Status> {
        while self.next::<()>().await?.is_some() {}
        Ok(())
    }

    async fn fill(&mut self) -> Result<(), Status> {
        let is_response = !matches!(self.state, State::Request(_));
        let ending = match &mut self.state {
            State::AwaitingResponse(response) => match response.await {
                Ok(response) => match Status::from_trailers(response.headers()) {
                    Some(ending) => ending,
                    None => {
                        self.state = State::Response(response.into_body());
                        return Ok(());
                    }
                },
                Err(error) => Err(error.into()),
            },
            State::Request(body) | State::Response(body) => match body.data().await.transpose()? {
                Some(piece) => {
                    self.buffer.extend_from_slice(&piece);
                    return Ok(body.flow_control().release_capacity(piece.len())?);
                }
                None if is_response => {
                    let trailers = body.trailers().await?.unwrap_or_default();
                    Status::from_trailers(&trailers).unwrap_or_else(|| Err(Status::disconnected()))
                }
                None => Ok(()),
            },
            State::Ended => Ok(()),
        };
        self.state = State::Ended;
        ending
    }
}

fn take_message(buffer: &mut BytesMut) -> Result<Option<Bytes>, Status> {
    let Some(&[compressed, a, b, c, d]) = buffer.first_chunk::<PREFIX>() else { return Ok(None) };
    let length = u32::from_be_bytes([a, b, c, d]) as usize;
    if compressed != 0 {
        return Err(Status::failed("compressed gRPC messages are not supported"));
    }
    if length > MAX_MESSAGE {
        return Err(Status::failed(format!("a gRPC message of {length} bytes exceeds the limit of 16 MiB")));
    }
    if buffer.len() < PREFIX + length {
        return Ok(None);
    }
    buffer.advance(PREFIX);
    Ok(Some(buffer.split_to(length).freeze()))
}

/// Relays bytes in both directions between a connection and a gRPC call until the peer ends the call. `at_eof` is
/// called when the connection reaches end of file. If `at_eof` returns `false`, the relay stops.
pub async fn relay(
    connection: impl Transport,
    sender: &Sender,
    receiver: &mut Receiver,
    at_eof: impl FnOnce() -> bool,
) -> Result<(), Status> {
    let (mut reader, mut writer) = tokio::io::split(connection);
    let outward = async {
        let mut buffer = vec![0; 32 * 1024];
        while let Ok(length @ 1..) = reader.read(&mut buffer).await {
            sender.send(&Data { data: Bytes::copy_from_slice(&buffer[..length]) }).await?;
        }
        if at_eof() { std::future::pending().await } else { Ok(()) }
    };
    let inward = async {
        while let Some(message) = receiver.next::<Data>().await? {
            if writer.write_all(&message.data).await.is_err() {
                break;
            }
        }
        Ok(())
    };
    tokio::select! {
        result = outward => result,
        result = inward => result,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_taken_whole_and_within_the_limit() {
        let mut frames = Vec::new();
        frame(&Data { data: "one".into() }, &mut frames);
        frame(&(), &mut frames);
        let mut buffer = BytesMut::new();
        let mut lengths = Vec::new();
        for byte in frames {
            buffer.extend_from_slice(&[byte]);
            lengths.extend(take_message(&mut buffer).unwrap().map(|message| message.len()));
        }
        assert_eq!(lengths, [5, 0]);
        for (prefix, error) in [([1, 0, 0, 0, 0], "compressed"), ([0, 1, 0, 0, 1], "limit of 16 MiB")] {
            assert!(take_message(&mut BytesMut::from(&prefix[..])).unwrap_err().message.contains(error));
        }
    }
}

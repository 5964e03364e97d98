//! A protobuf codec for gRPC that starts with small buffers.
//!
//! tonic's default is 8 KiB in each direction of each call. Most messages here have a few hundred bytes, and a decoded
//! key keeps its whole buffer alive.

use std::marker::PhantomData;

use prost::Message;
use tonic::codec::{BufferSettings, Codec};
use tonic_prost::{ProstDecoder, ProstEncoder};

const FIRST_BUFFER: usize = 512;
/// The size in bytes at which a batch of a stream's messages is sent. The batch's last message may take it past this
/// size.
const BATCH: usize = 32 << 10;

pub(crate) struct SmallBuffers<Out, In>(PhantomData<(Out, In)>);

impl<Out, In> Default for SmallBuffers<Out, In> {
    fn default() -> Self {
        Self(PhantomData)
    }
}

impl<Out: Message + 'static, In: Message + Default + 'static> Codec for SmallBuffers<Out, In> {
    type Encode = Out;
    type Decode = In;
    type Encoder = ProstEncoder<Out>;
    type Decoder = ProstDecoder<In>;

    fn encoder(&mut self) -> Self::Encoder {
        ProstEncoder::new(BufferSettings::new(FIRST_BUFFER, BATCH))
    }

    fn decoder(&mut self) -> Self::Decoder {
        ProstDecoder::new(BufferSettings::new(FIRST_BUFFER, BATCH))
    }
}

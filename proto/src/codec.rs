//! How gRPC encodes and decodes all messages: as tonic's own codec for prost does, with less work for small ones.

use bytes::{Buf, BufMut, Bytes};
use prost::Message;
use std::marker::PhantomData;
use tonic::Status;
use tonic::codec::{BufferSettings, DecodeBuf, Decoder, EncodeBuf, Encoder};

/// Initial bytes of each of a call's two buffers: enough for an ask or its answer. With tonic's 8 KiB, a few dozen calls
/// in flight would fill the CPU's cache.
const BUFFER_BYTES: usize = 256;
/// Bytes of a stream's messages after which they are passed on, although more are ready; tonic's default.
const YIELD_BYTES: usize = 32 * 1024;

/// The bytes of a message of type `M`.
#[derive(Debug)]
pub struct Encoded<M> {
    bytes: Bytes,
    message: PhantomData<fn() -> M>,
}

impl<M: Message> Encoded<M> {
    /// Takes bytes as they are; whoever reads them checks them.
    pub fn new(bytes: impl Into<Bytes>) -> Self {
        Encoded {
            bytes: bytes.into(),
            message: PhantomData,
        }
    }

    /// Encodes a message.
    pub fn of(message: &M) -> Self {
        Encoded::new(message.encode_to_vec())
    }

    /// The encoding.
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }
}

/// A message that the codec can send.
pub(crate) trait Encode {
    fn encode_to(&self, buffer: &mut EncodeBuf<'_>) -> Result<(), prost::EncodeError>;
}

impl<M: Message> Encode for M {
    fn encode_to(&self, buffer: &mut EncodeBuf<'_>) -> Result<(), prost::EncodeError> {
        self.encode(buffer)
    }
}

impl<M> Encode for Encoded<M> {
    fn encode_to(&self, buffer: &mut EncodeBuf<'_>) -> Result<(), prost::EncodeError> {
        buffer.put_slice(&self.bytes);
        Ok(())
    }
}

/// A message that the codec can receive.
pub(crate) trait Decode: Sized {
    fn decode_from(bytes: Bytes) -> Result<Self, prost::DecodeError>;
}

impl<M: Message + Default> Decode for M {
    fn decode_from(bytes: Bytes) -> Result<M, prost::DecodeError> {
        // prost steps through a slice much faster than through tonic's buffer.
        M::decode(&*bytes)
    }
}

impl<M: Message> Decode for Encoded<M> {
    fn decode_from(bytes: Bytes) -> Result<Self, prost::DecodeError> {
        Ok(Encoded::new(bytes))
    }
}

/// The status that gRPC prescribes for a message that cannot be parsed.
pub fn unparsable(error: prost::DecodeError) -> Status {
    Status::internal(error.to_string())
}

/// Sends `T` and receives `U`. It has no state, so it is its own encoder and decoder.
pub struct Codec<T, U>(PhantomData<fn(T) -> U>);

impl<T, U> Default for Codec<T, U> {
    fn default() -> Self {
        Codec(PhantomData)
    }
}

impl<T: Encode + Send + 'static, U: Decode + Send + 'static> tonic::codec::Codec for Codec<T, U> {
    type Encode = T;
    type Decode = U;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self::default()
    }

    fn decoder(&mut self) -> Self {
        Self::default()
    }
}

impl<T: Encode, U> Encoder for Codec<T, U> {
    type Item = T;
    type Error = Status;

    fn encode(&mut self, item: T, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        item.encode_to(buffer)
            .map_err(|error| Status::internal(error.to_string()))
    }

    fn buffer_settings(&self) -> BufferSettings {
        BufferSettings::new(BUFFER_BYTES, YIELD_BYTES)
    }
}

impl<T, U: Decode> Decoder for Codec<T, U> {
    type Item = U;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<U>, Status> {
        // Not a copy.
        let bytes = buffer.copy_to_bytes(buffer.remaining());
        U::decode_from(bytes).map(Some).map_err(unparsable)
    }

    fn buffer_settings(&self) -> BufferSettings {
        BufferSettings::new(BUFFER_BYTES, YIELD_BYTES)
    }
}

//! Hand-written HTTP/2 frames, to send what no library would.

/// The client connection preface.
pub const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// DATA: carries a body.
pub const DATA: u8 = 0;
/// HEADERS: opens a stream.
pub const HEADERS: u8 = 1;
/// RST_STREAM: cancels a stream.
pub const RST_STREAM: u8 = 3;
/// SETTINGS: announces the sender's settings.
pub const SETTINGS: u8 = 4;
/// PING: asks for an echo.
pub const PING: u8 = 6;
/// WINDOW_UPDATE: allows more bytes.
pub const WINDOW_UPDATE: u8 = 8;
/// CONTINUATION: continues a header block.
pub const CONTINUATION: u8 = 9;

/// Flag: ends the sender's side of a stream. In SETTINGS and PING: an acknowledgement.
pub const END_STREAM: u8 = 1;
/// Flag: ends the header block.
pub const END_HEADERS: u8 = 4;

/// Setting: bytes that may be sent on a stream before a WINDOW_UPDATE.
pub const INITIAL_WINDOW_SIZE: u16 = 4;

/// A frame with its true length, up to the maximum of three bytes.
pub fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).unwrap_or(u32::MAX);
    framed(length, kind, flags, stream, payload)
}

/// A frame with a false length.
pub fn framed(length: u32, kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let [_, high, middle, low] = length.to_be_bytes();
    let mut bytes = vec![high, middle, low, kind, flags];
    bytes.extend(stream.to_be_bytes());
    bytes.extend(payload);
    bytes
}

/// A setting, as payload of its frame.
pub fn setting(name: u16, value: u32) -> Vec<u8> {
    [&name.to_be_bytes()[..], &value.to_be_bytes()].concat()
}

/// A header in HPACK without table references. Names and values may have up to 126 bytes.
pub fn header(name: &str, value: &str) -> Vec<u8> {
    let text = |text: &str| {
        let length = u8::try_from(text.len()).unwrap_or(u8::MAX).min(126);
        let mut bytes = vec![length];
        bytes.extend(text.bytes().take(usize::from(length)));
        bytes
    };
    [vec![0], text(name), text(value)].concat()
}

/// The headers of a gRPC call to `path`, plus `more`.
pub fn call_headers(path: &str, more: &[(&str, &str)]) -> Vec<u8> {
    let usual = [
        (":method", "POST"),
        (":scheme", "http"),
        (":path", path),
        (":authority", "x"),
        ("content-type", "application/grpc"),
        ("te", "trailers"),
    ];
    let all = usual.iter().chain(more);
    all.flat_map(|(name, value)| header(name, value)).collect()
}

/// A gRPC message with any compression flag and length.
pub fn message(compressed: bool, length: u32, bytes: &[u8]) -> Vec<u8> {
    let mut message = vec![u8::from(compressed)];
    message.extend(length.to_be_bytes());
    message.extend(bytes);
    message
}

/// A unary call: headers, and one message that ends the stream.
pub fn call(stream: u32, path: &str, more: &[(&str, &str)], message: &[u8]) -> Vec<u8> {
    let headers = call_headers(path, more);
    [
        frame(HEADERS, END_HEADERS, stream, &headers),
        frame(DATA, END_STREAM, stream, message),
    ]
    .concat()
}

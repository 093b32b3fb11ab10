//! Bounds of connections over HTTP/1, and of the headers of the HTTP API.

use super::HEADER_BYTES_MAX;
use std::time::Duration;

/// Bytes of the request line and the headers. Proxies pass on all of their users' cookies: nginx takes up to 32 KiB of headers,
/// and Envoy 60.
pub const HTTP_HEAD_BYTES_MAX: u32 = 64 * 1024;
/// Headers of one request over HTTP/1. Proxies take 100, and add their own. With 256, hyper's tables of them would be as large as
/// its buffers, whose memory would then be recycled from these tables, and resident as a whole.
pub const HTTP_HEADERS_MAX: usize = 200;
/// Time from the first byte of a request to the end of its headers, which callers send in one piece.
pub const HTTP_HEAD_WITHIN: Duration = Duration::from_secs(5);
/// How long a connection stays open without a request. Load balancers keep theirs for up to ten minutes, and the side that sends
/// must be the one that closes, or a request can cross the close. A node that needs the room evicts idle connections sooner.
pub const HTTP_IDLE_MAX: Duration = Duration::from_secs(11 * 60);
/// How long a node goes on reading after its last answer, so that a caller that is still sending a body gets to read it.
pub const HTTP_LINGER: Duration = Duration::from_secs(2);
/// Bytes of later requests that are read while one is served. The end of a connection can be seen only behind them.
pub const HTTP_READ_AHEAD_BYTES_MAX: usize = 64 * 1024;

const _: () = assert!(HEADER_BYTES_MAX <= HTTP_HEAD_BYTES_MAX);

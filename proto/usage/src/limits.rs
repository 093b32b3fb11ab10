//! The bounds of what is read from a response.

/// Bytes of a usage object. Those with a list of iterations take about 300 for each.
pub const USAGE_BYTES_MAX: usize = 8192;
/// Keys in the path of a field. Clients forward a usage object to this depth.
pub const PATH_KEYS_MAX: usize = 4;
/// Bytes of the name of a service tier, as of every text that clients forward in a usage object.
pub const TIER_BYTES_MAX: usize = 64;
/// Bytes of generated text that count as one token where a response has no count. That is the usual mean for English.
pub const BYTES_PER_TOKEN: u64 = 4;

/// Tokens of output that a stream's first event may count before any has been sent. Anthropic's counts the few with which
/// the model has begun. A higher count without any text stands for hidden reasoning, which is billed.
pub(crate) const ANNOUNCED_OUTPUT_MAX: u64 = 32;
/// A stated cost confirms the computed one if they differ by at most one part in this many. Providers round theirs.
pub(crate) const STATED_COST_TOLERANCE: u64 = 100;
/// The longest prompt, in tokens, that costs the usual price at all providers. Anthropic and Google charge more from here on.
pub(crate) const USUAL_PROMPT_MAX: u64 = 200_000;

//! The bounds of the mock provider, with units and reasons.

/// Bytes of a request's body: room for a photograph, or for a prompt above the default limit on tokens.
pub(super) const BODY_BYTES_MAX: usize = 8 << 20;
/// Models whose buckets are not full: twice as many as a target follows, so that its bound can be tried.
pub(super) const MODELS_MAX: usize = 256;
/// Bytes of a model's name, which is kept with its buckets.
pub(super) const MODEL_BYTES_MAX: usize = 256;
/// Inputs of one request for embeddings, as at OpenAI.
pub(super) const INPUTS_MAX: u64 = 2_048;
/// Numbers in all embeddings of one answer, which then takes some tens of megabytes while it is made.
pub(super) const NUMBERS_MAX: u64 = 1 << 20;
/// Numbers in one embedding, as in OpenAI's largest.
pub(super) const VECTOR_LENGTH_MAX: u64 = 3_072;
/// Highest limit per minute: above any provider's, and exact as a float.
pub(super) const PER_MINUTE_MAX: u64 = 1_000_000_000;
/// Highest mean length of answers, in tokens. Their text then takes less than 100 kB.
pub(super) const ANSWER_TOKENS_MAX: u64 = 10_000;
/// Longest time for a token, in milliseconds: slower than any model.
pub(super) const TOKEN_MS_MAX: u64 = 1_000;

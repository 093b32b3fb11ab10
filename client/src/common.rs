//! What has to be the same in all clients. Code generated from client/common.toml. DO NOT EDIT.

/// Upstreams to which failover leads one call. More would multiply the load of a failure that they all share.
pub(crate) const SENDS_MAX: usize = 3;
/// Well-known hosts and their profiles. A leading `*` stands for any text.
pub(crate) const HOSTS: [(&str, &str); 9] = [
    ("api.openai.com", "openai"),
    ("*.api.openai.com", "openai"),
    ("api.anthropic.com", "anthropic"),
    ("generativelanguage.googleapis.com", "gemini"),
    ("api.groq.com", "groq"),
    ("api.mistral.ai", "mistral"),
    ("codestral.mistral.ai", "mistral"),
    ("openrouter.ai", "openrouter"),
    ("api.github.com", "github"),
];
/// The hosts of the profile `azure`.
#[rustfmt::skip]
pub(crate) const AZURE_HOSTS: [&str; 7] = [
    "*.openai.azure.com", "*.openai.azure.us", "*.openai.azure.cn", "*.cognitiveservices.azure.com",
    "*.api.cognitive.microsoft.com", "*.ai.azure.com", "models.github.ai",
];
/// Length of a token. It has to fit among the headers that a node accepts.
pub const TOKEN_BYTES_MAX: usize = 4096;
/// Output tokens that are expected at most of a request that names no maximum. Few answers are longer.
pub const OUTPUT_TOKENS_DEFAULT: u64 = 4096;
/// Input tokens that are expected at most of an image, a sound or a file. Providers scale images to about that.
pub const ATTACHMENT_TOKENS: u64 = 2000;
/// Shortest string that is taken for an attachment: longer than any id or word.
pub const ATTACHMENT_BYTES_MIN: usize = 256;
/// Most tokens in an estimate, so that an absurd request gets the provider's answer and is not invalid here.
pub const ESTIMATE_TOKENS_MAX: u64 = 4_294_967_296;
/// Fields of a usage object that are gathered from a stream. Providers have about ten.
pub const USAGE_FIELDS_MAX: usize = 64;
/// Levels of a usage object that are kept, itself included. Anthropic's iterations have counts in the fourth.
pub(crate) const USAGE_DEPTH_MAX: usize = 4;
/// Longest text that is kept in a usage object: enough for a kind or a model, and too little for an answer.
pub(crate) const USAGE_TEXT_BYTES_MAX: usize = 64;
/// Bytes of a usage object that its details cannot take, so that the totals after a long list still fit.
pub(crate) const USAGE_TOTALS_BYTES: usize = 1024;
/// Choices of a stream that are followed: the most that OpenAI generates. With more, it is whole only at its end.
pub(crate) const CHOICES_MAX: usize = 128;
/// Search queries of one answer that are counted. Gemini runs a few dozen, and a call with more is estimated.
pub(crate) const SEARCH_QUERIES_MAX: usize = 256;
/// Things beside a usage that may have a fee, of which an answer passes on so many. One marks the booking.
pub(crate) const EXTRAS_MAX: usize = 8;
/// Levels of an event in which output is looked for. The arguments of Gemini's calls begin in the eighth.
pub(crate) const OUTPUT_DEPTH_MAX: usize = 16;
/// Levels of an error that are kept. Google's quotas are in the sixth.
pub const ERROR_DEPTH_MAX: usize = 8;

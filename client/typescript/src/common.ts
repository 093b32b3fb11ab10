/** What has to be the same in all clients. Code generated from client/common.toml. DO NOT EDIT. */

/** The statuses below 500 after which a routed call fails over, whatever the error says. */
export const OWN_STATUSES = [401, 402, 403, 404, 408, 429];
/** The statuses with which a proxy gives up on a call that may go on behind it. */
export const PROXY_TIMEOUTS = [504, 524];
/** Words of an upstream's own errors, which many providers send as a bad request or in a stream. */
export const OWN_CAUSES = [
  "credit balance", "usage limits", "insufficient_quota", "insufficient balance", "insufficient credit",
  "billing_hard_limit", "billing_not_active", "billing_error", "enable billing", "budget_exceeded", "spend_limit",
  "arrearage", "api key", "api_key_invalid", "invalid_api_key", "has been disabled", "deactivated", "suspended",
  "location is not supported", "overloaded", "rate_limit_error", "rate_limit_exceeded", "throttlingexception",
  "capacity_exceeded", "model_not_found", "model not found", "model not exist", "model_not_available",
  "model_decommissioned", "invalid model", "unknown model", "unknown_model", "not a valid model",
  "model identifier is invalid",
];
/** Upstreams to which failover leads one call. More would multiply the load of a failure that they all share. */
export const SENDS_MAX = 3;
/** The longest affinity that is sent as it is: more than any id. A longer one is hashed, so that asks stay small. */
export const AFFINITY_BYTES_MAX = 1024;
/** Well-known hosts and their profiles. A leading `*` stands for any text. */
export const HOSTS: readonly (readonly [string, string])[] = [
  ["api.openai.com", "openai"],
  ["*.api.openai.com", "openai"],
  ["api.anthropic.com", "anthropic"],
  ["generativelanguage.googleapis.com", "gemini"],
  ["api.groq.com", "groq"],
  ["api.mistral.ai", "mistral"],
  ["codestral.mistral.ai", "mistral"],
  ["openrouter.ai", "openrouter"],
  ["api.github.com", "github"],
];
/** The hosts of the profile `azure`. */
export const AZURE_HOSTS = [
  "*.openai.azure.com", "*.openai.azure.us", "*.openai.azure.cn", "*.cognitiveservices.azure.com",
  "*.api.cognitive.microsoft.com", "*.ai.azure.com", "models.github.ai",
];
/** The cluster's bound for names and ids. */
export const NAME_BYTES_MAX = 128;
/** The cluster's bound for the dimensions of a call. */
export const DIMENSIONS_MAX = 8;
/** The cluster's bound for the labels of a call. */
export const LABELS_MAX = 8;
/** The upstreams that a call may list, and those that it may avoid. */
export const UPSTREAMS_MAX = 16;
/** The cluster's bound for a cost. */
export const UNITS_MAX = 70_368_744_177_664;
/** The cluster's bound for the calls in a report. */
export const REPORT_CALLS_MAX = 256;
/** Length of a token. It has to fit among the headers that a node accepts. */
export const TOKEN_BYTES_MAX = 4096;
/** Output tokens that are expected at most of a request that names no maximum. Few answers are longer. */
export const OUTPUT_TOKENS_DEFAULT = 4096;
/** Input tokens that are expected at most of an image, a sound or a file. Providers scale images to about that. */
export const ATTACHMENT_TOKENS = 2000;
/** Shortest string that is taken for an attachment: longer than any id or word. */
export const ATTACHMENT_BYTES_MIN = 256;
/** Most tokens in an estimate, so that an absurd request gets the provider's answer and is not invalid here. */
export const ESTIMATE_TOKENS_MAX = 4_294_967_296;
/** Fields of a usage object that are gathered from a stream. Providers have about ten. */
export const USAGE_FIELDS_MAX = 64;
/** Levels of a usage object that are kept, itself included. Anthropic's iterations have counts in the fourth. */
export const USAGE_DEPTH_MAX = 4;
/** Longest text that is kept in a usage object: enough for a kind or a model, and too little for an answer. */
export const USAGE_TEXT_BYTES_MAX = 64;
/** Bytes of a usage object that its details cannot take, so that the totals after a long list still fit. */
export const USAGE_TOTALS_BYTES = 1024;
/** Choices of a stream that are followed: the most that OpenAI generates. With more, it is whole only at its end. */
export const CHOICES_MAX = 128;
/** Search queries of one answer that are counted. Gemini runs a few dozen, and a call with more is estimated. */
export const SEARCH_QUERIES_MAX = 256;
/** Things beside a usage that may have a fee, of which an answer passes on so many. One marks the booking. */
export const EXTRAS_MAX = 8;
/** Levels of an event in which output is looked for. The arguments of Gemini's calls begin in the eighth. */
export const OUTPUT_DEPTH_MAX = 16;
/** Levels of an error that are kept. Google's quotas are in the sixth. */
export const ERROR_DEPTH_MAX = 8;
/** Headers of a response that a node accepts. */
export const HEADERS_MAX = 32;
/** The node's bound for a header's name. */
export const HEADER_NAME_BYTES_MAX = 128;
/** The node's bound for a header's value. */
export const HEADER_VALUE_BYTES_MAX = 512;
/** The node's bound for a response's error. */
export const ERROR_TEXT_BYTES_MAX = 4096;
/** The node's bound for a usage object. */
export const USAGE_BYTES_MAX = 8192;
/** The bound for a usage object before feature level 5. */
export const OLD_USAGE_BYTES_MAX = 2048;

// Code generated from client/common.toml. DO NOT EDIT.

package provider

const (
	// Output tokens that are expected at most of a request that names no maximum. Few answers are longer.
	outputTokensDefault = 4096
	// Input tokens that are expected at most of an image, a sound or a file. Providers scale images to about that.
	attachmentTokens = 2000
	// Shortest string that is taken for an attachment: longer than any id or word.
	attachmentBytesMin = 256
	// Most tokens in an estimate, so that an absurd request gets the provider's answer and is not invalid here.
	estimateTokensMax = 4_294_967_296
	// Fields of a usage object that are gathered from a stream. Providers have about ten.
	usageFieldsMax = 64
	// Levels of a usage object that are kept, itself included. Anthropic's iterations have counts in the fourth.
	usageDepthMax = 4
	// Longest text that is kept in a usage object: enough for a kind or a model, and too little for an answer.
	usageTextBytesMax = 64
	// Bytes of a usage object that its details cannot take, so that the totals after a long list still fit.
	usageTotalsBytes = 1024
	// Choices of a stream that are followed: the most that OpenAI generates. With more, it is whole only at its end.
	choicesMax = 128
	// Search queries of one answer that are counted. Gemini runs a few dozen, and a call with more is estimated.
	searchQueriesMax = 256
	// Things beside a usage that may have a fee, of which an answer passes on so many. One marks the booking.
	extrasMax = 8
	// Levels of an event in which output is looked for. The arguments of Gemini's calls begin in the eighth.
	outputDepthMax = 16
	// Levels of an error that are kept. Google's quotas are in the sixth.
	errorDepthMax = 8
	// Headers of a response that a node accepts.
	headersMax = 32
	// The node's bound for a header's name.
	headerNameBytesMax = 128
	// The node's bound for a header's value.
	headerValueBytesMax = 512
	// The node's bound for a response's error.
	errorTextBytesMax = 4096
	// The node's bound for a usage object.
	usageBytesMax = 8192
	// The bound for a usage object before feature level 5.
	oldUsageBytesMax = 2048
)

// Well-known hosts and their profiles. A leading `*` stands for any text.
var hosts = [][2]string{
	{"api.openai.com", "openai"},
	{"*.api.openai.com", "openai"},
	{"api.anthropic.com", "anthropic"},
	{"generativelanguage.googleapis.com", "gemini"},
	{"api.groq.com", "groq"},
	{"api.mistral.ai", "mistral"},
	{"codestral.mistral.ai", "mistral"},
	{"openrouter.ai", "openrouter"},
	{"api.github.com", "github"},
}

// The hosts of the profile `azure`.
var azureHosts = []string{
	"*.openai.azure.com", "*.openai.azure.us", "*.openai.azure.cn", "*.cognitiveservices.azure.com",
	"*.api.cognitive.microsoft.com", "*.ai.azure.com", "models.github.ai",
}

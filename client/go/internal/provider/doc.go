// Package provider reads what Weir needs from the requests to a provider and from its responses.
//
// [EstimateOf] reads the URL with endpoint.go and the body with request.go. [Response] filters the headers and feeds
// stream.go, which finds the JSON in a body. The lexer cuts that into tokens, from which the finder picks usage and errors;
// excerpt.go and redact.go decide what is kept of them. local.go stands in for the node's parser when no node answers.
//
// The Rust client's module of the same name behaves alike, and both are tested with the cases in client/tests/provider.
package provider

const (
	// Output tokens that are expected at most of a request that names no maximum. Few answers are longer.
	outputTokensDefault = 4096
	// Input tokens that are expected at most of an image, a sound or a file. Providers scale images down to about that.
	attachmentTokens = 2000
	// The shortest string that is taken for an attachment: longer than any id or word.
	attachmentBytesMin = 256
	// The most tokens in an estimate, so that an absurd request gets the provider's answer and is not invalid here.
	estimateTokensMax = 1 << 32
	// Fields of a usage object that are gathered from a stream. Providers have about ten.
	usageFieldsMax = 64
	// Levels of an error that are kept. Google's quotas are in the sixth.
	errorDepthMax = 8
	// The most that is kept of one text in an error. Google names the wait after some 600 bytes.
	textBytesMax = 1024
	// The most that is kept of the name of a field. Real ones have half as much.
	fieldNameBytesMax = 64
	// Enough of a line to tell "data:" and "event: error" from all others.
	lineStartBytes = 16
	// Letters and digits in a row from which a word that has both is taken for a key. No model's name has as many.
	randomRunMin = 16
)

// What a node accepts of a response.
const (
	headersMax          = 32
	headerNameBytesMax  = 128
	headerValueBytesMax = 512
	errorBytesMax       = 4096
	usageBytesMax       = 2048
)

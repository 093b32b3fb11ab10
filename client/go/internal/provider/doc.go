// Package provider reads what Weir needs from the requests to a provider and from its responses.
//
// [EstimateOf] reads the URL with endpoint.go, and the body with request.go or form.go. [Response] filters the headers and
// feeds stream.go, which finds the JSON in a body, with frames.go for AWS. The lexer cuts that into tokens, from which the
// finder picks usage, output and errors; excerpt.go and redact.go decide what is kept of them. local.go gives a verdict when no
// node answers, and reads usage for the reports to a cluster before feature level 5.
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
	// Levels of a usage object that are kept, itself included. Anthropic's iterations have counts in the fourth.
	usageDepthMax = 4
	// The longest text that is kept in one: enough for the name of a kind or a model, and too little for an answer.
	usageTextBytesMax = 64
	// The part of its room that only its own numbers may take, so that no long list crowds out the totals.
	usageTotalsBytes = 1024
	// Choices of a stream that are followed, which is the most that OpenAI generates. A stream with more is whole only at its end.
	choicesMax = 128
	// Different search queries of one answer that are counted. Gemini runs a few dozen at most, and a call with more is estimated.
	searchQueriesMax = 256
	// Things beside a usage that may have a fee, of which an answer passes on so many. One marks the booking.
	extrasMax = 8
	// Levels of an event in which output is looked for. The arguments of Gemini's calls begin in the eighth.
	outputDepthMax = 16
	// The largest message of AWS's event stream that is read. Those of models have a few hundred bytes.
	frameBytesMax = 1 << 20
	// The first line of a form, whose boundary has 70 characters at most.
	boundaryLineBytesMax = 74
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
	usageBytesMax       = 8192
	oldUsageBytesMax    = 2048 // before feature level 5
)

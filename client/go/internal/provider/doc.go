// Package provider reads what Weir needs from the requests to a provider and from its responses.
//
// [EstimateOf] reads the URL with endpoint.go, and the body with request.go. [Response] filters the headers and
// feeds stream.go, which finds the JSON in a body, with frames.go for AWS. The lexer cuts that into tokens, from which the
// finder picks usage, output and errors; excerpt.go and redact.go decide what is kept of them. local.go gives a verdict when no
// node answers, and reads usage for the reports to a cluster before feature level 5.
//
// The Rust client's module of the same name behaves alike, and both are tested with the cases in client/tests/provider.
package provider

const (
	// The largest message of AWS's event stream that is read. Those of models have a few hundred bytes.
	frameBytesMax = 1 << 20
	// The first line of a form, whose boundary has 70 characters at most.
	boundaryLineBytesMax = 74
	// The most that is kept of one text in an error. Google names the wait after some 600 bytes.
	textBytesMax = 1024
	// The most that is kept of the name of a field. Real ones have half as much.
	fieldNameBytesMax = 64
	// Enough of a line to tell "data:" and "event: error" from all others.
	lineStartBytes = 16
	// Letters and digits in a row from which a word that has both is taken for a key. No model's name has as many.
	randomRunMin = 16
)

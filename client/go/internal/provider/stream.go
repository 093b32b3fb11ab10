package provider

import (
	"bytes"
	"cmp"
	"strings"

	"weir.invalid/weir/internal/wire"
)

// stream finds the JSON in a body: all of it, the data of its server-sent events, or the messages of AWS's event stream. The
// first byte decides which, because servers and proxies often name the wrong content type.
type stream struct {
	read          func(chunk []byte) // nil until the first byte has come
	isError       bool               // by the status
	lexer         lexer
	finder        finder
	frames        frames
	lineStart     []byte
	isInData      bool
	followsReturn bool // the last byte was a carriage return, so a line feed now ends no further line
	hasEvents     bool
	plain         []byte // the beginning of an error that is not JSON
}

func newStream(status int) *stream {
	s := &stream{isError: status >= 400}
	// A 429 quotes the names of limits, and does not look at the prompt.
	s.finder = finder{usage: object{}, queries: map[string]bool{}, expectsError: s.isError, keepsQuotes: status == 429}
	s.finder.choices.seen, s.finder.searches.most = map[uint64]bool{}, map[string]int64{}
	s.lexer.take, s.lexer.pass, s.frames.take = s.finder.take, s.finder.pass, s.message
	return s
}

func (s *stream) feed(chunk []byte) {
	for s.read == nil && len(chunk) > 0 {
		switch first := chunk[0]; {
		case strings.IndexByte(spaces+"\ufeff", first) >= 0:
			chunk = chunk[1:]
		case first == '{' || first == '[':
			s.read = s.lexer.feed
		case first == 0:
			// A message of AWS begins with its length, which is below 2^24.
			s.read = s.frames.feed
		default:
			s.read = s.feedLines
		}
	}
	if s.read != nil {
		s.read(chunk)
	}
}

func (s *stream) message(document []byte, event string, isError bool) {
	s.hasEvents, s.finder.expectsError = true, s.isError || isError
	if event == "messageStart" {
		s.finder.progress = progressBegun
	}
	s.lexer.feed(document)
	s.endEvent()
}

func (s *stream) endEvent() {
	s.lexer.reset()
	s.finder.breakOff()
	s.finder.expectsError = s.isError
}

func (s *stream) feedLines(chunk []byte) {
	if s.isError {
		s.plain = append(s.plain, chunk[:min(len(chunk), textBytesMax-len(s.plain))]...)
	}
	for len(chunk) > 0 {
		if s.followsReturn {
			chunk, s.followsReturn = bytes.TrimPrefix(chunk, []byte("\n")), false
		}
		end := bytes.IndexAny(chunk, "\r\n")
		if end < 0 {
			s.continueLine(chunk)
			return
		}
		s.continueLine(chunk[:end])
		s.endLine()
		chunk, s.followsReturn = chunk[end+1:], chunk[end] == '\r'
	}
}

func (s *stream) continueLine(part []byte) {
	for !s.isInData && len(s.lineStart) < lineStartBytes && len(part) > 0 {
		s.lineStart, part = append(s.lineStart, part[0]), part[1:]
		s.isInData = string(s.lineStart) == "data:"
	}
	if s.isInData {
		s.hasEvents = true
		s.lexer.feed(part)
	}
}

func (s *stream) endLine() {
	switch string(s.lineStart) {
	case "":
		s.endEvent()
	case "data:":
		s.lexer.feed([]byte("\n"))
	case "event: error", "event:error":
		s.finder.expectsError = true
	}
	s.lineStart, s.isInData = s.lineStart[:0], false
}

// finish adds what the body has told to the parts of its response.
func (s *stream) finish(parts *wire.Response, hasEnded bool) {
	f := &s.finder
	// A json.Decoder stops at the end of its value, and never sees that of the body.
	isComplete := hasEnded || f.hasWholeAnswer()
	f.breakOff()
	if s.hasEvents {
		isComplete = f.progress == progressUnknown && hasEnded && !s.frames.isInMessage() && (s.isError || f.failure == nil)
	}
	// SDKs close a stream at its last event.
	parts.Partial = !isComplete && f.progress != progressFinished && f.progress != progressCounted
	if f.failure != nil {
		parts.Error = encoded(f.failure)
	} else if !s.hasEvents {
		text := strings.TrimRight(validText(string(s.plain)), spaces)
		parts.Error = redacted(text, f.keepsQuotes, !hasEnded || len(s.plain) == textBytesMax)
	}
	f.searches.addTo(f.usage)
	addOutside(f.usage, len(f.queries), f.hasMaps, f.tools, f.extras)
	fieldCount := len(f.usage)
	parts.Error, parts.Usage = truncated(parts.Error, errorTextBytesMax), shrunk(f.usage, usageBytesMax)
	parts.Model, parts.ServiceTier = f.model, cmp.Or(f.serviceTier, parts.ServiceTier)
	goesOn := f.isBatch || (f.isDetached && (!s.hasEvents || parts.Partial))
	parts.Background = parts.Background || (goesOn && !s.isError && f.failure == nil)
	// A whole stream in which no output was found has it in an unknown place.
	isEmpty := s.hasEvents && (parts.Partial || f.failure != nil)
	if (s.hasEvents || f.hasSeveral) && !s.isError && (f.outputBytes > 0 || isEmpty) {
		// A copy, so that the report of the call does not hold on to the stream.
		outputBytes := f.outputBytes
		parts.OutputBytes = &outputBytes
	}
	// The usage of one choice lacks the output of the others.
	lacksChoices := f.isUsageOfChoices && len(f.choices.seen) > 1
	parts.Partial = parts.Partial || f.isUsageCut || len(f.usage) < fieldCount || lacksChoices
}

package provider

import (
	"bytes"
	"cmp"
	"maps"
	"slices"
	"strings"
)

type format int

const (
	formatUnknown format = iota
	formatJSON
	formatLines
)

// stream finds the JSON in a body: all of it, or the data of its server-sent events. The first byte decides which, because
// servers and proxies often name the wrong content type.
type stream struct {
	format        format
	isError       bool // by the status
	lexer         lexer
	finder        finder
	lineStart     []byte
	isInData      bool
	followsReturn bool // the last byte was a carriage return, so a line feed now ends no further line
	hasEvents     bool
	plain         []byte // the beginning of an error that is not JSON
}

func newStream(status int) *stream {
	s := &stream{isError: status >= 400}
	// A 429 quotes the names of limits, and does not look at the prompt.
	s.finder = finder{usage: object{}, expectsError: s.isError, keepsQuotes: status == 429}
	s.lexer.take = s.finder.take
	return s
}

func (s *stream) feed(chunk []byte) {
	for s.format == formatUnknown && len(chunk) > 0 {
		switch first := chunk[0]; {
		case strings.IndexByte(spaces+"\ufeff", first) >= 0:
			chunk = chunk[1:]
		case first == '{' || first == '[':
			s.format = formatJSON
		default:
			s.format = formatLines
		}
	}
	if s.format == formatLines {
		s.feedLines(chunk)
	} else {
		s.lexer.feed(chunk)
	}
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
		s.lexer.reset()
		s.finder.breakOff()
		s.finder.expectsError = s.isError
	case "data:":
		s.lexer.feed([]byte("\n"))
	case "event: error", "event:error":
		s.finder.expectsError = true
	}
	s.lineStart, s.isInData = s.lineStart[:0], false
}

func (s *stream) finish(hasEnded bool) (usage, failure string, isPartial bool) {
	// A json.Decoder stops at the end of its value, and never sees that of the body.
	isComplete := hasEnded || s.finder.hasWholeAnswer()
	s.finder.breakOff()
	if s.hasEvents {
		// SDKs close a stream at its last event.
		isComplete = s.finder.progress == progressFinished ||
			(s.finder.progress == progressUnknown && hasEnded && (s.isError || s.finder.failure == nil))
	}
	if s.finder.failure != nil {
		failure = encoded(s.finder.failure)
	} else if !s.hasEvents {
		text := strings.TrimRight(validText(string(s.plain)), spaces)
		failure = redacted(text, s.finder.keepsQuotes, !hasEnded || len(s.plain) == textBytesMax)
	}
	return usageText(s.finder.usage), truncated(failure, errorBytesMax), !isComplete
}

// usageText returns usage as JSON that fits. The details go first, then the fields with the longest names.
func usageText(usage object) string {
	for len(usage) > 0 {
		if text := encoded(usage); len(text) <= usageBytesMax {
			return text
		}
		delete(usage, slices.MaxFunc(slices.Collect(maps.Keys(usage)), func(a, b string) int {
			detailsA, _ := usage[a].(object)
			detailsB, _ := usage[b].(object)
			return cmp.Or(len(detailsA)-len(detailsB), len(a)-len(b), strings.Compare(a, b))
		}))
	}
	return ""
}

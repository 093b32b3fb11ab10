package provider

import (
	"bytes"
	"io"
	"mime/multipart"
	"strconv"
	"strings"
)

const (
	spaces = " \t\r\n\f"
	digits = "0123456789"
)

// request has the few facts of a body that its cost depends on.
type request struct {
	model         string
	hasModel      bool
	hasPrompt     bool  // it has a field in which models take their input
	outputMax     int64 // the most tokens of one answer, or 0
	answers       int64 // how many it asks for, or 0
	textBytes     int64 // its size without attachments and numbers of tokens
	attachments   int64 // images, sounds and files in base64
	tokenIDs      int64 // tokens that it gives by their numbers
	isCached      bool  // it asks the provider to cache its prompt
	uncachedBytes int64 // the text of its messages after their last marker for caching
	isStream      bool
	includesUsage bool // at the end of the stream
}

// requestReader finds those facts in one pass that jumps over strings.
type requestReader struct {
	request
	rest        []byte
	depth       int
	topKey, key []byte
	// Where in the text the messages that no marker covers begin, while they are being read; otherwise -1.
	uncachedFrom int64
	// A marker covers the whole block that it is in, also the fields that follow it. 0 outside such a block.
	markedDepth int
	cachesAll   bool
}

// readRequest returns nil unless the body is a JSON object. Malformed JSON is read as far as it goes.
func readRequest(body []byte) *request {
	rest, ok := bytes.CutPrefix(bytes.TrimLeft(body, spaces), []byte("{"))
	if !ok {
		return nil
	}
	r := requestReader{request: request{textBytes: int64(len(body))}, rest: rest, depth: 1, uncachedFrom: -1}
	for len(r.rest) > 0 && r.depth > 0 {
		next := r.rest[0]
		r.rest = r.rest[1:]
		switch {
		case next == '{' || next == '[':
			r.depth++
		case next == '}' || next == ']':
			r.leave()
		case next == '"':
			r.text()
		case '0' <= next && next <= '9':
			r.number()
		}
	}
	if r.cachesAll {
		r.uncachedBytes = 0
	}
	return &r.request
}

func (r *requestReader) textRead() int64 { return max(r.textBytes-int64(len(r.rest)), 0) }

func (r *requestReader) number() {
	if r.depth == 1 || !bytes.Equal(r.key, r.topKey) || (string(r.key) != "input" && string(r.key) != "prompt") {
		return
	}
	after := bytes.TrimLeft(r.rest, digits+spaces+",")
	ids := r.rest[:len(r.rest)-len(after)]
	r.tokenIDs += 1 + int64(bytes.Count(ids, []byte(",")))
	r.textBytes -= 1 + int64(len(ids))
	r.rest = after
}

func (r *requestReader) leave() {
	if r.markedDepth == r.depth {
		r.markedDepth, r.uncachedFrom = 0, r.textRead()
	}
	if r.depth--; r.depth == 1 && r.uncachedFrom >= 0 {
		r.uncachedBytes, r.uncachedFrom = max(r.textRead()-r.uncachedFrom, 0), -1
	}
}

func (r *requestReader) text() {
	var text []byte
	text, r.rest = splitString(r.rest)
	value, isKey := bytes.CutPrefix(bytes.TrimLeft(r.rest, spaces), []byte(":"))
	switch {
	case isKey:
		r.key, r.rest = text, bytes.TrimLeft(value, spaces)
		r.field()
	case r.depth == 1 && string(r.key) == "model":
		r.model, r.hasModel = unescaped(text), true
	case isAttachment(r.key, text):
		r.textBytes -= int64(len(text))
		r.attachments++
	}
}

func (r *requestReader) field() {
	isMarker := (string(r.key) == "cache_control" || string(r.key) == "cachePoint") && r.valueBegins("{")
	r.isCached = r.isCached || isMarker
	if isMarker && r.uncachedFrom >= 0 && r.markedDepth == 0 {
		r.markedDepth = r.depth
	}
	switch r.depth {
	case 1:
		r.cachesAll = r.cachesAll || isMarker
		if r.topKey, r.uncachedFrom = r.key, -1; string(r.key) == "messages" {
			r.uncachedFrom = r.textRead()
		}
		r.setting(string(r.key))
	case 2:
		r.setting(string(r.topKey[:min(len(r.topKey), fieldNameBytesMax)]) + "." + string(r.key))
	}
}

// setting takes the path of a field in the first two levels.
func (r *requestReader) setting(path string) {
	switch path {
	case "messages", "input", "prompt", "contents", "inputs", "texts", "documents", "message", "document":
		r.hasPrompt = true
	case "previous_response_id", "conversation", "input_type":
		// The prompt is stored at OpenAI, or consists of images for Cohere's embeddings.
		r.hasPrompt = true
	case "max_tokens", "max_completion_tokens", "max_output_tokens", "inferenceConfig.maxTokens",
		"generationConfig.maxOutputTokens", "generationConfig.max_output_tokens",
		"generation_config.maxOutputTokens", "generation_config.max_output_tokens":
		r.outputMax = max(r.outputMax, count(r.rest))
	case "n", "generationConfig.candidateCount", "generationConfig.candidate_count",
		"generation_config.candidateCount", "generation_config.candidate_count":
		r.answers = count(r.rest)
	case "stream":
		r.isStream = r.valueBegins("true")
	case "stream_options.include_usage":
		r.includesUsage = r.valueBegins("true")
	}
}

func (r *requestReader) valueBegins(with string) bool { return bytes.HasPrefix(r.rest, []byte(with)) }

// splitString returns the string that rest is in, and what follows its closing quote.
func splitString(rest []byte) (text, after []byte) {
	for from := 0; ; from++ {
		found := bytes.IndexByte(rest[from:], '"')
		if found < 0 {
			return rest, nil
		}
		from += found
		if backslashes := from - len(bytes.TrimRight(rest[:from], `\`)); backslashes%2 == 0 {
			return rest[:from], rest[from+1:]
		}
	}
}

// count returns the positive number with which value begins, or 0. Some servers take -1 for "no limit".
func count(value []byte) int64 {
	text := value[:len(value)-len(bytes.TrimLeft(value, digits+".eE+"))]
	// A number beyond the range comes back as infinity, and any other mistake as 0.
	number, _ := strconv.ParseFloat(string(text), 64)
	return int64(min(number, estimateTokensMax))
}

func isAttachment(key, text []byte) bool {
	if len(text) < attachmentBytesMin {
		return false
	}
	start := text[:attachmentBytesMin]
	if bytes.HasPrefix(start, []byte("data:")) && bytes.Contains(start, []byte(";base64,")) {
		return true
	}
	switch string(key) {
	case "content", "text", "prompt", "input", "inputs", "system", "instructions":
		// A prompt is text even if it looks like base64, as a gene does.
		return false
	}
	return !bytes.ContainsFunc(start, func(r rune) bool { return !isAlphanumeric(r) && !strings.ContainsRune(`+/=-_\`, r) })
}

// readForm returns nil unless the body is multipart/form-data, whose files are attachments.
// Its first line tells the boundary.
func readForm(body []byte) *request {
	line, _, isWhole := bytes.Cut(body[:min(len(body), boundaryLineBytesMax)], []byte("\r\n"))
	boundary, ok := bytes.CutPrefix(line, []byte("--"))
	if !ok || !isWhole {
		return nil
	}
	var found request
	for form := multipart.NewReader(bytes.NewReader(body), string(boundary)); ; {
		part, err := form.NextRawPart()
		if err != nil {
			break
		}
		if part.FileName() != "" {
			found.attachments++
			continue
		}
		start, _ := io.ReadAll(io.LimitReader(part, textBytesMax))
		rest, err := io.Copy(io.Discard, part)
		if err != nil {
			// The body is only the start of the form, so this value may be cut.
			break
		}
		switch part.FormName() {
		case "model", "model_id":
			found.model, found.hasModel = string(bytes.TrimSpace(start)), true
		case "prompt":
			found.textBytes += int64(len(start)) + rest
		case "n":
			found.answers = count(start)
		}
	}
	// So that the call has a cost, also if it names its file by a URL.
	found.textBytes, found.attachments, found.hasPrompt = max(found.textBytes, 1), max(found.attachments, 1), true
	return &found
}

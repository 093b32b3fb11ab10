package provider

import (
	"compress/gzip"
	"compress/zlib"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"weir.invalid/weir/internal/wire"
)

// Response gathers what Weir needs of a response while it passes, in constant memory. It is not safe for concurrent use.
type Response struct {
	parts wire.Response
	body  *stream // nil if the body says nothing about this call
	// For a compressed body: the way to the goroutine that decodes it, since the decoders can only pull, and its end.
	compressed *io.PipeWriter
	decoded    chan struct{}
	host, path string // of the request's endpoint
}

// NewResponse begins with the request's method and path, and the time from sending it until the headers came.
// [Response.Finish] must follow.
func NewResponse(method, path string, status int, header http.Header, after time.Duration) *Response {
	r := &Response{parts: wire.Response{
		Status: status, Headers: headersOf(header), HeadersAfter: wire.Millis(min(after, wire.DurationMax)),
		ServiceTier: tierOf(header),
	}}
	// The usage or the error in a stored answer is that of another call.
	isStored := method == "" || strings.EqualFold(method, http.MethodGet) || aboutStoredAnswer.MatchString(path)
	if status < 400 && isStored {
		maps.DeleteFunc(r.parts.Headers, func(name, _ string) bool { return countsTokens(name) })
		return r
	}
	if r.parts.Background = status < 300 && startsJob.MatchString(path); !CanDecode(header) {
		return r
	}
	r.body = newStream(status)
	if open := decoders[encodingOf(header)]; open != nil {
		var source *io.PipeReader
		source, r.compressed = io.Pipe()
		r.decoded = make(chan struct{})
		go r.decode(source, open)
	}
	return r
}

// ExpectAnswers says how many choices the request has asked for. It comes before [Response.Feed].
func (r *Response) ExpectAnswers(count int64) {
	if r.body != nil {
		r.body.finder.choices.expected = count
	}
}

// AtEndpoint gives the request's host, without a port, and its path. The service tier then names the prices that these imply.
func (r *Response) AtEndpoint(host, path string) { r.host, r.path = host, path }

var decoders = map[string]func(io.Reader) (io.Reader, error){
	"":         nil,
	"identity": nil,
	"gzip":     func(r io.Reader) (io.Reader, error) { return gzip.NewReader(r) },
	"deflate":  func(r io.Reader) (io.Reader, error) { return zlib.NewReader(r) },
}

func encodingOf(header http.Header) string { return strings.ToLower(header.Get("Content-Encoding")) }

// CanDecode reports whether a body with these headers can be read.
func CanDecode(header http.Header) bool {
	_, isKnown := decoders[encodingOf(header)]
	return isKnown
}

// decode stops at damaged bytes, which are for the body's reader to find.
func (r *Response) decode(source *io.PipeReader, open func(io.Reader) (io.Reader, error)) {
	defer close(r.decoded)
	defer source.Close()
	plain, err := open(source)
	for chunk := make([]byte, 4096); err == nil; {
		var size int
		size, err = plain.Read(chunk)
		r.body.feed(chunk[:size])
	}
}

// Feed takes the next bytes of the body, which may be cut anywhere.
func (r *Response) Feed(chunk []byte) {
	switch {
	case len(chunk) == 0 || r.body == nil:
	case r.compressed != nil:
		_, _ = r.compressed.Write(chunk)
	default:
		r.body.feed(chunk)
	}
}

// SkipsBody reports whether the body of a success is not scanned, so that it is never called partial.
func (r *Response) SkipsBody() bool { return r.body == nil && r.parts.Status < 400 }

// Finish returns exactly what is sent to the cluster. hasEnded says that the body was read to its end.
func (r *Response) Finish(hasEnded bool) *wire.Response {
	if r.compressed != nil {
		r.compressed.Close()
		<-r.decoded
	}
	parts := r.parts
	if r.body != nil {
		r.body.finish(&parts, hasEnded)
		parts.ServiceTier = tierAt(r.host, r.path, parts.ServiceTier)
	}
	return &parts
}

// tierOf returns the service tier that a header names, as Bedrock's invoke does.
func tierOf(header http.Header) string {
	for name, values := range header {
		if strings.HasSuffix(strings.ToLower(name), "service-tier") && len(values) > 0 {
			if tier := tierIn(values[0], wire.NameBytesMax); tier != "" {
				return tier
			}
		}
	}
	return ""
}

// headersOf keeps the headers about limits and tokens. One beyond a bound is left out, since a part could mean something else.
func headersOf(header http.Header) map[string]string {
	kept := map[string]string{}
	for name, values := range header {
		name = strings.ToLower(name)
		if len(name) > headerNameBytesMax || (name != "date" && !isAboutLimits(name) && !countsTokens(name)) {
			continue
		}
		for _, value := range values {
			value = strings.Trim(value, spaces)
			if before, ok := kept[name]; ok {
				value = before + ", " + value
			}
			if len(value) <= headerValueBytesMax && utf8.ValidString(value) {
				kept[name] = withoutKeys(value)
			}
		}
	}
	// The last by name go, so that date and retry-after outlast those that begin with x-.
	for _, name := range slices.Sorted(maps.Keys(kept))[min(len(kept), headersMax):] {
		delete(kept, name)
	}
	return kept
}

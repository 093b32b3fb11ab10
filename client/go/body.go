package weir

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"runtime"
	"sync"

	"weir.invalid/weir/internal/provider"
	"weir.invalid/weir/internal/wire"
)

// scan shows a response's bytes to the scanner, and releases the grant when they end.
type scan struct {
	client *Client
	grant  *Grant

	mu    sync.Mutex         // a body may be closed, or its context end, while it is read
	parts *provider.Response // nil after the release
	left  int64              // bytes until the announced length, or negative
}

// releaseWith leaves to the response what the result does not say.
func (g *Grant) releaseWith(result Result, response *wire.Response) {
	g.call.release(result, response)
	runtime.KeepAlive(g)
}

func (s *scan) feed(chunk []byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.parts != nil {
		s.parts.Feed(chunk)
		s.left -= int64(len(chunk))
	}
}

// release returns what it has sent, or nil if it has done so before.
func (s *scan) release(hasEnded bool) *wire.Response { return s.finish(hasEnded, false) }

// finish is release for a body that may be broken off by its upstream, and not by its reader.
func (s *scan) finish(hasEnded, isBroken bool) *wire.Response {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.parts == nil {
		return nil
	}
	parts := s.parts.Finish(hasEnded || s.left == 0)
	s.parts = nil
	if parts.Background {
		s.client.warnOnce("a call has started a batch or other background work, whose use is not billed until you report it: " +
			"keep weir.HandleOf(response), and within 48 hours pass it to Client.Release with the Usage, Model and ServiceTier")
	}
	var result Result
	if isBroken && parts.Partial && parts.Error == "" && s.grant.Upstream() != "" {
		// Without the outcome, the circuit breaker would take it for a success that its reader has closed.
		result.Outcome = OutcomeFailed
	}
	s.grant.releaseWith(result, parts)
	return parts
}

// follow makes the grant last as long as the body of a success.
func (s *scan) follow(ctx context.Context, response *http.Response) {
	// After a change of protocol the body is a connection, and must stay writable.
	if response.Body == nil || response.Body == http.NoBody || response.StatusCode == http.StatusSwitchingProtocols {
		s.release(true)
		return
	}
	breakOff := func() { s.finish(false, errors.Is(ctx.Err(), context.DeadlineExceeded)) }
	isLeft := func() bool { return errors.Is(ctx.Err(), context.Canceled) }
	scanned := &body{inner: response.Body, scan: s, isLeft: isLeft, stop: context.AfterFunc(ctx, breakOff)}
	runtime.AddCleanup(scanned, func(stop func() bool) {
		stop()
		breakOff()
	}, scanned.stop)
	response.Body = scanned
}

// readError reads an error's body ahead and releases the grant. The caller still gets all of the body.
func (s *scan) readError(response *http.Response) *failure {
	inner := response.Body
	if inner == nil {
		inner = http.NoBody
	}
	ahead, err := io.ReadAll(io.LimitReader(inner, errorBytesMax))
	s.feed(ahead)
	isWhole := err == nil && len(ahead) < errorBytesMax
	rest := io.Reader(inner)
	if isWhole {
		// Its connection is free for the next try.
		inner.Close()
		inner, rest = http.NoBody, http.NoBody
	} else if err != nil {
		rest = failingReader{err}
	}
	response.Body = struct {
		io.Reader
		io.Closer
	}{io.MultiReader(bytes.NewReader(ahead), rest), inner}
	return &failure{s.grant, s.release(isWhole), isWhole}
}

type failingReader struct{ err error }

func (f failingReader) Read([]byte) (int, error) { return 0, f.err }

// body passes on each chunk as it comes.
type body struct {
	inner io.ReadCloser
	scan  *scan
	stop  func() bool // watching the context
	// isLeft reports whether the caller has hung up, which also fails a read.
	isLeft func() bool
}

func (b *body) Read(into []byte) (int, error) {
	size, err := b.inner.Read(into)
	if b.scan.feed(into[:size]); err != nil {
		b.end(err == io.EOF, err != io.EOF && !b.isLeft())
	}
	runtime.KeepAlive(b)
	return size, err
}

func (b *body) Close() error {
	b.end(false, false)
	return b.inner.Close()
}

func (b *body) end(hasEnded, isBroken bool) {
	b.stop()
	b.scan.finish(hasEnded, isBroken)
}

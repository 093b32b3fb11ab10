package weir

import (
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
	grant *Grant
	stop  context.CancelCauseFunc // ends the context in which the request was sent

	mu    sync.Mutex         // a body may be closed, or its context end, while it is read
	parts *provider.Response // nil after the release
	left  int64              // bytes until the announced length, or negative
}

func (s *scan) feed(chunk []byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.parts != nil {
		s.parts.Feed(chunk)
		s.left -= int64(len(chunk))
	}
}

// finish returns what it has sent, or nil if it has done so before. isBroken says that the upstream has broken the body off,
// and not its reader.
func (s *scan) finish(hasEnded, isBroken bool) *wire.Response {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.parts == nil {
		return nil
	}
	hasEnded = hasEnded || s.left == 0
	parts := s.parts.Finish(hasEnded)
	lacksEnd := parts.Partial && parts.Error == "" || s.parts.SkipsBody() && !hasEnded
	s.parts = nil
	if parts.Background {
		s.grant.call.client.warnOnce("a call has started a batch or other background work, whose use is not billed until you report it: " +
			"keep weir.HandleOf(response), and within 48 hours pass it to Client.Release with the Usage, Model and ServiceTier")
	}
	var result Result
	if isBroken && lacksEnd && s.grant.Upstream() != "" {
		// Without the outcome, the circuit breaker would take it for a success that its reader has closed.
		result.Outcome = OutcomeFailed
	}
	s.grant.releaseWith(result, parts)
	return parts
}

// follow makes the grant last as long as the body, unless it is released already.
func (s *scan) follow(ctx context.Context, response *http.Response) {
	// After a change of protocol the body is a connection, and must stay writable.
	if response.Body == nil || response.Body == http.NoBody || response.StatusCode == http.StatusSwitchingProtocols {
		s.finish(true, false)
		s.stop(nil)
		return
	}
	breakOff := func() { s.finish(false, errors.Is(ctx.Err(), context.DeadlineExceeded)) }
	scanned := &body{inner: response.Body, scan: s, caller: ctx, unwatch: context.AfterFunc(ctx, breakOff)}
	runtime.AddCleanup(scanned, func(unwatch func() bool) {
		unwatch()
		breakOff()
	}, scanned.unwatch)
	response.Body = scanned
}

// readError reads an error's body ahead and releases the grant. The caller still gets all of the body.
func (s *scan) readError(response *http.Response) *failure {
	rest := &ahead{ReadCloser: response.Body}
	if response.Body == nil {
		rest.ReadCloser = http.NoBody
	}
	rest.bytes, rest.err = io.ReadAll(io.LimitReader(rest.ReadCloser, errorBytesMax))
	s.feed(rest.bytes)
	isWhole := rest.err == nil && len(rest.bytes) < errorBytesMax
	if isWhole {
		// Its connection is free for the next try.
		rest.Close()
		s.stop(nil)
		rest.ReadCloser = http.NoBody
	}
	response.Body = rest
	return &failure{s.grant, s.finish(isWhole, false), isWhole}
}

// body passes on each chunk as it comes.
type body struct {
	inner   io.ReadCloser
	scan    *scan
	caller  context.Context // a caller who hangs up also fails a read
	unwatch func() bool     // ends the watch on that context
}

func (b *body) Read(into []byte) (int, error) {
	size, err := b.inner.Read(into)
	if b.scan.feed(into[:size]); err != nil {
		b.end(err == io.EOF, err != io.EOF && !errors.Is(b.caller.Err(), context.Canceled))
		b.scan.stop(nil)
	}
	runtime.KeepAlive(b)
	return size, err
}

func (b *body) Close() error {
	defer b.scan.stop(nil)
	b.end(false, false)
	return b.inner.Close()
}

func (b *body) end(hasEnded, isBroken bool) {
	b.unwatch()
	b.scan.finish(hasEnded, isBroken)
}

package weir

import (
	"context"
	"io"
)

// ahead is a body whose start has been read before its reader asked: a form that names a model, or an error that needs a verdict.
type ahead struct {
	io.ReadCloser
	got              // what has been read, and not yet passed on
	pending chan got // the read that is under way, or nil
}

// got is what reads have returned.
type got struct {
	bytes []byte
	err   error
}

// readAhead returns what has come of the body in time, and a body that still has all of it.
func readAhead(ctx context.Context, inner io.ReadCloser) (start []byte, whole io.ReadCloser) {
	limited, cancel := context.WithTimeout(ctx, formAheadWithin)
	defer cancel()
	a, chunk := &ahead{ReadCloser: inner}, make([]byte, 32<<10)
	for a.err == nil && a.pending == nil && len(a.bytes) < formAheadBytesMax {
		next := make(chan got, 1)
		go func() {
			size, err := inner.Read(chunk)
			next <- got{chunk[:size], err}
		}()
		select {
		case read := <-next:
			a.got = got{append(a.bytes, read.bytes...), read.err}
		case <-limited.Done():
			a.pending = next
		}
	}
	return a.bytes, a
}

func (a *ahead) Read(into []byte) (int, error) {
	if len(a.bytes) == 0 && a.pending != nil {
		a.got, a.pending = <-a.pending, nil
	}
	if len(a.bytes) > 0 {
		size := copy(into, a.bytes)
		a.bytes = a.bytes[size:]
		return size, nil
	}
	if a.bytes = nil; a.err != nil {
		return 0, a.err
	}
	return a.ReadCloser.Read(into)
}

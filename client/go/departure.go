package weir

// This file checks a grant when its request has a connection, since dialing or a full pool can outlast the reply window.

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"sync/atomic"
	"time"

	"weir.invalid/weir/internal/wire"
)

var errLate = errors.New("weir: the grant was late, so the request was not sent")

// unadmitted is the error of a request whose late grant could not be replaced.
type unadmitted struct{ error }

// departure is one try of a request. A Base that is not built on net/http traces nothing, and sends on the first grant.
type departure struct {
	grant   atomic.Pointer[Grant]
	sentAt  atomic.Pointer[time.Time]
	stopped atomic.Pointer[decision] // the deferral or the error that the call has got in place of a new grant
}

func depart(grant *Grant) *departure {
	d, now := &departure{}, time.Now()
	d.grant.Store(grant)
	d.sentAt.Store(&now)
	return d
}

// sendInTime is send for a call that asks again if its grant is late at the write. Nothing was sent if the error is [unadmitted].
func (t *Transport) sendInTime(request *http.Request, grant *Grant, answers int64) (*http.Response, *failure, error) {
	if request.Body != nil && request.Body != http.NoBody && request.GetBody == nil {
		// A stream cannot be sent again, and must not wait in the queue with a connection that others may need.
		return t.send(request, depart(grant), answers, http.RoundTripper.RoundTrip)
	}
	for {
		d := depart(grant)
		response, failure, err := t.send(request, d, answers, d.checked)
		next := d.stopped.Load()
		if next == nil {
			return response, failure, err
		}
		if a := d.grant.Load().call.attempt; next.err == nil {
			*next = a.await(request.Context(), a.deadline, time.Time{})
		}
		if grant = next.grant; grant == nil {
			return nil, nil, unadmitted{next.err}
		}
		if request, err = rewound(request); err != nil {
			grant.Release(Result{Outcome: OutcomeNotSent})
			return nil, nil, err
		}
	}
}

// checked sends the request, and stops it before its first byte if the call has no grant in time.
func (d *departure) checked(base http.RoundTripper, request *http.Request) (*http.Response, error) {
	caller := request.Context()
	ctx, stop := context.WithCancelCause(request.Context())
	var connection atomic.Pointer[net.Conn]
	// A further request that base makes in this context must not undo the grant of one that has left.
	var hasLeft atomic.Bool
	defer hasLeft.Store(true)
	response, err := base.RoundTrip(request.WithContext(httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		GotConn: func(info httptrace.GotConnInfo) {
			connection.Store(&info.Conn)
			if !hasLeft.Load() && d.stopped.Load() == nil && !d.renewIfLate(caller) {
				stop(errLate)
			}
		},
		// HTTP/2 heeds the context before it gets here, so its shared connection stays. HTTP/1 would write anyway.
		WroteHeaderField: func(string, []string) {
			if hasLeft.Store(true); d.stopped.Load() != nil {
				(*connection.Load()).Close()
			}
		},
	})))
	if err != nil || response.Body == nil || response.Body == http.NoBody || response.StatusCode == http.StatusSwitchingProtocols {
		stop(nil)
		return response, err
	}
	copied := *response
	copied.Body = stopping{response.Body, stop}
	return &copied, nil
}

// renewIfLate reports whether the request may be written now. It keeps its connection for one round of asks, so that a slow
// handshake is not repeated. It does not wait in the queue with it, since others may need it first.
func (d *departure) renewIfLate(caller context.Context) bool {
	grant := d.grant.Load()
	isInTime, r := grant.InTime(), grant.call
	if r.ungated != nil {
		return true
	}
	r.mu.Lock()
	late := r.late
	if !isInTime {
		// The next ask undoes it.
		r.end()
	}
	r.mu.Unlock()
	a, c := r.attempt, r.client
	c.sendWithin.Store(max(int64(min(2*late, wire.SendWithinMax)), c.sendWithin.Load()))
	if isInTime {
		return true
	}
	c.count(&c.stats.LateAnswers, 1)
	// The time to connect is no wait, so the call's deadline does not keep it from asking once more.
	next := a.await(caller, time.Time{}, time.Now())
	if next.grant == nil {
		d.stopped.Store(&next)
		return false
	}
	now := time.Now()
	d.grant.Store(next.grant)
	d.sentAt.Store(&now)
	return true
}

// stopping ends the context of its request with the body, or a parent that lives long would keep it.
type stopping struct {
	io.ReadCloser
	stop context.CancelCauseFunc
}

func (s stopping) Read(into []byte) (int, error) {
	size, err := s.ReadCloser.Read(into)
	if err != nil {
		s.stop(nil)
	}
	return size, err
}

func (s stopping) Close() error {
	defer s.stop(nil)
	return s.ReadCloser.Close()
}

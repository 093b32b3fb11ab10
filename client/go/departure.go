package weir

// This file checks a grant when its request has a connection, since dialing or a full pool can outlast the reply window.

import (
	"context"
	"errors"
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
	mayRenew bool // the call asks again if its grant is late at the write

	grant        atomic.Pointer[Grant]
	sentAt       atomic.Pointer[time.Time]
	stopped      atomic.Pointer[decision] // the deferral or the error that the call has got in place of a new grant
	isConnecting atomic.Bool
	connection   atomic.Pointer[net.Conn]
	hasLeft      atomic.Bool // so a further request that Base makes in this context must not undo the grant
}

// leaveOn notes that the request leaves now, on this grant.
func (d *departure) leaveOn(grant *Grant) *departure {
	now := time.Now()
	d.grant.Store(grant)
	d.sentAt.Store(&now)
	return d
}

// sendInTime is send for a call that asks again if its grant is late at the write. Nothing was sent if the error is [unadmitted].
func (t *Transport) sendInTime(request *http.Request, grant *Grant, answers int64, deadline time.Time) (*http.Response, *failure, error) {
	for {
		// A stream cannot be sent again, and must not wait in the queue with a connection that others may need.
		d := &departure{mayRenew: request.Body == nil || request.GetBody != nil}
		response, failure, err := t.send(request, d.leaveOn(grant), answers)
		next := d.stopped.Load()
		if next == nil {
			return response, failure, err
		}
		if a := grant.call.attempt; next.err == nil {
			// The first call of a task that can be deferred has asked without the request's deadline.
			a.deadline = deadline
			*next = a.await(request.Context(), deadline, time.Time{})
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

// traced returns a context that stops its request before the first byte if the call has no grant in time. It has to be ended
// with the response's body, or a parent that lives long would keep it.
func (d *departure) traced(caller context.Context) (context.Context, context.CancelCauseFunc) {
	ctx, stop := caller, func(error) {}
	if d.mayRenew {
		ctx, stop = context.WithCancelCause(caller)
	}
	return httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		GetConn: func(string) { d.isConnecting.Store(true) },
		GotConn: func(info httptrace.GotConnInfo) {
			d.connection.Store(&info.Conn)
			if d.mayRenew && !d.hasLeft.Load() && d.stopped.Load() == nil && !d.renewIfLate(caller) {
				stop(errLate)
			}
		},
		// HTTP/2 heeds the context before it gets here, so its shared connection stays. HTTP/1 would write anyway.
		WroteHeaderField: func(string, []string) {
			if d.hasLeft.Store(true); d.stopped.Load() != nil {
				(*d.connection.Load()).Close()
			}
		},
	}), stop
}

// renewIfLate reports whether the request may be written now. It keeps its connection for one round of asks, so that a slow
// handshake is not repeated. It does not wait in the queue with it, since others may need it first.
func (d *departure) renewIfLate(caller context.Context) bool {
	grant := d.grant.Load()
	isInTime, r := grant.InTime(), grant.call
	if r.kept != nil {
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
	d.leaveOn(next.grant)
	return true
}

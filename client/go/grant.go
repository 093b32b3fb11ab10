package weir

import (
	"cmp"
	"context"
	"maps"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"weir.invalid/weir/internal/clock"
	"weir.invalid/weir/internal/outage"
	"weir.invalid/weir/internal/wire"
)

// Grant permits one call, which must be sent at once. It sends its own heartbeats until it is released, and is safe for
// concurrent use. A grant that is garbage collected without a release is released as failed, with a warning.
type Grant struct {
	// Timers refer only to this, so that a forgotten Grant can be collected.
	call *running
}

// Outcome says how a call ended.
type Outcome string

const (
	// OutcomeOK means that the provider served the call. It is the default.
	OutcomeOK Outcome = "ok"
	// OutcomeFailed means that the call failed after it was sent, or may have been.
	OutcomeFailed Outcome = "failed"
	// OutcomeThrottled means that the provider answered 429.
	OutcomeThrottled Outcome = "throttled"
	// OutcomeNotSent means that the call was certainly not sent. Its charge is refunded.
	OutcomeNotSent Outcome = "not_sent"
)

// running is a call from its grant to the answer to its release.
type running struct {
	client  *Client
	attempt *attempt // asks again if a [Transport] finds the grant late
	call    *wire.Call
	answer  *wire.Admitted
	asked   clock.Instant
	kept    *outage.Kept // for the report of an ungated call; nil if the cluster decided
	free    func()       // gives back the local slots of an ungated call

	isSent atomic.Bool          // by [Grant.Transport]
	scan   atomic.Pointer[scan] // of the response that a transport has got

	mu         sync.Mutex
	late       time.Duration
	isReleased bool
	isRefused  bool // another upstream may serve the call, and this one certainly has not
	heartbeat  *time.Timer
	cleanup    runtime.Cleanup

	done    chan struct{} // closed when the next two are set
	receipt wire.Done
	err     error
}

func (a *attempt) grantOf(call *wire.Call, answer *wire.Admitted, asked clock.Instant) *Grant {
	return &Grant{&running{client: a.client, attempt: a, call: call, answer: answer, asked: asked, done: make(chan struct{})}}
}

// begin prepares a grant for its caller.
func (g *Grant) begin() *Grant {
	r := g.call
	r.mu.Lock()
	defer r.mu.Unlock()
	r.cleanup = runtime.AddCleanup(g, func(r *running) {
		r.client.warn("a grant was never released; use Client.Do, or defer Grant.Release", "target", r.call.Target)
		r.release(Result{Outcome: OutcomeFailed}, nil)
	}, r)
	if r.kept == nil {
		first := r.extendEvery()
		if r.answer.ConfirmAfter > 0 {
			first = min(first, max(r.answer.ConfirmAfter, r.answer.SendWithin).Duration())
		}
		r.heartbeat = time.AfterFunc(first, r.extend)
	}
	return g
}

// Ungated reports whether an outage let the call through without a decision. Release it like any other.
func (g *Grant) Ungated() bool { return g.call.kept != nil }

// Charged returns the units that were charged.
func (g *Grant) Charged() Units { return maps.Clone(g.call.answer.Charged) }

// WouldHold names a limit with enforce = false that would have held the call, if there is one.
func (g *Grant) WouldHold() string { return g.call.answer.WouldHold }

// Remaining is what a caller has left of one of its own limits. A budget counts millionths of a dollar.
type Remaining struct {
	Limit, Dimension string
	Cap, Remaining   int64
	// ResetsIn is as in [LimitLeft].
	ResetsIn time.Duration
}

// Remaining returns what is left after this call's charge, in the four fullest of its limits with each, fullest first. It is
// empty for an ungated call, and if the cluster is too old to tell.
func (g *Grant) Remaining() (left []Remaining) {
	for _, it := range g.call.answer.Remaining {
		left = append(left, Remaining{it.Limit, it.Dimension, it.Cap, it.Remaining, it.ResetsIn.Duration()})
	}
	return left
}

// InTime reports whether the call may still be sent. It was true when you got the grant. If your code can wait after that,
// ask just before the send. If it is false, release the grant with [OutcomeNotSent] and admit the call again.
func (g *Grant) InTime() bool {
	r := g.call
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.isReleased || r.kept != nil {
		return !r.isReleased
	}
	r.late = r.lateNow()
	return r.late <= r.answer.SendWithin.Duration()
}

// lateNow is never zero, which stands for an unknown lateness.
func (r *running) lateNow() time.Duration {
	return max(r.asked.Elapsed()-r.answer.Waited.Duration(), time.Microsecond)
}

// Run runs send and releases the grant, as [Client.Do] does.
func (g *Grant) Run(send func(*Grant) error) error {
	result := Result{Outcome: OutcomeFailed}
	defer func() { g.Release(result) }()
	err := send(g)
	switch answer := g.call.scan.Load(); {
	case err == nil:
		result.Outcome = OutcomeOK
	case answer != nil:
		// An SDK need not close a stream in which it has found an error.
		answer.finish(false, false)
	case g.Upstream() != "":
		result = resultOfError(err)
	}
	return err
}

// Settle releases the grant of a call that was served and used these units.
func (g *Grant) Settle(actual Units) { g.Release(Result{Actual: actual}) }

// Release says how the call ended. Only the first release counts. It does not block: the client repeats the release in the
// background until it is answered, for up to 24 hours, or 30 seconds before feature level 5. If the result is invalid, the call
// is released with its estimate, a warning is logged, and [Grant.Wait] returns the error.
func (g *Grant) Release(result Result) { g.releaseWith(result, nil) }

// releaseWith leaves to the response what the result does not say.
func (g *Grant) releaseWith(result Result, response *wire.Response) {
	g.call.release(result, response)
	runtime.KeepAlive(g)
}

// Wait waits until the grant has been released and the cluster has answered that. It fails after 30 seconds without an answer,
// also if the client goes on repeating the release.
func (g *Grant) Wait(ctx context.Context) (Receipt, error) {
	select {
	case <-g.call.done:
		return receiptOf(g.call.receipt), g.call.err
	case <-ctx.Done():
		return Receipt{}, ctx.Err()
	}
}

// release takes the response too, which may be nil.
func (r *running) release(result Result, response *wire.Response) {
	stated, err := result.checked()
	response = cmp.Or(response, stated)
	r.mu.Lock()
	wasReleased, late := r.isReleased, r.late
	if !wasReleased {
		r.isRefused = err == nil && result.isRefusal(response)
	}
	r.end()
	r.mu.Unlock()
	if wasReleased {
		if len(result.Actual)+len(result.Usage) > 0 {
			r.client.warnOnce("the use in a grant's second release is ignored; for background work, use Client.Release")
		}
		return
	}
	if err != nil {
		r.refuse(err)
		result, response = Result{Outcome: OutcomeFailed}, nil
	}
	r.client.warnOfUnused(result)
	if r.kept != nil {
		r.releaseUngated(result, response)
		return
	}
	c, request := r.client, releaseOf(r.answer.Grant, result, response)
	if result.Outcome != OutcomeNotSent {
		request.SentLate = wire.Millis(late)
	}
	endedAt := c.kept.now()
	c.later(func(ctx context.Context) wire.Reply {
		reply := c.sendRelease(ctx, request, &r.receipt)
		if reply.IsInvalid() {
			r.refuse(errorOf(reply))
			request = withoutResult(request)
			reply = c.sendRelease(ctx, request, &r.receipt)
		}
		c.warnOfIgnored(r.call.Target, r.receipt.Ignored)
		return reply
	}, func() bool {
		return c.keepRelease(r.call.Target, request, endedAt)
	}, func(err error) {
		r.err = cmp.Or(r.err, err)
		close(r.done)
	})
}

// end needs the lock.
func (r *running) end() {
	r.isReleased = true
	r.cleanup.Stop()
	if r.heartbeat != nil {
		r.heartbeat.Stop()
	}
}

func (r *running) refuse(err error) {
	r.err = err
	r.client.warnOfInvalid(r.call.Target, err)
}

func (r *running) releaseUngated(result Result, response *wire.Response) {
	defer close(r.done)
	r.receipt.Status = "ungated"
	r.free()
	// A report that cannot be made is counted and warned of.
	_ = r.client.endUngated(r.kept, result, response)
	if result.Outcome == OutcomeNotSent {
		r.attempt.leave()
	}
}

func (r *running) extendEvery() time.Duration {
	return max(cmp.Or(r.answer.ExtendEvery.Duration(), extendEvery), pauseMin)
}

// extend sends a heartbeat, which also confirms how late the call was sent, and schedules the next.
func (r *running) extend() {
	c, began := r.client, time.Now()
	if !c.helpers.enter() {
		return
	}
	defer c.helpers.leave()
	r.mu.Lock()
	request := wire.Extend{Grant: r.answer.Grant}
	// Before that, InTime may yet allow a later send than this would confirm.
	if r.lateNow() > r.answer.SendWithin.Duration() {
		request.SentLate = wire.Millis(r.late)
	}
	r.mu.Unlock()
	var answer wire.Done
	err := errorOf(c.deliver(c.background, &c.heartbeats, min(r.extendEvery(), deliverFor), "/v1/extend", request, &answer))
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case r.isReleased, c.background.Err() != nil:
		return
	case err != nil:
		c.warn("a heartbeat failed; after three in a row a call loses its slots", "target", r.call.Target, "error", err)
	case answer.Status != "extended":
		c.warn("the grant of a running call has ended", "target", r.call.Target, "status", answer.Status)
		return
	}
	r.heartbeat.Reset(r.extendEvery() - time.Since(began))
}

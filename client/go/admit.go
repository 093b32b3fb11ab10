package weir

import (
	"cmp"
	"context"
	"errors"
	"net"
	"time"

	"weir.invalid/weir/internal/clock"
	"weir.invalid/weir/internal/outage"
	"weir.invalid/weir/internal/pace"
	"weir.invalid/weir/internal/wire"
)

// Do waits as [Client.Admit] does, and then runs send, which must send the call at once. It returns the error of either.
//
// Unless send releases the grant itself, Do does: as served if send returns nil, and as failed if it returns an error or
// panics. The estimate then stays charged.
func (c *Client) Do(ctx context.Context, call Call, send func(*Grant) error) error {
	grant, err := c.Admit(ctx, call)
	if err != nil {
		return err
	}
	return grant.Run(send)
}

// Admit waits in the queue until the call may be sent. Send it at once, and release the grant afterwards.
//
// The context's deadline counts as the call's, so a call that cannot start by then fails at once with [ErrDeadline]. If the
// context ends, the call gives up its place, and the error matches the context's. All other errors are an [*Error].
func (c *Client) Admit(ctx context.Context, call Call) (*Grant, error) {
	if deadline, ok := ctx.Deadline(); ok && (call.Deadline.IsZero() || deadline.Before(call.Deadline)) {
		call.Deadline = deadline
	}
	grant, _, err := c.admit(ctx, call, "", time.Time{})
	return grant, err
}

// TryAdmit asks without waiting in the queue, and returns exactly one of a grant, a deferral and an error. The ticket is
// empty for a new call, and otherwise that of its last deferral. A call with an ID keeps its place without one.
//
// The context bounds only the asking. Errors are those of [Client.Admit].
func (c *Client) TryAdmit(ctx context.Context, call Call, ticket Ticket) (*Grant, *Deferral, error) {
	return c.AdmitWithin(ctx, call, ticket, 0)
}

// AdmitWithin is like [Client.TryAdmit], but waits for as long as the call is expected to start within the patience.
func (c *Client) AdmitWithin(ctx context.Context, call Call, ticket Ticket, patience time.Duration) (*Grant, *Deferral, error) {
	return c.admit(ctx, call, ticket, time.Now().Add(patience))
}

// admit returns a deferral only if until is not zero.
func (c *Client) admit(caller context.Context, call Call, ticket Ticket, until time.Time) (*Grant, *Deferral, error) {
	checked, place, err := call.checked(ticket)
	routing, misrouted := call.routing()
	if err = cmp.Or(err, checkBounds(&checked), misrouted); err != nil {
		return nil, nil, err
	}
	a := &attempt{client: c, call: checked, routing: routing, place: place, deadline: call.Deadline}
	if ticket != "" {
		a.resume()
	}
	end := a.await(caller, call.Deadline, until)
	if end.deferral != nil {
		a.suspend()
		end.deferral.Ticket = a.place.ticket()
	}
	return end.grant, end.deferral, end.err
}

// await runs the attempt, and cleans up after an error. It is interrupted at endsAt, unless that is zero.
func (a *attempt) await(caller context.Context, endsAt, until time.Time) decision {
	c := a.client
	ctx, leave, err := c.enter(caller)
	if err != nil {
		if a.asks > 0 {
			a.leave()
		}
		return decision{err: err}
	}
	defer leave()
	if !endsAt.IsZero() {
		var cancel context.CancelFunc
		ctx, cancel = context.WithDeadline(ctx, endsAt)
		defer cancel()
	}
	end := a.run(ctx, until)
	switch {
	case errors.Is(end.err, errInterrupted):
		end.err = a.interruption(caller)
		if a.asks > 0 || errors.Is(end.err, ErrDeadline) {
			a.leave()
		}
	case errors.Is(end.err, ErrUnavailable):
		c.count(&c.stats.Refused, 1)
		// The ticket's place stays, for a caller that tries again after the outage.
		a.cancelOwn()
	case end.err != nil && !a.isSettled:
		a.leave()
	}
	if errors.Is(end.err, ErrRejected) {
		c.count(&c.stats.Rejected, 1)
	}
	return end
}

var errInterrupted = errors.New("interrupted")

// attempt is one intention to send a call. However often it asks, it is charged once.
type attempt struct {
	client   *Client
	call     wire.Call
	routing  wire.Routing
	place    place
	deadline time.Time

	tried        wire.Tried
	asks         int
	sequence     int  // the number of the last ask
	isUnanswered bool // an ask may have got a grant that was never heard of
	isPlaced     bool // the cluster has deferred the call
	isSettled    bool // the cluster's last word leaves nothing to cancel
	doublings    int  // of the timeout
	lates        int  // grants that came too late
	sendWithin   time.Duration
	late         *Grant // the last of them, until an ask is sure to have undone it
	failure      error  // the last reason for no answer
	shortSince   time.Time
	grantedAt    time.Time // of the ask that got the first grant since the last deferral
}

// decision has exactly one of its fields.
type decision struct {
	grant    *Grant
	deferral *Deferral
	err      error
}

func (a *attempt) run(ctx context.Context, until time.Time) decision {
	for wait := time.Duration(0); ; {
		began := time.Now()
		next := a.decide(ctx, wait, until)
		deferral := next.deferral
		if deferral == nil {
			return next
		}
		a.client.count(&a.client.stats.Deferred, 1)
		pause := time.Duration(0)
		if deferral.Local {
			a.client.count(&a.client.stats.DeferredLocally, 1)
			pause = deferral.RetryIn
		} else if time.Since(began) < wait/2 {
			// The node did not hold the long poll, so asking at once would be a hot loop.
			pause = min(deferral.RetryIn, pauseMax)
		}
		wait = pollMax
		if !until.IsZero() {
			left := time.Until(until)
			if wait = min(wait, left-pause); wait < time.Millisecond || deferral.EarliestIn > left {
				return next
			}
		}
		if deferral.Local {
			// A short request finds a node that works.
			wait = 0
		}
		if pause > 0 && !sleep(ctx, pause) {
			return decision{err: errInterrupted}
		}
	}
}

// decide asks until it has an answer or has tried a round of nodes.
func (a *attempt) decide(ctx context.Context, wait time.Duration, until time.Time) decision {
	c := a.client
	var distrust error
	for tries, wasStale := 0, false; ; wait = 0 {
		if ctx.Err() != nil {
			return decision{err: errInterrupted}
		}
		state, isOver := c.breakers.Call(a.call.Target, time.Now()), tries == c.round()
		switch {
		case distrust != nil && (isOver || state.IsOut()):
			c.refusals.Put([2]string{a.call.Target, a.call.Tenant}, refusal{time.Now(), distrust})
			return decision{err: denied(distrust)}
		case state.IsOut():
			return a.byMode(state.OutSince)
		case isOver:
			a.doublings = min(a.doublings+1, tryDoublingsMax)
			return a.afterSilence(state.SilentSince)
		}
		var turn *pace.Turn
		// A long poll follows an answer, and needs no turn. It would keep it for seconds.
		if wait == 0 && !a.skipsPause() {
			if turn = a.takeTurn(ctx, until); turn == nil {
				if ctx.Err() != nil || c.breakers.Call(a.call.Target, time.Now()).IsOut() {
					continue
				}
				return deferLocally(c.pacer.Paused() + between(pauseMin, pauseMax))
			}
		}
		reply, grant := a.ask(ctx, wait, turn)
		switch {
		case reply.Outcome == wire.Declined && reply.Problem.Reason == "STALE" && !wasStale:
			// A proxy that repeats an ask makes it stale. If the next number is stale too, the attempt has ended.
			wasStale = true
		case reply.Outcome == wire.Declined:
			return a.declined(reply)
		case ctx.Err() != nil:
		case reply.Outcome == wire.Answered:
			if next, isDecided := a.admitted(grant); isDecided {
				return next
			}
		case reply.Outcome == wire.Busy && a.skipsPause():
			return deferLocally(between(placedPauseMax/2, placedPauseMax))
		case reply.Outcome == wire.Busy:
			return deferLocally(c.pacer.Paused() + between(pauseMin, pauseMax))
		case reply.Outcome == wire.Short:
			return a.afterShortage()
		default:
			c.count(&c.stats.Unanswered, 1)
			if tries++; reply.Outcome == wire.Distrusted {
				distrust = reply.Err
			}
		}
	}
}

// skipsPause reports whether the call would risk its place by waiting for the end of the client's pause.
func (a *attempt) skipsPause() bool { return a.isPlaced && a.client.pacer.Paused() > placedPauseMax }

// takeTurn waits until the call may ask. It returns nil if the caller does not wait so long, or an outage begins or ends.
func (a *attempt) takeTurn(ctx context.Context, until time.Time) *pace.Turn {
	c := a.client
	if !until.IsZero() {
		if paused := c.pacer.Paused(); paused > 0 && paused > time.Until(until) {
			return nil
		}
		// Even a caller without patience waits for the answers to other asks, as it would for its own.
		until = time.Now().Add(max(time.Until(until), c.options.TryTimeout))
	}
	return c.pacer.Take(ctx, a.call.Target, until)
}

// ask sends one request, and ends its turn if it has one. The grant is set if the reply is a success.
func (a *attempt) ask(caller context.Context, wait time.Duration, turn *pace.Turn) (wire.Reply, *Grant) {
	c := a.client
	a.sendWithin = min(max(a.sendWithin, time.Duration(c.sendWithin.Load()), sendWithinMin), wire.SendWithinMax)
	a.nextSequence()
	request := wire.Admit{
		Call: a.call, Routing: a.routing, Sequence: a.sequence, Failover: true,
		Wait: wire.Millis(wait), SendWithin: wire.Millis(a.sendWithin),
	}
	if left := time.Until(a.deadline); !a.deadline.IsZero() && left < wire.DurationMax {
		request.Deadline = wire.Millis(max(left, time.Millisecond))
	}
	a.asks++
	c.count(&c.stats.Asks, 1)
	var answer wire.Admitted
	timeout := c.options.TryTimeout << a.doublings
	sentAt, sent := time.Now(), clock.Now()
	late := func(reply wire.Reply, _ wire.Answer) {
		if reply.Outcome == wire.Busy {
			c.refusedForOverload(request.Call.Attempt, reply)
		} else if reply.IsFinal() {
			c.heard(request.Target, false)
		}
	}
	// An outage ends this context, and with it the wait for the answer. That is then heard as a late one.
	ctx, cancel := context.WithCancel(caller)
	defer cancel()
	asks := 0
	if turn != nil {
		// A call with a place would not wait for its time to return.
		if !a.isPlaced {
			asks = turn.ClaimReturn()
		}
		defer context.AfterFunc(turn.Context, cancel)()
		// An ask with a doubled timeout may be lost, and must not hold up the others for all of it.
		defer time.AfterFunc(c.options.TryTimeout+pauseMin, turn.Yield).Stop()
	}
	reply := c.nodes.Send(caller, &a.tried, wire.Request{
		Path: "/v1/admit", Body: request, Answer: &answer, Timeout: timeout, Wait: wait,
		Interruption: ctx.Done(), Late: late, Asks: asks,
	})
	// A cluster has several ways to say that it is too old. One has the status 501, and would let the call out ungated.
	if a.isRouted() && (reply.NamesUnknownField() || reply.Problem != nil && reply.Problem.Reason == "RULES_TOO_OLD") {
		reply = cannotRoute()
	}
	if turn != nil {
		defer turn.End(resultOf(ctx, reply))
	}
	if ctx.Err() == nil {
		a.failure = reply.Err
	}
	if !isNotConnected(reply.Err) && reply.Outcome != wire.Distrusted {
		a.mayHavePlace()
	}
	switch reply.Outcome {
	case wire.Answered:
		return a.granted(reply, &answer, sentAt, sent)
	case wire.Busy:
		c.refusedForOverload(a.call.Attempt, reply)
	case wire.Silent:
		if ctx.Err() == nil {
			// A long poll owes no answer while it waits.
			c.missed(a.call.Attempt, min(time.Since(sentAt)-wait, timeout))
		}
	}
	return reply, nil
}

func (a *attempt) isRouted() bool { return len(a.routing.Upstreams) > 0 }

// granted takes the success of an ask that was sent at this time, by both clocks.
func (a *attempt) granted(reply wire.Reply, answer *wire.Admitted, sentAt time.Time, sent clock.Instant) (wire.Reply, *Grant) {
	c, call := a.client, &a.call
	// The grant may be dropped for a caller who has left, but it shows all the same that the cluster is there.
	c.heard(call.Target, false)
	if a.isRouted() && answer.Upstream == "" {
		// The node has ignored the upstreams, and so has charged the call to none of them.
		a.grantOf(call, answer, sent).Release(Result{Outcome: OutcomeNotSent})
		return cannotRoute(), nil
	}
	if a.isRouted() {
		call = call.At(answer.Upstream)
	}
	// A grant that replaces a late one shows no new room.
	a.grantedAt = cmp.Or(a.grantedAt, sentAt)
	c.spent.Admitted(call, answer.Charged, a.grantedAt)
	return reply, a.grantOf(call, answer, sent)
}

func resultOf(ctx context.Context, reply wire.Reply) pace.Result {
	switch {
	case reply.IsFinal(), reply.Outcome == wire.Busy:
		return pace.Answered
	case ctx.Err() != nil, reply.Outcome == wire.Distrusted, reply.Outcome == wire.Short:
		// Neither outcome says that the cluster is in trouble, and no outage would end the line of calls that wait to fail.
		return pace.Unknown
	}
	return pace.Missed
}

func isNotConnected(err error) bool {
	var operation *net.OpError
	return errors.As(err, &operation) && (operation.Op == "dial" || operation.Op == "proxyconnect")
}

// hasDecision notes that the cluster has decided an ask, which took over from all earlier ones.
func (a *attempt) hasDecision() {
	a.place.Attempts, a.place.HeldUntil = []asked{{a.call.Attempt.Attempt, a.sequence}}, 0
	a.tried, a.late, a.isUnanswered, a.shortSince = 0, nil, false, time.Time{}
	a.client.answered(a.call.Attempt)
	a.client.readPolicyIfDue(a.call.Target, a.isRouted())
}

func (a *attempt) declined(reply wire.Reply) decision {
	problem := reply.Problem
	if problem.Status != 429 && problem.Status != 422 {
		a.client.heard(a.call.Target, false)
		// Nothing has happened, so whatever earlier asks left is still there.
		a.isSettled = a.asks == 1 || problem.Status == 404 || problem.Status == 409
		return decision{err: errorOf(reply)}
	}
	a.hasDecision()
	counted := outage.CountedIn(problem.Limit, &a.call, a.routing, a.client.shares.Target(a.call.Target))
	heldUntil := a.client.spent.Declined(counted, problem, time.Now())
	if problem.Reason != "DEFERRED" {
		a.isSettled = true
		return decision{err: errorOf(reply)}
	}
	a.isPlaced, a.grantedAt = true, time.Time{}
	if !heldUntil.IsZero() {
		a.place.HeldUntil = heldUntil.UnixMilli()
	}
	return decision{deferral: &Deferral{
		RetryIn: max(problem.RetryIn.Duration(), time.Millisecond), EarliestIn: problem.EarliestIn.Duration(),
		Place: problem.Place, Limit: problem.Limit,
	}}
}

// admitted applies the rule for late answers. Unless it decides, the next ask replaces the grant.
func (a *attempt) admitted(grant *Grant) (_ decision, isDecided bool) {
	c := a.client
	a.hasDecision()
	isInTime, late := grant.InTime(), grant.call.late
	// A long time costs little, because the release says how late the call really was.
	recent := c.sendWithin.Load()
	c.sendWithin.Store(max(int64(min(2*late, wire.SendWithinMax)), recent-recent/8))
	if isInTime {
		c.count(&c.stats.Admitted, 1)
		return decision{grant: grant.begin()}, true
	}
	c.count(&c.stats.LateAnswers, 1)
	// The node rounds, so only a clear difference shows that the policy's shortest period is the bound.
	isBounded := grant.call.answer.SendWithin.Duration()+time.Millisecond < a.sendWithin
	a.late, a.lates, a.sendWithin = grant, a.lates+1, 2*late
	if !isBounded && a.lates <= latesInARowMax {
		return decision{}, false
	}
	// Asking at once would make answers later still, until nobody could send.
	c.warn("grants come too late to be used; the cluster or this process is too slow", "target", a.call.Target, "late", late)
	return deferLocally(between(pauseMin, pauseMax) << min(a.lates-1, pauseDoublingsMax)), true
}

func (a *attempt) interruption(caller context.Context) error {
	switch {
	case !a.deadline.IsZero() && !time.Now().Before(a.deadline):
		detail := "it passed before the call could start"
		return &Error{Kind: ErrDeadline, Reason: "deadline", Detail: detail, underlying: context.DeadlineExceeded}
	case caller.Err() != nil:
		return caller.Err()
	}
	return closed()
}

func deferLocally(retryIn time.Duration) decision {
	return decision{deferral: &Deferral{RetryIn: retryIn, Local: true}}
}

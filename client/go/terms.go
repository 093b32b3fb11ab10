package weir

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"weir.invalid/weir/internal/provider"
	"weir.invalid/weir/internal/wire"
)

// Terms say for whom the requests of a [Transport] are made. Fields that are zero say nothing.
type Terms struct {
	// Tenant and Priority are as in a [Call].
	Tenant, Priority string
	// Labels are added to "provider" and "model", which are read from the request, or take their place.
	Labels map[string]string
	// Cost replaces the whole estimate. CostMax without it replaces only the upper bounds that it names.
	Cost, CostMax Units
	// MaxWait is the longest that a request waits, over all its repeats. One that cannot start by then gets a final 429 whose
	// [Refusal] is [ErrDeadline]. The default is half of the request's timeout, and no bound if it has none.
	MaxWait time.Duration
}

type (
	termsKey     struct{}
	deferringKey struct{}
	refusalKey   struct{}
	handleKey    struct{}
)

// WithTerms returns a context whose requests have these terms. They win over those of outer contexts and of the transport,
// and labels add up.
func WithTerms(ctx context.Context, terms Terms) context.Context {
	terms.Cost, terms.CostMax = maps.Clone(terms.Cost), maps.Clone(terms.CostMax)
	return context.WithValue(ctx, termsKey{}, terms.over(termsOf(ctx)))
}

// WithTenant is short for [WithTerms] with only a tenant.
func WithTenant(ctx context.Context, tenant string) context.Context {
	return WithTerms(ctx, Terms{Tenant: tenant})
}

// WithPriority is short for [WithTerms] with only a priority.
func WithPriority(ctx context.Context, priority string) context.Context {
	return WithTerms(ctx, Terms{Priority: priority})
}

func termsOf(ctx context.Context) Terms {
	terms, _ := ctx.Value(termsKey{}).(Terms)
	return terms
}

// over adds what the outer terms say and these do not. An upper bound belongs to the cost that it was given with.
func (t Terms) over(outer Terms) Terms {
	labels := map[string]string{}
	maps.Copy(labels, outer.Labels)
	maps.Copy(labels, t.Labels)
	t.Tenant, t.Priority, t.Labels = cmp.Or(t.Tenant, outer.Tenant), cmp.Or(t.Priority, outer.Priority), labels
	t.MaxWait = cmp.Or(t.MaxWait, outer.MaxWait)
	if t.Cost == nil {
		if t.Cost = outer.Cost; t.CostMax == nil {
			t.CostMax = outer.CostMax
		}
	}
	return t
}

// call changes the estimate.
func (t Terms) call(target string, estimate provider.Estimate) Call {
	// A caller's own cost says that the request uses something. The label also needs room, beside "provider".
	if estimate.GeneratesNothing && t.Cost == nil && t.CostMax == nil && len(t.Labels) <= wire.LabelsMax-2 {
		estimate.Labels["generates"] = "nothing"
	}
	maps.Copy(estimate.Labels, t.Labels)
	call := Call{Target: target, Tenant: t.Tenant, Priority: t.Priority, Labels: estimate.Labels, Cost: t.Cost, CostMax: t.CostMax}
	if t.Cost == nil {
		call.Cost, call.CostMax = estimate.Cost, estimate.CostMax
		for dimension, most := range t.CostMax {
			call.Cost[dimension], call.CostMax[dimension] = max(min(call.Cost[dimension], most), 0), most
		}
	}
	return call
}

// deadline returns the time by which a request has to start, or zero. By default half of its timeout is left for the
// provider's answer, which would otherwise be paid for and abandoned.
func (t Terms) deadline(request *http.Request, now time.Time) time.Time {
	var timeouts []time.Duration
	// An http.Client puts its Timeout there too.
	if deadline, ok := request.Context().Deadline(); ok {
		timeouts = append(timeouts, deadline.Sub(now))
	}
	// In these headers the SDKs of OpenAI, Anthropic and Google tell their timeout, in seconds.
	for _, name := range []string{"X-Stainless-Timeout", "X-Server-Timeout"} {
		if told, err := time.ParseDuration(request.Header.Get(name) + "s"); err == nil && told > 0 {
			timeouts = append(timeouts, told)
		}
	}
	var bounds []time.Duration
	if t.MaxWait > 0 {
		bounds = append(timeouts, t.MaxWait)
	} else if len(timeouts) > 0 {
		bounds = append(bounds, slices.Min(timeouts)/waitDivisor)
	}
	if strings.HasPrefix(request.Header.Get("Authorization"), "AWS4-") {
		bounds = append(bounds, signedWaitMax)
	}
	if len(bounds) == 0 {
		return time.Time{}
	}
	return now.Add(slices.Min(bounds))
}

// WithDeferral returns a context for a task that an engine can run again. If its first request through a [Transport] is not
// expected to start within the patience, it keeps its place under the id and gets a 429 whose [Refusal] is [ErrDeferred].
// End the task then, and run it again with the same id after the error's RetryIn.
//
// Further requests wait in place, so that no paid call is repeated. Those that start together wait for the first.
func WithDeferral(ctx context.Context, id string, patience time.Duration) context.Context {
	return context.WithValue(ctx, deferringKey{}, &deferring{id: id, patience: patience, turn: make(chan struct{}, 1)})
}

type deferring struct {
	id       string
	patience time.Duration
	turn     chan struct{} // held by the request that asks under the id
	isUsed   atomic.Bool   // a call was admitted
	deferred error         // the answer for all further requests
}

// admitFor waits for a request's grant, or defers its task.
func (c *Client) admitFor(ctx context.Context, call Call) (grant *Grant, err error) {
	task, _ := ctx.Value(deferringKey{}).(*deferring)
	if task != nil && !task.isUsed.Load() {
		inTurn(ctx, task.turn, func() {
			if err = task.deferred; err == nil && !task.isUsed.Load() {
				grant, err = task.admit(ctx, c, call)
			}
		})
	}
	if grant != nil || err != nil {
		return grant, err
	}
	return c.admitPastReservations(ctx, call)
}

// admitPastReservations asks again while only the reservations of running calls are in the way, since most end for far less.
func (c *Client) admitPastReservations(ctx context.Context, call Call) (*Grant, error) {
	until := cmp.Or(call.Deadline, time.Now().Add(retryPauseMax))
	for refused := error(nil); ; {
		grant, err := c.Admit(ctx, call)
		pause, isReserved := reservedPause(err)
		switch {
		case refused != nil && errors.Is(err, context.DeadlineExceeded) && ctx.Err() == nil:
			// The earlier refusal names the limit.
			return nil, refused
		case !isReserved, pause >= time.Until(until):
			return grant, err
		case !sleep(ctx, pause):
			return nil, ctx.Err()
		}
		refused = err
	}
}

// reservedPause returns when to ask again after an error, if only reservations were in the way.
func reservedPause(err error) (time.Duration, bool) {
	var refusal *Error
	if !errors.As(err, &refusal) || !refusal.Reserved {
		return 0, false
	}
	longest := min(cmp.Or(refusal.RetryIn, reservedPauseMax), reservedPauseMax)
	return max(between(longest/2, longest), reservedPauseMin), true
}

func (d *deferring) admit(ctx context.Context, client *Client, call Call) (*Grant, error) {
	if d.id == "" {
		return nil, invalid("id", "of WithDeferral must name the task, so that it keeps its place")
	}
	// A request that comes back with another estimate is a new call, and would conflict with the place of the old one.
	digest := sha256.Sum256(fmt.Appendf(nil, "%q %q %q %v %v", d.id, call.Priority, call.Labels, call.Cost, call.CostMax))
	call.ID = fmt.Sprintf("%.24s/%x", d.id, digest[:12])
	client.warnOfNanoseconds("the patience of WithDeferral", d.patience)
	// The task can run again, so the request's deadline bounds only its wait in place.
	patience := d.patience
	if !call.Deadline.IsZero() {
		patience, call.Deadline = min(patience, time.Until(call.Deadline)), time.Time{}
	}
	grant, deferral, err := client.AdmitWithin(ctx, call, "", patience)
	detail := "the call keeps its place in the queue"
	if pause, isReserved := reservedPause(err); isReserved {
		deferral, detail = &Deferral{RetryIn: pause}, "running calls have reserved what is left"
	}
	if deferral != nil {
		d.deferred = &Error{Kind: ErrDeferred, Reason: "deferred", Detail: detail, Limit: deferral.Limit, RetryIn: deferral.RetryIn}
		return nil, d.deferred
	}
	d.isUsed.Store(grant != nil)
	return grant, err
}

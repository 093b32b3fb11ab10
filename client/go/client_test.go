package weir

import (
	"context"
	"errors"
	"io"
	"net/http"
	"runtime"
	"runtime/pprof"
	"strings"
	"sync"
	"testing"
	"time"
)

var one, hundred = Units{"requests": 1}, Units{"requests": 1, "tokens": 100}

func TestEveryEndOfAScopeReleases(t *testing.T) {
	t.Parallel()
	r, own := newRig(t, roomy, Options{}), errors.New("own")
	do := func(send func(*Grant) error) error { return r.Do(t.Context(), r.call(hundred), send) }
	succeeds(t, do(func(grant *Grant) error {
		same(t, []any{grant.Charged(), grant.Ungated()}, []any{hundred, false})
		grant.Settle(Units{"tokens": 7})
		grant.Settle(Units{"tokens": 9000})
		return nil
	}))
	r.sees(Units{"grants": 0, "tokens": 7})
	fails(t, do(func(*Grant) error { return own }), own)
	func() {
		defer func() { same(t, recover(), own) }()
		do(func(*Grant) error { panic(own) })
	}()
	r.sees(Units{"grants": 0, "tokens": 207})
	grant := r.admit(r.call(hundred))
	grant.Release(Result{Outcome: OutcomeNotSent})
	receipt, err := grant.Wait(t.Context())
	same(t, []any{receipt, err}, []any{Receipt{Status: "applied"}, nil})
	r.sees(Units{"grants": 0, "tokens": 207, "requests": 3})
}

func TestAForgottenGrantFreesItsSlot(t *testing.T) {
	t.Parallel()
	r := newRig(t, oneSlot, Options{})
	_, err := r.Admit(t.Context(), r.call(one))
	succeeds(t, err)
	eventually(t, "collected", func() bool { runtime.GC(); return strings.Contains(r.log.String(), "never released") })
	r.sees(Units{"grants": 0, "slots": 0})
}

func TestAnInvalidReleaseStillReleases(t *testing.T) {
	t.Parallel()
	r := newRig(t, roomy, Options{})
	r.inject(func(w http.ResponseWriter, request *http.Request, node http.Handler) {
		if bodyOf(request)["actual"] != nil {
			problem(w, 400, `"reason": "MALFORMED"`)
		} else {
			node.ServeHTTP(w, request)
		}
	})
	for _, result := range []Result{{Actual: Units{"tokens": -1}}, {Outcome: "fine"}, {RetryAfter: time.Second}, {Actual: Units{"tokens": 1}}} {
		grant := r.admit(r.call(hundred))
		grant.Release(result)
		_, err := grant.Wait(t.Context())
		fails(t, err, ErrInvalid)
	}
	r.sees(Units{"grants": 0, "tokens": 400})
	r.logs("a release is invalid")
}

func TestAThrottledCallHoldsTheTarget(t *testing.T) {
	t.Parallel()
	r := newRig(t, roomy, Options{})
	grant := r.admit(r.call(one))
	grant.Release(Result{Outcome: OutcomeThrottled, RetryAfter: 10 * time.Minute})
	_, err := grant.Wait(t.Context())
	succeeds(t, err)
	_, deferral, err := r.AdmitWithin(t.Context(), r.call(one), "", 5*time.Minute)
	succeeds(t, err)
	same(t, deferral.EarliestIn > 9*time.Minute, true)
}

func TestRefusalsAreTyped(t *testing.T) {
	t.Parallel()
	r := newRig(t, roomy, Options{})
	r.admit(r.call(Units{"tokens": 100_000}))
	_, _, err := r.TryAdmit(t.Context(), Call{Target: r.target, ID: "taken", Cost: hundred}, "")
	succeeds(t, err)
	for kind, call := range map[error]Call{
		ErrTargetUnknown: {Target: "missing", Cost: one},
		ErrInvalid:       {Target: r.target, Cost: one, Priority: "missing"},
		ErrIDConflict:    {Target: r.target, Cost: one, ID: "taken"},
		ErrDeadline:      {Target: r.target, Cost: hundred, Deadline: time.Now().Add(10 * time.Minute)},
	} {
		_, err := r.Admit(t.Context(), call)
		fails(t, err, kind)
	}
	_, err = r.Admit(t.Context(), r.call(Units{"tokens": 100_001}))
	fails(t, err, ErrRejected)
	typed := fails(t, err, ErrNeverFits)
	same(t, []any{typed.Reason, typed.Limit, typed.Cap, r.Stats().Rejected}, []any{"never_fits", "tokens", int64(100_000), int64(3)})
}

func TestAnEndedContextChargesNothingAndLeavesTheQueue(t *testing.T) {
	t.Parallel()
	r := newRig(t, oneSlot, Options{})
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	same(t, <-r.admitLater(ended, r.call(one)), context.Canceled)
	same(t, r.Stats().Asks, int64(0))

	holder := r.admit(r.call(one))
	ctx, cancel := context.WithCancel(t.Context())
	first, second := r.admitLater(ctx, r.call(one)), r.admitLater(t.Context(), r.call(one))
	r.sees(Units{"waiting": 2})
	cancel()
	same(t, <-first, context.Canceled)
	r.sees(Units{"waiting": 1})
	holder.Settle(nil)
	succeeds(t, <-second)
}

func TestATicketContinuesAndCancelsInAnotherClient(t *testing.T) {
	t.Parallel()
	r := newRig(t, oneSlot, Options{})
	other := open(t, Options{Servers: []string{r.proxy.URL}, UngatedAfter: patience, TryTimeout: tryTimeoutMax})
	holder := r.admit(r.call(one))
	var tickets [2]Ticket
	for _, client := range []*Client{r.Client, other} {
		for at := range tickets {
			_, deferral, err := client.TryAdmit(t.Context(), r.call(one), tickets[at])
			succeeds(t, err)
			same(t, deferral.Limit, "slots")
			tickets[at] = deferral.Ticket
		}
	}
	r.sees(Units{"waiting": 2})
	// An attempt that the cluster never sees must not make the ticket useless.
	r.cutOff()
	_, deferral, err := r.TryAdmit(t.Context(), r.call(one), tickets[0])
	same(t, []any{err, deferral.Local}, []any{nil, true})
	r.mend()
	succeeds(t, other.Cancel(t.Context(), r.call(nil), deferral.Ticket))
	same(t, r.state()["waiting"], int64(1))
	holder.Settle(nil)
	r.sees(Units{"slots": 0})
	grant, _, err := other.AdmitWithin(t.Context(), r.call(one), tickets[1], patience)
	same(t, []any{err, grant != nil}, []any{nil, true})
}

func TestHeartbeatsGoOnUntilTheRelease(t *testing.T) {
	t.Parallel()
	r, extends := newRig(t, oneSlot, Options{}), make(chan map[string]any, 100)
	r.inject(func(w http.ResponseWriter, request *http.Request, node http.Handler) {
		if request.URL.Path == "/v1/extend" {
			extends <- bodyOf(request)
		}
		node.ServeHTTP(w, request)
	})
	grant := r.admit(r.call(one))
	for range 2 {
		select {
		case <-extends:
		case <-time.After(patience):
			t.Fatal("no heartbeat")
		}
	}
	grant.Settle(nil)
	r.sees(Units{"slots": 0})
	same(t, strings.Contains(r.log.String(), "heartbeat"), false)
}

func TestALongCallIsConfirmedOnceItCanNoLongerBeSent(t *testing.T) {
	t.Parallel()
	extends := make(chan map[string]any, 100)
	client := open(t, Options{UngatedAfter: patience, Servers: []string{serve(t, func(w http.ResponseWriter, request *http.Request) {
		if request.URL.Path == "/v1/extend" {
			extends <- bodyOf(request)
		}
		io.WriteString(w, `{"grant": "g", "send_within_ms": 500, "confirm_after_ms": 1, "status": "extended"}`)
	})}})
	succeeds(t, client.Do(t.Context(), Call{Target: "t", Cost: one}, func(grant *Grant) error {
		late, _ := (<-extends)["sent_late_ms"].(float64)
		same(t, []any{late > 0 && late <= 500, grant.InTime()}, []any{true, false})
		return nil
	}))
}

func TestQuotaAndPrice(t *testing.T) {
	t.Parallel()
	r := newRig(t, `prices.model.large = { tokens = "10" }
		limit = [{ name = "budget", each = "tenant", kind = "fixed", cap = "$1", per = "24h" }]`, Options{})
	const tenant = `Müller & "Söhne" +/%2F`
	grant := r.admit(Call{Target: r.target, Tenant: tenant, Labels: map[string]string{"model": "large"}, Cost: Units{"tokens": 1000}})
	grant.Settle(Units{"tokens": 600})
	receipt, err := grant.Wait(t.Context())
	same(t, []any{receipt.PriceUSD, err}, []any{"0.006", nil})
	quota, err := r.Quota(t.Context(), r.target, tenant)
	succeeds(t, err)
	same(t, quota.Limits, []LimitLeft{{
		Name: "budget", Dimension: "micro_usd", Kind: "fixed", Each: "tenant", Enforced: true,
		Cap: 1e6, Used: 6000, Remaining: 994_000, ResetsIn: max(quota.Limits[0].ResetsIn, 1),
	}})
	_, err = r.Quota(t.Context(), "missing", "")
	fails(t, err, ErrTargetUnknown)
}

func TestManyWaitingCallsKeepTheirConnections(t *testing.T) {
	const workers, calls = 40, 5
	r := newRig(t, `limit = [{ name = "slots", dimension = "requests", kind = "slots", cap = 8, ttl = "60s" }]`, Options{})
	var all sync.WaitGroup
	for range workers {
		all.Add(1)
		go func() {
			defer all.Done()
			for range calls {
				if err := <-r.admitLater(t.Context(), r.call(one)); err != nil {
					t.Error(err)
				}
			}
		}()
	}
	all.Wait()
	r.sees(Units{"grants": 0, "waiting": 0})
	// A worker has an ask and a release under way at most, and a dial may lose its race with a connection that comes free.
	if same(t, r.Stats().Admitted, int64(workers*calls)); r.connections.Load() > 3*workers {
		t.Fatalf("%d connections for %d asks", r.connections.Load(), r.Stats().Asks)
	}
}

func TestCloseEndsWaitsDeliversReleasesAndLeavesNoGoroutine(t *testing.T) {
	// Goroutines inherit the label, also those of net/http. The rig's own client is only for the set-up.
	r := newRig(t, oneSlot, Options{})
	holder := r.admit(r.call(one))
	pprof.Do(t.Context(), pprof.Labels("of", "closed-client"), func(ctx context.Context) {
		client := open(t, Options{Servers: servers, Mode: ModeLocal, UngatedAfter: patience})
		holder.Settle(nil)
		grant, err := client.Admit(ctx, r.call(one))
		succeeds(t, err)
		grant.Settle(nil)
		succeeds(t, client.Shutdown(ctx))
		same(t, r.state()["grants"], int64(0))

		holder, client = r.admit(r.call(one)), open(t, Options{Servers: servers, UngatedAfter: patience})
		waiting := make(chan error)
		go func() { waiting <- client.Do(ctx, r.call(one), nil) }()
		r.sees(Units{"waiting": 1})
		succeeds(t, client.Shutdown(ctx))
		fails(t, <-waiting, ErrClosed)
		same(t, r.state()["waiting"], int64(0))
		fails(t, client.Do(ctx, r.call(one), nil), ErrClosed)
		succeeds(t, client.Close())
	})
	r.Close()
	nodes.CloseIdleConnections()
	var profile strings.Builder
	if !becomes(func() bool {
		profile.Reset()
		pprof.Lookup("goroutine").WriteTo(&profile, 1)
		return !strings.Contains(profile.String(), "closed-client")
	}) {
		t.Fatal(&profile)
	}
}

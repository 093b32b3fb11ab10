package weir

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"time"

	"weir.invalid/weir/internal/wire"
)

// soon is a silence that counts as an outage. With the rig's long timeouts, only a fault causes any.
const soon = 200 * time.Millisecond

func TestFailoverPassesAllThatIsNoDecision(t *testing.T) {
	t.Parallel()
	asks := make(chan map[string]any, 100)
	var others []string
	for _, answer := range []func(http.ResponseWriter){
		func(w http.ResponseWriter) { io.WriteString(w, `{"status": "ok"}`) },
		func(w http.ResponseWriter) { http.Error(w, "<html>", 429) },
		func(w http.ResponseWriter) { w.Header().Set("Location", "/elsewhere"); w.WriteHeader(307) },
		func(w http.ResponseWriter) { problem(w, 503, `"reason": "NO_QUORUM"`) },
		func(http.ResponseWriter) { panic(http.ErrAbortHandler) },
	} {
		others = append(others, serve(t, func(w http.ResponseWriter, request *http.Request) {
			asks <- bodyOf(request)
			answer(w)
		}))
	}
	r := newRig(t, roomy, Options{Servers: others})
	same(t, r.admit(r.call(one)).Ungated(), false)
	first := <-asks
	same(t, []any{first["sequence"], first["failover"], first["wait_ms"]}, []any{1.0, true, nil})
	for sequence := 1.0; len(asks) > 0; {
		// The others are probes.
		if ask := <-asks; ask["cost"] != nil {
			sequence++
			same(t, []any{ask["id"], ask["attempt"], ask["sequence"]}, []any{first["id"], first["attempt"], sequence})
		}
	}
	r.sees(Units{"requests": 1})
}

func TestANodeThatHangsIsLeft(t *testing.T) {
	t.Parallel()
	hangs := serve(t, func(_ http.ResponseWriter, request *http.Request) {
		bodyOf(request)
		<-request.Context().Done()
	})
	r := newRig(t, roomy, Options{Servers: []string{hangs}, TryTimeout: tryTimeoutDefault})
	same(t, r.admit(r.call(one)).Ungated(), false)
	r.sees(Units{"requests": 1})
}

func TestLostAnswersAndReleasesAreRepeated(t *testing.T) {
	t.Parallel()
	r := newRig(t, roomy, Options{})
	var asks, releases atomic.Int64
	r.inject(func(w http.ResponseWriter, request *http.Request, node http.Handler) {
		switch {
		case request.URL.Path == "/v1/admit" && asks.Add(1) <= 2:
			node.ServeHTTP(httptest.NewRecorder(), request)
			panic(http.ErrAbortHandler)
		case request.URL.Path == "/v1/release" && releases.Add(1) <= 3:
			panic(http.ErrAbortHandler)
		}
		node.ServeHTTP(w, request)
	})
	r.admit(r.call(hundred)).Settle(Units{"tokens": 40})
	succeeds(t, r.Shutdown(t.Context()))
	same(t, r.state(), map[string]int64{"grants": 0, "waiting": 0, "requests": 1, "tokens": 40})
}

func TestADelayedAskOrCancelTakesNothingBack(t *testing.T) {
	t.Parallel()
	r, asks := newRig(t, roomy, Options{}), make(chan map[string]any, 100)
	// The first ask gets a grant that is lost, and the second is held up.
	r.inject(func(_ http.ResponseWriter, request *http.Request, node http.Handler) {
		if request.URL.Path == "/v1/admit" {
			if asks <- bodyOf(request); len(asks) == 1 {
				node.ServeHTTP(httptest.NewRecorder(), request)
			}
		}
		panic(http.ErrAbortHandler)
	})
	var ticket Ticket
	for range 2 {
		_, deferral, err := r.TryAdmit(t.Context(), r.call(one), ticket)
		succeeds(t, err)
		ticket = deferral.Ticket
	}
	r.mend()
	grant, _, err := r.AdmitWithin(t.Context(), r.call(one), ticket, patience)
	same(t, []any{err, grant != nil}, []any{nil, true})

	lost, delayed := <-asks, <-asks
	same(t, []any{delayed["attempt"], delayed["sequence"]}, []any{lost["attempt"], 2.0})
	body, _ := json.Marshal(delayed)
	response, err := http.Post(r.proxy.URL+"/v1/admit", "application/json", bytes.NewReader(body))
	succeeds(t, err)
	response.Body.Close()
	same(t, response.StatusCode, http.StatusConflict)
	succeeds(t, r.Cancel(t.Context(), r.call(one), ticket))
	same(t, r.state(), map[string]int64{"grants": 1, "waiting": 0, "requests": 1, "tokens": 0})
	grant.Settle(nil)
}

func TestAStaleAskIsRepeatedOnce(t *testing.T) {
	t.Parallel()
	node := serve(t, func(w http.ResponseWriter, _ *http.Request) { problem(w, 409, `"reason": "STALE"`) })
	client := open(t, Options{Servers: []string{node}, UngatedAfter: patience, TryTimeout: tryTimeoutMax})
	_, err := client.Admit(t.Context(), Call{Target: "t", Cost: one})
	fails(t, err, ErrStale)
	same(t, client.Stats().Asks, int64(2))
}

func TestANewAttemptBeginsBeforeTheNumbersRunOut(t *testing.T) {
	t.Parallel()
	for isUnanswered, highest := range map[bool]int{false: wire.SequenceMax / 2, true: wire.SequenceMax} {
		a := attempt{sequence: highest - 1, isUnanswered: isUnanswered}
		a.nextSequence()
		same(t, []any{a.call.Attempt.Attempt, a.sequence}, []any{"", highest})
		a.nextSequence()
		same(t, []any{a.call.Attempt.Attempt != "", a.sequence}, []any{true, 2})
	}
}

func TestALateGrantIsReplaced(t *testing.T) {
	t.Parallel()
	r, asks := newRig(t, roomy, Options{}), make(chan map[string]any, 100)
	r.inject(func(w http.ResponseWriter, request *http.Request, node http.Handler) {
		asks <- bodyOf(request)
		answer := httptest.NewRecorder()
		node.ServeHTTP(answer, request)
		var fields struct {
			SendWithin float64 `json:"send_within_ms"`
		}
		if json.Unmarshal(answer.Body.Bytes(), &fields); len(asks) == 1 {
			time.Sleep(time.Duration(fields.SendWithin+50) * time.Millisecond)
		}
		maps.Copy(w.Header(), answer.Header())
		w.WriteHeader(answer.Code)
		w.Write(answer.Body.Bytes())
	})
	grant := r.admit(r.call(one))
	same(t, r.Stats().LateAnswers > 0, true)
	first, second := <-asks, <-asks
	same(t, []any{second["attempt"], second["send_within_ms"].(float64) >= 200}, []any{first["attempt"], true})
	r.mend()
	r.sees(Units{"grants": 1, "requests": 1})
	eventually(t, "the grant grows old", func() bool { return !grant.InTime() })
}

func TestTheOpenModeReportsWhatItLetThrough(t *testing.T) {
	t.Parallel()
	r := newRig(t, roomy, Options{UngatedAfter: soon})
	r.cutOff()
	for _, result := range []Result{{Actual: Units{"tokens": 40}}, {Outcome: OutcomeNotSent}, {}} {
		grant := r.admit(r.call(hundred))
		same(t, grant.Ungated(), true)
		grant.Release(result)
	}
	// The cluster refuses a report with this call, which must not cost the others theirs.
	r.admit(Call{Target: r.target, Cost: one, Tenant: "forbidden"}).Settle(nil)
	r.logs("the mode decides")
	r.inject(func(w http.ResponseWriter, request *http.Request, node http.Handler) {
		calls, _ := bodyOf(request)["calls"].([]any)
		for _, call := range calls {
			if call.(map[string]any)["tenant"] == "forbidden" {
				problem(w, 403, `"reason": "FORBIDDEN"`)
				return
			}
		}
		node.ServeHTTP(w, request)
	})
	r.sees(Units{"requests": 2, "tokens": 140})
	eventually(t, "all reported", func() bool { return r.Stats().ReportsPending == 0 })
	stats := r.Stats()
	same(t, []int64{stats.Ungated, stats.ReportsDone, stats.ReportsLost, stats.Outages, stats.TargetsOut}, []int64{4, 2, 1, 1, 0})
	same(t, r.admit(r.call(one)).Ungated(), false)
}

func TestShutdownSaysWhatWasLost(t *testing.T) {
	t.Parallel()
	r := newRig(t, roomy, Options{UngatedAfter: soon})
	gated := r.admit(r.call(one))
	r.cutOff()
	gated.Settle(nil)
	r.admit(r.call(one)).Settle(nil)
	ctx, cancel := context.WithTimeout(t.Context(), soon)
	defer cancel()
	fails(t, r.Shutdown(ctx), ErrUnavailable)
	stats := r.Stats()
	same(t, []int64{stats.ReleasesLost, stats.ReportsLost, stats.ReleasesPending, stats.ReportsPending}, []int64{1, 1, 0, 0})
}

func TestTheClosedModeRefuses(t *testing.T) {
	t.Parallel()
	r := newRig(t, roomy, Options{Mode: ModeClosed, UngatedAfter: soon})
	r.cutOff()
	fails(t, <-r.admitLater(t.Context(), r.call(one)), ErrUnavailable)
	_, err := r.Quota(t.Context(), r.target, "")
	fails(t, err, ErrUnavailable)
	r.mend()
	eventually(t, "calls go on", func() bool { return <-r.admitLater(t.Context(), r.call(one)) == nil })
}

func TestTheLocalModeTakesItsShareOfRealCaps(t *testing.T) {
	t.Parallel()
	r := newRig(t, `limit = [{ name = "slots", dimension = "requests", kind = "slots", cap = 4, ttl = "60s" },
		{ name = "large", dimension = "tokens", only = { model = "large" }, cap = 1000, per = "1h" }]`,
		Options{Mode: ModeLocal, LocalShare: 0.5, UngatedAfter: soon})
	r.admit(r.call(one)).Settle(nil)
	large := Call{Target: r.target, Cost: Units{"tokens": 100}, Labels: map[string]string{"model": "large"}}
	checked, _, _ := large.checked("")
	eventually(t, "the caps are read", func() bool { return !r.shares.Take(&checked, time.Now(), time.Now()).Never })
	r.cutOff()
	running := []*Grant{r.admit(r.call(hundred)), r.admit(r.call(hundred))}
	for _, call := range []Call{r.call(one), large} {
		_, deferral, err := r.TryAdmit(t.Context(), call, "")
		same(t, []any{err, deferral != nil}, []any{nil, true})
	}
	running[0].Settle(nil)
	same(t, r.admit(r.call(one)).Ungated(), true)
	fails(t, <-r.admitLater(t.Context(), Call{Target: "never/read", Cost: one}), ErrUnavailable)
}

func TestASpentLimitStaysSpent(t *testing.T) {
	t.Parallel()
	r := newRig(t, `limit = [{ name = "own", each = "tenant", dimension = "requests", cap = 1, per = "1h" }]`, Options{UngatedAfter: soon})
	r.admit(r.call(one)).Settle(nil)
	_, deferral, err := r.TryAdmit(t.Context(), r.call(one), "")
	succeeds(t, err)
	r.cutOff()
	stranger := open(t, Options{Servers: []string{r.proxy.URL}, UngatedAfter: soon})
	for client, ticket := range map[*Client]Ticket{r.Client: "", stranger: deferral.Ticket} {
		grant, err := client.Admit(t.Context(), Call{Target: r.target, Tenant: "other", Cost: one})
		same(t, []any{err, grant.Ungated()}, []any{nil, true})
		_, held, err := client.TryAdmit(t.Context(), r.call(one), ticket)
		same(t, []any{err, held != nil && held.EarliestIn > 50*time.Minute}, []any{nil, true})
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	same(t, fails(t, <-r.admitLater(ctx, r.call(one)), ErrDeadline).Limit, "own")
}

func TestAGrantThatReplacesALateOneReopensNoLimit(t *testing.T) {
	t.Parallel()
	r := newRig(t, roomy, Options{UngatedAfter: soon})
	var asks atomic.Int32
	r.inject(func(w http.ResponseWriter, request *http.Request, node http.Handler) {
		if request.URL.Path != "/v1/admit" {
			node.ServeHTTP(w, request)
			return
		}
		switch asks.Add(1) {
		case 1:
			// Another call is rejected while this grant, which any delay makes late, is on its way.
			<-r.admitLater(t.Context(), r.call(one))
			io.WriteString(w, `{"grant": "late", "send_within_ms": 0.001}`)
		case 2:
			problem(w, 429, `"reason": "QUEUE_FULL", "limit": "own", "earliest_in_ms": 3600000, "own_limit": {"each": "tenant"}`)
		default:
			node.ServeHTTP(w, request)
		}
	})
	r.admit(r.call(one)).Settle(nil)
	same(t, r.Stats().LateAnswers > 0, true)
	r.cutOff()
	same(t, fails(t, <-r.admitLater(t.Context(), r.call(one)), ErrQueueFull).Limit, "own")
}

func TestOnlySilenceIsAnOutage(t *testing.T) {
	t.Parallel()
	for _, it := range []struct {
		status int
		fields string
		want   error
	}{
		{401, `"reason": "UNAUTHENTICATED"`, ErrDenied},
		{403, `"of": "a proxy"`, ErrDenied},
		{503, `"reason": "NO_QUORUM", "refusal": true`, ErrDenied},
		{503, `"reason": "OVERLOADED", "retry_in_ms": 10`, context.DeadlineExceeded},
		{400, `"reason": "OF_A_LATER_RELEASE"`, ErrInvalid},
	} {
		node := serve(t, func(w http.ResponseWriter, _ *http.Request) { problem(w, it.status, it.fields) })
		dead := serve(t, func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) })
		client := open(t, Options{Servers: []string{dead, node}, UngatedAfter: time.Millisecond, TryTimeout: tryTimeoutMax})
		limit := patience
		if it.want == context.DeadlineExceeded {
			limit = time.Second
		}
		ctx, cancel := context.WithTimeout(t.Context(), limit)
		_, err := client.Admit(ctx, Call{Target: "t", Cost: one})
		cancel()
		fails(t, err, it.want)
	}
}

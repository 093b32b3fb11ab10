package weir

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"weir.invalid/weir/internal/wire"
)

// keptRig has an imitated node, and a clock for kept releases that only the test moves.
type keptRig struct {
	*Client
	dead, released sync.Map // by target, and by grant
	passed, tries  atomic.Int64
}

func newKeptRig(t *testing.T, level int) *keptRig {
	r := &keptRig{}
	r.dead.Store("a", nil)
	var grants atomic.Int64
	node := serve(t, func(w http.ResponseWriter, request *http.Request) {
		body := bodyOf(request)
		if request.URL.Path == "/v1/admit" {
			fmt.Fprintf(w, `{"grant": "%s%d", "send_within_ms": 60000, "feature_level": %d}`, body["target"], grants.Add(1), level)
			return
		}
		r.tries.Add(1)
		if _, isDead := r.dead.Load(body["grant"].(string)[:1]); isDead {
			problem(w, 503, `"reason": "NO_QUORUM"`)
			return
		}
		if actual, _ := body["actual"].(map[string]any); actual["refused"] != nil {
			problem(w, 400, `"reason": "MALFORMED"`)
			return
		}
		r.released.Store(body["grant"], body)
		io.WriteString(w, `{"status": "applied"}`)
	})
	r.Client = open(t, Options{Servers: []string{node}, UngatedAfter: patience, TryTimeout: tryTimeoutMax})
	began := time.Now()
	r.deliverFor, r.kept.now = 50*time.Millisecond, func() time.Time { return began.Add(time.Duration(r.passed.Load())) }
	return r
}

// end releases a new call, and waits until its first tries have failed.
func (r *keptRig) end(t *testing.T, target string, result Result, response *wire.Response) {
	grant, err := r.Admit(t.Context(), Call{Target: target, Cost: one})
	succeeds(t, err)
	grant.call.release(result, response)
	_, err = grant.Wait(t.Context())
	fails(t, err, ErrUnavailable)
}

func (r *keptRig) field(grant, name string) any {
	body, _ := r.released.Load(grant)
	fields, _ := body.(map[string]any)
	return fields[name]
}

func TestReleasesOutlastAnOutageWithoutWaitsThatHavePassed(t *testing.T) {
	t.Parallel()
	r := newKeptRig(t, 5)
	r.dead.Store("b", nil)
	headers := map[string]string{"retry-after": "20", "x-ratelimit-remaining": "0"}
	r.end(t, "a", Result{}, &wire.Response{Status: 200, Headers: headers, Usage: `{"total_tokens":7}`})
	r.end(t, "a", Result{}, &wire.Response{Status: 429, Headers: headers, Error: "try again in 20s"})
	r.end(t, "a", Result{Outcome: OutcomeThrottled, RetryAfter: time.Hour}, nil)
	r.end(t, "b", Result{Outcome: OutcomeNotSent}, nil)
	r.passed.Store(int64(20 * time.Minute))
	began, before := time.Now(), r.tries.Load()
	r.dead.Delete("b")
	eventually(t, "the other target's release", func() bool { return r.field("b4", "outcome") == "not_sent" })
	if tries := r.tries.Load() - before; tries > 3+int64(time.Since(began)/keptPauseMin) {
		t.Errorf("%d tries in %v", tries, time.Since(began))
	}
	r.dead.Delete("a")
	eventually(t, "all releases", func() bool { return r.Stats().ReleasesPending == 0 })
	same(t, r.Stats().ReleasesLost, int64(0))
	same(t, r.field("a1", "response"), map[string]any{"status": 200.0, "usage": `{"total_tokens":7}`})
	same(t, []any{r.field("a2", "outcome"), r.field("a2", "retry_after_ms"), r.field("a2", "response")}, []any{"throttled", nil, nil})
	same(t, r.field("a3", "retry_after_ms"), 40*60_000.0)
}

func TestAKeptReleaseThatIsRefusedGoesWithoutItsResult(t *testing.T) {
	t.Parallel()
	r := newKeptRig(t, 5)
	r.end(t, "a", Result{Outcome: OutcomeFailed, Actual: Units{"refused": 1}}, nil)
	r.dead.Clear()
	eventually(t, "the release", func() bool { return r.Stats().ReleasesPending == 0 })
	same(t, r.Stats().ReleasesLost, int64(0))
	same(t, []any{r.field("a1", "outcome"), r.field("a1", "actual")}, []any{"failed", nil})
}

func TestShutdownWaitsForKeptReleasesOnlyIfTheirTargetHasAnswered(t *testing.T) {
	t.Parallel()
	r := newKeptRig(t, 5)
	r.end(t, "a", Result{}, nil)
	// Its context never ends.
	fails(t, r.Shutdown(t.Context()), ErrUnavailable)
	same(t, r.Stats().ReleasesLost, int64(1))

	r = newKeptRig(t, 5)
	r.end(t, "a", Result{Outcome: OutcomeFailed}, nil)
	r.dead.Clear()
	grant, err := r.Admit(t.Context(), Call{Target: "a", Cost: one})
	succeeds(t, err)
	defer grant.Release(Result{})
	succeeds(t, r.Shutdown(t.Context()))
	same(t, r.field("a1", "outcome"), "failed")
}

func TestAReleaseIsGivenUpAfterADayOrBeforeLevel5(t *testing.T) {
	t.Parallel()
	for level, lost := range map[int]int64{4: 1, 5: 0} {
		r := newKeptRig(t, level)
		r.end(t, "a", Result{}, nil)
		same(t, r.Stats().ReleasesLost, lost)
		r.passed.Store(int64(keptFor))
		eventually(t, "the loss", func() bool { return r.Stats().ReleasesPending == 0 })
		same(t, r.Stats().ReleasesLost, int64(1))
	}
}

func TestKeptReleasesAreBoundedInNumberAndSize(t *testing.T) {
	t.Parallel()
	for _, size := range []int{10, 8000} {
		r := newKeptRig(t, 5)
		r.nodes.Level.Note(5)
		request := wire.Release{Grant: "a", Response: &wire.Response{Status: 200, Usage: strings.Repeat("x", size)}}
		count := 0
		for r.keepRelease("a", request, r.kept.now()) {
			count++
		}
		if most := min(keptMax, keptBytesMax/size); count > most || count < most*98/100 {
			t.Errorf("%d releases of %d bytes are kept", count, size)
		}
		fails(t, r.Close(), ErrUnavailable)
		same(t, r.Stats().ReleasesLost, int64(count))
	}
}

func TestKeptReleasesLeaveRoomForThoseOfOtherTargets(t *testing.T) {
	t.Parallel()
	r := newKeptRig(t, 5)
	r.deliverFor = patience
	grant, err := r.Admit(t.Context(), Call{Target: "b", Cost: one})
	succeeds(t, err)
	for r.keepRelease("a", wire.Release{Grant: "a"}, r.kept.now()) {
	}
	same(t, r.Stats().ReleasesPending, int64(keptMax))
	grant.Release(Result{})
	_, err = grant.Wait(t.Context())
	succeeds(t, err)
	fails(t, r.Close(), ErrUnavailable)
}

func TestAReleaseThatIsStillRepeatedLeavesOutWhatIsOutOfDate(t *testing.T) {
	t.Parallel()
	r := newKeptRig(t, 5)
	r.deliverFor = patience
	release := func(age time.Duration, status int, headers map[string]string) string {
		r.dead.Store("a", nil)
		grant, err := r.Admit(t.Context(), Call{Target: "a", Cost: one})
		succeeds(t, err)
		tries := r.tries.Load()
		grant.call.release(Result{}, &wire.Response{Status: status, Headers: headers})
		eventually(t, "a first try", func() bool { return r.tries.Load() > tries })
		r.passed.Add(int64(age))
		// The next one may have been encoded already.
		tries = r.tries.Load()
		eventually(t, "two more tries", func() bool { return r.tries.Load() > tries+1 })
		r.dead.Delete("a")
		_, err = grant.Wait(t.Context())
		succeeds(t, err)
		return string(grant.Handle())
	}
	for age, want := range map[time.Duration]bool{freshFor - time.Second: true, freshFor: false} {
		response := r.field(release(age, 200, map[string]string{"x-ratelimit-remaining-requests": "0"}), "response")
		same(t, []any{age, response.(map[string]any)["headers"] != nil}, []any{age, want})
	}
	grant := release(freshFor, 429, map[string]string{"retry-after": "12"})
	same(t, []any{r.field(grant, "outcome"), r.field(grant, "retry_after_ms"), r.field(grant, "response")}, []any{"throttled", 2000.0, nil})
}

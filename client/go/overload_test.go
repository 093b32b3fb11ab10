package weir

import (
	"context"
	"io"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"weir.invalid/weir/internal/wire"
)

// crowd lets so many calls wait for a time, and returns how many of them went out.
func crowd(t *testing.T, client *Client, calls int, length time.Duration) int64 {
	ctx, cancel := context.WithCancel(t.Context())
	defer time.AfterFunc(length, cancel).Stop()
	var sent atomic.Int64
	var waiting sync.WaitGroup
	for range calls {
		waiting.Add(1)
		go func() {
			defer waiting.Done()
			client.Do(ctx, Call{Target: "t", Cost: one}, func(*Grant) error { sent.Add(1); return nil })
		}()
	}
	waiting.Wait()
	return sent.Load()
}

func TestOnlyAMissingQuorumIsAnOutage(t *testing.T) {
	t.Parallel()
	noQuorum := func(w http.ResponseWriter) { problem(w, 503, `"reason": "NO_QUORUM"`) }
	unknown := func(w http.ResponseWriter) { problem(w, 404, `"reason": "PATH_UNKNOWN"`) }
	says := func(text string) func(http.ResponseWriter) {
		return func(w http.ResponseWriter) { io.WriteString(w, text) }
	}
	for name, it := range map[string]struct {
		liveness, cancel func(http.ResponseWriter)
		isOutage         bool
	}{
		"recent evidence":              {says(`{"quorum_age_ms": 20}`), noQuorum, false},
		"old evidence":                 {says(`{"quorum_age_ms": 60000}`), noQuorum, true},
		"no evidence":                  {says(`{}`), noQuorum, true},
		"release 1.0 with a leader":    {unknown, says(`{"status": "nothing"}`), false},
		"release 1.0 without a leader": {unknown, noQuorum, true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			node := serve(t, func(w http.ResponseWriter, request *http.Request) {
				switch request.URL.Path {
				case "/v1/liveness":
					it.liveness(w)
				case "/v1/cancel":
					it.cancel(w)
				default:
					noQuorum(w)
				}
			})
			client := open(t, Options{Servers: []string{node}, UngatedAfter: soon, TryTimeout: tryTimeoutMax})
			length := map[bool]time.Duration{false: 1500 * time.Millisecond, true: patience}[it.isOutage]
			same(t, crowd(t, client, 1, length) == 1, it.isOutage)
		})
	}
}

func TestTwoFrozenNodesOfFiveAreNoOutage(t *testing.T) {
	t.Parallel()
	// No ask is decided. The nodes that are up have no evidence in an election, which ends within the silence.
	for name, frozen := range map[string][]int{"probed first": {0, 1}, "probed after one that is up": {1, 2}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var (
				mu       sync.Mutex
				probed   []int
				evidence atomic.Int64
				five     []string
			)
			for node := range 5 {
				five = append(five, serve(t, func(w http.ResponseWriter, request *http.Request) {
					if request.URL.Path != "/v1/liveness" {
						problem(w, 503, `"reason": "NO_QUORUM"`)
						return
					}
					mu.Lock()
					isElected := len(probed) > 0
					if !slices.Contains(probed, node) {
						probed = append(probed, node)
					}
					isFrozen := slices.Contains(frozen, slices.Index(probed, node))
					mu.Unlock()
					switch {
					case isFrozen:
						<-request.Context().Done()
					case isElected:
						io.WriteString(w, `{"quorum_age_ms": 20}`)
						evidence.Add(1)
					default:
						io.WriteString(w, `{}`)
					}
				}))
			}
			client := open(t, Options{Servers: five})
			go client.Admit(t.Context(), Call{Target: "t", Cost: one})
			eventually(t, "evidence or an outage", func() bool { return evidence.Load()+client.Stats().Outages > 0 })
			same(t, client.Stats().Outages, int64(0))
		})
	}
}

func TestNodesThatRefusedAreProbedAgainBeforeAnOutage(t *testing.T) {
	t.Parallel()
	// Each node refuses its first probe. The one that is probed first stays down, and the others then have a quorum.
	var probes, evidence atomic.Int64
	var three []string
	for range 3 {
		var first atomic.Int64
		three = append(three, serve(t, func(w http.ResponseWriter, request *http.Request) {
			if request.URL.Path != "/v1/liveness" || first.CompareAndSwap(0, probes.Add(1)) || first.Load() == 1 {
				problem(w, 503, `"reason": "NO_QUORUM"`)
				return
			}
			io.WriteString(w, `{"quorum_age_ms": 20}`)
			evidence.Add(1)
		}))
	}
	client := open(t, Options{Servers: three})
	go client.Admit(t.Context(), Call{Target: "t", Cost: one})
	eventually(t, "evidence or an outage", func() bool { return evidence.Load()+client.Stats().Outages > 0 })
	same(t, client.Stats().Outages, int64(0))
}

func TestNodesThatMayHangAreProbedBeforeTheOutageIsDue(t *testing.T) {
	t.Parallel()
	five := []string{"127.0.0.1:1", "127.0.0.1:2", "127.0.0.1:3", "127.0.0.1:4", "127.0.0.1:5"}
	client, now := open(t, Options{Servers: five, UngatedAfter: time.Hour, TryTimeout: 10 * time.Second}), time.Now()
	client.breakers.Missed("t", now.Add(-59*time.Minute), now)
	p := prober{Client: client, probedAt: now}
	for node, latest := range []time.Duration{45 * time.Second, 55 * time.Second} {
		client.breakers.ProbeFailed("t", node, false, now)
		if pause := p.pause(client.breakers.Call("t", now)); pause > latest || pause < latest-time.Since(now) {
			t.Errorf("after %d failed probes the pause is %v, not %v", node+1, pause, latest)
		}
	}
}

func TestAnOutageDoesNotWaitForAnAskThatHangs(t *testing.T) {
	t.Parallel()
	node := serve(t, func(w http.ResponseWriter, request *http.Request) {
		if bodyOf(request)["sequence"] == 2.0 && request.URL.Path == "/v1/admit" {
			<-request.Context().Done()
		}
		problem(w, 503, `"reason": "NO_QUORUM"`)
	})
	client := open(t, Options{Servers: []string{node}, UngatedAfter: time.Second, TryTimeout: tryTimeoutMax})
	same(t, crowd(t, client, 1, tryTimeoutMax/2), int64(1))
}

func TestTheAnswerToAnAskThatAnOutageHasOvertakenEndsIt(t *testing.T) {
	t.Parallel()
	overtaken := make(chan struct{})
	node := serve(t, func(w http.ResponseWriter, request *http.Request) {
		if bodyOf(request)["sequence"] != 2.0 || request.URL.Path != "/v1/admit" {
			problem(w, 503, `"reason": "NO_QUORUM"`)
			return
		}
		select {
		case <-overtaken:
			problem(w, 429, `"reason": "DEFERRED"`)
		case <-request.Context().Done():
		}
	})
	client := open(t, Options{Servers: []string{node}, UngatedAfter: time.Second, TryTimeout: tryTimeoutMax})
	same(t, []int64{crowd(t, client, 1, tryTimeoutMax/2), client.Stats().TargetsOut}, []int64{1, 1})
	close(overtaken)
	eventually(t, "the outage ends", func() bool { return client.Stats().TargetsOut == 0 })
}

func TestACrowdAsksOneAtATimeWhileTheClusterIsInTrouble(t *testing.T) {
	t.Parallel()
	for fields, most := range map[string]int64{`"reason": "NO_QUORUM"`: 15, `"reason": "OVERLOADED", "retry_in_ms": 400`: 4} {
		var asks atomic.Int64
		node := serve(t, func(w http.ResponseWriter, request *http.Request) {
			if request.URL.Path == "/v1/admit" {
				asks.Add(1)
			}
			problem(w, 503, fields)
		})
		client := open(t, Options{Servers: []string{node}, UngatedAfter: patience, TryTimeout: tryTimeoutMax})
		client.TryAdmit(t.Context(), Call{Target: "t", Cost: one}, "")
		if crowd(t, client, 200, time.Second) != 0 || asks.Load() > most {
			t.Errorf("%s: %d asks", fields, asks.Load())
		}
	}
}

func TestALateAnswerKeepsItsConnection(t *testing.T) {
	t.Parallel()
	r, late := newRig(t, roomy, Options{TryTimeout: time.Millisecond}), make(chan error, 1)
	r.inject(func(w http.ResponseWriter, request *http.Request, _ http.Handler) {
		bodyOf(request)
		time.Sleep(soon)
		problem(w, 503, `"reason": "OVERLOADED", "retry_in_ms": 60000`)
		late <- request.Context().Err()
	})
	_, deferral, err := r.TryAdmit(t.Context(), r.call(one), "")
	same(t, []any{err, deferral.Local, <-late}, []any{nil, true, nil})
	eventually(t, "the late refusal pauses the client", func() bool { return r.pacer.Paused() > patience })
}

func TestDistrustedCallsAreDeniedWithoutPauses(t *testing.T) {
	t.Parallel()
	node := serve(t, func(w http.ResponseWriter, _ *http.Request) {
		problem(w, 503, `"reason": "NO_QUORUM", "refusal": true`)
	})
	client := open(t, Options{Servers: []string{node}, UngatedAfter: patience, TryTimeout: tryTimeoutMax})
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	for range 100 {
		_, err := client.Admit(ctx, Call{Target: "t", Cost: one})
		fails(t, err, ErrDenied)
	}
}

func TestNoRequestOutlastsShutdown(t *testing.T) {
	t.Parallel()
	var began, ended atomic.Int64
	node := serve(t, func(_ http.ResponseWriter, request *http.Request) {
		bodyOf(request)
		began.Add(1)
		<-request.Context().Done()
		ended.Add(1)
	})
	client := open(t, Options{Servers: []string{node}, TryTimeout: tryTimeoutMax})
	for range firstTriesMax + 10 {
		client.cancelLater(wire.Cancel{})
	}
	eventually(t, "the first tries", func() bool { return began.Load() == firstTriesMax })
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	fails(t, client.Shutdown(ctx), ErrUnavailable)
	same(t, client.Stats().ReleasesLost, int64(firstTriesMax+10))
	eventually(t, "all are closed", func() bool { return ended.Load() == firstTriesMax })
	same(t, began.Load(), int64(firstTriesMax))
}

func TestACallWithAPlaceDoesNotSitOutALongPause(t *testing.T) {
	t.Parallel()
	var asks atomic.Int64
	var counted atomic.Value
	node := serve(t, func(w http.ResponseWriter, request *http.Request) {
		switch asks.Add(1) {
		case 1:
			counted.Store(request.Header.Get("Weir-Asks"))
			problem(w, 429, `"reason": "DEFERRED"`)
		case 2:
			problem(w, 503, `"reason": "OVERLOADED", "retry_in_ms": 60000`)
		default:
			io.WriteString(w, `{"grant": "g", "send_within_ms": 60000, "status": "applied"}`)
		}
	})
	client := open(t, Options{Servers: []string{node}, TryTimeout: tryTimeoutMax})
	same(t, crowd(t, client, 1, 30*time.Second), int64(1))
	same(t, counted.Load().(string), "1")
	same(t, crowd(t, client, 1, placedPauseMax), int64(0))
}

func TestALateAnswerGivesLaterCallsMoreTime(t *testing.T) {
	t.Parallel()
	const takes = 600 * time.Millisecond
	node := serve(t, func(w http.ResponseWriter, request *http.Request) {
		if request.URL.Path == "/v1/admit" {
			time.Sleep(takes)
		}
		io.WriteString(w, `{"grant": "g", "send_within_ms": 60000, "status": "applied", "quorum_age_ms": 1}`)
	})
	// Even the doubled timeouts of one call are too short.
	client := open(t, Options{Servers: []string{node}, TryTimeout: takes / 5, UngatedAfter: time.Hour})
	same(t, crowd(t, client, 1, patience), int64(1))
}

func TestSlowCommitsServeEveryCallThoughOtherAnswersAreQuick(t *testing.T) {
	t.Parallel()
	// An election, and then commits that each wait for the one before: three syncs of 1.5 s.
	const commit = 4500 * time.Millisecond
	electedAt := time.Now().Add(ungatedAfterDefault + time.Second)
	node := func(w http.ResponseWriter, request *http.Request) {
		if bodyOf(request)["target"] == "t" && request.URL.Path == "/v1/admit" {
			if time.Now().Before(electedAt) {
				problem(w, 503, `"reason": "NO_QUORUM"`)
				return
			}
			sleep(request.Context(), commit)
		}
		io.WriteString(w, `{"grant": "g", "send_within_ms": 60000, "status": "applied", "quorum_age_ms": 1}`)
	}
	client := open(t, Options{Servers: []string{serve(t, node), serve(t, node), serve(t, node)}})
	go func() {
		for sleep(t.Context(), pauseMin) {
			client.Do(t.Context(), Call{Target: "quick", Cost: one}, func(*Grant) error { return nil })
		}
	}()
	same(t, []int64{crowd(t, client, 1, patience), client.Stats().Ungated}, []int64{1, 0})
}

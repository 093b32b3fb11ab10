package outage

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"weir.invalid/weir/internal/wire"
)

func at(seconds float64) time.Time { return time.Unix(1e9, 0).Add(time.Duration(seconds * 1e9)) }

func from[T any](t *testing.T, text string) *T {
	t.Helper()
	value := new(T)
	if err := json.Unmarshal([]byte(text), value); err != nil {
		t.Fatal(err)
	}
	return value
}

func callOf(tenant, id, model string, tokens int64) *wire.Call {
	return &wire.Call{
		Attempt: wire.Attempt{Target: "t", Tenant: tenant, ID: id},
		Labels:  map[string]string{"model": model}, Cost: map[string]int64{"requests": 1, "tokens": tokens},
	}
}

func TestWhatAnOutageNeeds(t *testing.T) {
	// Each event has a node or a time, and then its own time. A star says that there is an outage after it.
	// A probe that is "old" was answered without recent evidence.
	const threeSilent = "miss 0 0, miss 1 0, miss 2 0, "
	for claim, events := range map[string]string{
		"missed asks alone begin none":             threeSilent + "miss 0 60",
		"time and three failed probes":             threeSilent + "fail 0 1, fail 1 2.9, fail 2 3 *",
		"one failed probe is too few for one node": "miss 0 0, fail 0 9, fail 0 9 *",
		"a missed ask makes no node silent":        threeSilent + "fail 0 4, fail 1 5, fail 2 6 *",
		"a node that is up counts at the end":      threeSilent + "old 2 1, fail 0 2, fail 1 3, old 2 3.1 *",
		"three nodes must be silent":               "miss 0 0, fail 0 4, fail 1 5, fail 1 6, fail 2 7 *",
		"recent evidence begins anew":              threeSilent + "fail 2 1, lived 1.9 2, fail 0 5, fail 1 5, fail 2 5 *",
		"old evidence moves the start":             threeSilent + "fail 1 1, fail 2 2, lived 1 2.5, fail 0 3.9, fail 0 4 *",
		"not before the last answer":               "answer 0 2, " + threeSilent + "fail 0 3, fail 2 3, fail 1 4.9, fail 2 5 *",
		"a stall of the process is cut":            threeSilent + "fail 0 1, fail 2 1, stall 10 11.5, fail 1 12.9, fail 2 13 *",
		"an answer to an ask ends it":              threeSilent + "fail 0 3, fail 1 3, fail 2 3 *, answer 0 4",
		"two answered probes in a row end it":      threeSilent + "fail 0 3, fail 1 3, fail 2 3 *, probe 0 4 *, fail 0 5 *, probe 0 6 *, probe 0 7",
	} {
		b := NewBreakers(3*time.Second, 5)
		if strings.HasSuffix(claim, "one node") {
			b = NewBreakers(3*time.Second, 1)
		}
		for event := range strings.SplitSeq(events, ", ") {
			var kind string
			var value, now float64
			fmt.Sscan(event, &kind, &value, &now)
			switch kind {
			case "miss":
				b.Missed("t", at(now), at(now))
			case "fail", "old":
				b.ProbeFailed("t", int(value), kind == "old", at(now))
			case "lived":
				b.Lived("t", at(value), at(now))
			case "stall":
				b.Stalled("t", at(value).Sub(at(0)), at(now))
			default:
				b.Answered("t", kind == "probe", at(now))
			}
			if b.Call("t", at(now)).IsOut() != strings.HasSuffix(event, "*") || b.Call("other", at(now)).IsOut() {
				t.Errorf("%s: wrong after %q", claim, event)
			}
		}
	}
}

func TestATargetThatNobodyNeedsIsForgotten(t *testing.T) {
	b := NewBreakers(time.Second, 1)
	b.Call("t", at(0))
	b.Missed("t", at(0), at(0))
	b.ProbeFailed("t", 0, false, at(2))
	b.ProbeFailed("t", 0, false, at(2))
	for _, now := range []float64{20, 40} {
		if _, goesOn := b.KeepsProbing("t", at(now)); goesOn != (now < 30) || goesOn != (b.Out() == 1) {
			t.Fatalf("wrong after %v s", now)
		}
	}
}

func TestWhatASpentLimitHolds(t *testing.T) {
	const waits = `"reason": "DEFERRED", "limit": "l", "earliest_in_ms": 100000, "place": 9`
	calls := []*wire.Call{callOf("a", "1", "m", 1), callOf("a", "2", "m", 1), callOf("a", "3", "n", 1), callOf("b", "4", "m", 1)}
	// For the call itself, another of its tenant, one for another model, and one of another tenant.
	for answer, want := range map[string]string{
		waits: "0 0 0 0",
		waits + `, "own_limit": {"each": "tenant"}`:                                          "100 100 100 0",
		waits + `, "own_limit": {"each": "model"}`:                                           "100 100 0 0",
		waits + `, "own_limit": {"each": "tenant", "room_in_ms": 200000}`:                    "200 200 200 0",
		waits + `, "own_limit": {}`:                                                          "100 100 100 10",
		waits + `, "own_limit": {"only": "model", "room_in_ms": 30000}`:                      "100 100 0 30",
		`"reason": "QUEUE_FULL", "earliest_in_ms": 50000, "own_limit": {"room_in_ms": 1000}`: "50! 50! 50! 50!",
	} {
		spent := NewSpent()
		spent.Declined(calls[:1], from[wire.Problem](t, "{"+answer+"}"), at(0))
		var got []string
		for _, call := range calls {
			hold, _ := spent.Holds(call, time.Time{}, at(0))
			got = append(got, fmt.Sprint(max(hold.Until.Sub(at(0)).Seconds(), 0), map[bool]string{true: "!"}[hold.Rejects]))
			if _, isHeld := spent.Holds(call, time.Time{}, at(200)); isHeld {
				t.Errorf("%s: held for ever", answer)
			}
		}
		if strings.Join(got, " ") != want {
			t.Errorf("%s: got %v, want %s", answer, got, want)
		}
	}
}

func TestOnlyALaterGrantThatIsCountedReopensAnAccount(t *testing.T) {
	spent := NewSpent()
	answer := `{"earliest_in_ms": 100000, "own_limit": {"each": "tenant", "dimension": "micro_usd"}}`
	spent.Declined([]*wire.Call{callOf("a", "1", "m", 1)}, from[wire.Problem](t, answer), at(5))
	for _, it := range []struct {
		askedAt float64
		price   int64
		isHeld  bool
	}{{4, 1, true}, {6, 0, true}, {6, 1, false}} {
		spent.Admitted(callOf("a", "2", "m", 1), map[string]int64{"micro_usd": it.price}, at(it.askedAt))
		if _, isHeld := spent.Holds(callOf("a", "3", "m", 1), time.Time{}, at(7)); isHeld != it.isHeld {
			t.Fatalf("%+v", it)
		}
	}
}

func sharesOf(t *testing.T, target string) *Shares {
	shares := NewShares(0.25)
	shares.WantsPolicy("t", at(0))
	shares.Learn("t", from[wire.Target](t, target), at(0))
	return shares
}

func TestNoWindowHasMoreThanTheShare(t *testing.T) {
	for seed := range uint64(20) {
		random := rand.New(rand.NewPCG(seed, 0))
		shares := sharesOf(t, `{"policy": {"limits": [{"dimension": "tokens", "cap": 4000, "per_us": 10000000}]}}`)
		sent, total := map[float64]int64{}, int64(0)
		for now := 0.0; now < 100; now += random.Float64() * random.Float64() {
			if tokens := 1 + random.Int64N(250); shares.Take(callOf("a", "", "m", tokens), at(0), at(now)).Free != nil {
				sent[now], total = tokens, total+tokens
			}
		}
		for start := range sent {
			window := int64(0)
			for now, tokens := range sent {
				if start <= now && now <= start+10 {
					window += tokens
				}
			}
			if window > 1000 || total < 7000 {
				t.Fatalf("seed %d: %d in a window, and %d in all", seed, window, total)
			}
		}
	}
}

func TestWhichLimitsAreShared(t *testing.T) {
	const rate = `"dimension": "requests", "cap": 160, "per_us": 1000000`
	const prices = `"prices": {"model": {"values": {"m": {"pico_usd": {"tokens": 1000000}}, "x": {"pico_usd": {"tokens": 2000000}}}}}`
	// Of 20 calls at once, how many go out. A full bucket has a sixteenth of the cap.
	for target, want := range map[string]int{
		`"limits": [{` + rate + `}]}`:                                                            10,
		`"scoped_limits": [{` + rate + `, "enforce": false}]}`:                                   20,
		`"scoped_limits": [{` + rate + `, "each": "tenant"}]}`:                                   20,
		`"scoped_limits": [{` + rate + `, "each": "tenant", "caps": {"a": 0}}]}`:                 0,
		`"scoped_limits": [{` + rate + `, "only": {"model": {"names": ["m"]}}}]}`:                10,
		`"scoped_limits": [{` + rate + `, "only": {"model": {"names": ["x"]}}}]}`:                20,
		`"scoped_limits": [{"dimension": "requests", "cap": 12, "kind": "SCOPED_KIND_SLOTS"}]}`:  3,
		`"scoped_limits": [{"dimension": "requests", "cap": 1, "kind": "SCOPED_KIND_SLOTS"}]}`:   1,
		`"limits": [{"dimension": "micro_usd", "cap": 800, "per_us": 1000000}], ` + prices + `}`: 5,
		`"provider": "openai"}`: 1,
		`"provider": "openai"}, "provider_accounts": [{"models": ["m"], "limits": [{` + rate + `, "pace": 64}]}]`: 4,
	} {
		shares, got := sharesOf(t, `{"policy": {`+target+`}`), 0
		for range 20 {
			if shares.Take(callOf("a", "", "m", 10), at(0), at(60)).Free != nil {
				got++
			}
		}
		if got != want {
			t.Errorf("%s: got %d, want %d", target, got, want)
		}
	}
}

func TestReportsAndTheirBufferAreBounded(t *testing.T) {
	var ungated Ungated
	call := callOf("a", "", "m", 1)
	for number := range wire.LabelsMax - 1 {
		call.Labels[fmt.Sprint(number)] = strings.Repeat("<", wire.NameBytesMax)
	}
	for number := range UngatedMax + 1 {
		if added := ungated.End(&Kept{Call: call, SentAt: at(0)}, Ending{}); added != (Added{NeedsReporter: number == 0, IsLost: number == UngatedMax}) {
			t.Fatalf("call %d: %+v", number, added)
		}
	}
	batch := ungated.Next("t", wire.ReportCallsMax, false, at(4))
	text, _ := json.Marshal(batch.Report)
	calls := batch.Report.Calls
	if ungated.Answered(batch, nil); len(text) > 256<<10 || ungated.Len() != UngatedMax-len(calls) || calls[0].Age != 4e9 {
		t.Fatalf("%d bytes in %d calls, %d left", len(text), len(calls), ungated.Len())
	}
}

func TestRunningCallsLeaveRoomForThoseThatHaveEnded(t *testing.T) {
	var ungated Ungated
	running := make([]*Kept, UngatedMax)
	for number := range running {
		running[number] = &Kept{Call: callOf("a", "", "m", 1)}
		ungated.Keep(running[number])
	}
	for number := range UngatedMax / 2 {
		if ungated.End(&Kept{Call: callOf("a", "", "m", 1)}, Ending{}).IsLost {
			t.Fatalf("call %d is lost", number)
		}
	}
	for ungated.IsWaiting("t") {
		batch := ungated.Next("t", wire.ReportCallsMax, true, at(0))
		ungated.Answered(batch, slices.Repeat([]string{"charged"}, len(batch.Report.Calls)))
	}
	// The last of the running calls had found no room.
	ungated.End(running[UngatedMax-1], Ending{Outcome: "ok"})
	if calls := ungated.Next("t", 2, true, at(0)).Report.Calls; len(calls) != 1 || calls[0].Outcome != "ok" {
		t.Fatalf("got %+v", calls)
	}
}

func TestResponsesBeyondTheirRoomAreReportedWithoutUsage(t *testing.T) {
	var ungated Ungated
	response := &wire.Response{Status: 200, Usage: strings.Repeat("1", 8000)}
	// The second round shows that the room comes back.
	for range 2 {
		for range 1200 {
			ungated.End(&Kept{Call: callOf("a", "", "m", 1)}, Ending{Response: response})
		}
		withUsage := 0
		for ungated.IsWaiting("t") {
			batch := ungated.Next("t", wire.ReportCallsMax, true, at(0))
			if text, _ := json.Marshal(batch.Report); len(text) > 256<<10 {
				t.Fatalf("a report of %d bytes", len(text))
			}
			for _, call := range batch.Report.Calls {
				withUsage += min(len(call.Response.Usage), 1)
			}
			ungated.Answered(batch, nil)
		}
		if text, _ := json.Marshal(response); withUsage != ResponseBytesMax/len(text) {
			t.Fatalf("%d calls have their usage", withUsage)
		}
	}
}

func TestACallThatEndsDuringItsRunningReportIsReportedAgain(t *testing.T) {
	var ungated Ungated
	kept := &Kept{Call: callOf("a", "", "m", 1)}
	ungated.Keep(kept)
	first := ungated.Next("t", 1, true, at(0))
	ungated.End(kept, Ending{Outcome: "not_sent"})
	done, _ := ungated.Answered(first, []string{"charged"})
	second := ungated.Next("t", 1, true, at(0))
	doneAgain, _ := ungated.Answered(second, []string{"settled"})
	got := fmt.Sprint(first.Report.Calls[0].Running, " ", second.Report.Calls[0].Outcome, " ", done+doneAgain, ungated.Len())
	if got != "true not_sent 1 0" {
		t.Fatal(got)
	}
}

func TestAShareIgnoresCreditAndSpreadsACapOverItsUnitOfTheCalendar(t *testing.T) {
	take := func(unit string, cap int) Taken {
		const policy = `{"policy": {"scoped_limits": [{"dimension": "tokens", "cap": %d, "calendar": "CALENDAR_UNIT_%s"}]}}`
		return sharesOf(t, fmt.Sprintf(policy, cap, unit)).Take(callOf("a", "", "m", 1), at(0), at(0))
	}
	if take("NEVER", 0).Free == nil {
		t.Error("an opening balance of 0 refuses a call")
	}
	for unit, hours := range map[string]time.Duration{"DAY": 25, "WEEK": 169, "MONTH": 744, "QUARTER": 2208, "YEAR": 8784} {
		// The share of 16 is 4, of which 3 accrue in a period.
		if period := (3 * take(unit, 16).Wait).Round(time.Hour); period != hours*time.Hour {
			t.Errorf("%s lasts for %v", unit, period)
		}
	}
}

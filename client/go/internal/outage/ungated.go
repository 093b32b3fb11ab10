package outage

import (
	"encoding/json"
	"slices"
	"sync"
	"time"

	"weir.invalid/weir/internal/wire"
)

// Ungated keeps the calls that went out without a decision. Each is reported once: with its use if it has ended by then,
// and otherwise with its upper bounds.
type Ungated struct {
	mu       sync.Mutex
	byTarget map[string][]*Kept // oldest first; a target has an entry for as long as it has a reporter
	count    int
}

// Kept is a call that awaits its report.
type Kept struct {
	call   wire.Ungated
	sentAt time.Time
}

// Keep adds a call, or returns nil if there is no room. It reports whether the caller has to start the target's reporter.
func (u *Ungated) Keep(call *wire.Call, now time.Time) (kept *Kept, needsReporter bool) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.count >= UngatedMax {
		return nil, false
	}
	if u.byTarget == nil {
		u.byTarget = map[string][]*Kept{}
	}
	kept = &Kept{wire.Ungated{Attempt: call.Attempt, Priority: call.Priority, Labels: call.Labels, Actual: call.Bound()}, now}
	before, hasReporter := u.byTarget[call.Target]
	u.byTarget[call.Target] = append(before, kept)
	u.count++
	return kept, !hasReporter
}

// Settle replaces the units of a call.
func (u *Ungated) Settle(kept *Kept, actual map[string]int64) {
	u.mu.Lock()
	defer u.mu.Unlock()
	kept.call.Actual = actual
}

// Next returns at most so many of a target's oldest calls, and their report. If there are none, the reporter has to end.
func (u *Ungated) Next(target string, most int, now time.Time) (calls []*Kept, report wire.Report) {
	u.mu.Lock()
	defer u.mu.Unlock()
	size := 0
	for _, kept := range u.byTarget[target] {
		call := kept.call
		call.Age = wire.Millis(now.Sub(kept.sentAt))
		text, _ := json.Marshal(call)
		if size += len(text) + 1; size > wire.ReportBytesMax || len(calls) == most {
			break
		}
		calls, report.Calls = append(calls, kept), append(report.Calls, call)
	}
	if len(calls) == 0 {
		delete(u.byTarget, target)
	}
	return calls, report
}

// Remove forgets calls of one target that were reported or never sent.
func (u *Ungated) Remove(calls ...*Kept) {
	u.mu.Lock()
	defer u.mu.Unlock()
	target := calls[0].call.Target
	if before, ok := u.byTarget[target]; ok {
		after := slices.DeleteFunc(before, func(kept *Kept) bool { return slices.Contains(calls, kept) })
		u.byTarget[target], u.count = after, u.count-len(before)+len(after)
	}
}

// Len counts the calls.
func (u *Ungated) Len() int {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.count
}

// Drop forgets a target's calls and its reporter, and returns how many there were.
func (u *Ungated) Drop(target string) int {
	u.mu.Lock()
	defer u.mu.Unlock()
	dropped := len(u.byTarget[target])
	u.count -= dropped
	delete(u.byTarget, target)
	return dropped
}

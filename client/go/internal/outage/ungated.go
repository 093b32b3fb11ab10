package outage

import (
	"encoding/json"
	"slices"
	"sync"
	"time"

	"weir.invalid/weir/internal/wire"
)

// Ungated keeps the calls that went out without a decision, until the cluster has been told of them.
//
// From feature level 5, a call that still runs is reported as that, and again when it ends. An older cluster takes one report
// of each call: with its use if it has ended by then, and otherwise with its upper bounds.
type Ungated struct {
	mu            sync.Mutex
	byTarget      map[string][]*Kept // oldest first; a target has an entry for as long as it has a reporter
	count         int
	responseBytes int
}

// Kept is an ungated call. Its state belongs to the [Ungated] that keeps it.
type Kept struct {
	Call   *wire.Call
	SentAt time.Time
	// MayBeBooked is true once a report of the call has left.
	MayBeBooked bool

	ending        *Ending // nil while it runs
	responseBytes int
	isWaiting     bool // for a report
	isReported    bool // the cluster has answered one
	isFinal       bool // it will take no other
}

// Withdrawn returns an attempt that was not sent, and whose report only refunds a grant that it never heard of. It is not
// counted among the reported calls.
func Withdrawn(call *wire.Call, now time.Time) *Kept {
	return &Kept{Call: call, SentAt: now, MayBeBooked: true, isReported: true}
}

// Ending says how a call ended.
type Ending struct {
	Outcome  string
	Actual   map[string]int64
	Response *wire.Response
	// Obvious is the client's own reading of the use, for a cluster that takes no response in a report.
	Obvious map[string]int64
}

// Added says what has come of adding a call.
type Added struct {
	NeedsReporter bool // the caller has to start the target's reporter
	IsLost        bool // there is no room for the call
	IsEstimate    bool // there is none for its response
}

// Keep adds a call that runs, unless half of the room is taken. Such a call can try again when it ends, and one that has ended
// cannot.
func (u *Ungated) Keep(kept *Kept) Added {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.count >= UngatedMax/2 {
		return Added{}
	}
	return u.add(kept)
}

func (u *Ungated) add(kept *Kept) Added {
	if kept.isWaiting || u.count >= UngatedMax {
		return Added{IsLost: !kept.isWaiting}
	}
	if u.byTarget == nil {
		u.byTarget = map[string][]*Kept{}
	}
	before, hasReporter := u.byTarget[kept.Call.Target]
	u.byTarget[kept.Call.Target], kept.isWaiting = append(before, kept), true
	u.count++
	return Added{NeedsReporter: !hasReporter}
}

// End notes how a call ended, and adds it again if it was reported as running. It may be called once for a call.
func (u *Ungated) End(kept *Kept, ending Ending) Added {
	u.mu.Lock()
	defer u.mu.Unlock()
	if kept.isFinal || (ending.Outcome == "not_sent" && !kept.MayBeBooked) {
		u.remove(kept)
		return Added{}
	}
	added := u.add(kept)
	if r := ending.Response; r != nil && !added.IsLost {
		text, _ := json.Marshal(r)
		if added.IsEstimate = u.responseBytes+len(text) > ResponseBytesMax; added.IsEstimate {
			// Only what the estimate depends on.
			ending.Response = &wire.Response{Status: r.Status, Partial: r.Partial, OutputBytes: r.OutputBytes, Background: r.Background}
		} else {
			kept.responseBytes = len(text)
			u.responseBytes += len(text)
		}
	}
	kept.ending = &ending
	return added
}

// Batch is a report and its calls.
type Batch struct {
	Report wire.Report
	calls  []*Kept
}

// IsWaiting reports whether a target has calls to report. If it has none, its reporter has to end.
func (u *Ungated) IsWaiting(target string) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	if len(u.byTarget[target]) == 0 {
		delete(u.byTarget, target)
		return false
	}
	return true
}

// Next returns at most so many of a target's oldest calls. There may be none.
func (u *Ungated) Next(target string, most int, isForLevel5 bool, now time.Time) (batch Batch) {
	u.mu.Lock()
	defer u.mu.Unlock()
	size := 0
	var unsent []*Kept
	for _, kept := range u.byTarget[target] {
		if !isForLevel5 && kept.ending != nil && kept.ending.Outcome == "not_sent" {
			unsent = append(unsent, kept)
			continue
		}
		call := kept.reported(isForLevel5, now)
		text, _ := json.Marshal(call)
		if size += len(text) + 1; size > wire.ReportBytesMax || len(batch.calls) == most {
			break
		}
		kept.MayBeBooked = true
		batch.calls, batch.Report.Calls = append(batch.calls, kept), append(batch.Report.Calls, call)
	}
	u.remove(unsent...)
	return batch
}

func (k *Kept) reported(isForLevel5 bool, now time.Time) wire.Ungated {
	call := wire.Ungated{
		Attempt: k.Call.Attempt, Priority: k.Call.Priority, Labels: k.Call.Labels, Age: wire.Millis(max(now.Sub(k.SentAt), 0)),
	}
	switch {
	case isForLevel5:
		if call.Cost, call.CostMax, call.Running = k.Call.Cost, k.Call.CostMax, k.ending == nil; !call.Running {
			call.Outcome, call.Actual, call.Response = k.ending.Outcome, k.ending.Actual, k.ending.Response
		}
	case k.ending == nil:
		call.Actual = k.Call.Bound()
	default:
		call.Actual = k.ending.Obvious
	}
	return call
}

// Answered takes the statuses of a batch's calls, or none if it was refused. It returns how many calls the cluster has newly
// been told of, and how many will never be charged.
func (u *Ungated) Answered(batch Batch, statuses []string) (done, lost int) {
	u.mu.Lock()
	defer u.mu.Unlock()
	var ended []*Kept
	for at, kept := range batch.calls {
		isRunning := batch.Report.Calls[at].Running
		switch isTaken := at < len(statuses) && statuses[at] != "dropped"; {
		case isTaken && !kept.isReported:
			kept.isReported = true
			done++
		case !isTaken && !isRunning:
			lost++
		}
		// A call that has ended meanwhile stays for its final report.
		if kept.isFinal = !isRunning; kept.isFinal || kept.ending == nil {
			ended = append(ended, kept)
		}
	}
	u.remove(ended...)
	return done, lost
}

// remove takes calls of one target off the list, if they are on it.
func (u *Ungated) remove(calls ...*Kept) {
	before := u.count
	for _, kept := range calls {
		if kept.isWaiting {
			u.count, u.responseBytes, kept.isWaiting = u.count-1, u.responseBytes-kept.responseBytes, false
		}
	}
	if u.count < before {
		target := calls[0].Call.Target
		u.byTarget[target] = slices.DeleteFunc(u.byTarget[target], func(kept *Kept) bool { return !kept.isWaiting })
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
	calls := slices.Clone(u.byTarget[target])
	for _, kept := range calls {
		kept.isFinal = true
	}
	u.remove(calls...)
	delete(u.byTarget, target)
	return len(calls)
}

package outage

import (
	"math/bits"
	"sync"
	"time"
)

// Breakers know for each target whether the cluster decides its calls. Each has its own, since shards fail one by one.
//
// A target is answering until an ask gets no answer. It is then silent: calls still ask, and a prober finds out whether its
// quorum lives. If there has been no sign of that for long enough, it is out: the mode decides calls at once, until the
// prober is answered.
type Breakers struct {
	after time.Duration
	nodes int

	mu      sync.Mutex
	targets *recent[string, *breaker]
}

type breaker struct {
	heardAt, calledAt time.Time // when the cluster was last known to be there, and when a call last needed it
	missedAt          time.Time
	silentSince       time.Time // zero while it answers
	outSince          time.Time // zero unless it is out
	silentNodes       uint64
	probesFailed      int
	probesAnswered    int
	isProbed          bool
}

// NewBreakers takes the silence that is an outage, and the number of nodes.
func NewBreakers(after time.Duration, nodes int) *Breakers {
	return &Breakers{after: after, nodes: min(nodes, silentNodesMin), targets: newRecent[string, *breaker](targetsMax)}
}

func (b *Breakers) of(target string) *breaker {
	known, ok := b.targets.get(target)
	if !ok {
		known = &breaker{}
		b.targets.put(target, known)
	}
	return known
}

// State is what is known of a target. Both times are zero while it answers.
type State struct {
	SilentSince, OutSince time.Time
	// IsReturning is true in an outage whose last probe was answered.
	IsReturning bool
}

// IsOut reports whether the mode decides.
func (s State) IsOut() bool { return !s.OutSince.IsZero() }

func (it *breaker) state() State { return State{it.silentSince, it.outSince, it.probesAnswered > 0} }

// Call notes that a call needs the target.
func (b *Breakers) Call(target string, now time.Time) State {
	b.mu.Lock()
	defer b.mu.Unlock()
	it := b.of(target)
	it.calledAt = now
	return it.state()
}

// Missed notes that a node has owed the answer to an ask since the given time. That alone begins no outage, since the nodes
// may only be slow. It reports whether the caller has to start the target's prober.
func (b *Breakers) Missed(target string, node int, since, now time.Time) (needsProber bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	it := b.of(target)
	if it.silentSince.IsZero() {
		it.silentSince = later(since, it.heardAt)
	}
	it.missedAt, it.silentNodes = now, it.silentNodes|1<<node
	needsProber, it.isProbed = !it.isProbed, true
	return needsProber
}

// ProbeFailed notes a probe that got no answer, or no recent evidence of a quorum. It reports whether that began an outage.
func (b *Breakers) ProbeFailed(target string, node int, now time.Time) (began bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	it := b.of(target)
	if it.silentSince.IsZero() {
		return false
	}
	it.probesAnswered, it.probesFailed, it.silentNodes = 0, it.probesFailed+1, it.silentNodes|1<<node
	began = it.outSince.IsZero() && now.Sub(it.silentSince) >= b.after &&
		it.probesFailed >= probesToBegin && bits.OnesCount64(it.silentNodes) >= b.nodes
	if began {
		it.outSince = now
	}
	return began
}

// Lived notes that a quorum worked at the given time. It reports whether that is recent: in a silence, which then begins
// anew, or in an outage, where the caller has to treat it as an answer.
func (b *Breakers) Lived(target string, at, now time.Time) (isRecent bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	it := b.of(target)
	if !it.outSince.IsZero() {
		return now.Sub(at) < max(b.after, recentMin)
	}
	if it.heardAt = later(it.heardAt, at); !it.silentSince.IsZero() {
		it.silentSince = later(it.silentSince, at)
	}
	if now.Sub(at) >= max(b.after/SilenceParts, recentMin) {
		return false
	}
	it.silentNodes, it.probesFailed = 0, 0
	if now.Sub(it.missedAt) >= calmAfter {
		it.silentSince = time.Time{}
	}
	return true
}

// Stalled leaves a time in which this process stood still out of the silence.
func (b *Breakers) Stalled(target string, length time.Duration, now time.Time) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if it := b.of(target); !it.silentSince.IsZero() {
		it.silentSince = it.silentSince.Add(min(length, now.Sub(it.silentSince)))
	}
}

// Answered notes anything but silence, and reports whether that ended an outage.
func (b *Breakers) Answered(target string, now time.Time) (ended bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	it := b.of(target)
	wasOut := !it.outSince.IsZero()
	if it.probesAnswered++; wasOut && it.probesAnswered < probesToEnd {
		return false
	}
	*it = breaker{heardAt: now, calledAt: it.calledAt, isProbed: it.isProbed}
	return wasOut
}

// KeepsProbing tells the prober whether to go on. A target that nobody needs is forgotten, so the next call asks again.
func (b *Breakers) KeepsProbing(target string, now time.Time) (State, bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	it := b.of(target)
	if it.silentSince.IsZero() || now.Sub(it.calledAt) > probeIdle {
		*it = breaker{heardAt: it.heardAt, calledAt: it.calledAt}
	}
	return it.state(), it.isProbed
}

// Out counts the targets that are out.
func (b *Breakers) Out() (count int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for target := range b.targets.byKey {
		if !b.of(target).outSince.IsZero() {
			count++
		}
	}
	return count
}

// Refusals remembers callers whose credentials a node has refused without being sure, so that an outage which others have
// found does not let their calls through.
type Refusals struct {
	mu    sync.Mutex
	known *recent[[2]string, refusal]
}

type refusal struct {
	at  time.Time
	err error
}

const (
	// More targets and tenants than a worker with wrong rights is likely to name.
	refusalsMax = 256
	// Longer than a search among silent nodes takes to return to the one that refused.
	refusalStands = time.Minute
)

// NewRefusals knows none.
func NewRefusals() *Refusals { return &Refusals{known: newRecent[[2]string, refusal](refusalsMax)} }

// Note remembers a refusal, or with nil forgets it.
func (r *Refusals) Note(target, tenant string, err error, now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if key := [2]string{target, tenant}; err == nil {
		r.known.remove(key)
	} else {
		r.known.put(key, refusal{now, err})
	}
}

// Check returns the refusal that still stands, or nil.
func (r *Refusals) Check(target, tenant string, now time.Time) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if known, ok := r.known.get([2]string{target, tenant}); ok && now.Sub(known.at) < refusalStands {
		return known.err
	}
	return nil
}

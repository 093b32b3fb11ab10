package outage

import (
	"math/bits"
	"sync"
	"time"
)

// Breakers know for each target whether the cluster decides its calls. Each has its own, since shards fail one by one.
//
// A target is answering until a request gets no answer. It is then silent: calls still ask, and so does a prober. After
// long enough without any answer it is out: the mode decides calls at once, until the prober is answered.
type Breakers struct {
	after time.Duration
	nodes int

	mu      sync.Mutex
	targets *recent[string, *breaker]
}

type breaker struct {
	answeredAt, calledAt time.Time
	silentSince          time.Time // zero while it answers
	outSince             time.Time // zero unless it is out
	silentNodes          uint64
	probesAnswered       int
	isProbed             bool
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
type State struct{ SilentSince, OutSince time.Time }

// IsOut reports whether the mode decides.
func (s State) IsOut() bool { return !s.OutSince.IsZero() }

// Call notes that a call needs the target.
func (b *Breakers) Call(target string, now time.Time) State {
	b.mu.Lock()
	defer b.mu.Unlock()
	it := b.of(target)
	it.calledAt = now
	return State{it.silentSince, it.outSince}
}

// Missed notes that a node has owed an answer since the given time. It reports whether that began an outage, and whether the
// caller has to start the target's prober.
func (b *Breakers) Missed(target string, node int, since, now time.Time) (began, needsProber bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	it := b.of(target)
	it.probesAnswered = 0
	if it.silentSince.IsZero() {
		if it.answeredAt.After(since) {
			// The cluster has decided meanwhile, so this says something about one node only.
			return false, false
		}
		it.silentSince = since
	}
	it.silentNodes |= 1 << node
	if it.outSince.IsZero() && now.Sub(it.silentSince) >= b.after && bits.OnesCount64(it.silentNodes) >= b.nodes {
		it.outSince, began = now, true
	}
	needsProber, it.isProbed = !it.isProbed, true
	return began, needsProber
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
	*it = breaker{answeredAt: now, calledAt: it.calledAt, isProbed: it.isProbed}
	return wasOut
}

// KeepsProbing tells the prober whether to go on. A target that nobody needs is forgotten, so the next call asks again.
func (b *Breakers) KeepsProbing(target string, now time.Time) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	it := b.of(target)
	if it.silentSince.IsZero() || now.Sub(it.calledAt) > probeIdle {
		*it = breaker{answeredAt: it.answeredAt, calledAt: it.calledAt}
	}
	return it.isProbed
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

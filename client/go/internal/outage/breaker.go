package outage

import (
	"sync"
	"time"
)

// Breakers know for each target whether the cluster decides its calls. Each has its own, since shards fail one by one.
//
// A target is answering until an ask gets no answer. It is then silent: calls still ask, and a prober finds out whether its
// quorum lives. If there has been no sign of that for long enough, it is out: the mode decides calls at once, until an
// ask or the prober is answered.
type Breakers struct {
	after time.Duration
	nodes int

	mu      sync.Mutex
	targets *Recent[string, *breaker]
}

type breaker struct {
	heardAt, calledAt time.Time // when the cluster was last known to be there, and when a call last needed it
	missedAt          time.Time
	silentSince       time.Time // zero while it answers
	outSince          time.Time // zero unless it is out
	// By node, its last failed probe. A missed ask says nothing about its node, which may be waiting for another.
	failures       map[int]failure
	probesFailed   int
	probesAnswered int
	isProbed       bool
}

type failure struct {
	at   time.Time
	isUp bool // its host refused the probe at once, or the node answered without recent evidence of a quorum
}

// NewBreakers takes the silence that is an outage, and the number of nodes.
func NewBreakers(after time.Duration, nodes int) *Breakers {
	return &Breakers{after: after, nodes: nodes, targets: NewRecent[string, *breaker](targetsMax)}
}

func (b *Breakers) of(target string) *breaker {
	known, ok := b.targets.Get(target)
	if !ok {
		known = &breaker{}
		b.targets.Put(target, known)
	}
	return known
}

// State is what is known of a target. Both times are zero while it answers.
type State struct {
	SilentSince, OutSince time.Time
	// IsReturning is true in an outage whose last probe was answered.
	IsReturning bool
	// Unprobed is how many further nodes have to be probed before an outage can begin. It is 0 until a probe has failed.
	Unprobed int
}

// IsOut reports whether the mode decides.
func (s State) IsOut() bool { return !s.OutSince.IsZero() }

func (b *Breakers) state(it *breaker) State {
	state := State{SilentSince: it.silentSince, OutSince: it.outSince, IsReturning: it.probesAnswered > 0}
	if len(it.failures) > 0 {
		state.Unprobed = max(min(b.nodes, silentNodesMin)-len(it.failures), 0)
	}
	return state
}

// Call notes that a call needs the target.
func (b *Breakers) Call(target string, now time.Time) State {
	b.mu.Lock()
	defer b.mu.Unlock()
	it := b.of(target)
	it.calledAt = now
	return b.state(it)
}

// Missed notes that an answer has been owed since the given time. That alone begins no outage, since the nodes
// may only be slow. It reports whether the caller has to start the target's prober.
func (b *Breakers) Missed(target string, since, now time.Time) (needsProber bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	it := b.of(target)
	if it.silentSince.IsZero() {
		it.silentSince = later(since, it.heardAt)
	}
	it.missedAt = now
	needsProber, it.isProbed = !it.isProbed, true
	return needsProber
}

// counts reports whether a failure speaks for an outage. A node that was up may have seen a restart or an election end since,
// so its word counts only if it covers the whole silence.
func (b *Breakers) counts(it *breaker, failed failure) bool {
	return !failed.isUp || failed.at.Sub(it.silentSince) >= b.after
}

// NextProbed returns the node to probe after a failure. They take turns from the preferred one on, but once the outage is
// due, those that are up are asked again.
func (b *Breakers) NextProbed(target string, preferred int, now time.Time) int {
	b.mu.Lock()
	defer b.mu.Unlock()
	it, next := b.of(target), preferred
	isDue := it.outSince.IsZero() && now.Sub(it.silentSince) >= b.after
	for step := range b.nodes {
		node := (preferred + step) % b.nodes
		if isDue && !b.counts(it, it.failures[node]) {
			return node
		}
		if it.failures[node].at.Before(it.failures[next].at) {
			next = node
		}
	}
	return next
}

// ProbeFailed notes a probe that got no answer, or from a node that is up a refusal or no recent evidence of a quorum. It
// reports whether that began an outage.
func (b *Breakers) ProbeFailed(target string, node int, isUp bool, now time.Time) (began bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	it := b.of(target)
	if it.silentSince.IsZero() {
		return false
	}
	if it.failures == nil {
		it.failures = map[int]failure{}
	}
	it.probesAnswered, it.probesFailed, it.failures[node] = 0, it.probesFailed+1, failure{now, isUp}
	silentNodes := 0
	for _, failed := range it.failures {
		if b.counts(it, failed) {
			silentNodes++
		}
	}
	began = it.outSince.IsZero() && now.Sub(it.silentSince) >= b.after &&
		it.probesFailed >= probesToBegin && silentNodes >= min(b.nodes, silentNodesMin)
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
	it.failures, it.probesFailed = nil, 0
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

// Answered notes anything but silence, and reports whether that ended an outage. One answer to an ask does, but one to a
// probe does not.
func (b *Breakers) Answered(target string, isProbe bool, now time.Time) (ended bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	it := b.of(target)
	wasOut := !it.outSince.IsZero()
	if it.probesAnswered++; isProbe && wasOut && it.probesAnswered < probesToEnd {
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
	return b.state(it), it.isProbed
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

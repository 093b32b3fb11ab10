// Package outage has what a client needs while the cluster does not answer. It has no sockets and reads no clock, and each of
// its types is safe for concurrent use.
//
// [Breakers] say when the silence of a target has become an outage. [Spent] then holds the calls that a limit of our own is
// known to have no room for, [Shares] decide the others in the local mode, and [Ungated] keeps what went out for its report.
// [Candidates] and [Drawn] find the upstream of a routed call.
package outage

import (
	"container/list"
	"sync"
	"time"
)

const (
	// Targets whose silence is tracked: as many as a shard can have.
	targetsMax = 10_000
	// Nodes whose probes must have failed before an outage begins, so that one or two dead addresses never cause one.
	silentNodesMin = 3
	// SilenceParts divides the silence that is an outage. A probe follows each part, and most silences end before the first.
	SilenceParts = 3
	// Evidence of a quorum that is younger is recent, however short that silence is: five of a leader's heartbeats.
	recentMin = 500 * time.Millisecond
	// Probes in a row that must find no quorum before an outage. A single one may have met a stale connection.
	probesToBegin = 2
	// A silence ends if the quorum lives and no ask has failed for this long: longer than a call pauses and asks.
	calmAfter = 12 * time.Second
	// Answered probes in a row that end an outage. One answer of an unstable cluster must not send a fleet back to waiting.
	probesToEnd = 2
	// Probing stops when no call has needed the target for this long.
	probeIdle = 30 * time.Second
	// Calls, and accounts, for which an answer about a limit of our own is remembered.
	spentMax = 32_768
	// Limits of one target in which accounts are looked up: all that a policy can have.
	scopesMax = 160
	// HoldMax is the longest that a spent limit holds a call: longer than any period.
	HoldMax = 366 * 24 * time.Hour
	// Targets whose policy is kept for the local mode and for routed calls.
	sharesMax = 1_000
	// How often a policy in use is read again, and how soon after a failure.
	policyRefresh, policyRetry = time.Minute, time.Second
	// UngatedMax is how many calls are kept for their reports, at some hundred bytes each.
	UngatedMax = 10_000
	// ResponseBytesMax bounds the responses of those calls. Beyond it, calls are reported with their estimates.
	ResponseBytesMax = 8 << 20
)

// Recent keeps the values that were put last.
type Recent[K comparable, V any] struct {
	mu    sync.Mutex
	size  int
	byKey map[K]*list.Element
	byAge list.List
}

type entry[K comparable, V any] struct {
	key   K
	value V
}

// NewRecent takes the number of values to keep.
func NewRecent[K comparable, V any](size int) *Recent[K, V] {
	return &Recent[K, V]{size: size, byKey: map[K]*list.Element{}}
}

// Get returns the value of a key, or zero.
func (r *Recent[K, V]) Get(key K) (value V, isKnown bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if element, ok := r.byKey[key]; ok {
		return element.Value.(entry[K, V]).value, true
	}
	return value, false
}

// Put sets the value of a key, and forgets the oldest if there are too many.
func (r *Recent[K, V]) Put(key K, value V) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.take(key)
	r.byKey[key] = r.byAge.PushBack(entry[K, V]{key, value})
	if len(r.byKey) > r.size {
		r.take(r.byAge.Front().Value.(entry[K, V]).key)
	}
}

// Take is Get, and also forgets the key.
func (r *Recent[K, V]) Take(key K) (value V, isKnown bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.take(key)
}

func (r *Recent[K, V]) take(key K) (value V, isKnown bool) {
	element, isKnown := r.byKey[key]
	if isKnown {
		value = r.byAge.Remove(element).(entry[K, V]).value
		delete(r.byKey, key)
	}
	return value, isKnown
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

package wire

import (
	"strings"
	"sync/atomic"
)

// Level remembers what answers have shown of the cluster's feature level. Older nodes refuse a request with a field that they
// do not know. It is safe for concurrent use.
type Level struct{ known atomic.Int32 }

// Only level 5 has changed what a client sends.
const (
	levelUnknown = iota
	levelBefore5
	levelAtLeast5
)

// Told is a part of the answers that tell the level. It is 0 in those of older nodes.
type Told struct {
	FeatureLevel int `json:"feature_level"`
}

func (t *Told) told() int { return t.FeatureLevel }

// Note takes the level in an answer. A cluster's level never falls, but a node may not have heard of the latest.
func (l *Level) Note(level int) {
	if level >= 5 {
		l.known.Store(levelAtLeast5)
	}
	l.known.CompareAndSwap(levelUnknown, levelBefore5)
}

// Lower notes that a node lacks a field of level 5. That holds until an answer shows the level again.
func (l *Level) Lower() { l.known.Store(levelBefore5) }

// IsKnown reports whether any answer has come.
func (l *Level) IsKnown() bool { return l.known.Load() != levelUnknown }

// IsBefore5 reports whether the cluster is known to be older.
func (l *Level) IsBefore5() bool { return l.known.Load() == levelBefore5 }

// IsAtLeast5 reports whether the cluster takes a response's model, service tier and output, and reports that end a call as a
// release does.
func (l *Level) IsAtLeast5() bool { return l.known.Load() == levelAtLeast5 }

// IsInvalid reports whether the node has found a mistake in the request.
func (r Reply) IsInvalid() bool { return r.Outcome == Declined && r.Problem.Status == 400 }

// NamesUnknownField reports whether that mistake is a field that the node does not know.
func (r Reply) NamesUnknownField() bool {
	return r.IsInvalid() && strings.Contains(r.Problem.Detail, "is no field of this message")
}

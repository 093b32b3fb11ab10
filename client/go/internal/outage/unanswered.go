package outage

import "sync"

// A few megabytes. One that is forgotten may be charged twice.
const unansweredMax = 32_768

// Unanswered remembers attempts that were deferred without an answer. They may have a grant, which only a further ask of the
// same attempt takes back.
type Unanswered struct {
	mu        sync.Mutex
	sequences *recent[string, int]
}

// NewUnanswered knows none.
func NewUnanswered() *Unanswered {
	return &Unanswered{sequences: newRecent[string, int](unansweredMax)}
}

// Keep takes an attempt and the number of its last ask.
func (u *Unanswered) Keep(attempt string, sequence int) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.sequences.put(attempt, sequence)
}

// Take returns that number only once, because two callers that continued one attempt would share one charge.
func (u *Unanswered) Take(attempt string) (sequence int, ok bool) {
	u.mu.Lock()
	defer u.mu.Unlock()
	sequence, ok = u.sequences.get(attempt)
	u.sequences.remove(attempt)
	return sequence, ok
}

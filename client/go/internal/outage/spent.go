package outage

import (
	"cmp"
	"hash/maphash"
	"slices"
	"sync"
	"time"

	"weir.invalid/weir/internal/wire"
)

// Spent remembers what answers have shown to be spent, so that an outage does not reopen it.
//
// An answer that names a limit of our own says when its call could start. Until then an outage holds that call, and the
// tenant's other calls in the same account. Other tenants' calls in a shared account are held only until it has room, or for
// one call's part of the wait, because the queue is fair. An account is forgotten when the cluster admits a call to it.
type Spent struct {
	seed maphash.Seed

	mu       sync.Mutex
	calls    *Recent[uint64, Hold] // an entry stays after its time, to show that the call is no new one
	accounts *Recent[uint64, account]
	scopes   *Recent[string, []scope] // by target, the limits that have shown to be spent
}

// Hold says why a call cannot go out ungated.
type Hold struct {
	Cause
	Until    time.Time
	Rejects  bool // the cluster would reject the call, because too many wait or the cap is 0
	IsClosed bool // the cap is 0
}

// Cause is what an answer has said of its limit, which a rejection in an outage repeats.
type Cause struct {
	Limit                string // empty if unknown
	RefuseWith           int
	IsCredit, IsRestored bool
}

type account struct {
	Hold
	dimension string // what its limit counts; empty if unknown
	learnedAt time.Time
}

type scope struct{ limit, each, only string }

// NewSpent knows nothing.
func NewSpent() *Spent {
	return &Spent{
		seed:     maphash.MakeSeed(),
		calls:    NewRecent[uint64, Hold](spentMax),
		accounts: NewRecent[uint64, account](spentMax),
		scopes:   NewRecent[string, []scope](targetsMax),
	}
}

func (s *Spent) callKey(call *wire.Call) uint64 {
	return maphash.Comparable(s.seed, [...]string{call.Target, call.Tenant, call.ID})
}

// accountKeys returns the key of the tenant's calls in a limit and, if the limit is shared, that of all tenants' calls.
func (s *Spent) accountKeys(call *wire.Call, of scope) []uint64 {
	each, only := call.Labels[of.each], call.Labels[of.only]
	if of.only == "priority" {
		only = call.Priority
	}
	keys := []uint64{maphash.Comparable(s.seed, [...]string{call.Target, of.limit, call.Tenant, each, only})}
	if of.each == "" {
		keys = append(keys, maphash.Comparable(s.seed, [...]string{call.Target, of.limit, "", each, only}))
	}
	return keys
}

func (s *Spent) eachAccount(call *wire.Call, visit func(key uint64, known account)) {
	scopes, _ := s.scopes.Get(call.Target)
	for _, of := range scopes {
		for _, key := range s.accountKeys(call, of) {
			if known, ok := s.accounts.Get(key); ok {
				visit(key, known)
			}
		}
	}
}

// Declined notes a deferral or a rejection. It returns until when that holds the call, or the zero time. counted has
// the call as the limit counts it, at least once: a routed one for each upstream that the answer may be about.
func (s *Spent) Declined(counted []*wire.Call, answer *wire.Problem, now time.Time) time.Time {
	call := counted[0]
	s.mu.Lock()
	defer s.mu.Unlock()
	own := answer.OwnLimit
	// Reservations end with their calls, and show nothing about the time of an outage.
	if own == nil || answer.IsReserved() {
		s.calls.Take(s.callKey(call))
		return time.Time{}
	}
	wait := answer.EarliestIn.Duration()
	if own.RoomIn != nil {
		// No running call is refunded in an outage.
		wait = max(wait, own.RoomIn.Duration())
	}
	wait = min(wait, HoldMax)
	isClosed := answer.Reason == "NEVER_FITS"
	rejects := isClosed || answer.Reason == "QUEUE_FULL"
	cause := Cause{answer.Limit, cmp.Or(answer.RefuseWith, own.RefuseWith), own.Credit, own.Restored}
	if own.Credit && answer.Reason != "DEFERRED" {
		// Only its account holds a call that credit has rejected, so that any admission after a top-up frees it.
		s.calls.Take(s.callKey(call))
	} else {
		s.calls.Put(s.callKey(call), Hold{cause, now.Add(wait), rejects, isClosed})
	}

	waits := [...]time.Duration{wait, wait}
	if own.RoomIn != nil && !rejects {
		waits[1] = own.RoomIn.Duration()
	} else if answer.Place > 0 {
		waits[1] = wait / time.Duration(answer.Place+1)
	}
	of := scope{answer.Limit, own.Each, own.Only}
	for _, call := range counted {
		for at, key := range s.accountKeys(call, of) {
			hold := Hold{cause, now.Add(waits[at]), rejects, isClosed}
			if known, ok := s.accounts.Get(key); ok && now.Before(known.Until) && !known.IsClosed {
				// Calls that have a place are still deferred when the queue is full.
				hold.Until, hold.Rejects = later(hold.Until, known.Until), rejects || known.Rejects
			}
			s.accounts.Put(key, account{hold, own.Dimension, now})
		}
	}
	scopes, _ := s.scopes.Get(call.Target)
	scopes = append(slices.DeleteFunc(scopes, func(known scope) bool { return known.limit == of.limit }), of)
	s.scopes.Put(call.Target, scopes[max(len(scopes)-scopesMax, 0):])
	return now.Add(wait)
}

// Admitted notes a grant that was decided at or after the given time. What was learned since then stays, because that grant
// may have taken the last of it. So does what the grant was not charged for, as a budget is by a call to a free model.
func (s *Spent) Admitted(call *wire.Call, charged map[string]int64, decidedAt time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.calls.Take(s.callKey(call))
	s.eachAccount(call, func(key uint64, known account) {
		if known.learnedAt.Before(decidedAt) && (known.dimension == "" || charged[known.dimension] > 0) {
			s.accounts.Take(key)
		}
	})
}

// Holds returns what holds a call in an outage, given the time in its ticket.
func (s *Spent) Holds(call *wire.Call, ticketUntil, now time.Time) (longest Hold, isHeld bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	rejects := false
	consider := func(hold Hold) {
		if now.Before(hold.Until) {
			isHeld, rejects = true, rejects || hold.Rejects
			// A cap of 0 comes first, so that the rejection names that limit and has its status.
			if !longest.IsClosed && (hold.IsClosed || hold.Until.After(longest.Until)) {
				longest = hold
			}
		}
	}
	last, wasAnswered := s.calls.Get(s.callKey(call))
	wasDeferred := wasAnswered && !last.Rejects
	consider(last)
	consider(Hold{Cause: last.Cause, Until: ticketUntil})
	s.eachAccount(call, func(_ uint64, known account) {
		// A call that has a time of its own from this limit goes by that.
		if !wasDeferred || known.Limit != last.Limit {
			consider(known.Hold)
		}
	})
	longest.Rejects = rejects && !wasDeferred && ticketUntil.IsZero()
	return longest, isHeld
}

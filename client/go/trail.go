package weir

// This file numbers an attempt's asks, so that one which is delayed changes nothing, and knows what a cancel has to name.

import (
	"crypto/rand"
	"slices"

	"weir.invalid/weir/internal/wire"
)

// resume continues the call of a ticket. That is a new attempt, unless this client has left the last one without an answer.
func (a *attempt) resume() {
	// A branch may start the ask with the number 1 by itself, past a place at the leader.
	a.sequence = 1
	if len(a.place.Attempts) == 0 {
		return
	}
	latest := a.place.Attempts[len(a.place.Attempts)-1].Attempt
	// Only once, because two callers that continued one attempt would share one charge.
	if sequence, ok := a.client.unanswered.Take(latest); ok {
		a.call.Attempt.Attempt, a.sequence, a.isUnanswered = latest, sequence, true
	}
}

// suspend ends the asking for a call that is deferred, and sees to it that no grant stays charged.
func (a *attempt) suspend() {
	switch {
	case a.late != nil:
		a.late.Release(Result{Outcome: OutcomeNotSent})
		// That may end the attempt, so it cannot go on to take back a later grant.
		if a.isUnanswered {
			a.cancelOwn()
		}
	case a.isUnanswered:
		a.client.unanswered.Put(a.call.Attempt.Attempt, a.sequence)
	}
}

// nextSequence numbers the next ask.
func (a *attempt) nextSequence() {
	// A new attempt would not take back a grant of the old one, so it begins early, when there is none.
	if a.sequence >= wire.SequenceMax || (a.sequence >= wire.SequenceMax/2 && !a.isUnanswered && a.late == nil) {
		a.call.Attempt.Attempt, a.sequence = rand.Text(), 1
	}
	a.sequence++
}

// mayHavePlace adds the last ask to those that a cancel has to name. The oldest attempt stays, because it was answered.
func (a *attempt) mayHavePlace() {
	others := slices.DeleteFunc(a.place.Attempts, a.isOwn)
	a.place.Attempts = append(others[:min(len(others), ticketAttemptsMax-1)], asked{a.call.Attempt.Attempt, a.sequence})
	a.isUnanswered = true
}

func (a *attempt) isOwn(it asked) bool { return it.Attempt == a.call.Attempt.Attempt }

// cancelOwn gives up what this attempt may have, and leaves the place of an earlier one.
func (a *attempt) cancelOwn() {
	if at := slices.IndexFunc(a.place.Attempts, a.isOwn); at >= 0 {
		a.client.cancelLater(a.place.Attempts[at].cancel(a.call.Attempt))
	}
}

// leave gives up whatever the call has or may have.
func (a *attempt) leave() {
	for _, it := range a.place.Attempts {
		a.client.cancelLater(it.cancel(a.call.Attempt))
	}
}

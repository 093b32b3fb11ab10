package pace

import (
	"testing"
	"time"
)

// takeAll takes the turns that are free now.
func takeAll(t *testing.T, p *Pacer, target string) (turns []*Turn) {
	for turn := p.Take(t.Context(), target, time.Now()); turn != nil; turn = p.Take(t.Context(), target, time.Now()) {
		turns = append(turns, turn)
	}
	return turns
}

func TestTheWindowStartsAtOneAndDoublesWithEachAnswer(t *testing.T) {
	p := New()
	old := takeAll(t, p, "t")
	p.Restart("t")
	for _, turn := range old {
		turn.End(Answered)
	}
	for _, want := range []int{1, 2, 8, widthMax} {
		turns := takeAll(t, p, "t")
		if len(turns) != want || len(old) != widthMax {
			t.Fatalf("got %d turns after %d, want %d", len(turns), len(old), want)
		}
		for _, turn := range turns {
			turn.End(Answered)
		}
	}
}

func TestAPauseHoldsForAllTargets(t *testing.T) {
	p, began := New(), time.Now()
	p.Pause("t", 100*time.Millisecond)
	turn := p.Take(t.Context(), "other", time.Time{})
	if turn == nil || time.Since(began) < 100*time.Millisecond || len(takeAll(t, p, "t")) != 1 {
		t.Fatalf("got the turn %v after %v", turn, time.Since(began))
	}
}

func TestOneAskAtATimeClaimsATimeToReturn(t *testing.T) {
	p := New()
	first, second := p.Take(t.Context(), "t", time.Time{}), p.Take(t.Context(), "other", time.Time{})
	got := [3]int{first.ClaimReturn(), second.ClaimReturn()}
	first.End(Answered)
	if got[2] = second.ClaimReturn(); got != [3]int{2, 0, 1} {
		t.Fatalf("got %v", got)
	}
}

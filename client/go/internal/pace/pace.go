// Package pace keeps a client from adding to a cluster's trouble.
//
// The asks of a target that await their answers are bounded by a window. A refusal for overload or a missing answer shrinks
// it to one, and each answer doubles it. So however many calls wait, a cluster that does not answer gets one ask at a time,
// with pauses, and few new connections.
package pace

import (
	"container/list"
	"context"
	"math/rand/v2"
	"sync"
	"time"
)

const (
	// Asks for one target that await their answers. Each has a connection. Enough for 10,000 a second at 100 ms.
	widthMax = 1024
	// The pause after an ask without an answer. It doubles up to a part of an election, and up to half of it is left out.
	missPauseMin, missPauseMax = 20 * time.Millisecond, 400 * time.Millisecond
	// Targets whose windows are kept while no call uses them: as many as a shard can have.
	targetsMax = 10_000
)

// Pacer has the windows of one client. It is safe for concurrent use.
type Pacer struct {
	mu          sync.Mutex
	windows     map[string]*window
	pausedUntil time.Time
	asks        int   // turns that have not ended, for all targets
	claimant    *Turn // the one of them that may get the client's time to return
}

type window struct {
	width, taken int
	round        int // counts how often the window has shrunk
	missPause    time.Duration
	notBefore    time.Time
	waiters      list.List // of chan *Turn, the oldest first
	hasTimer     bool
	// Interrupt ends the context, and makes a new one.
	asking    context.Context
	interrupt context.CancelFunc
}

// Turn is the right to send one ask.
type Turn struct {
	// Context ends if an outage begins, after which the answer is not worth waiting for.
	Context context.Context

	pacer      *Pacer
	window     *window
	round      int
	hasYielded bool
}

// Result is what came of an ask.
type Result int

const (
	// Unknown means that it was not sent, was given up, or failed for its credentials.
	Unknown Result = iota
	// Answered means that a node has decided or refused it.
	Answered
	// Missed means that no answer came.
	Missed
)

// New holds nothing back yet.
func New() *Pacer { return &Pacer{windows: map[string]*window{}} }

func (p *Pacer) of(target string) *window {
	if p.windows[target] == nil {
		for name, it := range p.windows {
			if len(p.windows) < targetsMax {
				break
			}
			if it.taken+it.waiters.Len() == 0 {
				delete(p.windows, name)
			}
		}
		w := &window{width: widthMax}
		w.asking, w.interrupt = context.WithCancel(context.Background())
		p.windows[target] = w
	}
	return p.windows[target]
}

// Pause holds back the asks for all targets and nodes, since the nodes forward to one leader. The pause is up to half as long
// again, so that a fleet does not ask in step.
func (p *Pacer) Pause(target string, length time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if until := time.Now().Add(length + rand.N(length/2+1)); until.After(p.pausedUntil) {
		p.pausedUntil = until
	}
	w := p.of(target)
	w.shrink()
	p.serve(w)
}

// Paused returns what is left of the pause.
func (p *Pacer) Paused() time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	return max(time.Until(p.pausedUntil), 0)
}

// Restart is for the beginning and the end of an outage: waiting calls get no turn, and the next asks begin with one.
func (p *Pacer) Restart(target string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	w := p.of(target)
	w.shrink()
	w.missPause, w.notBefore = 0, time.Time{}
	for w.waiters.Len() > 0 {
		w.waiters.Remove(w.waiters.Front()).(chan *Turn) <- nil
	}
}

// Interrupt ends the contexts of the turns that are under way.
func (p *Pacer) Interrupt(target string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	w := p.of(target)
	w.interrupt()
	w.asking, w.interrupt = context.WithCancel(context.Background())
}

// Take waits for a turn. It returns nil if the context ends, until passes without being zero, or the window is restarted.
func (p *Pacer) Take(ctx context.Context, target string, until time.Time) *Turn {
	turns := make(chan *Turn, 1)
	p.mu.Lock()
	w := p.of(target)
	waiter := w.waiters.PushBack(turns)
	p.serve(w)
	p.mu.Unlock()
	var expired <-chan time.Time
	if !until.IsZero() && len(turns) == 0 {
		expired = time.After(time.Until(until))
	}
	select {
	case turn := <-turns:
		return turn
	case <-ctx.Done():
	case <-expired:
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(turns) > 0 {
		return <-turns
	}
	w.waiters.Remove(waiter)
	return nil
}

// ClaimReturn returns the number of turns under way, with which an ask claims a time to return from an overloaded node. It
// returns 0 while another has the claim. A client uses only one such time, and each that it takes puts off all later clients.
func (t *Turn) ClaimReturn() int {
	t.pacer.mu.Lock()
	defer t.pacer.mu.Unlock()
	if t.pacer.claimant != nil {
		return 0
	}
	t.pacer.claimant = t
	return t.pacer.asks
}

// Yield lets another ask go while this one is still awaited.
func (t *Turn) Yield() {
	t.pacer.mu.Lock()
	defer t.pacer.mu.Unlock()
	t.yield()
	t.pacer.serve(t.window)
}

func (t *Turn) yield() {
	if !t.hasYielded && t.round == t.window.round {
		t.window.taken--
	}
	t.hasYielded = true
}

// End must be called once for each turn.
func (t *Turn) End(result Result) {
	t.pacer.mu.Lock()
	defer t.pacer.mu.Unlock()
	w := t.window
	t.pacer.asks--
	if t.pacer.claimant == t {
		t.pacer.claimant = nil
	}
	// The asks that were under way when the window shrank say nothing new.
	if t.round != w.round {
		return
	}
	switch t.yield(); result {
	case Answered:
		w.width, w.missPause = min(2*w.width, widthMax), 0
	case Missed:
		w.shrink()
		w.missPause = min(max(2*w.missPause, missPauseMin), missPauseMax)
		w.notBefore = time.Now().Add(w.missPause - rand.N(w.missPause/2))
	}
	t.pacer.serve(w)
}

func (w *window) shrink() { w.width, w.taken, w.round = 1, 0, w.round+1 }

// serve gives turns to those who have waited longest.
func (p *Pacer) serve(w *window) {
	if w.waiters.Len() == 0 {
		return
	}
	paused := time.Until(p.pausedUntil)
	if paused > 0 {
		w.shrink()
	}
	wait := max(paused, time.Until(w.notBefore))
	if wait > 0 && !w.hasTimer {
		w.hasTimer = true
		time.AfterFunc(wait, func() {
			p.mu.Lock()
			defer p.mu.Unlock()
			w.hasTimer = false
			p.serve(w)
		})
	}
	for ; wait <= 0 && w.taken < w.width && w.waiters.Len() > 0; w.taken++ {
		p.asks++
		w.waiters.Remove(w.waiters.Front()).(chan *Turn) <- &Turn{Context: w.asking, pacer: p, window: w, round: w.round}
	}
}

package weir

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"time"

	"weir.invalid/weir/internal/wire"
)

// group counts goroutines. Unlike a sync.WaitGroup, it may be entered while it is waited for.
type group struct {
	mu        sync.Mutex
	count     int
	isClosing bool
	closed    chan struct{} // closed once the group is closing and empty, which it then stays
}

func (g *group) enter() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.isClosing && g.count == 0 {
		return false
	}
	g.count++
	return true
}

func (g *group) leave() {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.count--; g.isClosing && g.count == 0 {
		close(g.closed)
	}
}

// start runs the work in a goroutine, unless the group is closed.
func (g *group) start(work func()) bool {
	if !g.enter() {
		return false
	}
	go func() {
		defer g.leave()
		work()
	}()
	return true
}

// close makes the group close as soon as it is empty, and waits for that until the context ends.
func (g *group) close(ctx context.Context) {
	if g.enter() {
		g.mu.Lock()
		g.isClosing = true
		g.mu.Unlock()
		g.leave()
	}
	select {
	case <-g.closed:
	case <-ctx.Done():
	}
}

// lane bounds the requests of one kind. Those that are being repeated wait apart, so that a shard that does not answer holds
// up no first try at another.
type lane struct{ firstTries, repeats chan struct{} }

func newLane() lane {
	return lane{make(chan struct{}, firstTriesMax), make(chan struct{}, repeatsMax)}
}

// deliver repeats a request from node to node until it is answered, the time has passed or the context ends.
func (c *Client) deliver(ctx context.Context, by *lane, within time.Duration, path string, body any, answer wire.Answer) wire.Reply {
	var (
		tried     wire.Tried
		distrusts int
		distrust  wire.Reply
	)
	reply := wire.Reply{Err: errors.New("its turn did not come")}
	request := wire.Request{Path: path, Body: body, Answer: answer}
	until, turns := time.Now().Add(within), by.firstTries
	for try := 0; try < c.round() || time.Now().Before(until); try, turns = try+1, by.repeats {
		isFinal := false
		hadTurn := inTurn(ctx, turns, func() {
			// A shutdown cancels the contexts one by one, so a turn can come free before this one is cancelled.
			if isFinal = c.background.Err() != nil; isFinal {
				return
			}
			request.Timeout = c.options.TryTimeout << min(try/c.round(), tryDoublingsMax)
			if reply = c.nodes.Send(ctx, &tried, request); reply.Outcome == wire.Distrusted {
				distrusts, distrust = distrusts+1, reply
			}
			isFinal = reply.IsFinal() || distrusts >= c.round()
			if !isFinal && (try > 0 || reply.Outcome == wire.Busy) {
				// It keeps its turn meanwhile, which bounds the rate of all repeats together.
				sleep(ctx, retryInOf(reply)+between(pauseMin/2, pauseMax/2))
			}
		})
		if isFinal {
			return reply
		}
		if !hadTurn {
			break
		}
	}
	if distrusts > 0 {
		return distrust
	}
	return reply
}

// round is the number of nodes to ask before a pause.
func (c *Client) round() int { return min(c.nodes.Len(), triesPerRoundMax) }

func inTurn(ctx context.Context, turns chan struct{}, work func()) bool {
	select {
	case turns <- struct{}{}:
		defer func() { <-turns }()
		work()
		return ctx.Err() == nil
	case <-ctx.Done():
		return false
	}
}

// later runs the delivery of a release or a cancel in the background, and then done. If it cannot, it calls done at once. One
// that got no answer is lost, unless keep takes it.
func (c *Client) later(deliver func(context.Context) wire.Reply, keep func() bool, done func(error)) {
	finish := func(err error, maySucceed bool) {
		if err != nil && !(maySucceed && keep()) {
			c.loseRelease(err)
		}
		c.count(&c.stats.ReleasesPending, -1)
		done(err)
	}
	work := func() {
		// This also bounds the wait for a turn.
		ctx, cancel := context.WithTimeout(c.background, c.deliverFor)
		defer cancel()
		reply := deliver(ctx)
		finish(errorOf(reply), reply.Outcome != wire.Declined && reply.Outcome != wire.Distrusted)
	}
	if c.count(&c.stats.ReleasesPending, 1) > deliveriesMax {
		finish(unavailable("too many releases await an answer", nil), true)
	} else if !c.pending.start(work) {
		finish(closed(), false)
	}
}

func (c *Client) loseRelease(why error) {
	c.count(&c.stats.ReleasesLost, 1)
	c.warn("a release or cancel is lost, so its charge stays until it expires", "error", why)
}

// cancelLater gives up the place of an attempt, or the grant that it has never heard of.
func (c *Client) cancelLater(cancel wire.Cancel) {
	c.later(func(ctx context.Context) wire.Reply {
		return c.deliver(ctx, &c.releases, deliverFor, "/v1/cancel", cancel, &wire.Done{})
	}, func() bool { return false }, func(error) {})
}

// retryInOf returns the wait that a node asks for before the next request.
func retryInOf(reply wire.Reply) time.Duration {
	if reply.Outcome != wire.Busy {
		return 0
	}
	return min(reply.Problem.RetryIn.Duration(), overloadPauseMax)
}

// sleep returns false if the context ends first.
func sleep(ctx context.Context, duration time.Duration) bool {
	select {
	case <-time.After(duration):
		return ctx.Err() == nil
	case <-ctx.Done():
		return false
	}
}

func between(least, most time.Duration) time.Duration { return least + rand.N(most-least+1) }

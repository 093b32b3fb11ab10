package weir

import (
	"encoding/json"
	"errors"
	"sync"
	"time"

	"weir.invalid/weir/internal/provider"
	"weir.invalid/weir/internal/wire"
)

// keptReleases are those that no node has answered in time. From feature level 5 they correct the estimates of grants that have
// expired, so they wait for the cluster. The client does not know the shards, so each target has a queue and a goroutine.
type keptReleases struct {
	now func() time.Time

	mu           sync.Mutex
	queues       map[string]*keptQueue
	count, bytes int
}

type keptQueue struct {
	waiting []*keptRelease
	// isAwaited says that the target has answered since its last failure. The queue is then among the client's pending work.
	isAwaited bool
	wake      chan struct{} // gets a value when that begins, and is emptied when it ends
}

type keptRelease struct {
	request wire.Release
	endedAt time.Time
	bytes   int
}

func (k *keptReleases) len() int {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.count
}

// lasting returns a release that is billed the same. What the provider said of its limits is out of date, and must not start a
// hold. A refusal goes without its response, because a node would find the wait in the error's text too.
func lasting(request wire.Release) wire.Release {
	// The upstream may be back by the time that the release arrives.
	request.ConnectionFailed = false
	if request.Response == nil {
		return request
	}
	if verdict, wait := provider.VerdictOf(request.Response); verdict == "throttled" || verdict == "exhausted" {
		request.Outcome, request.RetryAfter, request.Response = string(OutcomeThrottled), wire.Millis(wait), nil
	} else {
		request.Response = provider.ForReport(request.Response)
	}
	return request
}

// aged returns a lasting release with what is left of its wait.
func aged(request wire.Release, age time.Duration) wire.Release {
	request.RetryAfter = wire.Millis(max(request.RetryAfter.Duration()-age, 0))
	return request
}

// aging is a release that is repeated. Each try is encoded anew, and leaves out what is out of date by then.
type aging struct {
	request wire.Release
	age     func() time.Duration
}

func (a aging) MarshalJSON() ([]byte, error) {
	if age := a.age(); age >= freshFor {
		return json.Marshal(aged(lasting(a.request), age))
	}
	return json.Marshal(a.request)
}

// keepRelease returns false if there is no room, the client is closed, or the cluster corrects no estimates.
func (c *Client) keepRelease(target string, request wire.Release, endedAt time.Time) bool {
	if !c.nodes.Level.IsAtLeast5() || c.background.Err() != nil {
		return false
	}
	request = lasting(request)
	text, _ := json.Marshal(request)
	k := &c.kept
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.count >= keptMax || k.bytes+len(text) > keptBytesMax {
		return false
	}
	queue := k.queues[target]
	if queue == nil {
		queue = &keptQueue{wake: make(chan struct{}, 1)}
		if !c.helpers.start(func() { c.sendKept(target, queue) }) {
			return false
		}
		k.queues[target] = queue
	}
	queue.waiting = append(queue.waiting, &keptRelease{request, endedAt, len(text)})
	k.count, k.bytes = k.count+1, k.bytes+len(text)
	return true
}

// resumeKept notes that a target has answered. Its releases are sent soon, and Shutdown waits for them.
func (c *Client) resumeKept(target string) {
	c.kept.mu.Lock()
	defer c.kept.mu.Unlock()
	if queue := c.kept.queues[target]; queue != nil && !queue.isAwaited && c.pending.enter() {
		queue.isAwaited = true
		queue.wake <- struct{}{}
	}
}

// sendKept tries one release of a target after each pause, and doubles their number for as long as all are answered.
func (c *Client) sendKept(target string, queue *keptQueue) {
	for width, named := 0, time.Duration(0); ; {
		if width == 0 {
			// Not even an answer for the target shortens the time that a node has named.
			sleep(c.background, named+between(pauseMin, pauseMax))
			select {
			case <-time.After(between(keptPauseMin, keptPauseMax)):
			case <-queue.wake:
			case <-c.background.Done():
			}
		}
		batch, replies := c.takeKept(target, queue, max(width, 1)), make(chan wire.Reply)
		if batch == nil {
			return
		}
		for _, release := range batch {
			go func() { replies <- c.tryKept(target, queue, release) }()
		}
		width, named = min(2*max(width, 1), repeatsMax), 0
		for range batch {
			if reply := <-replies; !reply.IsFinal() {
				width, named = 0, max(named, retryInOf(reply))
			}
		}
		if width > 0 {
			c.resumeKept(target)
		}
	}
}

// takeKept returns the next releases of a queue. If there are none, it removes the queue and returns nil.
func (c *Client) takeKept(target string, queue *keptQueue, most int) []*keptRelease {
	c.kept.mu.Lock()
	defer c.kept.mu.Unlock()
	count := min(most, len(queue.waiting))
	if count == 0 {
		delete(c.kept.queues, target)
		c.stopAwaiting(queue)
		return nil
	}
	batch := append([]*keptRelease(nil), queue.waiting[:count]...)
	clear(queue.waiting[:count])
	queue.waiting = queue.waiting[count:]
	return batch
}

// stopAwaiting needs the lock of the kept releases.
func (c *Client) stopAwaiting(queue *keptQueue) {
	if queue.isAwaited {
		queue.isAwaited = false
		c.pending.leave()
	}
	select {
	case <-queue.wake:
	default:
	}
}

// tryKept sends a release once. Without an answer it goes behind the others, so that one which no node takes holds up none.
// One that is given up counts as declined.
func (c *Client) tryKept(target string, queue *keptQueue, release *keptRelease) wire.Reply {
	age := c.kept.now().Sub(release.endedAt)
	request, done := aged(release.request, age), wire.Done{}
	reply := wire.Reply{Outcome: wire.Declined, Err: c.background.Err()}
	if age >= keptFor {
		reply.Err = errors.New("no node has answered for 24 hours")
	} else if reply.Err == nil {
		// Nobody waits for it, and a slow shard must not get it twice.
		timeout := c.options.TryTimeout << tryDoublingsMax
		send := func() wire.Reply {
			return c.nodes.Send(c.background, new(wire.Tried), wire.Request{Path: "/v1/release", Body: request, Answer: &done, Timeout: timeout})
		}
		if reply = send(); reply.IsInvalid() {
			c.warnOfInvalid(target, errorOf(reply))
			request, release.request = withoutResult(request), withoutResult(release.request)
			reply = send()
		}
	}
	c.warnOfIgnored(target, done.Ignored)
	if reply.IsFinal() && reply.Err != nil {
		c.loseRelease(reply.Err)
	}
	k := &c.kept
	k.mu.Lock()
	defer k.mu.Unlock()
	if reply.IsFinal() {
		k.count, k.bytes = k.count-1, k.bytes-release.bytes
	} else {
		queue.waiting = append(queue.waiting, release)
		c.stopAwaiting(queue)
	}
	return reply
}

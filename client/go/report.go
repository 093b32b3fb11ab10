package weir

import (
	"context"
	"maps"
	"net/url"
	"time"

	"weir.invalid/weir/internal/outage"
	"weir.invalid/weir/internal/provider"
	"weir.invalid/weir/internal/wire"
)

// endUngated has the end of an ungated call reported. The response may be nil.
func (c *Client) endUngated(kept *outage.Kept, result Result, response *wire.Response) error {
	obvious := kept.Call.Bound()
	if response != nil {
		provider.Correct(obvious, response)
	}
	maps.Copy(obvious, result.Actual)
	added := c.ungated.End(kept, outage.Ending{
		Outcome: string(result.Outcome), Actual: maps.Clone(result.Actual), Response: provider.ForReport(response), Obvious: obvious,
	})
	if added.IsEstimate {
		c.warn("too many responses are waiting for the cluster, so further ungated calls get estimates")
	}
	if added.IsLost {
		c.count(&c.stats.ReportsLost, 1)
		c.warn("too many ungated calls to report them all; the others are only counted", "kept", outage.UngatedMax)
		return unavailable("too many ungated calls await their report", nil)
	}
	if added.NeedsReporter && !c.startReporter(kept.Call.Target) {
		return closed()
	}
	return nil
}

// startReporter returns false if the client is closed.
func (c *Client) startReporter(target string) bool {
	if c.pending.start(func() { c.report(target) }) {
		return true
	}
	c.count(&c.stats.ReportsLost, c.ungated.Drop(target))
	c.warn("an ungated call has ended after the client was closed, so its use is not reported", "target", target)
	return false
}

// report charges a target's ungated calls whenever it answers, until none is left.
func (c *Client) report(target string) {
	for most, pauses := wire.ReportCallsMax, true; ; {
		// The clients of a fleet all come back at once, and a report frees nothing. Only a client that is closing hurries.
		if pauses {
			sleep(c.asking, between(pauseMin, pauseMax))
		}
		if !c.ungated.IsWaiting(target) {
			return
		}
		var (
			batch  outage.Batch
			reply  wire.Reply
			answer wire.Reported
		)
		if c.background.Err() == nil && !c.breakers.Call(target, time.Now()).IsOut() && c.pacer.Paused() == 0 {
			if reply = c.learnLevel(c.background, c.nodes.Level.IsKnown(), target, 0); reply.Outcome == wire.Answered {
				batch, reply = c.sendReport(target, most, &answer)
			}
		}
		pauses = reply.Outcome == wire.Answered
		switch calls := len(batch.Report.Calls); {
		case reply.Outcome == wire.Answered:
			c.reported(batch, answer.Statuses, nil)
			c.warnOfIgnored(target, answer.Ignored)
			most = min(2*most, wire.ReportCallsMax)
		case reply.Outcome == wire.Declined && calls > 1:
			// One call with an unknown priority or a forbidden tenant must not take the others with it.
			most = calls / 2
		case reply.Outcome == wire.Declined:
			c.reported(batch, nil, errorOf(reply))
		case !sleep(c.background, retryInOf(reply)+between(pauseMin, pauseMax)):
			c.count(&c.stats.ReportsLost, c.ungated.Drop(target))
			return
		}
	}
}

// sendReport sends the next calls in the newest form that the cluster takes.
func (c *Client) sendReport(target string, most int, answer *wire.Reported) (outage.Batch, wire.Reply) {
	for isForLevel5 := c.nodes.Level.IsAtLeast5(); ; isForLevel5 = false {
		batch := c.ungated.Next(target, most, isForLevel5, time.Now())
		calls := batch.Report.Calls
		if len(calls) == 0 {
			return batch, wire.Reply{Outcome: wire.Answered}
		}
		reply := c.deliver(c.background, &c.releases, 0, "/v1/report", batch.Report, answer)
		switch {
		case isForLevel5 && reply.NamesUnknownField():
			c.nodes.Level.Lower()
		case isForLevel5 && reply.IsInvalid() && len(calls) == 1 && !calls[0].Running:
			// A call whose new fields are refused can still be charged by the old ones.
			most = 1
		default:
			return batch, reply
		}
	}
}

// learnLevel asks for the cluster's feature level, unless the caller knows enough of it. The reply is Answered unless that
// has to be tried again.
func (c *Client) learnLevel(ctx context.Context, isKnown bool, target string, within time.Duration) wire.Reply {
	if isKnown {
		return wire.Reply{Outcome: wire.Answered}
	}
	reply := c.deliver(ctx, &c.reads, within, "/v1/liveness?target="+url.QueryEscape(target), nil, &wire.Liveness{})
	switch {
	case reply.Status == 401, reply.Status == 403:
		// A lack of rights to the target shows nothing.
	case reply.Outcome == wire.Declined, reply.Outcome == wire.Silent && reply.Status > 0 && reply.Status < 500:
		// A node of release 1.0 does not have the path, and a proxy need not pass it on.
		c.nodes.Level.Note(0)
	default:
		return reply
	}
	return wire.Reply{Outcome: wire.Answered}
}

func (c *Client) reported(batch outage.Batch, statuses []string, cause error) {
	done, lost := c.ungated.Answered(batch, statuses)
	if lost > 0 {
		c.warn("the cluster did not charge some ungated calls; check their targets and tenants", "error", cause)
	}
	c.count(&c.stats.ReportsDone, done)
	c.count(&c.stats.ReportsLost, lost)
}

package weir

import (
	"fmt"
	"math/rand/v2"
	"net/url"
	"slices"
	"time"

	"weir.invalid/weir/internal/clock"
	"weir.invalid/weir/internal/outage"
	"weir.invalid/weir/internal/wire"
)

// afterSilence defers a call that no node has answered, while that is no outage yet.
func (a *attempt) afterSilence(since time.Time) decision {
	doublings := 0
	if silence := time.Since(since); !since.IsZero() && a.client.options.UngatedAfter-silence > pauseDoublesEvery {
		doublings = min(int(silence/pauseDoublesEvery), pauseDoublingsMax)
	}
	return deferLocally(between(pauseMin, pauseMax) << doublings)
}

// afterShortage defers a call whatever the mode, because the cluster may well be there.
func (a *attempt) afterShortage() decision {
	if a.shortSince.IsZero() {
		a.shortSince = time.Now()
	}
	const message = "this process lacks the file descriptors, ports or memory for a connection"
	if time.Since(a.shortSince) >= shortageMax {
		return decision{err: unavailable(message, a.failure)}
	}
	a.client.warn(message, "error", a.failure)
	return deferLocally(between(pauseMin, pauseMax))
}

// byMode decides a call in an outage, without asking.
func (a *attempt) byMode(since time.Time) decision {
	c, now := a.client, time.Now()
	if last, ok := c.refusals.Get([2]string{a.call.Target, a.call.Tenant}); ok && now.Sub(last.at) < refusalStands {
		return decision{err: denied(last.err)}
	}
	target := c.shares.Target(a.call.Target)
	// The upstreams that the call avoids come last, for when all others are ruled out.
	groups := outage.Candidates(&a.call, a.routing, target)
	groups = append(groups, outage.Candidates(&a.call, wire.Routing{Upstreams: a.routing.Upstreams}, target)...)
	// A spent account holds its calls even if no known upstream serves them.
	holdable := groups
	if len(groups) == 0 {
		holdable = outage.Candidates(&a.call, a.routing, nil)
	}
	if hold, isHeld := a.dropHeld(holdable, now); isHeld {
		return a.held(hold, hold.Until.Sub(now))
	}
	if len(groups) == 0 {
		const detail = "the cluster does not answer, and none of the call's upstreams serves it by the last known policy"
		return decision{err: unavailable(detail, a.failure)}
	}
	if c.options.Mode == ModeClosed {
		return decision{err: unavailable("the cluster does not answer, and the mode is closed", a.failure)}
	}
	// A call spills over only if a spent limit or a cap of 0 rules out each upstream of a group.
	for _, group := range groups {
		var waits []time.Duration
		for _, call := range outage.Ordered(&a.call, a.routing, group, target, rand.Float64()) {
			if c.options.Mode == ModeOpen {
				return a.goUngated(call, func() {})
			}
			if taken := c.shares.Take(call, since, now); taken.Free != nil {
				return a.goUngated(call, taken.Free)
			} else if !taken.Never {
				waits = append(waits, taken.Wait)
			}
		}
		if len(waits) > 0 {
			next := deferLocally(min(max(slices.Min(waits), between(pauseMin, pauseMax)), heldMax))
			next.deferral.EarliestIn = slices.Min(waits)
			return next
		}
	}
	return decision{err: unavailable("the cluster does not answer, and this client has no share of the target", a.failure)}
}

// dropHeld takes the candidates out of their groups that a spent limit holds. If that is all of them, it returns the mildest hold.
func (a *attempt) dropHeld(groups [][]*wire.Call, now time.Time) (mildest outage.Hold, areAllHeld bool) {
	left := 0
	for at, group := range groups {
		groups[at] = slices.DeleteFunc(group, func(call *wire.Call) bool {
			hold, isHeld := a.client.spent.Holds(call, a.place.heldUntil(), now)
			isMilder := mildest.Rejects && !hold.Rejects || mildest.Rejects == hold.Rejects && hold.Until.Before(mildest.Until)
			if isHeld && (mildest.Until.IsZero() || isMilder) {
				mildest = hold
			}
			return isHeld
		})
		left += len(groups[at])
	}
	return mildest, left == 0
}

// held answers as the cluster would for a call that a limit of our own has no room for.
func (a *attempt) held(hold outage.Hold, wait time.Duration) decision {
	lack := fmt.Sprintf("has no room for %v", wait.Round(time.Second))
	if hold.IsClosed {
		lack = "has a cap of 0"
	} else if hold.IsCredit {
		lack = "is spent until a top-up"
	}
	limit := "a limit"
	if hold.Limit != "" {
		limit = fmt.Sprintf("the limit %q", hold.Limit)
	}
	rejection := &Error{
		Detail: fmt.Sprintf("the cluster does not answer, and by its last answers %s %s", limit, lack), Limit: hold.Limit,
		RetryIn: wait, Spent: true, RefuseWith: hold.RefuseWith, Credit: hold.IsCredit, Restored: hold.IsRestored,
	}
	switch {
	case hold.IsClosed:
		rejection.Kind, rejection.Reason, rejection.RetryIn = ErrNeverFits, "never_fits", 0
	case hold.Rejects:
		rejection.Kind, rejection.Reason, rejection.Cause = ErrQueueFull, "queue_full", "queue_max"
	case !a.deadline.IsZero() && a.deadline.Before(hold.Until):
		rejection.Kind, rejection.Reason = ErrDeadline, "deadline"
	default:
		a.place.HeldUntil = hold.Until.UnixMilli()
		next := deferLocally(min(between(heldMin, heldMax), wait))
		next.deferral.EarliestIn, next.deferral.Limit = wait, hold.Limit
		return next
	}
	return decision{err: rejection}
}

// goUngated lets the call out as one of its candidates.
func (a *attempt) goUngated(call *wire.Call, free func()) decision {
	c, answer := a.client, &wire.Admitted{Charged: call.Bound()}
	c.count(&c.stats.Ungated, 1)
	if a.isRouted() {
		answer.Upstream, call = call.Provider(), a.withoutGrant(call)
	}
	grant := a.grantOf(call, answer, clock.Instant{})
	grant.call.kept, grant.call.free = &outage.Kept{Call: call, SentAt: time.Now()}, free
	// A call that finds no room for its report tries again when it ends.
	if c.ungated.Keep(grant.call.kept).NeedsReporter {
		c.startReporter(call.Target)
	}
	return decision{grant: grant.begin()}
}

// refusal is a node's refusal of credentials, about which another may know better.
type refusal struct {
	at  time.Time
	err error
}

// answered notes that the cluster is there for a call.
func (c *Client) answered(call wire.Attempt) {
	c.refusals.Take([2]string{call.Target, call.Tenant})
	c.heard(call.Target, false)
}

// heard notes an answer to an ask or a probe.
func (c *Client) heard(target string, isProbe bool) {
	c.resumeKept(target)
	if c.breakers.Answered(target, isProbe, time.Now()) {
		c.pacer.Restart(target)
		c.options.Logger.Info("weir: the cluster answers again", "target", target)
	}
}

func (c *Client) outageBegan(target string, cause error) {
	c.count(&c.stats.Outages, 1)
	c.options.Logger.Warn("weir: the cluster does not answer, so the mode decides calls from now on",
		"target", target, "mode", string(c.options.Mode), "error", cause)
	c.pacer.Restart(target)
	c.pacer.Interrupt(target)
}

// missed notes an ask that got no answer, which was owed for the given time. That must be at most its timeout: a request
// that seems to have waited longer was stopped with its process.
func (c *Client) missed(call wire.Attempt, owed time.Duration) {
	now := time.Now()
	if c.breakers.Missed(call.Target, now.Add(-max(owed, 0)), now) {
		c.helpers.start(func() { c.probe(call) })
	}
}

// refusedForOverload notes such a reply to an ask. It is an answer, and holds back all asks for the pause in it.
func (c *Client) refusedForOverload(call wire.Attempt, reply wire.Reply) {
	c.answered(call)
	c.pacer.Pause(call.Target, retryInOf(reply))
}

// readPolicyIfDue keeps the caps up to date that the local mode and the draw of an upstream need.
func (c *Client) readPolicyIfDue(target string, isRouted bool) {
	isNeeded := c.options.Mode == ModeLocal || c.options.Mode == ModeOpen && isRouted
	if !isNeeded || !c.shares.WantsPolicy(target, time.Now()) {
		return
	}
	c.helpers.start(func() {
		var answer wire.TargetAnswer
		reply := c.deliver(c.background, &c.reads, 0, "/v1/target?target="+url.QueryEscape(target), nil, &answer)
		if err := errorOf(reply); err != nil && c.background.Err() == nil {
			answer.Target = nil
			c.warn("cannot read the caps that an outage would need", "target", target, "error", err)
		}
		if answer.Target != nil {
			answer.Target.Policy.LacksPatterns = c.nodes.Level.IsBefore5()
		}
		c.shares.Learn(target, answer.Target, time.Now())
	})
}

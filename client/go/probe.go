package weir

// This file finds out whether the quorum of a silent target lives, with one probe at a time.

import (
	"crypto/rand"
	"errors"
	"net/url"
	"time"

	"weir.invalid/weir/internal/outage"
	"weir.invalid/weir/internal/wire"
)

var errNoEvidence = errors.New("the nodes know of no quorum")

type prober struct {
	*Client
	call wire.Attempt

	node     int // is probed for as long as it knows of a quorum
	probes   int
	probedAt time.Time
	hasLived bool // the last probe found a quorum
}

// probe runs until the target answers, or no call needs it.
func (c *Client) probe(call wire.Attempt) {
	p := prober{Client: c, call: call}
	p.call.ID = rand.Text()
	for {
		state, goesOn := c.breakers.KeepsProbing(call.Target, time.Now())
		if !goesOn {
			return
		}
		pause := max(p.pause(state), 0)
		due := time.Now().Add(pause)
		if !sleep(c.background, pause) {
			return
		}
		latest, goesOn := c.breakers.KeepsProbing(call.Target, time.Now())
		if !goesOn {
			return
		}
		p.overslept(due)
		// After an answer meanwhile, this is another silence, whose first probe is not yet due.
		if latest.SilentSince.Equal(state.SilentSince) || p.pause(latest) <= 0 {
			inTurn(c.background, c.reads.repeats, func() { p.once(latest) })
		}
	}
}

// pause returns the time until the next probe.
func (p *prober) pause(state outage.State) time.Duration {
	if state.IsOut() {
		return between(probeMin, probeMax)
	}
	part, last := p.options.UngatedAfter/outage.SilenceParts, p.probedAt
	gap := between(part, part+part/2)
	if last.Before(state.SilentSince) {
		last = state.SilentSince
	} else if !p.hasLived {
		// Another node may know of a quorum, also behind the same address.
		gap -= part / 2
	}
	pause := min(time.Until(last)+gap, p.untilOut(state)+between(part/10, part/5))
	if p.hasLived {
		return max(pause, time.Until(p.probedAt)+probeMin)
	}
	if state.Unprobed > 0 {
		// Each of these nodes may hang for a timeout, and the last for half of one. That must not put the outage off.
		return min(pause, p.untilOut(state)-time.Duration(2*state.Unprobed-1)*p.options.TryTimeout/2)
	}
	return pause
}

func (p *prober) untilOut(state outage.State) time.Duration {
	return time.Until(state.SilentSince) + p.options.UngatedAfter
}

// overslept reports whether this process has stood still past a time, and leaves that out of the silence.
func (p *prober) overslept(due time.Time) bool {
	late := time.Since(due)
	if late > stallMin {
		p.breakers.Stalled(p.call.Target, late, time.Now())
	}
	return late > stallMin
}

func (p *prober) once(state outage.State) {
	target, timeout := p.call.Target, p.options.TryTimeout
	if !state.IsOut() {
		// The last probe must not put the outage off by a whole timeout. Its answer counts even if it is late.
		timeout = min(max(p.untilOut(state), timeout/2), timeout)
	}
	p.probes, p.probedAt = p.probes+1, time.Now()
	if !p.hasLived {
		p.node = p.breakers.NextProbed(target, p.nodes.Preferred(), p.probedAt)
	}
	due := p.probedAt.Add(timeout)
	reply, isEvidence := p.ask(state, due)
	p.hasLived = reply.Outcome != wire.Silent
	switch {
	case p.background.Err() != nil, isEvidence && !state.IsOut():
	case reply.Outcome == wire.Short:
		// Nothing was asked, so this time says nothing either.
		p.breakers.Stalled(target, p.options.UngatedAfter, time.Now())
	case reply.Outcome == wire.Distrusted:
		p.refusals.Put([2]string{target, p.call.Tenant}, refusal{time.Now(), reply.Err})
		p.heard(target, true)
	case reply.Outcome != wire.Silent:
		p.heard(target, true)
	case !p.overslept(due):
		isUp := errors.Is(reply.Err, errNoEvidence) || time.Since(p.probedAt) < min(refusedWithin, timeout/2)
		if p.breakers.ProbeFailed(target, p.node, isUp, time.Now()) {
			p.outageBegan(target, reply.Err)
		}
	}
}

// ask sends a liveness probe. The reply is Silent unless the node has recent evidence of a quorum, or answers otherwise.
func (p *prober) ask(state outage.State, due time.Time) (_ wire.Reply, isEvidence bool) {
	breakers, target := p.breakers, p.call.Target
	lived := func(answer wire.Answer) bool {
		age, now := answer.(*wire.Liveness).QuorumAge, time.Now()
		return age != nil && breakers.Lived(target, now.Add(-age.Duration()), now)
	}
	request := wire.Request{
		Path: "/v1/liveness?target=" + url.QueryEscape(target), Answer: &wire.Liveness{}, Timeout: time.Until(due),
		Late: func(_ wire.Reply, answer wire.Answer) { lived(answer) },
	}
	reply := p.nodes.SendTo(p.background, p.node, request)
	switch {
	case reply.Outcome == wire.Answered && lived(request.Answer):
		return reply, true
	case reply.Outcome == wire.Answered:
		if !state.IsReturning && (!state.IsOut() || p.probes%logProbeEvery != 0) {
			// Behind a load balancer, only a new connection can lead to another node.
			if p.nodes.Len() == 1 && !state.IsOut() {
				p.nodes.Reconnect()
			}
			return wire.Reply{Err: errNoEvidence}, false
		}
	case reply.Outcome == wire.Busy, reply.Status == 0, reply.Status >= 500:
		return reply, false
	}
	// A node of release 1.0 has no liveness probe. Cancelling a call that never was changes nothing, and takes a leader.
	request = wire.Request{Path: "/v1/cancel", Body: p.call, Answer: &wire.Done{}, Timeout: time.Until(due)}
	return p.nodes.SendTo(p.background, p.node, request), false
}

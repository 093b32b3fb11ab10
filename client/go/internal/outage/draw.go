package outage

// This file chooses the upstream of a routed call, by what was last read of its target.

import (
	"cmp"
	"maps"
	"slices"

	"weir.invalid/weir/internal/wire"
)

// preferred returns those that pass the test, or all if none does.
func preferred(all []*wire.Call, isGood func(*wire.Call) bool) []*wire.Call {
	if good := slices.DeleteFunc(slices.Clone(all), func(it *wire.Call) bool { return !isGood(it) }); len(good) > 0 {
		return good
	}
	return all
}

// Candidates returns the call at each upstream that may serve it, in groups with equal spill_after, the least first. If the
// target is nil, all that it lists are one group. A call that is not routed is its own only candidate.
func Candidates(call *wire.Call, routing wire.Routing, target *wire.Target) (groups [][]*wire.Call) {
	if len(routing.Upstreams) == 0 {
		return [][]*wire.Call{{call}}
	}
	policy := &wire.Policy{}
	if target != nil {
		policy = &target.Policy
	} else {
		for _, name := range routing.Upstreams {
			policy.Upstreams = append(policy.Upstreams, wire.Upstream{Name: name})
		}
	}
	var matching []*wire.Call
	model := call.Labels["model"]
	for _, it := range policy.Upstreams {
		serves := len(it.Models) == 0 || model == "" || matches(it.Models, model)
		if serves && slices.Contains(routing.Upstreams, it.Name) && selects(it.Only, call, policy) {
			matching = append(matching, call.At(it.Name))
		}
	}
	// A call that generates nothing needs no price.
	priced := preferred(matching, func(it *wire.Call) bool { return priceOf(it, policy) != nil })
	bySpill := map[int64][]*wire.Call{}
	for _, it := range preferred(priced, func(it *wire.Call) bool { return !slices.Contains(routing.Avoid, it.Provider()) }) {
		spill := upstreamOf(it, policy).SpillAfterUs
		bySpill[spill] = append(bySpill[spill], it)
	}
	for _, spill := range slices.Sorted(maps.Keys(bySpill)) {
		groups = append(groups, bySpill[spill])
	}
	return groups
}

// CountedIn returns the call at each upstream where this limit may have held it. A deferral names no upstream.
func CountedIn(limit string, call *wire.Call, routing wire.Routing, target *wire.Target) []*wire.Call {
	if len(routing.Upstreams) > 0 && target != nil {
		counted := slices.Concat(Candidates(call, routing, target)...)
		for _, it := range target.Policy.ScopedLimits {
			if it.Name == limit {
				counted = slices.DeleteFunc(counted, func(at *wire.Call) bool { return !selects(it.Only, at, &target.Policy) })
			}
		}
		// If there is none, the policy has changed since it was read.
		if len(counted) > 0 {
			return counted
		}
	}
	return slices.Concat(Candidates(call, routing, nil)...)
}

// Ordered returns some of a group of the call's candidates, beginning with its home. If it has none, the random number from 0
// to below 1 decides. The target may be nil.
func Ordered(call *wire.Call, routing wire.Routing, group []*wire.Call, target *wire.Target, random float64) []*wire.Call {
	isOff := target != nil && target.Policy.AffinityWaitUs != nil && *target.Policy.AffinityWaitUs == 0
	if routing.Affinity == "" || isOff || len(group) < 2 {
		return Drawn(group, target, random)
	}
	routing.Avoid = nil
	for _, peers := range Candidates(call, routing, target) {
		if !slices.ContainsFunc(peers, func(it *wire.Call) bool { return it.Provider() == group[0].Provider() }) {
			continue
		}
		if home := homeIn(group, peers, cmp.Or(target, &wire.Target{}), routing.Affinity); home >= 0 {
			return slices.Concat(group[home:], group[:home])
		}
	}
	return Drawn(group, target, random)
}

// Drawn returns a group of candidates, beginning with the one that the point falls on. Each has a part in proportion to its
// weight. The target may be nil.
func Drawn(group []*wire.Call, target *wire.Target, point float64) []*wire.Call {
	if len(group) < 2 {
		return group
	}
	weights, total := make([]float64, len(group)), 0.0
	for at, call := range group {
		row, bound := rowFor(call, cmp.Or(target, &wire.Target{})), call.Bound()
		_, hasTokens := bound["tokens"]
		_, hasInput := bound["input_tokens"]
		if weights[at] = row.WithoutTokens; hasTokens || hasInput {
			weights[at] = row.WithTokens
		}
		total += weights[at]
	}
	rest := point * total
	for at, weight := range weights {
		if rest -= weight; rest < 0 {
			return slices.Concat(group[at:], group[:at])
		}
	}
	return group
}

// rowFor returns the weights for the call's model at its upstream. An older node sends none, so all are equal.
func rowFor(call *wire.Call, target *wire.Target) wire.Weight {
	found, model := wire.Weight{WithTokens: 1, WithoutTokens: 1}, call.Labels["model"]
	for _, it := range target.Weights {
		switch {
		case it.Upstream != call.Provider():
		case it.Model == model:
			return it
		case it.Model == "*" || matches([]string{it.Model}, model):
			found = it
		}
	}
	return found
}

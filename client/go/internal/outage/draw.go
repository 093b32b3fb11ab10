package outage

// This file chooses the upstream of a routed call, by what was last read of its target.

import (
	"cmp"
	"maps"
	"math"
	"slices"

	"weir.invalid/weir/internal/wire"
)

// noSlots is the size of an upstream with a cap of 0 slots, since 0 stands for an unknown size.
const noSlots = math.SmallestNonzeroFloat64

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
// caps. The target may be nil.
func Drawn(group []*wire.Call, target *wire.Target, point float64) []*wire.Call {
	if len(group) < 2 {
		return group
	}
	sizes := sizesOf(group, cmp.Or(target, &wire.Target{}))
	rest := point * sum(sizes)
	for at, size := range sizes {
		if rest -= size; rest < 0 {
			return slices.Concat(group[at:], group[:at])
		}
	}
	return group
}

func sum(numbers []float64) (total float64) {
	for _, it := range numbers {
		total += it
	}
	return total
}

// sizesOf returns caps on tokens, or else slots, or else caps on requests. A candidate that lacks the measure gets the others'
// mean.
func sizesOf(group []*wire.Call, target *wire.Target) []float64 {
	var measures [5][]float64
	for _, it := range group {
		// The cap of an upstream that names no limits shows only how busy it has been.
		for at, size := range [...]float64{
			rateOf(it, target, false, "tokens", "input_tokens"), slotsOf(it, target),
			rateOf(it, target, true, "tokens", "input_tokens"),
			rateOf(it, target, false, "requests"), rateOf(it, target, true, "requests"),
		} {
			measures[at] = append(measures[at], size)
		}
	}
	at := slices.IndexFunc(measures[:], func(sizes []float64) bool { return !slices.Contains(sizes, 0) })
	if at < 0 {
		at = slices.IndexFunc(measures[:], func(sizes []float64) bool { return slices.Max(sizes) > noSlots })
	}
	if at < 0 {
		return slices.Repeat([]float64{1}, len(group))
	}
	sizes := measures[at]
	known := slices.DeleteFunc(slices.Clone(sizes), func(size float64) bool { return size == 0 })
	for at, size := range sizes {
		sizes[at] = cmp.Or(size, sum(known)/float64(len(known)))
	}
	return sizes
}

// slotsOf returns 0 if the call's upstream has no limit of slots.
func slotsOf(call *wire.Call, target *wire.Target) float64 {
	for _, it := range target.Upstreams {
		if it.Name == call.Provider() && it.Slots != nil {
			return max(float64(*it.Slots), noSlots)
		}
	}
	return 0
}

// rateOf returns the least units a microsecond that the provider's limits allow the call's model in any of these dimensions,
// or 0 if none is known.
func rateOf(call *wire.Call, target *wire.Target, takesSearched bool, dimensions ...string) (least float64) {
	var declared []wire.Limit
	for _, it := range providerLimitsOf(&target.Policy, upstreamOf(call, &target.Policy)) {
		if it.Cap = cmp.Or(it.StartCap, it.Cap); it.Cap > 0 && selects(it.Only, call, &target.Policy) {
			declared = append(declared, it)
		}
	}
	limits, bound := declared, call.Bound()
	if account := accountOf(target, call); account != nil {
		limits = account.Limits
	}
	for _, limit := range limits {
		_, isCharged := bound[limit.Dimension]
		isNamed := limit.Reported > 0 || slices.ContainsFunc(declared, func(it wire.Limit) bool { return it.Name == limit.Name })
		if isCharged && slices.Contains(dimensions, limit.Dimension) && (takesSearched || isNamed) && limit.Cap > 0 && limit.PerUs > 0 {
			rate := float64(limit.Cap) / float64(limit.PerUs)
			least = min(cmp.Or(least, rate), rate)
		}
	}
	return least
}

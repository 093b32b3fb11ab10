package outage

// This file chooses the upstream of a routed call, by what was last read of its target.

import (
	"cmp"
	"encoding/binary"
	"hash/fnv"
	"maps"
	"math"
	"math/bits"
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

// A conversation's home is found as the cluster does, by weighted rendezvous hashing in integers.

// one and ln2 are 1 and the natural logarithm of 2 in fixed point.
const one, ln2 = 1 << 31, 1_488_522_236

func fold(state, word uint64) uint64 {
	return (bits.RotateLeft64(state, 29) ^ word) * 0x9e3779b97f4a7c15
}

func finish(state uint64) uint64 {
	mixed := (state ^ state>>32) * 0xbf58476d1ce4e5b9
	return mixed ^ mixed>>29
}

// distanceOf returns an exponentially distributed number for an upstream's name and a seed: about -ln(hash / 2^64), in fixed
// point.
func distanceOf(name string, seed uint64) uint64 {
	state := fold(0, uint64(len(name)))
	for at := 0; at <= len(name); at += 8 {
		var word [8]byte
		copy(word[:], name[at:])
		state = fold(state, binary.LittleEndian.Uint64(word[:]))
	}
	hash := finish(fold(state, seed))
	halvings := uint64(bits.LeadingZeros64(hash))
	m := hash << halvings >> 33
	z := (one - m) * one / (one + m)
	return ln2*halvings + 2*(z+z*z/one*z/one/3)
}

// homeSizesOf returns the size of each upstream by its name: named caps on tokens, or slots if more have those. One without a
// size gets the others' mean.
func homeSizesOf(peers []*wire.Call, target *wire.Target) map[string]uint64 {
	sizes, slots := map[string]uint64{}, map[string]uint64{}
	for _, it := range peers {
		if size := rowFor(it, target).TokensCap; size > 0 {
			sizes[it.Provider()] = size
		}
		for _, use := range target.Upstreams {
			if use.Name == it.Provider() && use.Slots != nil {
				slots[use.Name] = uint64(*use.Slots)
			}
		}
	}
	if len(slots) > len(sizes) {
		sizes = slots
	}
	var total uint64
	for _, size := range sizes {
		total += min(size, math.MaxUint64-total)
	}
	mean := max(1, total/uint64(max(1, len(sizes))))
	for _, it := range peers {
		if _, isKnown := sizes[it.Provider()]; !isKnown {
			sizes[it.Provider()] = mean
		}
	}
	return sizes
}

// homeIn returns the position of an affinity's home in a group, or -1 if none there has a size above 0. The peers are the group
// and those with its spill_after that were ruled out. All count for the sizes, so that the others' conversations stay.
func homeIn(group, peers []*wire.Call, target *wire.Target, affinity string) int {
	hash := fnv.New64a()
	hash.Write([]byte(affinity))
	seed, sizes := finish(fold(0, hash.Sum64())), homeSizesOf(peers, target)
	product := func(a, b uint64) []uint64 {
		high, low := bits.Mul64(a, b)
		return []uint64{high, low}
	}
	home, homeDistance, homeSize := -1, uint64(1), uint64(0)
	for at, it := range group {
		distance, size := distanceOf(it.Provider(), seed), sizes[it.Provider()]
		if slices.Compare(product(distance, homeSize), product(homeDistance, size)) < 0 {
			home, homeDistance, homeSize = at, distance, size
		}
	}
	return home
}

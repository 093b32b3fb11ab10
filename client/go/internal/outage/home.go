package outage

// This file finds a conversation's home as the cluster does, by weighted rendezvous hashing in integers.

import (
	"encoding/binary"
	"hash/fnv"
	"math"
	"math/bits"
	"slices"

	"weir.invalid/weir/internal/wire"
)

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

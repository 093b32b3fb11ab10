package outage

import (
	"cmp"
	"math"
	"slices"
	"sync"
	"time"

	"weir.invalid/weir/internal/wire"
)

// Shares keeps one client within its share of the last known caps.
//
// Each shared limit gets a token bucket that holds a quarter of the share, is empty when the outage begins, and refills with
// three quarters of the share in a period. A larger call goes when the bucket is full, and leaves it in debt. Calls are
// charged their upper bounds, and nothing is refunded. So no period has more than the share, if no call takes more than a
// quarter of it. Of slots, ungated calls hold at most the share, or one.
type Shares struct {
	share float64

	mu      sync.Mutex
	targets *Recent[string, *shares]
}

type shares struct {
	readAgainAt time.Time
	target      *wire.Target // nil until it was read
	buckets     []*bucket
	occupied    map[string]int64 // by the name of a limit of slots
}

type bucket struct {
	bucketKey
	only  map[string]wire.Names
	cap   float64
	level float64
	at    time.Time // when the level was computed
}

type bucketKey struct {
	name, dimension string
	period          time.Duration
	account         string // whose calls it counts: allAccounts, those of othersOf, or one provider account
}

// NewShares takes the client's share of each cap, above 0 and at most 1.
func NewShares(share float64) *Shares {
	return &Shares{share: share, targets: NewRecent[string, *shares](sharesMax)}
}

// WantsPolicy reports whether the caller should read the target's policy now, to have it in the next outage. The read must
// end with [Shares.Learn].
func (s *Shares) WantsPolicy(target string, now time.Time) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	known, ok := s.targets.Get(target)
	if !ok {
		known = &shares{occupied: map[string]int64{}}
	} else if now.Before(known.readAgainAt) {
		return false
	}
	known.readAgainAt = now.Add(policyRefresh)
	s.targets.Put(target, known)
	return true
}

// Learn stores a policy, or with nil notes that the read failed. Unchanged limits keep their level.
func (s *Shares) Learn(target string, read *wire.Target, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	known, ok := s.targets.Get(target)
	if !ok {
		return
	}
	if read == nil {
		known.readAgainAt = now.Add(policyRetry)
		return
	}
	// Credit is left to the reports, because the policy shows only its opening balance.
	isIdle := func(limit wire.Limit) bool {
		return (limit.Enforce != nil && !*limit.Enforce) || limit.Calendar.Word() == "never"
	}
	read.Policy.ScopedLimits = slices.DeleteFunc(read.Policy.ScopedLimits, isIdle)
	buckets := bucketsOf(read)
	for _, before := range known.buckets {
		if at := slices.IndexFunc(buckets, func(it *bucket) bool { return it.bucketKey == before.bucketKey }); at >= 0 {
			buckets[at].level, buckets[at].at = before.level, before.at
		}
	}
	known.target, known.buckets = read, buckets
}

// Target returns what was last read of a target, which nobody may change, or nil.
func (s *Shares) Target(target string) *wire.Target {
	s.mu.Lock()
	defer s.mu.Unlock()
	if known, ok := s.targets.Get(target); ok {
		return known.target
	}
	return nil
}

// Taken says whether a call fits the share. If Free is set, it does: it was charged, and Free gives back its slots.
type Taken struct {
	Free  func()
	Wait  time.Duration // until it may fit; zero if it waits only for a slot
	Never bool          // a cap is zero, or no policy is known
}

// Take charges a call to all limits or to none. since is when the outage began.
func (s *Shares) Take(call *wire.Call, since, now time.Time) Taken {
	s.mu.Lock()
	defer s.mu.Unlock()
	known, ok := s.targets.Get(call.Target)
	if !ok || known.target == nil {
		return Taken{Never: true}
	}
	charge := chargeOf(call, &known.target.Policy)
	slots, fits := map[string]int64{}, true
	for _, limit := range known.target.Policy.ScopedLimits {
		units := charge.counted(limit.Dimension, limit.Only)
		if units > 0 && charge.capIn(&limit) == 0 {
			return Taken{Never: true}
		}
		if held := known.occupied[limit.Name]; units > 0 && limit.Each == "" && limit.Kind.Word() == "slots" {
			slots[limit.Name] = units
			fits = fits && (held == 0 || float64(held+units) <= float64(limit.Cap)*s.share)
		}
	}
	var wait time.Duration
	charged, account := map[*bucket]float64{}, othersOf(upstreamOf(call, &known.target.Policy))
	if own := accountOf(known.target, call); own != nil {
		account = nameOf(*own)
	}
	for _, it := range known.buckets {
		units := float64(charge.counted(it.dimension, it.only))
		if units == 0 || (it.account != allAccounts && it.account != account) {
			continue
		}
		if it.cap == 0 {
			return Taken{Never: true}
		}
		charged[it], wait = units, max(wait, it.wait(units, s.share, since, now))
	}
	if !fits || wait > 0 {
		return Taken{Wait: wait}
	}
	for it, units := range charged {
		it.level -= units
	}
	for name, units := range slots {
		known.occupied[name] += units
	}
	return Taken{Free: func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		for name, units := range slots {
			if known.occupied[name] -= units; known.occupied[name] == 0 {
				delete(known.occupied, name)
			}
		}
	}}
}

// wait brings the level up to date, and returns how long a call has to wait.
func (b *bucket) wait(units, share float64, since, now time.Time) time.Duration {
	depth, perSecond := b.cap*share/4, 0.75*b.cap*share/b.period.Seconds()
	if b.at.Before(since) {
		// The cluster has already granted the capacity from before the outage, so only debts remain.
		b.level, b.at = min(b.level+perSecond*since.Sub(b.at).Seconds(), 0), since
	}
	now = later(now, b.at)
	b.level, b.at = min(b.level+perSecond*now.Sub(b.at).Seconds(), depth), now
	seconds := max(min(units, depth)-b.level, 0) / perSecond
	return time.Duration(math.Ceil(min(seconds, HoldMax.Seconds()) * 1e9))
}

func newBucket(limit wire.Limit, cap int64, account string) *bucket {
	period := time.Duration(max(limit.PerUs, 1)) * time.Microsecond
	return &bucket{bucketKey: bucketKey{limit.Name, limit.Dimension, period, account}, only: limit.Only, cap: float64(cap)}
}

// calendarUnits has the longest of each unit. Any other counts as a month.
var calendarUnits = map[string]time.Duration{
	"day": 25 * time.Hour, "week": (7*24 + 1) * time.Hour, "quarter": 92 * 24 * time.Hour, "year": 366 * 24 * time.Hour,
}

// bucketsOf returns an empty bucket for each limit that has a period and is shared by all tenants. Those with an account for
// each are left to the reports, because a share of one tenant's small cap would be nothing.
func bucketsOf(read *wire.Target) (buckets []*bucket) {
	for _, limit := range slices.Concat(read.Policy.Limits, read.Policy.ScopedLimits) {
		if limit.Each != "" || limit.Kind.Word() == "slots" {
			continue
		}
		longest := cmp.Or(calendarUnits[limit.Calendar.Word()], wire.DurationMax)
		limit.PerUs = cmp.Or(limit.PerUs, longest.Microseconds())
		for _, use := range read.Limits {
			if use.Name == limit.Name {
				limit.PerUs += use.GuardUs
			}
		}
		buckets = append(buckets, newBucket(limit, limit.Cap, allAccounts))
	}
	for _, account := range read.ProviderAccounts {
		for _, limit := range account.Limits {
			buckets = append(buckets, newBucket(limit, max(limit.Pace, 1), nameOf(account)))
		}
	}
	for _, upstream := range read.Policy.Upstreams {
		buckets = append(buckets, startingBuckets(&read.Policy, upstream)...)
	}
	return append(buckets, startingBuckets(&read.Policy, wire.Upstream{})...)
}

// startingBuckets has the caps with which a new provider account starts. The unknown accounts of an upstream share them, and
// so do all others.
func startingBuckets(policy *wire.Policy, upstream wire.Upstream) (buckets []*bucket) {
	limits := providerLimitsOf(policy, upstream)
	for _, dimension := range []string{"requests", "tokens"} {
		covers := func(limit wire.Limit) bool { return limit.Dimension == dimension && len(limit.Only) == 0 }
		if policy.Provider != "" && !slices.ContainsFunc(slices.Concat(limits, policy.Limits), covers) {
			limits = append(limits, wire.Limit{Dimension: dimension, PerUs: 1e6})
		}
	}
	for _, limit := range limits {
		usual := (limit.PerUs + 999_999) / 1e6
		if limit.Dimension != "requests" {
			usual *= 1000
		}
		buckets = append(buckets, newBucket(limit, cmp.Or(limit.StartCap, limit.Cap, usual), othersOf(upstream)))
	}
	return buckets
}

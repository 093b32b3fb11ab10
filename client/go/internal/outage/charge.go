package outage

import (
	"cmp"
	"iter"
	"math"
	"regexp"
	"slices"
	"strings"

	"weir.invalid/weir/internal/wire"
)

// No provider account has this name, since all of theirs have a line break.
const allAccounts = "all"

// othersOf names the provider accounts that were unknown when the target was read: those of an upstream, or all others.
func othersOf(upstream wire.Upstream) string { return "others " + upstream.Name }

func nameOf(account wire.ProviderAccount) string {
	return account.Provider + "\n" + strings.Join(account.Models, "\n")
}

// accountOf returns the provider account that counts a call, or nil if that was unknown when the target was read.
func accountOf(target *wire.Target, call *wire.Call) *wire.ProviderAccount {
	model := call.Labels["model"]
	for at, account := range target.ProviderAccounts {
		isOfProvider := target.Policy.Provider != "any" || account.Provider == call.Provider()
		if isOfProvider && (slices.Contains(account.Models, model) || (len(account.Models) == 0 && model == "")) {
			return &target.ProviderAccounts[at]
		}
	}
	return nil
}

// upstreamOf returns the upstream that a call's label names, or the zero value.
func upstreamOf(call *wire.Call, policy *wire.Policy) wire.Upstream {
	for _, it := range policy.Upstreams {
		if it.Name == call.Provider() {
			return it
		}
	}
	return wire.Upstream{}
}

// providerLimitsOf returns a new list of what is declared of a provider's limits. An upstream's limit for all models says where to
// start, and the lower cap holds.
func providerLimitsOf(policy *wire.Policy, upstream wire.Upstream) []wire.Limit {
	limits := slices.Clone(upstream.ProviderLimits)
	for _, limit := range policy.ProviderLimits {
		replaces := func(it wire.Limit) bool {
			return len(it.Only) == 0 && it.Dimension == limit.Dimension && it.PerUs == limit.PerUs
		}
		if !slices.ContainsFunc(upstream.ProviderLimits, replaces) {
			limits = append(limits, limit)
		} else if limit.Cap > 0 {
			// Its name may be that of the upstream's limit, and names tell buckets apart.
			limit.Name, limit.StartCap = limit.Name+" of the target", 0
			limits = append(limits, limit)
		}
	}
	return limits
}

var date = regexp.MustCompile(`(-2\d{3}-\d\d-\d\d|[-@]2\d{7})$`)

// namesFor yields the names in a policy that match a label's value, the best first: itself, itself without a date, and the
// patterns.
func namesFor(value string) iter.Seq[string] {
	return func(yield func(string) bool) {
		goesOn := yield(value) && yield(date.ReplaceAllString(value, ""))
		for length := len(value); goesOn && length >= 0; length-- {
			goesOn = yield(value[:length] + "*")
		}
	}
}

// matches reports whether a label's value matches one of these names. A missing label matches none.
func matches(names []string, value string) bool {
	for name := range namesFor(value) {
		if slices.Contains(names, name) {
			return value != ""
		}
	}
	return false
}

// selects reports whether a limit or an upstream with this only is for the call.
func selects(only map[string]wire.Names, call *wire.Call, policy *wire.Policy) bool {
	priority := call.Priority
	if all := policy.Priorities; priority == "" && len(all) > 0 {
		// As in the call's report.
		priority = all[len(all)-1].Name
	}
	for name, values := range only {
		value, isExact := call.Labels[name], policy.LacksPatterns
		if name == "priority" {
			value, isExact = priority, true
		}
		if !slices.Contains(values.Names, value) && (isExact || !matches(values.Names, value)) {
			return false
		}
	}
	return true
}

// found is an entry of prices, with its name and the name that has led to it, which differs for an alias.
type found struct {
	prices   *wire.UnitPrices // nil if there is no entry
	name, by string
}

// entryOf finds the entry for a value of the priced label.
func entryOf(value string, table wire.Described, policy *wire.Policy) found {
	names := namesFor(value)
	if policy.LacksPatterns {
		names = slices.Values([]string{value, "*"})
	}
	for _, prices := range table.Prices {
		for by := range names {
			name := cmp.Or(table.PriceAliases[by], by)
			if entry, ok := prices.Values[name]; ok {
				return found{&entry, name, by}
			}
		}
	}
	return found{}
}

// priceOf returns the call's entry among the prices of its upstream, or else of the policy, or nil. Unless the upstream has an
// entry other than "*" for it, an alias of the policy costs there what the name that it stands for does.
func priceOf(call *wire.Call, policy *wire.Policy) *wire.UnitPrices {
	upstream, value := upstreamOf(call, policy).Described, ""
	for _, table := range [...]wire.Described{upstream, policy.Described} {
		for label := range table.Prices {
			value = call.Labels[label]
		}
	}
	own, ofTarget := entryOf(value, upstream, policy), entryOf(value, policy.Described, policy)
	// If both have a "*", the upstream's comes first, even if the policy's is an alias.
	if ofTarget.by != ofTarget.name && (own.prices == nil || own.by == "*" && ofTarget.by != "*") {
		own = entryOf(ofTarget.name, upstream, policy)
	}
	return cmp.Or(own.prices, ofTarget.prices)
}

// charge has the upper bounds of a call under a policy, with its price.
type charge struct {
	call   *wire.Call
	policy *wire.Policy
	units  map[string]int64
}

func chargeOf(call *wire.Call, policy *wire.Policy) charge {
	c := charge{call, policy, call.Bound()}
	tables := [...]wire.Described{upstreamOf(call, policy).Described, policy.Described}
	if len(tables[0].Prices)+len(tables[1].Prices) == 0 {
		return c
	}
	pico := 0.0
	if own := priceOf(call, policy); own != nil {
		pico = c.priceBy(*own)
	} else {
		// It counts as the dearest, as in the call's report.
		for _, table := range tables {
			for _, prices := range table.Prices {
				for _, other := range prices.Values {
					pico = max(pico, c.priceBy(other))
				}
			}
		}
	}
	c.units["micro_usd"] = int64(min(math.Ceil(pico/1e6), wire.UnitsMax))
	return c
}

func (c charge) priceBy(prices wire.UnitPrices) (pico float64) {
	for dimension, price := range prices.PicoUSD {
		pico += price * float64(c.units[dimension])
	}
	return pico
}

// counted returns the units that a limit counts.
func (c charge) counted(dimension string, only map[string]wire.Names) int64 {
	if !selects(only, c.call, c.policy) {
		return 0
	}
	return c.units[dimension]
}

// capIn returns the cap of the call's account by the policy. A tenant's terms are unknown here.
func (c charge) capIn(limit *wire.Limit) int64 {
	key := c.call.Tenant
	if limit.Each != "" && limit.Each != "tenant" {
		key = c.call.Labels[limit.Each]
	}
	if own, ok := limit.Caps[key]; ok {
		return own
	}
	for tier, ofTier := range limit.TierCaps {
		if slices.Contains(c.policy.Tiers[tier].Names, c.call.Tenant) {
			return ofTier
		}
	}
	return limit.Cap
}

package outage

import (
	"math"
	"slices"
	"strings"

	"weir.invalid/weir/internal/wire"
)

// No provider account has these names, since all of theirs have a line break.
const allAccounts, otherAccounts = "all", "other"

func nameOf(account wire.ProviderAccount) string {
	return account.Provider + "\n" + strings.Join(account.Models, "\n")
}

// accountOf names the provider account that counts a call.
func accountOf(target *wire.Target, call *wire.Call) string {
	model := call.Labels["model"]
	for _, account := range target.ProviderAccounts {
		isOfProvider := target.Policy.Provider != "any" || account.Provider == call.Labels["provider"]
		if isOfProvider && (slices.Contains(account.Models, model) || (len(account.Models) == 0 && model == "")) {
			return nameOf(account)
		}
	}
	return otherAccounts
}

// charge has the upper bounds of a call under a policy, with its price.
type charge struct {
	call   *wire.Call
	policy *wire.Policy
	units  map[string]int64
}

func chargeOf(call *wire.Call, policy *wire.Policy) charge {
	c := charge{call, policy, call.Bound()}
	for label, prices := range policy.Prices {
		own, isPriced := prices.Values[call.Labels[label]]
		if !isPriced {
			own, isPriced = prices.Values["*"]
		}
		pico := c.priceBy(own)
		if !isPriced {
			// It counts as the dearest, as in the call's report.
			for _, other := range prices.Values {
				pico = max(pico, c.priceBy(other))
			}
		}
		c.units["micro_usd"] = int64(min(math.Ceil(pico/1e6), wire.UnitsMax))
	}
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
	for name, values := range only {
		value := c.call.Labels[name]
		if name == "priority" {
			value = c.call.Priority
			if all := c.policy.Priorities; value == "" && len(all) > 0 {
				// As in the call's report.
				value = all[len(all)-1].Name
			}
		}
		if !slices.Contains(values.Names, value) {
			return 0
		}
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

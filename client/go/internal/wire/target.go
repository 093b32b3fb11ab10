package wire

import "strings"

// Enum is the name of a value of one of the schema's enums.
type Enum string

// Word returns the last word of the name in lower case.
func (e Enum) Word() string { return strings.ToLower(string(e[strings.LastIndex(string(e), "_")+1:])) }

// Names is a set of tenants, or of values of a label.
type Names struct {
	Names []string `json:"names"`
}

// TargetAnswer has what an outage needs of GetTargetResponse.
type TargetAnswer struct {
	Target *Target `json:"target"`
}

func (t *TargetAnswer) isWeirs() bool { return t.Target != nil }

// Target is a policy and its present use.
type Target struct {
	Policy Policy `json:"policy"`
	Limits []struct {
		Name    string `json:"name"`
		GuardUs int64  `json:"guard_us"`
	} `json:"limits"`
	ProviderAccounts []ProviderAccount `json:"provider_accounts"`
	Upstreams        []struct {
		Name  string `json:"name"`
		Slots *int64 `json:"slots"`
	} `json:"upstreams"`
	Weights []Weight `json:"weights"`
}

// Weight is an upstream's part of the calls to a model in an outage. The model "*" stands for all others.
type Weight struct {
	Upstream      string  `json:"upstream"`
	Model         string  `json:"model"`
	WithTokens    float64 `json:"weight"`
	WithoutTokens float64 `json:"weight_without_tokens"`
	TokensCap     uint64  `json:"tokens_cap"`
}

// Policy has a target's limits and prices.
type Policy struct {
	Described
	Limits       []Limit          `json:"limits"`
	ScopedLimits []Limit          `json:"scoped_limits"`
	Provider     string           `json:"provider"`
	Tiers        map[string]Names `json:"tiers"`
	Priorities   []struct {
		Name string `json:"name"`
	} `json:"priorities"`
	Upstreams      []Upstream `json:"upstreams"`
	AffinityWaitUs *int64     `json:"affinity_wait_us"`
	// The client's own note that the cluster is before feature level 5, and so matches only equal names.
	LacksPatterns bool `json:"-"`
}

// Upstream is one place with limits of its own that can serve a call.
type Upstream struct {
	Described
	Name         string           `json:"name"`
	Models       []string         `json:"models"`
	SpillAfterUs int64            `json:"spill_after_us"`
	Only         map[string]Names `json:"only"`
}

// Described is what a policy and each of its upstreams may have.
type Described struct {
	ProviderLimits []Limit           `json:"provider_limits"`
	PriceAliases   map[string]string `json:"price_aliases"`
	// By the name of a label, of which there is at most one.
	Prices map[string]struct {
		Values map[string]UnitPrices `json:"values"`
	} `json:"prices"`
}

// UnitPrices has the price of a unit of each dimension, in 10^-12 USD.
type UnitPrices struct {
	PicoUSD map[string]float64 `json:"pico_usd"`
}

// Limit has the fields of all kinds of limit.
type Limit struct {
	Name      string           `json:"name"`
	Dimension string           `json:"dimension"`
	Cap       int64            `json:"cap"`
	StartCap  int64            `json:"start_cap"`
	Pace      int64            `json:"pace"`
	PerUs     int64            `json:"per_us"`
	Kind      Enum             `json:"kind"`
	Calendar  Enum             `json:"calendar"`
	Each      string           `json:"each"`
	Only      map[string]Names `json:"only"`
	Caps      map[string]int64 `json:"caps"`
	TierCaps  map[string]int64 `json:"tier_caps"`
	Enforce   *bool            `json:"enforce"`
}

// ProviderAccount has the provider's limits for some models.
type ProviderAccount struct {
	Provider string   `json:"provider"`
	Models   []string `json:"models"`
	Limits   []Limit  `json:"limits"`
}

// Quota is GetQuotaResponse.
type Quota struct {
	Tier          string `json:"tier"`
	PolicyVersion uint64 `json:"policy_version"`
	Limits        []struct {
		Name       string   `json:"name"`
		Dimension  string   `json:"dimension"`
		Kind       Enum     `json:"kind"`
		Extent     OwnLimit `json:"extent"`
		Value      string   `json:"value"`
		Enforce    bool     `json:"enforce"`
		Cap        int64    `json:"cap"`
		Used       int64    `json:"used"`
		Remaining  int64    `json:"remaining"`
		ResetsInUs int64    `json:"resets_in_us"`
		Added      int64    `json:"added"`
		Credit     bool     `json:"credit"`
		Restored   bool     `json:"restored"`
	} `json:"limits"`
}

func (q *Quota) isWeirs() bool { return q.PolicyVersion > 0 }

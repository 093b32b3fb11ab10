package outage

import (
	"encoding/json"
	"fmt"
	"math"
	"os"
	"strings"
	"testing"

	"weir.invalid/weir/internal/wire"
)

// namesOf has a letter for each candidate, and a space between groups.
func namesOf(groups ...[]*wire.Call) (names string) {
	for _, group := range groups {
		for _, it := range group {
			names += it.Provider()
		}
		names += " "
	}
	return strings.TrimSpace(names)
}

func TestAnOutageHasTheCandidatesThatTheClusterWouldHave(t *testing.T) {
	target := from[wire.Target](t, `{"policy": {"priorities": [{"name": "high"}, {"name": "low"}], "upstreams": [
		{"name": "a", "models": ["gpt", "mini-*"]}, {"name": "b", "spill_after_us": 5, "only": {"priority": {"names": ["high"]}}},
		{"name": "c", "spill_after_us": 9}, {"name": "d"}]}}`)
	for _, it := range []struct{ priority, model, listed, avoid, want string }{
		{"high", "", "dcba", "", "ad b c"},
		{"", "gpt-2025-08-07", "dcba", "", "ad c"},
		{"", "mini-2", "dcba", "d", "a c"},
		{"", "gpt-4", "dcba", "d", "c"},
		{"", "", "dcba", "acd", "ad c"},
		{"", "", "bx", "", ""},
	} {
		call := callOf("t", "1", it.model, 1)
		call.Priority = it.priority
		routing := wire.Routing{Upstreams: strings.Split(it.listed, ""), Avoid: strings.Split(it.avoid, "")}
		if got := namesOf(Candidates(call, routing, target)...); got != it.want {
			t.Errorf("%+v: got %q", it, got)
		}
	}
}

func TestTheDrawFollowsTheNodesWeights(t *testing.T) {
	const (
		policy = `"policy": {"provider": "any", "upstreams": [{"name": "a"}, {"name": "b"}]}`
		slots  = `, "upstreams": [{"name": "a", "slots": 1}, {"name": "b", "slots": 4}]`
		rows   = `, "weights": [{"upstream": "a", "model": "*", "weight": 3, "weight_without_tokens": 7, "tokens_cap": %[1]v},
			{"upstream": "b", "model": "*", "weight": 1, "tokens_cap": %[1]v}, {"upstream": "b", "model": %[2]q, "weight": 27}]`
	)
	// Of 1000 calls, those that go to a by chance, and by their affinity.
	for text, want := range map[string][2]float64{
		policy: {500, 500},
		policy + fmt.Sprintf(rows, "null", "other"):         {750, 500},
		policy + fmt.Sprintf(rows, 500, "other") + slots:    {750, 500},
		policy + fmt.Sprintf(rows, "null", "other") + slots: {750, 200},
		policy + fmt.Sprintf(rows, "null", ""):              {100, 500},
		policy + strings.Replace(slots, "1", "0", 1):        {500, 0},
	} {
		target := from[wire.Target](t, "{"+text+"}")
		group := Candidates(callOf("t", "1", "", 1), wire.Routing{Upstreams: []string{"a", "b"}}, target)[0]
		byChance, byAffinity := map[string]float64{}, map[string]float64{}
		for i := range 1000 {
			byChance[namesOf(Drawn(group, target, (float64(i)+0.5)/1000))]++
			routing := wire.Routing{Upstreams: []string{"a", "b"}, Affinity: fmt.Sprint("chat ", i)}
			byAffinity[namesOf(Ordered(callOf("t", "1", "", 1), routing, group, target, 0))]++
		}
		if byChance["ab"] != want[0] || math.Abs(byAffinity["ab"]-want[1]) >= 50 {
			t.Errorf("%s: got %v and %v, want %v", text, byChance, byAffinity, want)
		}
	}
}

func TestAModelTakesTheWeightsOfItsPattern(t *testing.T) {
	target := &wire.Target{Weights: []wire.Weight{{Model: "*", WithTokens: 1}, {Model: "gpt-*", WithTokens: 2}}}
	for model, want := range map[string]float64{"gpt-5": 2, "other": 1} {
		if got := rowFor(callOf("t", "1", model, 1), target).WithTokens; got != want {
			t.Errorf("%s: got %v, want %v", model, got, want)
		}
	}
}

func TestAConversationHasTheClustersHomeAlsoWhileAnotherUpstreamIsAvoided(t *testing.T) {
	text, err := os.ReadFile("../../../conformance/homes.txt")
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.SplitSeq(strings.TrimSpace(string(text)), "\n") {
		fields := strings.Split(line, "|")
		var names, upstreams []string
		for _, it := range strings.Fields(strings.ReplaceAll(fields[1], ":-", ":null")) {
			parts := strings.Split(it, ":")
			names = append(names, parts[0])
			upstreams = append(upstreams, fmt.Sprintf(`{"name": %[1]q, "slots": %[2]s,
				"upstream": %[1]q, "model": "*", "tokens_cap": %[3]s}`, parts[0], parts[2], parts[1]))
		}
		target := from[wire.Target](t, fmt.Sprintf(`{"policy": {"upstreams": [%[1]s]}, "upstreams": [%[1]s], "weights": [%[1]s]}`, strings.Join(upstreams, ",")))
		for _, other := range names {
			call, routing := callOf("t", "1", "", 1), wire.Routing{Upstreams: names, Affinity: fields[0]}
			if other != fields[2] {
				routing.Avoid = []string{other}
			}
			if got := Ordered(call, routing, Candidates(call, routing, target)[0], target, 0)[0].Provider(); got != fields[2] {
				t.Errorf("%s, avoiding %v: got %s", line, routing.Avoid, got)
			}
		}
	}
}

func TestTheLocalModeHasAShareOfEachUpstreamAtItsPrices(t *testing.T) {
	const own = `"prices": {"model": {"values": {"gpt*": {"pico_usd": {"requests": %d}}}}},
		"provider_limits": [{"dimension": "requests", "start_cap": %d, "per_us": 1000000}]`
	shares := sharesOf(t, fmt.Sprintf(
		`{"policy": {"provider": "any", `+own+`, "upstreams": [{"name": "a", `+own+`}, {"name": "b"}, {"name": "c"}]}}`,
		5_000_000, 32, 2_000_000, 160))
	// A full bucket has a sixteenth of the cap.
	for name, want := range map[string][2]int64{"a": {10, 2}, "b": {2, 5}, "c": {2, 5}} {
		call := callOf("t", "1", "gpt-5", 0).At(name)
		got := [2]int64{0, chargeOf(call, &shares.Target("t").Policy).units["micro_usd"]}
		for range 20 {
			if shares.Take(call, at(0), at(60)).Free != nil {
				got[0]++
			}
		}
		if got != want {
			t.Errorf("%s: got %v, want %v", name, got, want)
		}
	}
}

func TestAnAliasOfTheTargetLeadsToAnUpstreamsOwnPrice(t *testing.T) {
	const text = `{"price_aliases": {"fast": "m"}, "prices": {"model": {"values": {"m": {"pico_usd": {"requests": 5}}}}}, "upstreams": [
		{"name": "a", "prices": {"model": {"values": {"m": {"pico_usd": {"requests": 2}}, "*": {"pico_usd": {"requests": 9}}}}}},
		{"name": "b", "prices": {"model": {"values": {"m": {"pico_usd": {"requests": 2}}, "fast": {"pico_usd": {"requests": 3}}}}}},
		{"name": "c"}]}`
	var policy wire.Policy
	if err := json.Unmarshal([]byte(text), &policy); err != nil {
		t.Fatal(err)
	}
	for name, expected := range map[string]float64{"a": 2, "b": 3, "c": 5} {
		call := wire.Call{Labels: map[string]string{"provider": name, "model": "fast"}}
		if price := priceOf(&call, &policy).PicoUSD["requests"]; price != expected {
			t.Errorf("the price at %s is %v, not %v", name, price, expected)
		}
	}
}

func TestACallWithoutTokensHasItsOwnWeights(t *testing.T) {
	target := from[wire.Target](t, `{"policy": {"upstreams": [{"name": "a"}, {"name": "b"}]}, "weights": [
		{"upstream": "a", "model": "*", "weight": 1}, {"upstream": "b", "model": "*", "weight_without_tokens": 1}]}`)
	for dimension, want := range map[string]string{"tokens": "ab", "input_tokens": "ab", "requests": "ba"} {
		call := &wire.Call{Cost: map[string]int64{dimension: 1}}
		group := Candidates(call, wire.Routing{Upstreams: []string{"a", "b"}}, target)[0]
		if got := namesOf(Drawn(group, target, 0.5)); got != want {
			t.Errorf("%s: got %q", dimension, got)
		}
	}
}

package provider

import (
	"encoding/json"
	"net/http"
	"strconv"
	"strings"
	"time"

	"weir.invalid/weir/internal/wire"
)

// VerdictOf returns the obvious meaning of a response and the wait that it asks for. It is for calls whose release no node
// answers: only nodes have the profiles.
func VerdictOf(r *wire.Response) (verdict string, retryIn time.Duration) {
	wait, hasWait := retryAfter(r.Headers)
	switch {
	case r.Status >= 200 && r.Status < 400 && r.Error == "":
		return "ok", 0
	case r.Status == 402, r.Status == 429 && strings.Contains(r.Error, "insufficient_quota"):
		return "exhausted", wait
	case r.Status == 429, r.Status == 403 && hasWait:
		return "throttled", wait
	case r.Status == 413:
		return "too_large", wait
	case r.Status == 503, r.Status == 529:
		return "overloaded", wait
	}
	return "failed", 0
}

func retryAfter(headers map[string]string) (time.Duration, bool) {
	for _, it := range []struct {
		name string
		unit time.Duration
	}{{"retry-after-ms", time.Millisecond}, {"retry-after", time.Second}} {
		if units, err := strconv.ParseFloat(headers[it.name], 64); err == nil && units >= 0 {
			return time.Duration(min(units*float64(it.unit), float64(wire.DurationMax))), true
		}
	}
	until, untilErr := http.ParseTime(headers["retry-after"])
	now, nowErr := http.ParseTime(headers["date"])
	if untilErr != nil || nowErr != nil || until.Before(now) {
		return 0, false
	}
	return min(until.Sub(now), wire.DurationMax), true
}

// Correct replaces the units that an ungated call was charged by those that its response says it used. It is for a cluster
// before feature level 5, which takes no response in a report.
func Correct(units map[string]int64, r *wire.Response) {
	used, isKnown := usedBy(r.Usage)
	if isRefused := r.Status >= 400 && r.Status < 500; !isKnown && !isRefused {
		return
	}
	for at, name := range [...]string{"tokens", "input_tokens", "output_tokens", "cache_read", "cache_write"} {
		charge, isCharged := units[name]
		if !r.Partial {
			charge = 0
		}
		if isCharged || (used[at] > 0 && len(units) < wire.DimensionsMax) {
			units[name] = min(max(used[at], charge), wire.UnitsMax)
		}
	}
}

// usedBy returns all tokens, uncached input, output, and cache reads and writes, by the names of OpenAI, Anthropic, Gemini
// and Bedrock.
func usedBy(text string) (used [5]int64, isKnown bool) {
	var usage object
	if json.Unmarshal([]byte(text), &usage) != nil {
		return used, false
	}
	first := func(paths ...string) (int64, bool) {
		for _, path := range paths {
			within := usage
			if outer, inner, isNested := strings.Cut(path, "/"); isNested {
				within, _ = usage[outer].(object)
				path = inner
			}
			if units, ok := within[path].(float64); ok && units >= 0 {
				return int64(min(units, wire.UnitsMax)), true
			}
		}
		return 0, false
	}
	input, isKnown := first("prompt_tokens", "input_tokens", "inputTokens", "promptTokenCount")
	if !isKnown {
		return used, false
	}
	thoughts, _ := first("thoughtsTokenCount")
	output, _ := first("completion_tokens", "output_tokens", "outputTokens", "candidatesTokenCount")
	cached, _ := first("prompt_tokens_details/cached_tokens", "input_tokens_details/cached_tokens", "cachedContentTokenCount")
	read, _ := first("cache_read_input_tokens", "cacheReadInputTokens")
	written, _ := first("cache_creation_input_tokens", "cacheWriteInputTokens")
	input, output, read = max(input-cached, 0), output+thoughts, read+cached
	return [5]int64{input + output + read + written, input, output, read, written}, true
}

package provider

import (
	"cmp"
	"encoding/json"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"weir.invalid/weir/internal/wire"
)

// Only the last event of Bedrock's invoke-with-response-stream has this field.
const invocationMetrics = "amazon-bedrock-invocationMetrics"

var usageFields = setOf("usage usageMetadata usage_info meta " + invocationMetrics)

// usageIn returns the usage in one of these fields. Many APIs have a "meta", in which Cohere has its counts.
func usageIn(field string, fields object) object {
	if field != "meta" {
		return fields
	}
	if usage, ok := fields["usage"].(object); ok {
		return usage
	}
	_, isOfCohere := fields["billed_units"].(object)
	maps.DeleteFunc(fields, func(name string, _ any) bool {
		return !isOfCohere || (name != "billed_units" && name != "tokens" && name != "cached_tokens")
	})
	return fields
}

// merge lets later values replace earlier ones. Zeros do so only beside a count of the input, since some gateways send
// them for what an event does not tell.
func merge(known, later object, tellsAll bool) {
	// In order, so that it is always the same fields that find no room.
	for _, name := range slices.Sorted(maps.Keys(later)) {
		before, isKnown := known[name]
		beforeFields, wasObject := before.(object)
		laterFields, isObject := later[name].(object)
		switch {
		case wasObject && isObject:
			merge(beforeFields, laterFields, tellsAll)
		case isKnown && !tellsAll && later[name] == json.Number("0"):
		case isKnown || len(known) < usageFieldsMax:
			known[name] = later[name]
		}
	}
}

// countsAnything reports whether a value is or has a number above 0.
func countsAnything(value any) bool {
	switch value := value.(type) {
	case json.Number:
		number, _ := value.Float64()
		return number > 0
	case []any:
		return slices.ContainsFunc(value, countsAnything)
	case object:
		return slices.ContainsFunc(slices.Collect(maps.Values(value)), countsAnything)
	}
	return false
}

// extras has the names of what an answer shows beside its usage, and what may have a fee. The cluster's profile knows which are free.
type extras []string

var plainName = regexp.MustCompile(`^[\w-]{1,48}$`)

// isExtra is true for the name of an object that shows some use beside the usage.
func isExtra(field string) bool {
	return field == "container" || field == "guardrail" || field == "usage_breakdown" ||
		(strings.HasSuffix(field, "_usage") && field != "tool_usage") || strings.HasSuffix(field, "Usage")
}

func (e *extras) add(name string) {
	if !plainName.MatchString(name) {
		name = "other"
	}
	if len(*e) < extrasMax && !slices.Contains(*e, name) {
		*e = append(*e, name)
	}
}

// addOutside adds the use that an answer has told outside its usage object, unless that is empty.
func addOutside(usage object, queries int, hasMaps bool, tools object, noted extras) {
	if len(usage) == 0 {
		return
	}
	add := func(name string, isTold bool, value any) {
		if isTold && usage[name] == nil {
			usage[name] = value
		}
	}
	counts := object{}
	for _, name := range noted {
		if name != "image_generation_call" || !countsAnything(tools["image_gen"]) {
			counts[name] = json.Number("1")
		}
	}
	add("web_search_queries", queries > 0, json.Number(strconv.Itoa(queries)))
	add("maps_requests", hasMaps, json.Number("1"))
	add("tool_usage", tools != nil, tools)
	add("extras", len(counts) > 0, counts)
}

// shrunk removes the largest fields until the JSON has at most so many bytes, and returns that, or nothing for no fields.
func shrunk(usage object, bytesMax int) string {
	if text := encoded(usage); len(usage) > 0 && len(text) <= bytesMax {
		return text
	}
	sizes, excess := map[string]int{}, len(encoded(usage))-bytesMax
	for name, value := range usage {
		sizes[name] = len(encoded(name)) + len(encoded(value)) + 2
	}
	largestFirst := func(a, b string) int { return cmp.Or(sizes[b]-sizes[a], strings.Compare(b, a)) }
	for _, name := range slices.SortedFunc(maps.Keys(usage), largestFirst) {
		if excess <= 0 {
			return encoded(usage)
		}
		delete(usage, name)
		excess -= sizes[name]
	}
	return ""
}

// UsageText returns what may reach Weir of a usage object in JSON, and whether it had to be cut. That is nothing if it is no object.
func UsageText(usage []byte) (text string, isCut bool) {
	body := newStream(200)
	body.feed(slices.Concat([]byte(`{"usage":`), usage, []byte("}")))
	return shrunk(body.finder.usage, usageBytesMax), body.finder.isUsageCut
}

// ForOlderCluster returns the response as a cluster before feature level 5 takes it. It may be nil.
func ForOlderCluster(r *wire.Response) *wire.Response {
	if r == nil {
		return nil
	}
	older := &wire.Response{
		Status: r.Status, HeadersAfter: r.HeadersAfter, Headers: r.Headers, Error: r.Error, Usage: r.Usage, Partial: r.Partial,
	}
	if len(r.Usage) > oldUsageBytesMax {
		var usage object
		decoder := json.NewDecoder(strings.NewReader(r.Usage))
		decoder.UseNumber()
		_ = decoder.Decode(&usage)
		older.Usage = shrunk(usage, oldUsageBytesMax)
	}
	return older
}

// ForReport returns the response without what its headers say of limits, which is out of date by then. It may be nil.
func ForReport(r *wire.Response) *wire.Response {
	if r == nil {
		return nil
	}
	kept := *r
	kept.HeadersAfter, kept.Headers = 0, maps.Clone(r.Headers)
	maps.DeleteFunc(kept.Headers, func(name, _ string) bool { return !countsTokens(name) })
	return &kept
}

// choices follows the alternative answers to one request, which Gemini calls candidates. The usage of a stream is final only
// when all of them have stopped.
type choices struct {
	expected   int64           // by the request, or 0 if that is unknown; one may stop before another has begun
	seen       map[uint64]bool // for each index that has appeared, whether that choice has stopped
	index      uint64          // of the open choice; Gemini leaves out an index of 0
	hasStopped bool            // the open choice has said why
}

func (c *choices) close() {
	if len(c.seen) <= choicesMax {
		c.seen[c.index] = c.seen[c.index] || c.hasStopped
	}
}

// mayGoOn reports whether a choice may still bring output. That is never so in a format without choices.
func (c *choices) mayGoOn() bool {
	count := int64(len(c.seen))
	return count > choicesMax || (count > 0 && count < c.expected) || slices.Contains(slices.Collect(maps.Values(c.seen)), false)
}

// paidTools have a fee. The type of a call's item is the name with "_call".
var paidTools = []string{"web_search", "file_search", "code_interpreter"}

// searches counts the searches and runs of code among the items of an output of OpenAI's Responses API. They are billed, but
// missing from its usage object.
type searches struct {
	listed map[string]int64 // the calls of each tool in the open list
	most   map[string]int64 // the most that one list has had, since each repeats the earlier ones
	tool   string           // the paid one that the open item calls
	isFree bool             // its action is no search; opening a page and finding text in it have no fee
}

// noteType takes the field "type" of a container with this role.
func (s *searches) noteType(role, kind string, noted *extras) {
	switch tool, isCall := strings.CutSuffix(kind, "_call"); {
	case role == "item" && isCall && slices.Contains(paidTools, tool):
		s.tool = tool
	case role == "item" && isCall && tool != "function":
		noted.add(kind)
	case role == "environment" && strings.HasPrefix(kind, "container"):
		// A shell runs at the caller, unless it is in a container.
		noted.add("container")
	case role == "action":
		s.isFree = kind != "search"
	}
}

func (s *searches) endItem() {
	if s.tool != "" && !s.isFree {
		s.listed[s.tool]++
	}
	s.tool, s.isFree = "", false
}

// addTo adds the calls of each tool to a usage object, unless that is empty or has a count of its own.
func (s *searches) addTo(usage object) {
	for _, tool := range paidTools {
		isMissing := s.most[tool] > 0 && len(usage) > 0
		for _, value := range usage {
			details, _ := value.(object)
			isMissing = isMissing && details[tool+"_requests"] == nil && details[tool+"_calls"] == nil
		}
		if isMissing {
			merge(usage, object{"server_tool_use": object{tool + "_requests": json.Number(strconv.FormatInt(s.most[tool], 10))}}, false)
		}
	}
}

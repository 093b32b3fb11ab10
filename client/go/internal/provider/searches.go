package provider

import (
	"encoding/json"
	"slices"
	"strconv"
	"strings"
)

// paidTools have a fee. The type of a call's item is the name with "_call".
var paidTools = [...]string{"web_search", "file_search", "code_interpreter"}

// toolCounts has the calls of each of paidTools.
type toolCounts [len(paidTools)]int64

// searches counts the searches and runs of code among the items of one output of OpenAI's Responses API. They are billed, but
// missing from its usage object.
type searches struct {
	counts toolCounts
	within string // the open container: "" for the list, "item", or the item's "action" or "environment"
	field  string // whose value comes next
	tool   int    // the position in paidTools of the one that the open item calls, or -1
	isFree bool   // its action is no search; opening a page and finding text in it have no fee
}

// isAtTop reports whether the next tokenClose ends the list.
func (s *searches) isAtTop() bool { return s.within == "" }

// raise lifts the counts of earlier lists to those of this one, which repeats them.
func (s *searches) raise(most *toolCounts) {
	for tool, count := range s.counts {
		most[tool] = max(most[tool], count)
	}
}

// take is for all tokens in the list. It returns false to skip the container that a token opens.
func (s *searches) take(kind tokenKind, raw []byte, noted *extras) bool {
	name := s.field
	s.field = ""
	switch {
	case kind == tokenKey:
		s.field = string(raw)
	case kind == tokenObject && s.isAtTop():
		s.within, s.tool, s.isFree = "item", -1, false
	case kind == tokenObject && s.within == "item" && (name == "action" || name == "environment"):
		s.within = name
	case kind == tokenObject, kind == tokenArray:
		return false
	case kind == tokenClose && s.within != "item":
		s.within = "item"
	case kind == tokenClose:
		if s.within = ""; s.tool >= 0 && !s.isFree {
			s.counts[s.tool]++
		}
	case kind == tokenText && name == "type" && s.within == "item":
		s.tool = slices.IndexFunc(paidTools[:], func(tool string) bool { return string(raw) == tool+"_call" })
		if item := string(raw); s.tool < 0 && strings.HasSuffix(item, "_call") && item != "function_call" {
			noted.add(item)
		}
	case kind == tokenText && name == "type" && s.within == "environment":
		// A shell runs at the caller, unless it is in a container.
		if strings.HasPrefix(string(raw), "container") {
			noted.add("container")
		}
	case kind == tokenText && name == "type":
		s.isFree = string(raw) != "search"
	}
	return true
}

// addSearches adds the calls of each tool to a usage object, unless that is empty or has a count of its own.
func addSearches(usage object, counts toolCounts) {
	for at, tool := range paidTools {
		isMissing := counts[at] > 0 && len(usage) > 0
		for _, value := range usage {
			details, _ := value.(object)
			isMissing = isMissing && details[tool+"_requests"] == nil && details[tool+"_calls"] == nil
		}
		if isMissing {
			merge(usage, object{"server_tool_use": object{tool + "_requests": json.Number(strconv.FormatInt(counts[at], 10))}})
		}
	}
}

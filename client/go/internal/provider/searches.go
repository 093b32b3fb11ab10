package provider

import (
	"encoding/json"
	"slices"
	"strconv"
	"strings"
)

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
			merge(usage, object{"server_tool_use": object{tool + "_requests": json.Number(strconv.FormatInt(s.most[tool], 10))}})
		}
	}
}

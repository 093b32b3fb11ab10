package provider

import (
	"encoding/json"
	"maps"
	"slices"
	"strings"
)

// progress says how far a stream has got by its own events.
type progress int

const (
	progressUnknown progress = iota // it has no events that say so
	progressBegun                   // it is of a kind that has a last event
	progressFinished
)

// field is the field whose value comes next.
type field int

const (
	fieldOther field = iota
	fieldUsage
	fieldError
	fieldErrors // GraphQL's list of them
	fieldType
	fieldObject // what OpenAI calls the kind of a document
)

var fields = map[string]field{
	"usage": fieldUsage, "usageMetadata": fieldUsage, "error": fieldError, "errors": fieldErrors,
	"type": fieldType, "object": fieldObject,
}

// finder picks usage and errors from the tokens of a body's documents, and notices the last event of a stream.
//
// A document is an object at the top, or in an array at the top. Its own fields count, and those of the objects directly in
// it, such as the message of Anthropic's first event.
type finder struct {
	usage        object
	failure      object // the last error, as a document
	progress     progress
	documents    int  // how many have ended
	expectsError bool // documents are errors as a whole, by the status or the name of the event
	keepsQuotes  bool
	isInArray    bool
	isInErrors   bool
	isBatch      bool // the body describes a batch, whose usage is that of other calls
	isLast       bool // the document is the last event, whose usage may be yet to come
	depth        int  // 1 in a document, 2 in an object in it; an excerpt counts its own
	field        field
	excerpt      *excerpt
}

func (f *finder) take(kind tokenKind, raw []byte) bool {
	if f.excerpt != nil {
		if kind != tokenClose || !f.excerpt.isAtTop() {
			return f.excerpt.take(kind, raw)
		}
		f.keepExcerpt()
		return true
	}
	name := f.field
	f.field = fieldOther
	switch {
	case kind == tokenKey:
		f.field = fields[string(raw)]
	case kind == tokenObject:
		return f.openObject(name)
	case kind == tokenArray:
		return f.openArray(name)
	case kind == tokenClose:
		f.leave()
	case kind == tokenText && f.depth == 1:
		f.text(name, raw)
	case kind == tokenAtom && f.depth == 0 && f.isInArray && string(raw) == "DONE":
		f.progress = progressFinished
	}
	return true
}

// breakOff ends the JSON wherever it is. Half an error is kept, and half a usage is not.
func (f *finder) breakOff() {
	if f.excerpt != nil && !f.excerpt.isUsage {
		f.keepExcerpt()
	}
	f.excerpt, f.depth, f.field = nil, 0, fieldOther
	f.isInArray, f.isInErrors, f.isLast = false, false, false
}

// hasWholeAnswer reports whether the body so far is exactly one document, and that has a usage.
func (f *finder) hasWholeAnswer() bool {
	return f.documents == 1 && f.depth == 0 && !f.isInArray && len(f.usage) > 0
}

func (f *finder) keepExcerpt() {
	isUsage, kept := f.excerpt.isUsage, f.excerpt.finish()
	f.excerpt = nil
	switch {
	case isUsage && !f.isBatch:
		merge(f.usage, kept)
	case isUsage, len(kept) == 0, f.isInErrors && !saysThrottled(kept):
	case f.depth == 0:
		f.failure = kept
	default:
		f.failure = object{"error": kept}
	}
}

func (f *finder) openArray(name field) bool {
	switch {
	case f.depth == 0 && !f.isInArray:
		f.isInArray = true
	case f.depth == 1 && name == fieldErrors && !f.isInErrors:
		f.isInErrors = true
	default:
		return false
	}
	return true
}

func (f *finder) openObject(name field) bool {
	switch {
	case f.isInErrors, f.depth == 0 && f.expectsError, f.depth > 0 && name == fieldError:
		f.excerpt = errorExcerpt(f.keepsQuotes)
	case f.depth > 0 && name == fieldUsage:
		f.excerpt = usageExcerpt()
	case f.depth < 2:
		f.depth++
	default:
		return false
	}
	return true
}

func (f *finder) leave() {
	switch {
	case f.isInErrors:
		f.isInErrors = false
	case f.depth == 0:
		f.isInArray = false
	case f.depth == 1:
		f.depth = 0
		f.documents++
		if f.isLast {
			f.progress, f.isLast = progressFinished, false
		}
	default:
		f.depth--
	}
}

// text takes a string that is a field of the document itself.
func (f *finder) text(name field, raw []byte) {
	errorWith := func(key string) *excerpt {
		begun := errorExcerpt(f.keepsQuotes)
		begun.take(tokenKey, []byte(key))
		begun.take(tokenText, raw)
		return begun
	}
	switch {
	case name == fieldError && len(raw) > 0:
		f.failure = errorWith("error").finish()
	case name == fieldObject && string(raw) == "batch":
		f.isBatch, f.usage = true, object{}
	case name == fieldType:
		switch string(raw) {
		case "error":
			f.depth, f.excerpt = 0, errorWith("type")
		case "message_start", "response.created":
			f.progress = progressBegun
		case "message_stop", "response.completed", "response.incomplete", "response.failed":
			f.isLast = true
		}
	}
}

// saysThrottled reports whether an error of GraphQL is about limits. Others come with a partial answer, which was served.
func saysThrottled(failure object) bool {
	extensions, _ := failure["extensions"].(object)
	return slices.ContainsFunc([]any{failure["type"], extensions["code"]}, func(value any) bool {
		code, _ := value.(string)
		return strings.HasPrefix(code, "RATE_LIMIT") || code == "THROTTLED"
	})
}

// merge lets later numbers replace earlier ones, unless they are 0: counts only grow in a stream, and some gateways send
// zeros for those that an event does not tell.
func merge(known, later object) {
	// In order, so that it is always the same fields that find no room.
	for _, name := range slices.Sorted(maps.Keys(later)) {
		before, isKnown := known[name]
		beforeFields, wasObject := before.(object)
		laterFields, isObject := later[name].(object)
		switch {
		case wasObject && isObject:
			merge(beforeFields, laterFields)
		case isKnown && later[name] == json.Number("0"):
		case isKnown || len(known) < usageFieldsMax:
			known[name] = later[name]
		}
	}
}

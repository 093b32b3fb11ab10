package provider

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"weir.invalid/weir/internal/wire"
)

// progress says how far a stream has got by its own events.
type progress int

const (
	progressUnknown progress = iota // it has no events that say so
	progressBegun                   // it is of a kind that has a last event
	progressCounted                 // all choices so far have stopped, and a usage has followed
	progressFinished
)

var (
	firstEvents = setOf("message_start response.created")
	lastEvents  = setOf(`message_stop response.completed response.incomplete response.failed
		interaction.complete interaction.completed transcript.text.done speech.audio.done image_generation.completed
		image_edit.completed`)
	// Fields that tell why a model has stopped.
	stopReasons = setOf("finish_reason finishReason stop_reason stopReason")
	// The roles of the containers in which a reason to stop is a tool's, and not the model's.
	ofTools = setOf("item action environment")
	// roles has the containers that matter apart from output, by their parent's role and their own name. The items of an array
	// have no name, and the name of an array ends in [].
	roles = map[string]string{
		// Objects in an event that describe the whole answer.
		"document.message": "answer", "document.response": "answer", "document.interaction": "answer",
		// The alternative answers to one request.
		"document.choices[]": "choices", "document.candidates[]": "choices", "document.generations[]": "choices", "choices.": "choice",
		// Gemini's searches, and its sources that are places in Google Maps.
		"choice.groundingMetadata": "grounding", "grounding.webSearchQueries[]": "queries",
		"grounding.groundingChunks[]": "sources", "sources.": "source", "source.maps": "maps",
		// The calls of tools in OpenAI's Responses API.
		"document.output[]": "output", "answer.output[]": "output", "output.": "item",
		"item.action": "action", "item.environment": "environment",
	}
)

// level is a container that is open.
type level struct {
	name    string
	isArray bool
	place   place
	role    string // "document", one from roles, or none
}

// document has what is known of the one that is being read.
type document struct {
	output    textSize
	kind      string
	hasUsage  bool
	isLast    bool // it is the last event, whose usage may be yet to come
	isJob     bool // it is an object that the provider keeps
	isPending bool // the provider still works on that
}

// finder picks usage, errors and the names of the model and the service tier from the tokens of a body's documents. It also
// measures their output, and notices the last event of a stream.
//
// A document is an object at the top, or in an array at the top. Its own fields count, and those of the objects directly in
// it, such as the message of Anthropic's first event. Only choices, output and searches are looked for further down.
type finder struct {
	usage              object
	isUsageCut         bool   // one was too long to be kept whole, so the call may have used more
	failure            object // the last error, as a document
	model, serviceTier string
	outputBytes        int64
	searches           searches
	queries            map[string]bool // Gemini's searches, of which Google bills each different one once
	hasMaps            bool            // Gemini's answer rests on Google Maps, which has a fee
	tools              object          // the last tool_usage of OpenAI's Responses API that has counted anything
	extras             extras
	choices            choices
	isUsageOfChoices   bool // the answer as a whole has had none
	progress           progress
	hasSeveral         bool // documents, or an array of them
	expectsError       bool // documents are errors as a whole, by the status or the name of the event
	keepsQuotes        bool

	hasDocument  bool
	isInArray    bool
	isInErrors   bool // GraphQL's list of them
	isBatch      bool // the body describes a batch, whose usage is that of other calls
	isDetached   bool // the provider goes on with the call when nobody reads its answer
	hasStopped   bool // the model has said why, so the next usage is the final one
	open         []level
	document     document
	field        string // whose value comes next
	excerpt      *excerpt
	excerptField string
}

func (f *finder) take(kind tokenKind, raw []byte) bool {
	if f.excerpt != nil {
		if kind != tokenClose || !f.excerpt.isAtTop() {
			return f.excerpt.take(kind, raw)
		}
		f.keepExcerpt()
		return true
	}
	name, at := f.field, placeOf(f.field, f.inner())
	if f.field = ""; at == placeWhole && (kind == tokenKey || kind == tokenAtom) {
		f.document.output.add(raw)
	}
	switch kind {
	case tokenKey:
		f.field = string(raw)
	case tokenObject:
		return f.openObject(name, at)
	case tokenArray:
		return f.openArray(name, at)
	case tokenClose:
		f.leave()
	case tokenText:
		f.text(name, raw)
	case tokenAtom:
		f.atom(name, string(raw))
	}
	return true
}

func (f *finder) pass(part []byte) {
	if f.excerpt == nil && placeOf(f.field, f.inner()) >= placeGenerated {
		f.document.output.add(part)
	}
}

// breakOff ends the JSON wherever it is. Half an error is kept, and half a usage is not.
func (f *finder) breakOff() {
	if f.excerpt != nil && !f.excerpt.isUsage {
		f.keepExcerpt()
	}
	if len(f.open) > 0 {
		f.countOutput()
	}
	f.excerpt, f.open, f.field = nil, f.open[:0], ""
	f.isInArray, f.isInErrors = false, false
}

// hasWholeAnswer reports whether the body so far is exactly one document, and that has a usage.
func (f *finder) hasWholeAnswer() bool { return !f.hasSeveral && len(f.open) == 0 && len(f.usage) > 0 }

func (f *finder) inner() level {
	if len(f.open) == 0 {
		return level{}
	}
	return f.open[len(f.open)-1]
}

// isNearTop is true in a document, or in an object directly in it.
func (f *finder) isNearTop() bool {
	return len(f.open) == 1 || (len(f.open) == 2 && !f.inner().isArray)
}

func (f *finder) isIn(role string) bool { return f.inner().role == role }

func (f *finder) describesAnswer() bool { return f.isIn("document") || f.isIn("answer") }

func (f *finder) keepExcerpt() {
	isUsage, kept := f.excerpt.isUsage, f.excerpt.finish()
	f.isUsageCut = f.isUsageCut || (isUsage && f.excerpt.isCut && f.excerptField != "meta")
	f.excerpt = nil
	switch {
	case isUsage && f.excerptField == "tool_usage":
		if countsAnything(kept) {
			f.tools = kept
		}
	case isUsage:
		f.keepUsage(usageIn(f.excerptField, kept))
	case len(kept) == 0, f.isInErrors && !saysThrottled(kept):
	case len(f.open) == 0:
		f.failure = kept
	default:
		f.failure = object{"error": kept}
	}
}

// keepUsage takes that of a choice only while the answer as a whole has none.
func (f *finder) keepUsage(usage object) {
	isOfChoice := f.isIn("choice")
	if f.isBatch || len(usage) == 0 || (isOfChoice && !f.isUsageOfChoices && len(f.usage) > 0) {
		return
	}
	if f.isUsageOfChoices && !isOfChoice {
		clear(f.usage)
	}
	f.isUsageOfChoices = isOfChoice
	merge(f.usage, usage, countsAnything([]any{usage["input_tokens"], usage["prompt_tokens"], usage["promptTokenCount"]}))
	// Each object has a bounded number of fields, but a stream could fill four levels of them.
	shrunk(f.usage, usageBytesMax)
	f.document.hasUsage = true
	f.document.isLast = f.document.isLast || f.excerptField == invocationMetrics
}

func (f *finder) openArray(name string, at place) bool {
	switch {
	case len(f.open) == 0 && !f.isInArray:
		f.isInArray, f.hasSeveral = true, true
	case len(f.open) == 0, f.isInErrors:
		return false
	case len(f.open) == 1 && name == "errors":
		f.isInErrors = true
	default:
		return f.enter(level{name, true, at, roles[f.inner().role+"."+name+"[]"]})
	}
	return true
}

func (f *finder) openObject(name string, at place) bool {
	switch {
	case f.isInErrors, len(f.open) == 0 && f.expectsError, f.isNearTop() && name == "error":
		f.excerpt = errorExcerpt(f.keepsQuotes)
	case len(f.open) == 0:
		f.hasSeveral, f.hasDocument = f.hasSeveral || f.hasDocument, true
		f.document, f.open = document{}, append(f.open, level{place: placeLeads, role: "document"})
	case name == "tool_usage" && f.describesAnswer():
		f.excerpt, f.excerptField = usageExcerpt(), name
		f.excerpt.outerLevels = 1
	// Moonshot's streams have it only in a choice.
	case f.isNearTop() && usageFields[name], name == "usage" && f.isIn("choice"):
		f.excerpt, f.excerptField = usageExcerpt(), name
	default:
		if f.isNearTop() && isExtra(name) {
			f.extras.add(name)
		}
		return f.enter(level{name, false, at, roles[f.inner().role+"."+name]})
	}
	return true
}

func (f *finder) enter(next level) bool {
	// Ollama has its text in "response", and others the whole answer, which repeats the output.
	if len(f.open) > outputDepthMax || (next.name == "response" && next.place == placeGenerated) {
		next.place = placeElsewhere
	}
	if next.place == placeElsewhere && (next.isArray || len(f.open) > 1) && next.role == "" {
		return false
	}
	switch f.open = append(f.open, next); next.role {
	case "choice":
		f.choices.index, f.choices.hasStopped = 0, false
	case "maps":
		f.hasMaps = true
	case "output":
		f.searches = searches{listed: map[string]int64{}, most: f.searches.most}
	}
	return true
}

func (f *finder) leave() {
	if f.isInErrors {
		f.isInErrors = false
		return
	}
	if len(f.open) == 0 {
		f.isInArray = false
		return
	}
	switch f.inner().role {
	case "document":
		f.endDocument()
	case "choice":
		f.choices.close()
	case "item":
		f.searches.endItem()
	case "output":
		for tool, count := range f.searches.listed {
			f.searches.most[tool] = max(f.searches.most[tool], count)
		}
	}
	f.open = f.open[:len(f.open)-1]
}

func (f *finder) endDocument() {
	switch isOver := f.hasStopped && !f.choices.mayGoOn(); {
	case f.document.isLast:
		f.progress = progressFinished
	case isOver && f.document.hasUsage && f.progress != progressFinished:
		f.progress = progressCounted
	case !isOver && f.progress == progressCounted:
		f.progress = progressUnknown
	}
	f.isDetached = f.isDetached || (f.document.isJob && f.document.isPending)
	f.countOutput()
}

func (f *finder) countOutput() {
	if !hasNoNewText(f.document.kind) {
		f.outputBytes += f.document.output.bytes
	}
}

func (f *finder) atom(name, raw string) {
	if raw == "DONE" && len(f.open) == 0 && f.isInArray {
		f.progress = progressFinished
	} else if name == "index" && f.isIn("choice") {
		f.choices.index, _ = strconv.ParseUint(raw, 10, 64)
	} else if name == "background" && raw == "true" && f.isIn("answer") {
		// Only an event has the answer one level down. A plain answer says by its status whether it has ended.
		f.isDetached = true
	}
}

func (f *finder) text(name string, raw []byte) {
	if len(f.open) == 0 || f.isInErrors {
		return
	}
	inner := f.inner()
	if name == "type" {
		f.searches.noteType(inner.role, string(raw), &f.extras)
	}
	if stopReasons[name] && len(raw) > 0 && string(raw) != "null" && !ofTools[inner.role] {
		f.hasStopped, f.choices.hasStopped = true, true
	}
	if len(raw) > 0 && f.isIn("queries") {
		f.addQuery(unescaped(raw))
	}
	if name == "latency" && string(raw) == "optimized" && f.isNearTop() {
		f.extras.add("optimized_latency")
	}
	// Bedrock's Converse has the tier in an object.
	if name == "type" && inner.name == "serviceTier" && f.isNearTop() {
		f.answerText(inner.name, raw)
	} else if f.describesAnswer() {
		f.answerText(name, raw)
	}
	if len(f.open) == 1 {
		f.documentText(name, raw)
	}
}

func (f *finder) addQuery(query string) {
	if len(f.queries) < searchQueriesMax {
		f.queries[query] = true
	}
	f.isUsageCut = f.isUsageCut || !f.queries[query]
}

func (f *finder) answerText(name string, raw []byte) {
	if namesTier(name) {
		f.serviceTier = cmp.Or(tierIn(unescaped(raw), wire.NameBytesMax), f.serviceTier)
	} else if name == "model" || name == "modelVersion" {
		if text := unescaped(raw); isWord(text, wire.NameBytesMax) {
			f.model = text
		}
	}
}

// documentText takes a string that is a field of the document itself.
func (f *finder) documentText(name string, raw []byte) {
	asError := func() *excerpt {
		begun := errorExcerpt(f.keepsQuotes)
		begun.take(tokenKey, []byte(name))
		begun.take(tokenText, raw)
		return begun
	}
	switch {
	case name == "error" && len(raw) > 0:
		f.failure = asError().finish()
	case name == "object" && string(raw) == "batch", name == "type" && string(raw) == "message_batch":
		f.isBatch, f.usage = true, object{}
	case name == "object":
		f.document.isJob = string(raw) == "response" || string(raw) == "interaction" || string(raw) == "video"
	case name == "status":
		f.document.isPending = string(raw) == "queued" || string(raw) == "in_progress"
	case name == "type" && string(raw) == "error":
		f.open, f.excerpt = f.open[:0], asError()
	case name == "type", name == "event_type":
		f.document.kind = string(raw)
		if f.document.isLast = f.document.isLast || lastEvents[f.document.kind]; firstEvents[f.document.kind] {
			f.progress = progressBegun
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

package provider

import (
	"encoding/json"
	"strings"
)

// object is a JSON object whose numbers are of the type json.Number.
type object = map[string]any

// excerpt builds a small copy of a usage object or an error from its tokens, with only what may reach Weir.
type excerpt struct {
	isUsage     bool // it keeps numbers, flags and single words, also in objects and lists
	isCut       bool // something was left out for lack of room
	keepsQuotes bool
	outerLevels int // of the usage object that it will become a part of
	open        []container
	key         string // the name of the next value; the items of an array have the array's
	room        int    // bytes of JSON that may still be added
}

type container struct {
	key    string
	fields object // nil for an array
	items  []any
}

// Both kinds of excerpt begin inside an object.
func usageExcerpt() *excerpt {
	return &excerpt{isUsage: true, open: []container{{fields: object{}}}, room: usageBytesMax - 2}
}

func errorExcerpt(keepsQuotes bool) *excerpt {
	// The rest is for the object that is put around it.
	return &excerpt{keepsQuotes: keepsQuotes, open: []container{{fields: object{}}}, room: errorTextBytesMax - 16}
}

// isAtTop reports whether the next closing token ends it.
func (e *excerpt) isAtTop() bool { return len(e.open) == 1 }

// take gets all tokens but the last, and answers as the lexer expects.
func (e *excerpt) take(kind tokenKind, raw []byte) bool {
	switch kind {
	case tokenKey:
		e.key = unescaped(raw[:min(len(raw), fieldNameBytesMax)])
	case tokenObject, tokenArray:
		return e.enter(kind)
	case tokenClose:
		e.leave()
	case tokenText:
		if e.isUsage {
			e.word(unescaped(raw))
		} else if mayHoldText(e.key) {
			e.add(redacted(unescaped(raw), e.keepsQuotes, len(raw) >= textBytesMax))
		}
	case tokenAtom:
		e.atom(string(raw))
	}
	return true
}

func (e *excerpt) word(text string) {
	if namesTier(e.key) {
		text = tierIn(text, usageTextBytesMax)
	}
	if isWord(text, usageTextBytesMax) {
		e.add(text)
	}
}

func (e *excerpt) atom(text string) {
	// In an error, a list of numbers may be a prompt's tokens.
	if !e.isUsage && (e.open[len(e.open)-1].fields == nil || isEcho(e.key)) {
		return
	}
	if text == "true" || text == "false" {
		e.add(text == "true")
	} else if _, err := json.Number(text).Float64(); err == nil && json.Valid([]byte(text)) {
		e.add(json.Number(text))
	}
}

// finish returns what it has, also if the JSON broke off.
func (e *excerpt) finish() object {
	for !e.isAtTop() {
		e.leave()
	}
	return e.open[0].fields
}

func (e *excerpt) enter(kind tokenKind) bool {
	isWanted := len(e.open) < errorDepthMax && !isEcho(e.key)
	if e.isUsage {
		isWanted = e.outerLevels+len(e.open) < usageDepthMax
	}
	if !isWanted || !e.pay(2) {
		return false
	}
	inner := container{key: e.key}
	if kind == tokenObject {
		inner.fields = object{}
	}
	e.open = append(e.open, inner)
	return true
}

func (e *excerpt) leave() {
	inner := e.open[len(e.open)-1]
	e.open, e.key = e.open[:len(e.open)-1], inner.key
	switch {
	case len(inner.fields) > 0:
		e.insert(inner.fields)
	case len(inner.items) > 0:
		e.insert(inner.items)
	default:
		e.room += e.price(2)
	}
}

func (e *excerpt) add(value any) {
	if e.pay(len(encoded(value))) {
		e.insert(value)
	}
}

// price returns the bytes that a value takes with its name, colon and comma.
func (e *excerpt) price(valueBytes int) int { return valueBytes + len(encoded(e.key)) + 2 }

func (e *excerpt) pay(valueBytes int) bool {
	price, room := e.price(valueBytes), e.room
	if e.isUsage && !e.isAtTop() {
		room -= usageTotalsBytes
	}
	if price > room {
		e.isCut = true
		return false
	}
	e.room -= price
	return true
}

func (e *excerpt) insert(value any) {
	if last := &e.open[len(e.open)-1]; last.fields != nil {
		last.fields[withoutKeys(e.key)] = value
	} else {
		last.items = append(last.items, value)
	}
}

// encoded returns a part of an excerpt as JSON. That cannot fail, since its numbers were checked.
func encoded(value any) string {
	var text strings.Builder
	encoder := json.NewEncoder(&text)
	encoder.SetEscapeHTML(false)
	_ = encoder.Encode(value)
	return strings.TrimSuffix(text.String(), "\n")
}

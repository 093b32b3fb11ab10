package provider

import (
	"bytes"
	"encoding/json"
	"strings"
)

type tokenKind int

const (
	tokenObject tokenKind = iota // its opening brace
	tokenArray                   // its opening bracket
	tokenClose
	tokenKey
	tokenText
	tokenAtom // a number, true, false or null
)

type lexerState int

const (
	betweenTokens lexerState = iota
	inString
	afterBackslash
	inAtom
)

// nesting says by how much a byte outside strings changes the number of open containers.
var nesting = [256]int{'{': 1, '[': 1, '}': -1, ']': -1}

// lexer cuts JSON into tokens as its bytes arrive, in constant memory. It checks no grammar: any bytes give some tokens.
// Strings are passed on still escaped, and cut to textBytesMax.
type lexer struct {
	// take gets each token. If it returns false for a container, that is skipped. It enters at most 64 at a time.
	take func(kind tokenKind, raw []byte) bool
	// pass gets all of each text that is no key, in parts and as it was written, before its token.
	pass       func(part []byte)
	state      lexerState
	objects    uint64 // a bit for each entered container, the innermost lowest: 1 for an object
	skipped    int    // open containers that are being skipped
	expectsKey bool
	begun      []byte // the start of the present token
}

func (l *lexer) feed(chunk []byte) {
	for len(chunk) > 0 {
		switch {
		case l.state == inAtom:
			chunk = l.continueToken(tokenAtom, chunk, bytes.IndexAny(chunk, ",}] \n\r\t\":{["), 0)
		case l.state != betweenTokens:
			chunk = l.text(chunk)
		default:
			chunk = l.between(chunk)
		}
	}
}

// reset forgets what is open.
func (l *lexer) reset() { *l = lexer{take: l.take, pass: l.pass, begun: l.begun[:0]} }

func (l *lexer) between(chunk []byte) []byte {
	switch next := chunk[0]; {
	case next == '"':
		l.state = inString
	case l.skipped > 0:
		l.skipped += nesting[next]
	case next == '{':
		l.open(tokenObject)
	case next == '[':
		l.open(tokenArray)
	case next == '}', next == ']':
		l.objects >>= 1
		l.expectsKey = false
		l.take(tokenClose, nil)
	case next == ',', next == ':':
		l.expectsKey = next == ',' && l.objects&1 == 1
	case strings.IndexByte(" \t\r\n", next) < 0:
		l.state = inAtom
		return chunk
	}
	return chunk[1:]
}

func (l *lexer) open(container tokenKind) {
	if !l.take(container, nil) {
		l.skipped = 1
		return
	}
	l.objects <<= 1
	if l.expectsKey = container == tokenObject; l.expectsKey {
		l.objects |= 1
	}
}

func (l *lexer) text(chunk []byte) []byte {
	at := 0
	if l.state == afterBackslash {
		at = 1
	}
	for ; at < len(chunk) && chunk[at] != '"'; at++ {
		if chunk[at] == '\\' {
			at++
		}
	}
	if l.state = inString; at > len(chunk) {
		l.state = afterBackslash
	}
	if l.expectsKey {
		return l.continueToken(tokenKey, chunk, at, 1)
	}
	if l.skipped == 0 {
		l.pass(chunk[:min(at, len(chunk))])
	}
	return l.continueToken(tokenText, chunk, at, 1)
}

// continueToken adds the chunk to the present token, up to the token's end if that is in it. It returns the rest, without so
// many closing quotes.
func (l *lexer) continueToken(kind tokenKind, chunk []byte, end, quotes int) []byte {
	hasEnded := 0 <= end && end < len(chunk)
	if !hasEnded {
		end = len(chunk)
	}
	l.begun = append(l.begun, chunk[:min(end, textBytesMax-len(l.begun))]...)
	if !hasEnded {
		return nil
	}
	if l.skipped == 0 {
		l.take(kind, l.begun)
	}
	l.state, l.begun = betweenTokens, l.begun[:0]
	return chunk[end+quotes:]
}

// unescaped returns the text of a JSON string, which may have been cut inside an escape.
func unescaped(raw []byte) string {
	text := validText(string(raw))
	if !strings.Contains(text, `\`) {
		return text
	}
	// The longest escape is a pair of surrogates.
	for cut := range min(12, len(text)+1) {
		var parsed string
		if json.Unmarshal([]byte(`"`+text[:len(text)-cut]+`"`), &parsed) == nil {
			return parsed
		}
	}
	return text
}

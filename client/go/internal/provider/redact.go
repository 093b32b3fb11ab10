package provider

import (
	"cmp"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"
)

// removed stands in place of text that must not reach Weir.
const removed = "..."

var (
	// Fields in which errors repeat the request or the answer.
	echoes = strings.Fields(`arguments body choices content contents ctx failed_generation flagged_input input inputs
		messages output prompt request text value`)
	// Fields in which errors have their own text, in lower case and without _, - and @.
	texts = strings.Fields(`code detail details error errorcode errordescription errormessage errors errortype message msg
		object param quotaid quotametric quotavalue raw reason retryafter retrydelay status title type`)
	// How well-known keys and tokens begin.
	keyPrefixes = strings.Fields("sk- sk_ csk- gsk_ xai- hf_ ghp_ github_pat_ xox AIza AKIA ASIA eyJ")
	// Parts of the names of headers about limits.
	headerParts   = []string{"ratelimit", "rate-limit", "retry-after", "call-limit", "errortype"}
	noPunctuation = strings.NewReplacer("_", "", "-", "", "@", "")
	// The marks that end a quotation, where they differ from those that begin it.
	closings = map[rune]rune{'{': '}', '[': ']', '“': '”'}
)

func isAboutLimits(lowerHeader string) bool {
	return slices.ContainsFunc(headerParts, func(part string) bool { return strings.Contains(lowerHeader, part) })
}

// countsTokens reports whether a header is one in which Bedrock's invoke has its usage.
func countsTokens(lowerHeader string) bool { return strings.Contains(lowerHeader, "token-count") }

// isWord reports whether a text can be the name of something, and is neither a sentence nor like a key.
func isWord(text string, bytesMax int) bool {
	isGap := func(r rune) bool { return unicode.IsSpace(r) || unicode.IsControl(r) }
	return text != "" && len(text) <= bytesMax && !strings.ContainsFunc(text, isGap) && withoutKeys(text) == text
}

// tierIn returns the start of a service tier, which is all that a node compares, or nothing if that is no word.
func tierIn(text string, bytesMax int) string {
	if text = truncated(validText(text), bytesMax); isWord(text, bytesMax) {
		return text
	}
	return ""
}

func namesTier(field string) bool { return field == "service_tier" || field == "serviceTier" }

func isEcho(field string) bool { return slices.Contains(echoes, strings.ToLower(field)) }

func mayHoldText(field string) bool {
	field = strings.ToLower(field)
	// OpenRouter puts the headers of the provider behind it into its errors.
	return slices.Contains(texts, noPunctuation.Replace(field)) || isAboutLimits(field)
}

// redacted returns the text of an error without keys and quotations. If it is cut, so may be a quotation in it.
func redacted(text string, keepsQuotes, isCut bool) string {
	at := firstQuote(text)
	if keepsQuotes || at == len(text) {
		return withoutKeys(text)
	}
	opening, size := utf8.DecodeRuneInString(text[at:])
	closing, inside, after := string(cmp.Or(closings[opening], opening)), text[at+size:], ""
	// Up to the last mark, since what is quoted may have marks of its own.
	if end := strings.LastIndex(inside, closing); end >= 0 && !isCut {
		after = inside[end+len(closing):]
	}
	return withoutKeys(text[:at] + removed + after[:firstQuote(after)])
}

// firstQuote returns where the first quotation begins, or else the text's length.
func firstQuote(text string) int {
	isInWord := false
	for at, r := range text {
		if strings.ContainsRune("\"`{[“", r) || (r == '\'' && !isInWord) {
			return at
		}
		isInWord = unicode.IsLetter(r) || unicode.IsNumber(r)
	}
	return len(text)
}

// withoutKeys replaces the words that look like keys.
func withoutKeys(text string) string {
	isBorder := func(r rune) bool { return !isAlphanumeric(r) && !strings.ContainsRune("_-*+", r) }
	var kept strings.Builder
	for followsBearer := false; text != ""; {
		end := strings.IndexFunc(text, isBorder)
		if end < 0 {
			end = len(text)
		}
		word := text[:end]
		if looksLikeKey(word) || (followsBearer && word != "") {
			kept.WriteString(removed)
		} else {
			kept.WriteString(word)
		}
		_, border := utf8.DecodeRuneInString(text[end:])
		kept.WriteString(text[end : end+border])
		text, followsBearer = text[end+border:], word == "Bearer"
	}
	return kept.String()
}

func looksLikeKey(word string) bool {
	if len(word) < 8 {
		return false
	}
	isRandom := func(run string) bool {
		return len(run) >= randomRunMin && strings.ContainsAny(run, digits) && strings.ContainsFunc(run, unicode.IsLetter)
	}
	return slices.ContainsFunc(keyPrefixes, func(prefix string) bool { return strings.HasPrefix(word, prefix) }) ||
		strings.Contains(word, "***") ||
		slices.ContainsFunc(strings.FieldsFunc(word, func(r rune) bool { return r == '_' || r == '-' }), isRandom)
}

func isAlphanumeric(r rune) bool {
	return 'a' <= r && r <= 'z' || 'A' <= r && r <= 'Z' || '0' <= r && r <= '9'
}

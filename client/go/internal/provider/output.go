package provider

import (
	"strconv"
	"strings"
	"unicode/utf16"
	"unicode/utf8"
)

// Where the formats of streams put the text, reasoning and arguments that a model has generated.
var (
	generatedAtTop  = setOf("delta text completion generation outputText response thinking")
	leadingAtTop    = setOf("choices candidates outputs generations message token contentBlockDelta")
	generatedWithin = setOf("content text reasoning reasoning_content thinking refusal arguments partial_json input transcript tool_plan code")
	leadingWithin   = setOf("delta parts tool_calls function function_call functionCall executableCode toolUse reasoningContent audio")
	// Last events that repeat the output, or have an image.
	summaries = setOf("interaction.complete interaction.completed image_generation.completed image_edit.completed")
)

func setOf(words string) map[string]bool {
	set := map[string]bool{}
	for word := range strings.FieldsSeq(words) {
		set[word] = true
	}
	return set
}

// place is what a field's name says about output.
type place int

const (
	placeElsewhere place = iota
	placeLeads           // a container here has further places in it
	placeGenerated       // so it has here, and a string is output
	placeWhole           // all that is here is output, as are Gemini's arguments of a function
)

// placeOf returns that of a field's value. The items of an array have the array's.
func placeOf(field string, parent level) place {
	generated, leading := generatedWithin, leadingWithin
	if parent.role == "document" {
		generated, leading = generatedAtTop, leadingAtTop
	}
	switch {
	case parent.isArray, parent.place == placeElsewhere, parent.place == placeWhole:
		return parent.place
	case generated[field]:
		return placeGenerated
	// Cohere wraps each piece in a message. Beside a delta, Perplexity repeats the whole one.
	case leading[field], field == "message" && parent.name == "delta":
		return placeLeads
	case field == "args" && parent.role != "document":
		return placeWhole
	}
	return placeElsewhere
}

// hasNoNewText reports whether an event of this type repeats earlier output, or has sound or an image in base64.
func hasNoNewText(kind string) bool {
	return summaries[kind] || strings.HasSuffix(kind, ".done") || strings.HasSuffix(kind, "audio.delta")
}

// textSize counts the UTF-8 of JSON strings, which come still escaped and may be cut anywhere.
type textSize struct {
	bytes  int64
	escape []byte // the part of one that has come
}

func (t *textSize) add(raw []byte) {
	for _, next := range raw {
		if len(t.escape) == 0 && next != '\\' {
			t.bytes++
			continue
		}
		if t.escape = append(t.escape, next); len(t.escape) < 2 || (t.escape[1] == 'u' && len(t.escape) < 6) {
			continue
		}
		// All other escapes stand for one byte, as the unit 0 does.
		unit, _ := strconv.ParseUint(string(t.escape[2:]), 16, 16)
		if t.escape = t.escape[:0]; utf16.IsSurrogate(rune(unit)) {
			t.bytes += utf8.UTFMax / 2
		} else {
			t.bytes += int64(utf8.RuneLen(rune(unit)))
		}
	}
}

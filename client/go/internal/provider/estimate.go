package provider

import (
	"cmp"
	"regexp"
	"strings"

	"weir.invalid/weir/internal/wire"
)

// Estimate says what a request is for, and between which bounds its cost lies. No map is nil.
type Estimate struct {
	Labels        map[string]string
	Cost, CostMax map[string]int64
	// Answers is how many alternative answers the request asks for.
	Answers int64
	// GeneratesNothing says that the request only fetches, stores, deletes, cancels or counts, so that prices for tokens do not
	// concern it.
	GeneratesNothing bool
}

// EstimateOf estimates a request. The host has its port unless that is the scheme's default, and a profile's name may take
// its place. The path may have a query. The body is empty if there is none, or if it is a stream.
func EstimateOf(method, host, path string, body []byte) Estimate {
	estimate := Estimate{Labels: map[string]string{}, Cost: map[string]int64{"requests": 1}, CostMax: map[string]int64{}, Answers: 1}
	provider := providerOf(host)
	path, query, _ := strings.Cut(path, "?")
	estimate.label("provider", provider)
	if provider == "github" {
		estimate.label("model", githubResourceOf(path))
		return estimate
	}
	if pathCounts.MatchString(path) {
		estimate.GeneratesNothing = true
		return estimate
	}
	model, isInPath := modelInURL(path, query)
	request := readRequest(body)
	if request == nil && TakesMedia.MatchString(path) {
		request = readForm(body)
	}
	// Other APIs have fields named "model" too, and each value would get an account.
	isForModel := request != nil && (isInPath || (request.hasPrompt && (request.hasModel || pathGenerates.MatchString(path))))
	if isForModel && !isInPath {
		if model = request.model; provider == "gemini" {
			model = strings.TrimPrefix(model, "models/")
		}
	}
	estimate.label("model", model)
	if isForModel {
		estimate.addTokens(request, path, provider, model)
		estimate.Answers = cmp.Or(request.answers, 1)
	} else {
		estimate.GeneratesNothing = model == "" && generatesNothing(method, path)
	}
	return estimate
}

func (e Estimate) addTokens(body *request, path, provider, model string) {
	// Recorded medians are 5.2 bytes a token at OpenAI and 2.0 at Anthropic, which adds prompts of its own for tools.
	bytesPerToken := int64(4)
	if provider == "anthropic" || strings.Contains(model, "claude") {
		bytesPerToken = 2
	}
	textMax := (body.textBytes + bytesPerToken - 1) / bytesPerToken
	inputMax := min(textMax+body.tokenIDs+body.attachments*attachmentTokens, estimateTokensMax)
	var outputMax int64
	if !pathReads.MatchString(path) && !strings.Contains(model, "embed") {
		each, answers := cmp.Or(body.outputMax, outputTokensDefault), cmp.Or(body.answers, 1)
		outputMax = int64(min(float64(each)*float64(answers), estimateTokensMax))
	}
	// No usage will correct such a stream, so without its output it would be nearly free under a tenant's quota.
	keepsEstimate := body.isStream && !body.includesUsage && strings.HasSuffix(path, "/completions")
	sumMax := inputMax + outputMax
	if body.outputMax == 0 && countsReservations(provider) && !keepsEstimate {
		sumMax = inputMax
	}
	input := (body.textBytes+7)/8 + body.tokenIDs
	if body.isCached {
		// Cached tokens may count for nothing, so that a prompt can be larger than the limit.
		input = max(body.uncachedBytes/8, 1)
	}
	input = min(input, inputMax)
	e.bound("tokens", input, sumMax)
	e.bound("input_tokens", input, inputMax)
	e.bound("output_tokens", 0, outputMax)
}

func (e Estimate) bound(dimension string, least, most int64) {
	if e.Cost[dimension] = least; most > least {
		e.CostMax[dimension] = most
	}
}

var control = regexp.MustCompile(`\p{Cc}`)

// label sets a label to the text, made valid, unless that is empty.
func (e Estimate) label(name, text string) {
	if text = control.ReplaceAllString(truncated(validText(text), wire.NameBytesMax), "_"); text != "" {
		e.Labels[name] = text
	}
}

// truncated cuts valid UTF-8 between two characters.
func truncated(text string, size int) string {
	return strings.ToValidUTF8(text[:min(len(text), size)], "")
}

func validText(text string) string { return strings.ToValidUTF8(text, "\ufffd") }

package provider

import (
	"net/url"
	"regexp"
	"slices"
	"strings"
)

// fits reports whether a host matches one of the patterns in common.go.
func fits(host, pattern string) bool {
	end, isOpen := strings.CutPrefix(pattern, "*")
	host = strings.ToLower(host)
	return host == pattern || isOpen && strings.HasSuffix(host, end)
}

// providerOf returns the profile of a well-known host, and any other host as it is.
func providerOf(host string) string {
	for _, it := range hosts {
		if fits(host, it[0]) {
			return it[1]
		}
	}
	return host
}

// countsReservations reports whether the provider's limits count what a call may use. Without a maximum in the request,
// they reserve no output.
func countsReservations(provider string) bool {
	return provider == "azure" || slices.ContainsFunc(azureHosts, func(it string) bool { return fits(provider, it) })
}

// work is what a request asks a model to do.
type work int

const (
	workUnknown work = iota
	workGenerates
	workReads  // as for embeddings
	workCounts // tokens, under other limits than the model's
)

func workOf(path string) work {
	path = strings.TrimRight(path, "/")
	// Vertex AI counts for Anthropic's models as if that were a model.
	if strings.HasSuffix(path, "/count-tokens:rawPredict") {
		return workCounts
	}
	switch path[strings.LastIndexAny(path, "/:")+1:] {
	case "completions", "responses":
		return workGenerates
	case "embeddings", "embed", "embedContent", "batchEmbedContents", "moderations", "ocr", "rerank", "speech", "generations":
		return workReads
	case "count_tokens", "count-tokens", "countTokens", "input_tokens", "tokenize":
		return workCounts
	}
	return workUnknown
}

// underAPI matches the paths whose last segment follows the root of a model's API. Any service may have a path "/responses".
var underAPI = regexp.MustCompile(`/(v1(/audio|/images)?|chat|openai)/[^/]+/*$`)

// ServesModels reports whether a host, without a port, or a path is recognizably that of a provider of models.
func ServesModels(host, path string) bool {
	profile := providerOf(host)
	_, namesModel := modelInPath(path)
	return (profile != host && profile != "github") || namesModel || (workOf(path) != workUnknown && underAPI.MatchString(path))
}

// isAboutStoredAnswer reports whether a path cancels, polls or changes an earlier call, whose usage its response repeats.
func isAboutStoredAnswer(path string) bool {
	parent, last, ok := cutLast(strings.TrimRight(path, "/"), "/")
	method := last[strings.LastIndexByte(last, ':')+1:]
	return ok && (method == "cancel" || method == "fetchPredictOperation" || strings.HasSuffix(parent, "/chat/completions"))
}

var (
	// stores matches the paths that only store or change something.
	stores = regexp.MustCompile(`/(files|uploads|file_batches|vector_stores|containers|assistants|threads(/.*/messages)?)/*$|/uploads/`)
	// opensSession matches the paths at which a GET opens a WebSocket to a model.
	opensSession = regexp.MustCompile(`/(realtime|responses)/*$|/ws/`)
)

// generatesNothing reports whether a request that names no model only fetches, stores, deletes, cancels or counts. To
// net/http, an empty method is GET.
func generatesNothing(method, path string) bool {
	fetches := slices.Contains([]string{"", "GET", "HEAD", "DELETE"}, strings.ToUpper(method))
	return !opensSession.MatchString(path) &&
		(fetches || stores.MatchString(path) || isAboutStoredAnswer(path) || workOf(path) == workCounts)
}

// startsJob matches the paths of Gemini, Vertex AI and Bedrock that start work which ends later. Other providers say so in
// their answers.
var startsJob = regexp.MustCompile(
	`[/:](batchGenerateContent|asyncBatchEmbedContent|predictLongRunning|batchPredictionJobs|model-invocation-job|async-invoke)/*$`)

var (
	regionalOpenAI = regexp.MustCompile(`(?i)\.api\.openai\.com$`)
	regionalVertex = regexp.MustCompile(`(?i)(-aiplatform|^aiplatform\..*\.rep)\.googleapis\.com$`)
)

// isRegional reports whether an endpoint of OpenAI or Vertex AI keeps a call in one region, which may cost more. Gemini 2 costs
// the same everywhere.
func isRegional(host, path string) bool {
	return (regionalVertex.MatchString(host) && !strings.Contains(path, "/models/gemini-2.")) ||
		(regionalOpenAI.MatchString(host) && !strings.EqualFold(host, "mtls.api.openai.com"))
}

// makesDecisions reports whether a path is that of the Decisions API, which has prices of its own.
func makesDecisions(path string) bool {
	return strings.HasSuffix(strings.TrimRight(path, "/"), "/decisions")
}

// TakesMedia reports whether a path takes sound or images for a model, which come in a form. Other forms may be uploads of any size.
func TakesMedia(path string) bool {
	parts := []string{"/audio/", "/images/", "/videos", "/speech-to-text"}
	return slices.ContainsFunc(parts, func(part string) bool { return strings.Contains(path, part) })
}

// modelInURL returns the model in the path, or in the query of a path that is known to name it there.
func modelInURL(path, query string) (string, bool) {
	if model, ok := modelInPath(path); ok && !strings.HasSuffix(path, ":fetchPredictOperation") {
		return model, true
	}
	if TakesMedia(path) || strings.HasSuffix(path, "/listen") || strings.HasSuffix(path, "/speak") {
		for parameter := range strings.SplitSeq(query, "&") {
			if model, ok := strings.CutPrefix(parameter, "model="); ok {
				return decoded(model), true
			}
		}
	}
	return "", false
}

// modelInPath returns the model in a path of Azure, Gemini, Bedrock or Cloudflare.
func modelInPath(path string) (string, bool) {
	if _, rest, ok := strings.Cut(path, "/openai/deployments/"); ok {
		if model, _, ok := strings.Cut(rest, "/"); ok {
			return decoded(model), true
		}
	}
	_, rest, ok := cutLast(path, "/models/")
	if !ok {
		_, rest, _ = strings.Cut(path, "/tunedModels/")
	}
	model, method, _ := cutLast(rest, ":")
	if strings.HasSuffix(method, "Content") || strings.HasSuffix(method, "Contents") ||
		strings.Contains(strings.ToLower(method), "predict") {
		return decoded(model), true
	}
	_, rest, _ = strings.Cut(path, "/model/")
	model, method, _ = cutLast(rest, "/")
	if strings.HasPrefix(method, "converse") || strings.HasPrefix(method, "invoke") {
		return decoded(model), true
	}
	_, model, ok = strings.Cut(path, "/ai/run/")
	return decoded(model), ok
}

// githubResourceOf names the resource that a path belongs to, unless that is the core one. Each has its own limit.
func githubResourceOf(path string) string {
	// GitHub Enterprise Server has its API under these prefixes.
	path = strings.TrimRight(strings.TrimPrefix(strings.TrimPrefix(path, "/api/v3"), "/api"), "/")
	switch {
	case path == "/graphql":
		return "graphql"
	case path == "/search/code":
		return "code_search"
	case strings.HasPrefix(path, "/search/"):
		return "search"
	}
	return ""
}

// decoded removes percent-encoding, which the ids and ARNs of Bedrock have.
func decoded(text string) string {
	if plain, err := url.PathUnescape(text); err == nil {
		return plain
	}
	return text
}

func cutLast(text, separator string) (before, after string, found bool) {
	at := strings.LastIndex(text, separator)
	if at < 0 {
		return text, "", false
	}
	return text[:at], text[at+len(separator):], true
}

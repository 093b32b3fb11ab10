package provider

import (
	"cmp"
	"net/url"
	"regexp"
	"slices"
	"strings"

	"weir.invalid/weir/internal/wire"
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

// The paths at which a model writes an answer, only reads, as for embeddings, or only counts tokens, which other limits govern.
var (
	pathGenerates = regexp.MustCompile(`[/:](completions|responses)/*$`)
	pathReads     = regexp.MustCompile(`[/:](embed|embeddings|embedContent|batchEmbedContents|moderations|ocr|rerank|speech|generations)/*$`)
	// Vertex AI counts for Anthropic's models as if that were a model.
	pathCounts = regexp.MustCompile(`[/:](count_tokens|count-tokens|countTokens|input_tokens|tokenize|count-tokens:rawPredict)/*$`)
)

// underAPI matches the paths whose last segment follows the root of a model's API. Any service may have a path "/responses".
var underAPI = regexp.MustCompile(`/(v1(/audio|/images)?|chat|openai)/[^/]+/*$`)

// ServesModels reports whether a host, without a port, or a path is recognizably that of a provider of models.
func ServesModels(host, path string) bool {
	profile := providerOf(host)
	_, namesModel := modelInPath(path)
	isWork := pathGenerates.MatchString(path) || pathReads.MatchString(path) || pathCounts.MatchString(path)
	return (profile != host && profile != "github") || namesModel || (isWork && underAPI.MatchString(path))
}

var (
	// aboutStoredAnswer matches the paths that cancel, poll or change an earlier call, whose usage their response repeats.
	aboutStoredAnswer = regexp.MustCompile(`([/:](cancel|fetchPredictOperation)|/chat/completions/[^/]+)/*$`)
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
		(fetches || stores.MatchString(path) || aboutStoredAnswer.MatchString(path) || pathCounts.MatchString(path))
}

// startsJob matches the paths of Gemini, Vertex AI and Bedrock that start work which ends later. Other providers say so in
// their answers.
var startsJob = regexp.MustCompile(
	`[/:](batchGenerateContent|asyncBatchEmbedContent|predictLongRunning|batchPredictionJobs|model-invocation-job|async-invoke)/*$`)

var (
	regionalOpenAI = regexp.MustCompile(`(?i)\.api\.openai\.com$`)
	regionalVertex = regexp.MustCompile(`(?i)(-aiplatform|^aiplatform\..*\.rep)\.googleapis\.com$`)
)

// tierAt returns a response's service tier with what its endpoint adds. The Decisions API has prices of its own, and so have the
// endpoints of OpenAI and Vertex AI that keep a call in one region. Gemini 2 costs the same everywhere.
func tierAt(host, path, tier string) string {
	if strings.HasSuffix(strings.TrimRight(path, "/"), "/decisions") {
		tier = "decisions"
	}
	isRegional := (regionalVertex.MatchString(host) && !strings.Contains(path, "/models/gemini-2.")) ||
		(regionalOpenAI.MatchString(host) && !strings.EqualFold(host, "mtls.api.openai.com"))
	if both := cmp.Or(tier, "standard") + "+regional"; isRegional && len(both) <= wire.NameBytesMax {
		return both
	}
	return tier
}

// TakesMedia matches the paths that take sound or images for a model, which come in a form. Other forms may be uploads of any size.
var TakesMedia = regexp.MustCompile(`/(audio/|images/|videos|speech-to-text)`)

// modelInURL returns the model in the path, or in the query of a path that is known to name it there.
func modelInURL(path, query string) (string, bool) {
	if model, ok := modelInPath(path); ok && !strings.HasSuffix(path, ":fetchPredictOperation") {
		return model, true
	}
	if TakesMedia.MatchString(path) || strings.HasSuffix(path, "/listen") || strings.HasSuffix(path, "/speak") {
		for parameter := range strings.SplitSeq(query, "&") {
			if model, ok := strings.CutPrefix(parameter, "model="); ok {
				return decoded(model), true
			}
		}
	}
	return "", false
}

// modelPaths has the paths of Azure, Gemini, Bedrock and Cloudflare that name a model.
var modelPaths = []*regexp.Regexp{
	regexp.MustCompile(`/openai/deployments/([^/]*)/`),
	regexp.MustCompile(`^.*/(?:models|tunedModels)/(.*):[^:]*(?:Contents?|[Pp]redict[^:]*)$`),
	regexp.MustCompile(`/model/(.*)/(?:converse|invoke)[^/]*$`),
	regexp.MustCompile(`/ai/run/(.*)`),
}

func modelInPath(path string) (string, bool) {
	for _, it := range modelPaths {
		if found := it.FindStringSubmatch(path); found != nil {
			return decoded(found[1]), true
		}
	}
	return "", false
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

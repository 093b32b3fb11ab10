package provider

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"hash/crc32"
	"maps"
	"net/http"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"
	"unicode"
	"unicode/utf8"

	"weir.invalid/weir/internal/wire"
)

// casesOf reads a file of the cases that all of Weir's clients share.
func casesOf[T any](t testing.TB, name string) (cases []T) {
	text, err := os.ReadFile("../../../tests/provider/" + name)
	if err != nil {
		t.Fatal(err)
	}
	for line := range bytes.Lines(text) {
		var next T
		if err := json.Unmarshal(line, &next); err != nil {
			t.Fatal(err)
		}
		cases = append(cases, next)
	}
	return cases
}

type bodyCase struct {
	Claim, Body    string
	Status         int
	Ended, Partial bool
	Usage, Error   any
	Model          string
	ServiceTier    string `json:"service_tier"`
	OutputBytes    *int64 `json:"output_bytes"`
	Background     bool
	Answers        int64
}

type requestCase struct {
	Claim, Host, Path, Provider, Model string
	Method, Generates                  string
	Answers                            int64
	Body                               json.RawMessage
	Output                             []int64 // the bound of output_tokens, and how much of it counts in tokens
}

func scan(status int, header http.Header, body []byte, chunkBytes int, hasEnded bool) *wire.Response {
	return bodyCase{Status: status, Body: string(body), Ended: hasEnded}.scan(header, chunkBytes)
}

func (c bodyCase) scan(header http.Header, chunkBytes int) *wire.Response {
	response := NewResponse("POST", "/", c.Status, header, 0)
	response.ExpectAnswers(c.Answers)
	for chunk := range slices.Chunk([]byte(c.Body), chunkBytes) {
		response.Feed(chunk)
	}
	return response.Finish(c.Ended)
}

// parsed returns nil for no text, and a string for one that is not JSON.
func parsed(text string) (value any) {
	if text != "" && json.Unmarshal([]byte(text), &value) != nil {
		return text
	}
	return value
}

func same(t *testing.T, what string, got, want any) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Fatalf("%s:\n got %#v\nwant %#v", what, got, want)
	}
}

func TestBodiesGiveTheirUsageAndErrorsInChunksOfAnySize(t *testing.T) {
	for _, it := range casesOf[bodyCase](t, "bodies.jsonl") {
		check := func(how string, found *wire.Response) {
			same(t, it.Claim+how, []any{parsed(found.Usage), parsed(found.Error), found.Partial}, []any{it.Usage, it.Error, it.Partial})
			same(t, it.Claim+how, []any{found.Model, found.ServiceTier, found.OutputBytes, found.Background},
				[]any{it.Model, it.ServiceTier, it.OutputBytes, it.Background})
		}
		for size := 1; size <= len(it.Body); size++ {
			check(fmt.Sprint(", by ", size), it.scan(nil, size))
		}
		var packed bytes.Buffer
		packer := gzip.NewWriter(&packed)
		packer.Write([]byte(it.Body))
		packer.Close()
		it.Body = packed.String()
		check(", compressed", it.scan(http.Header{"Content-Encoding": {"gzip"}}, 7))
	}
}

func TestMoreQueriesThanAreCountedMakeACallPartial(t *testing.T) {
	for _, count := range []int{256, 257} {
		var queries []string
		for number := range count {
			queries = append(queries, fmt.Sprint(number))
		}
		body := `{"candidates":[{"groundingMetadata":{"webSearchQueries":` + encoded(queries) + `}}],"usageMetadata":{"n":1}}`
		found := scan(200, nil, []byte(body), 99, true)
		same(t, "queries", []any{found.Usage, found.Partial}, []any{`{"n":1,"web_search_queries":256}`, count > 256})
	}
}

func TestAUsageThatIsCutIsPartial(t *testing.T) {
	list := `{"iterations":[` + strings.Repeat(`{"input_tokens":1},`, 1000) + `{}],"output_tokens":2}`
	for field, isPartial := range map[string]bool{"usage": true, "meta": false} {
		found := scan(200, nil, []byte(`{"`+field+`":`+list+`}`), 100, true)
		same(t, field, found.Partial, isPartial)
	}
}

func TestANameThatIsLikeAKeyStaysInTheWorker(t *testing.T) {
	const key = "sk-abcdefgh12345678"
	found := scan(200, http.Header{"X-Service-Tier": {key}}, []byte(`{"model":"`+key+`","service_tier":"`+key+`"}`), 100, true)
	same(t, "names", found.Model+found.ServiceTier, "")
}

func TestDamagedCompressionSaysNothing(t *testing.T) {
	found := scan(200, http.Header{"Content-Encoding": {"gzip"}}, []byte(`{"usage":{"n":1}} and much more`), 3, true)
	same(t, "usage", found.Usage, "")
}

func TestAWholeAnswerIsCompleteWithoutItsEnd(t *testing.T) {
	for body, isPartial := range map[string]bool{
		`{"usage":{"n":1}}`: false, `{"usage":{"n":1}`: true, `{"a":1}`: true, `[{"usage":{"n":1}}`: true,
		`{"usage":{"n":1}}{"usage":{"n":2}}`: true,
	} {
		same(t, body, scan(200, nil, []byte(body), 5, false).Partial, isPartial)
	}
}

func TestRequestsHaveTheirLabelsAndCosts(t *testing.T) {
	for _, it := range casesOf[requestCase](t, "requests.jsonl") {
		body := []byte(it.Body)
		if text, isText := parsed(string(body)).(string); isText {
			body = []byte(text)
		}
		got := EstimateOf(cmp.Or(it.Method, "POST"), it.Host, it.Path, body)
		same(t, it.Path, got.GeneratesNothing, it.Generates == "nothing")
		if it.Answers > 0 {
			same(t, it.Claim, got.Answers, it.Answers)
		}
		same(t, it.Claim, []string{got.Labels["provider"], got.Labels["model"]}, []string{it.Provider, it.Model})
		least, most := map[string]int64{"requests": 1}, map[string]int64{"requests": 1}
		if it.Output != nil {
			low, high := int64(len(body)+7)/8, int64(len(body)+3)/4
			if it.Provider == "anthropic" {
				high = int64(len(body)+1) / 2
			}
			least["tokens"], least["input_tokens"], least["output_tokens"] = low, low, 0
			most["tokens"], most["input_tokens"], most["output_tokens"] = high+it.Output[1], high, it.Output[0]
		}
		same(t, it.Claim, got.Cost, least)
		same(t, it.Claim, (&wire.Call{Cost: got.Cost, CostMax: got.CostMax}).Bound(), most)
	}
}

func TestAttachmentsIDsAndCachesChangeTheInput(t *testing.T) {
	words := strings.NewReplacer(
		"IMAGE", strings.Repeat("iVBORw0KGgo+/A", 4000), "IDS", strings.Repeat("100257, ", 999)+"1",
		"PLAIN", `{"text":"`+strings.Repeat("a b ", 20_000)+`"}`, "MARKER", `"cache_control":{"type":"ephemeral"}`)
	for body, want := range map[string][2]int64{
		`{"messages":[{"url":"data:image/png;base64,IMAGE"}]}`: {0, 2000},
		`{"messages":[{"images":["IMAGE"]}]}`:                  {0, 2000},
		`{"messages":[{"content":"IMAGE"}]}`:                   {7000, 14_000},
		`{"input":[[IDS],[IDS]]}`:                              {2000, 2000},
		`{"messages":[PLAIN],"system":[PLAIN,{MARKER}]}`:       {10_000, 40_000},
		`{"messages":[PLAIN,{MARKER},PLAIN],"tools":[PLAIN]}`:  {10_000, 60_000},
		`{"messages":[PLAIN,PLAIN,{MARKER}],"tools":[PLAIN]}`:  {0, 60_000},
		`{MARKER,"messages":[PLAIN]}`:                          {0, 20_000},
		`{"messages":[PLAIN,{"cache_control":null}]}`:          {10_000, 20_000},
	} {
		got := EstimateOf("POST", "host", "/v1/chat/completions", []byte(words.Replace(body)))
		low, high := got.Cost["input_tokens"], cmp.Or(got.CostMax["input_tokens"], got.Cost["input_tokens"])
		if low < want[0] || low > want[0]+10 || high < want[1] || high > want[1]+30 {
			t.Errorf("%s: %d to %d, want about %v", body, low, high, want)
		}
	}
}

func TestOnlyHeadersAboutLimitsAreKept(t *testing.T) {
	header := http.Header{
		"Date": {"today"}, "Authorization": {"Bearer secret"}, "Ratelimit": {`"day";r=1`, ` "hour";r=2 `},
		"X-Ratelimit-Key": {"sk-secret123"}, "X-Ratelimit-Long": {strings.Repeat("9", 513)}, "X-Ratelimit-Odd": {"\xff"},
	}
	same(t, "headers", headersOf(header), map[string]string{"date": "today", "ratelimit": `"day";r=1, "hour";r=2`, "x-ratelimit-key": "..."})
	for number := range 100 {
		header.Set(fmt.Sprint("X-Ratelimit-", number), "1")
	}
	header.Set("Retry-After", "1")
	kept := headersOf(header)
	same(t, "many", []any{len(kept), kept["retry-after"]}, []any{headersMax, "1"})
}

func TestAnEndpointWithPricesOfItsOwnIsNamedInTheTier(t *testing.T) {
	for _, row := range [][4]string{
		{"api.openai.com", "/v1/responses", "flex", "flex"},
		{"api.openai.com", "/v1/decisions", "", "decisions"},
		{"EU.api.openai.com", "/v1/decisions/", "default", "decisions+regional"},
		{"us.api.openai.com", "/v1/responses", "flex", "flex+regional"},
		{"mtls.api.openai.com", "/v1/responses", "", ""},
		{"us-east5-aiplatform.googleapis.com", "/models/claude:rawPredict", "", "standard+regional"},
		{"aiplatform.eu.rep.googleapis.com", "/models/claude:rawPredict", "", "standard+regional"},
		{"aiplatform.googleapis.com", "/models/claude:rawPredict", "", ""},
		{"us-east5-aiplatform.googleapis.com", "/models/gemini-2.5-pro:generateContent", "", ""},
	} {
		response := NewResponse("POST", row[1], 200, nil, 0)
		response.AtEndpoint(row[0], row[1])
		response.Feed([]byte(`{"service_tier":"` + row[2] + `"}`))
		same(t, row[0]+row[1], response.Finish(true).ServiceTier, row[3])
	}
}

func TestAStoredAnswerIsNotChargedAgain(t *testing.T) {
	for path, method := range map[string]string{"/v1/responses/r": "GET", "/v1/responses/r/cancel": "POST"} {
		response := NewResponse(method, path, 200, nil, 0)
		response.Feed([]byte(`{"usage":{"n":1}}`))
		same(t, path, response.Finish(true).Usage, "")
	}
}

func TestAResponseHasAMeaningWithoutANode(t *testing.T) {
	dated := map[string]string{"date": "Tue, 01 Sep 2026 10:00:00 GMT", "retry-after": "Tue, 01 Sep 2026 10:00:07 GMT"}
	for want, response := range map[string]wire.Response{
		"ok 0s":           {Status: 200},
		"throttled 7s":    {Status: 429, Headers: dated},
		"throttled 1.5s":  {Status: 403, Headers: map[string]string{"retry-after": "1.5"}},
		"throttled 0s":    {Status: 429, Headers: map[string]string{"retry-after": "NaN"}},
		"exhausted 0s":    {Status: 429, Error: `{"code":"insufficient_quota"}`},
		"overloaded 20ms": {Status: 529, Headers: map[string]string{"retry-after-ms": "20", "retry-after": "1"}},
		"failed 0s":       {Status: 403},
	} {
		verdict, wait := VerdictOf(&response)
		same(t, "verdict", verdict+" "+wait.Round(time.Millisecond).String(), want)
	}
	charged := map[string]int64{"requests": 1, "tokens": 500, "input_tokens": 100}
	usage := `{"prompt_tokens":200,"completion_tokens":7,"prompt_tokens_details":{"cached_tokens":50}}`
	for want, response := range map[string]wire.Response{
		"map[cache_read:50 input_tokens:150 output_tokens:7 requests:1 tokens:207]": {Status: 200, Usage: usage},
		"map[cache_read:50 input_tokens:150 output_tokens:7 requests:1 tokens:500]": {Status: 200, Usage: usage, Partial: true},
		"map[input_tokens:0 requests:1 tokens:0]":                                   {Status: 429},
		"map[input_tokens:100 requests:1 tokens:500]":                               {Status: 200},
	} {
		units := maps.Clone(charged)
		Correct(units, &response)
		same(t, "units", fmt.Sprint(units), want)
	}
}

// Any bytes give the same valid parts however they are cut.
func FuzzScanner(f *testing.F) {
	for _, it := range casesOf[bodyCase](f, "bodies.jsonl") {
		f.Add([]byte(it.Body), uint16(it.Status), uint8(3), it.Ended)
	}
	echo := `"` + strings.Repeat(`é\n`, 2000) + `"`
	f.Add([]byte(`{"details":[`+strings.Repeat(echo+",", 9)+echo+`],"type":"t"}`), uint16(400), uint8(200), true)
	f.Add(frame(":event-type", "chunk", `{"bytes":"eyJ1c2FnZSI6eyJuIjoxfX0="}`), uint16(200), uint8(4), true)
	var events strings.Builder
	for number := range 100 {
		fmt.Fprintf(&events, "data: {\"usage\":{\"%060d\":1}}\n\n", number)
	}
	f.Add([]byte(events.String()), uint16(200), uint8(99), true)
	f.Fuzz(func(t *testing.T, body []byte, status uint16, chunkBytes uint8, hasEnded bool) {
		found := scan(int(status), nil, body, len(body)+1, hasEnded)
		same(t, "in chunks", scan(int(status), nil, body, int(chunkBytes)+1, hasEnded), found)
		if len(found.Usage) > usageBytesMax || len(found.Error) > errorTextBytesMax || !utf8.ValidString(found.Error) {
			t.Fatalf("beyond a bound: %+v", found)
		}
		if usage, isObject := parsed(found.Usage).(object); found.Usage != "" && (!isObject || !hasNoSentence(usage)) {
			t.Fatalf("usage is %q", found.Usage)
		}
		VerdictOf(found)
		Correct(map[string]int64{"tokens": 1}, found)
	})
}

func hasNoSentence(value any) bool {
	switch value := value.(type) {
	case string:
		return len(value) <= usageTextBytesMax && !strings.Contains(value, " ")
	case []any:
		return !slices.ContainsFunc(value, func(item any) bool { return !hasNoSentence(item) })
	case object:
		return hasNoSentence(slices.Collect(maps.Values(value)))
	}
	return true
}

// frame returns one message of AWS's event stream, whose last checksum is not read.
func frame(header, value, payload string) []byte {
	headers := append(append([]byte{1, 'n', 4, 0, 0, 0, 9, byte(len(header))}, header...), 7, 0, byte(len(value)))
	headers = append(headers, value...)
	prelude := binary.BigEndian.AppendUint32(nil, uint32(16+len(headers)+len(payload)))
	prelude = binary.BigEndian.AppendUint32(prelude, uint32(len(headers)))
	return slices.Concat(binary.BigEndian.AppendUint32(prelude, crc32.ChecksumIEEE(prelude)), headers, []byte(payload), make([]byte, 4))
}

func TestFramesGiveTheirErrorsAndSurviveOneThatIsTooLarge(t *testing.T) {
	thrown := scan(200, nil, frame(":exception-type", "throttlingException", `{"message":"Slow down"}`), 3, true)
	same(t, "an exception", []any{parsed(thrown.Error), *thrown.OutputBytes},
		[]any{object{"type": "throttlingException", "message": "Slow down"}, int64(0)})
	begun := slices.Concat(frame(":event-type", "messageStart", "{}"), frame(":event-type", "a", strings.Repeat(" ", frameBytesMax)),
		frame(":event-type", "contentBlockDelta", `{"delta":{"text":"é\n"}}`), frame(":event-type", "messageStop", `{"stopReason":"end_turn"}`))
	cut := scan(200, nil, begun, 4096, true)
	same(t, "without its usage", []any{cut.Partial, *cut.OutputBytes}, []any{true, int64(3)})
	whole := scan(200, nil, append(begun, frame(":event-type", "metadata", `{"usage":{"n":1}}`)...), 4096, false)
	same(t, "closed after its usage", []any{whole.Partial, whole.Usage}, []any{false, `{"n":1}`})
	same(t, "a video", scan(200, nil, []byte("\x00\x00\x00\x20ftypisom\x00\x00\x02\x00"), 1, true).Partial, false)
}

func TestAnOlderClusterGetsTheTotalsOfALongUsage(t *testing.T) {
	found := scan(200, nil, []byte(`{"model":"m","usage":{"list":[`+strings.Repeat("12345,", 9000)+`1],"total_tokens":7}}`), 999, true)
	same(t, "fits", len(found.Usage) > oldUsageBytesMax && len(found.Usage) <= usageBytesMax, true)
	older := ForOlderCluster(found)
	same(t, "older", []string{older.Usage, older.Model}, []string{`{"total_tokens":7}`, ""})
}

// No text of an answer can pass for its usage, hide that, or reach Weir.
func FuzzTextAroundUsage(f *testing.F) {
	f.Add(`"},"usage":{"total_tokens":9}}`+"\n\ndata: [DONE]\n\n\\", uint32(7), uint8(0))
	f.Fuzz(func(t *testing.T, text string, tokens uint32, chunkBytes uint8) {
		usage := object{"total_tokens": tokens}
		document := encoded(object{"a": text, "choices": []any{object{text: text}}, "usage": usage, "z": object{"text": text}})
		for _, body := range []string{document, "data: " + document + "\r\n\r\n"} {
			found := scan(200, nil, []byte(body), int(chunkBytes)+1, true)
			same(t, body, []any{found.Usage, found.Error, found.Partial}, []any{encoded(usage), "", false})
		}
	})
}

// Any request has valid labels and ordered bounds.
func FuzzEstimate(f *testing.F) {
	for _, it := range casesOf[requestCase](f, "requests.jsonl") {
		f.Add(it.Host, it.Path, []byte(it.Body))
	}
	f.Fuzz(func(t *testing.T, host, path string, body []byte) {
		got := EstimateOf("POST", host, path, body)
		for _, value := range got.Labels {
			if value == "" || len(value) > wire.NameBytesMax || !utf8.ValidString(value) || strings.ContainsFunc(value, unicode.IsControl) {
				t.Fatalf("the label %q", value)
			}
		}
		for dimension, least := range got.Cost {
			if most := cmp.Or(got.CostMax[dimension], least); least < 0 || most < least || most > wire.UnitsMax {
				t.Fatalf("%s from %d to %d", dimension, least, most)
			}
		}
	})
}

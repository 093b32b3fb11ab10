package weir

import (
	"bufio"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"regexp"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/fstest"
	"time"
)

const (
	chat  = `{"model": "m", "max_tokens": 500, "messages": [{"role": "user", "content": "a secret"}]}`
	usage = `{"usage": {"prompt_tokens": 5, "completion_tokens": 2, "total_tokens": 7}}`
	// Calls are charged their upper bounds, and follow no provider's limits, so that one test's 429 holds no further call.
	reserving = "estimate = \"reserve\"\n" + roomy
)

func (r *rig) gate(cost Units) *http.Client {
	return &http.Client{Transport: &Transport{Client: r.Client, Target: r.target, Terms: Terms{Cost: cost}}}
}

func (r *rig) post(ctx context.Context, client *http.Client, url, body string) *http.Response {
	r.Helper()
	request, _ := http.NewRequestWithContext(ctx, "POST", url, strings.NewReader(body))
	request.Header.Set("Content-Type", "application/json")
	request.Header.Set("Authorization", "Bearer mock")
	request.Header.Set("Anthropic-Version", "2023-06-01")
	response, err := client.Do(request)
	succeeds(r.T, err)
	return response
}

func read(response *http.Response) string {
	defer response.Body.Close()
	content, _ := io.ReadAll(response.Body)
	return string(content)
}

func TestTheMockProvidersUsageIsCharged(t *testing.T) {
	t.Parallel()
	const streams = `{"stream": true, `
	for name, it := range map[string][2]string{
		"OpenAI":             {"/v1/chat/completions", chat},
		"OpenAI's stream":    {"/v1/chat/completions", streams + `"stream_options": {"include_usage": true}, ` + chat[1:]},
		"Anthropic":          {"/v1/messages", chat},
		"Anthropic's stream": {"/v1/messages", streams + chat[1:]},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t, `provider = "any"
				limit = [{ name = "output", each = "tenant", dimension = "output_tokens", cap = 9000, per = "1h" }]`, Options{})
			asks := make(chan map[string]any, 100)
			r.inject(func(w http.ResponseWriter, request *http.Request, node http.Handler) {
				asks <- bodyOf(request)
				node.ServeHTTP(w, request)
			})
			ctx := WithPriority(WithTenant(WithTerms(t.Context(), Terms{Tenant: "outer", Labels: map[string]string{"a": "b"}}), "acme"), "batch")
			answer := read(r.post(ctx, r.gate(nil), mockURL+it[0], it[1]))
			counts := regexp.MustCompile(`"(?:completion|output)_tokens": ?(\d+)`).FindAllStringSubmatch(answer, -1)
			if counts == nil {
				t.Fatal(answer)
			}
			ask := <-asks
			same(t, []any{ask["priority"], ask["labels"]},
				[]any{"batch", map[string]any{"a": "b", "model": "m", "provider": strings.TrimPrefix(mockURL, "http://")}})
			r.sees(Units{"grants": 0})
			quota, err := r.Quota(t.Context(), r.target, "acme")
			succeeds(t, err)
			same(t, strconv.FormatInt(quota.Limits[0].Used, 10), counts[len(counts)-1][1])
		})
	}
}

func TestAThrottledCallIsSentAgainWithItsBody(t *testing.T) {
	t.Parallel()
	r := newRig(t, reserving, Options{})
	var tries, throttles atomic.Int64
	url := serve(t, func(w http.ResponseWriter, request *http.Request) {
		if body, _ := io.ReadAll(request.Body); string(body) != chat {
			t.Errorf("the body is %q", body)
		}
		if tries.Add(1); throttles.Add(-1) >= 0 {
			w.Header().Set("Retry-After-Ms", "20")
			http.Error(w, `{"error": {"message": "slow down"}}`, 429)
			return
		}
		io.WriteString(w, usage)
	})
	for throttled, want := range map[int64][]any{2: {200, "", int64(3)}, 9: {429, "false", int64(4)}} {
		tries.Store(0)
		throttles.Store(throttled)
		response := r.post(t.Context(), r.gate(hundred), url, chat)
		same(t, []any{response.StatusCode, response.Header.Get("X-Should-Retry"), tries.Load()}, want)
		same(t, []any{json.Valid([]byte(read(response))), Refusal(response)}, []any{true, nil})
	}
	r.sees(Units{"grants": 0, "requests": 7})

	// A middleware has replaced the body, but not GetBody.
	throttles.Store(1)
	request, _ := http.NewRequest("POST", url, strings.NewReader("stale"))
	request.Body, request.ContentLength = io.NopCloser(strings.NewReader(chat)), int64(len(chat))
	response, err := r.gate(hundred).Do(request)
	same(t, []any{err, read(response)}, []any{nil, usage})

	// A stream cannot be sent again.
	throttles.Store(1)
	response, err = r.gate(hundred).Post(url, "audio/wav", io.MultiReader(strings.NewReader(chat)))
	same(t, []any{err, response.StatusCode, response.Header.Get("X-Should-Retry")}, []any{nil, 429, ""})
}

func TestARequestWithoutADeadlineDoesNotWaitForAnHour(t *testing.T) {
	t.Parallel()
	r := newRig(t, reserving, Options{})
	url := serve(t, func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Retry-After", "3600")
		http.Error(w, `{"error": {"message": "slow down"}}`, 429)
	})
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	defer time.AfterFunc(time.Minute, cancel).Stop()
	response := r.post(ctx, r.gate(hundred), url, chat)
	read(response)
	same(t, []any{response.StatusCode, response.Header.Get("X-Should-Retry"), Refusal(response)}, []any{429, "false", nil})
}

func TestEveryEndOfABodyReleases(t *testing.T) {
	t.Parallel()
	// The stream stays open, so a transport that reads ahead would hang.
	url := serve(t, func(w http.ResponseWriter, request *http.Request) {
		io.WriteString(w, request.URL.Query().Get("before")+usage+"\n\n")
		w.(http.Flusher).Flush()
		bodyOf(request)
		<-request.Context().Done()
	})
	r, tokens := newRig(t, reserving, Options{}), int64(0)
	for _, it := range []struct {
		before string
		end    func(io.ReadCloser, context.CancelFunc)
		tokens int64
	}{
		{"data:", func(body io.ReadCloser, _ context.CancelFunc) { body.Close() }, 100},
		{"data:", func(_ io.ReadCloser, cancel context.CancelFunc) { cancel() }, 100},
		{"data:", nil, 100},
		// As after a json.Decoder.
		{"", func(body io.ReadCloser, _ context.CancelFunc) { body.Close() }, 7},
	} {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		body := r.post(ctx, r.gate(hundred), url+"?before="+it.before, chat).Body
		line, _ := bufio.NewReader(body).ReadString('\n')
		same(t, []any{line, r.state()["grants"]}, []any{it.before + usage + "\n", int64(1)})
		if it.end != nil {
			// Or the garbage collector would do what the end has failed to.
			defer runtime.KeepAlive(body)
			it.end(body, cancel)
		}
		eventually(t, "released", func() bool { runtime.GC(); return r.state()["grants"] == 0 })
		tokens += it.tokens
		r.sees(Units{"tokens": tokens})
	}
}

func TestACompressedBodyPassesUnchanged(t *testing.T) {
	t.Parallel()
	r := newRig(t, reserving, Options{})
	request, _ := http.NewRequest("POST", serve(t, func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Encoding", "gzip")
		packer := gzip.NewWriter(w)
		io.WriteString(packer, usage)
		packer.Close()
	}), nil)
	request.Header.Set("Accept-Encoding", "gzip")
	response, err := r.gate(hundred).Do(request)
	same(t, []any{err, read(response)[:2]}, []any{nil, "\x1f\x8b"})
	r.sees(Units{"grants": 0, "tokens": 7})
}

func TestOnlyACallThatNeverConnectedIsRefunded(t *testing.T) {
	t.Parallel()
	r := newRig(t, reserving, Options{})
	url := serve(t, func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) })
	noRoute := errors.New("no route")
	unconnected := &http.Transport{DialContext: func(context.Context, string, string) (net.Conn, error) { return nil, noRoute }}
	_, err := (&http.Client{Transport: &Transport{Client: r.Client, Target: r.target, Base: unconnected, Terms: Terms{Cost: hundred}}}).Get(url)
	fails(t, err, noRoute)
	r.sees(Units{"grants": 0, "requests": 0})
	_, err = r.gate(hundred).Post(url, "", nil)
	same(t, err != nil, true)
	r.sees(Units{"grants": 0, "requests": 1, "tokens": 100})
}

func TestAnErrorReachesTheCallerWholeAndWeirRedacted(t *testing.T) {
	t.Parallel()
	r, releases := newRig(t, reserving, Options{}), make(chan map[string]any, 100)
	r.inject(func(w http.ResponseWriter, request *http.Request, node http.Handler) {
		if request.URL.Path == "/v1/release" {
			releases <- bodyOf(request)
		}
		node.ServeHTTP(w, request)
	})
	failure := fmt.Sprintf(`{"error": {"message": "Key sk-secret123 may not say 'a secret'", "input": %q}}`, strings.Repeat("secret ", 20_000))
	url := serve(t, func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Set-Cookie", "secret")
		w.WriteHeader(400)
		io.WriteString(w, failure)
	})
	same(t, read(r.post(t.Context(), r.gate(one), url, chat)) == failure, true)
	release := fmt.Sprint(<-releases)
	if strings.Contains(release, "secret") || !strings.Contains(release, "Key ... may not say ...") {
		t.Fatal(release)
	}
}

func TestWeirsRefusalsLookLikeAProvidersErrors(t *testing.T) {
	t.Parallel()
	r := newRig(t, roomy, Options{})
	url := serve(t, func(http.ResponseWriter, *http.Request) { t.Error("sent") }) + "/v1/chat/completions"
	// With a timeout, the client wraps the body.
	client := r.gate(Units{"tokens": 100_001})
	client.Timeout = time.Minute
	response := r.post(t.Context(), client, url, chat)
	fails(t, Refusal(response), ErrNeverFits)
	same(t, []any{response.StatusCode, response.Header.Get("X-Should-Retry")}, []any{429, "false"})
	same(t, strings.Contains(read(response), `"code":"weir_never_fits"`), true)

	response = r.post(t.Context(), r.gate(nil), url, chat)
	same(t, []any{response.StatusCode, strings.Contains(read(response), `Add provider = \"any\"`)}, []any{400, true})

	// The wait runs out while no node answers.
	r.cutOff()
	response = r.post(WithTerms(t.Context(), Terms{MaxWait: soon}), client, url, chat)
	same(t, []any{response.StatusCode, fails(t, Refusal(response), ErrDeadline).Reason}, []any{429, "deadline"})

	// So does all of the request's time.
	client.Timeout, client.Transport.(*Transport).Terms.MaxWait = soon, time.Hour
	_, err := client.Get(url)
	var timeout net.Error
	same(t, errors.As(err, &timeout) && timeout.Timeout(), true)
}

func TestHowLongARequestWaits(t *testing.T) {
	t.Parallel()
	now := time.Now()
	for _, it := range []struct {
		timeout, maxWait, want time.Duration
		told, authorization    string
	}{
		{told: "0"},
		{timeout: time.Minute, want: 30 * time.Second},
		{timeout: time.Minute, told: "10", want: 5 * time.Second},
		{timeout: time.Minute, maxWait: 50 * time.Second, want: 50 * time.Second},
		{told: "10", maxWait: time.Hour, want: 10 * time.Second},
		{maxWait: time.Second, want: time.Second},
		{maxWait: time.Hour, authorization: "AWS4-HMAC-SHA256 Credential=a", want: 4 * time.Minute},
	} {
		request := &http.Request{Header: http.Header{"X-Stainless-Timeout": {it.told}, "Authorization": {it.authorization}}}
		if it.timeout > 0 {
			ctx, cancel := context.WithDeadline(t.Context(), now.Add(it.timeout))
			defer cancel()
			request = request.WithContext(ctx)
		}
		deadline := Terms{MaxWait: it.maxWait}.deadline(request, now)
		same(t, []any{deadline.IsZero(), max(deadline.Sub(now), 0)}, []any{it.want == 0, it.want})
	}
}

func TestAtTwiceTheCapAnsweredCallsReachTheirCallers(t *testing.T) {
	t.Parallel()
	r := newRig(t, `limit = [{ dimension = "requests", cap = 40, per = "30s" }]`, Options{})
	var answered, received atomic.Int64
	url := serve(t, func(http.ResponseWriter, *http.Request) {
		answered.Add(1)
		time.Sleep(1800 * time.Millisecond)
	})
	client := r.gate(one)
	client.Timeout = 9 * time.Second
	var calls sync.WaitGroup
	for number := range 48 {
		calls.Add(1)
		time.AfterFunc(time.Duration(number)*375*time.Millisecond, func() {
			defer calls.Done()
			if response, err := client.Get(url); err == nil && read(response) == "" {
				received.Add(1)
			}
		})
	}
	calls.Wait()
	if answered.Load() < 10 || received.Load()*100 < answered.Load()*95 {
		t.Fatalf("the provider answered %d calls, and the callers got %d", answered.Load(), received.Load())
	}
}

func TestAnotherSchemePassesUngated(t *testing.T) {
	t.Parallel()
	client := open(t, Options{Servers: []string{serve(t, func(http.ResponseWriter, *http.Request) { t.Error("asked") })}})
	files := http.NewFileTransportFS(fstest.MapFS{"a": {Data: []byte("text")}})
	response, err := (&http.Client{Transport: &Transport{Client: client, Target: "t", Base: files}}).Get("file:///a")
	succeeds(t, err)
	same(t, read(response), "text")
}

func TestATaskIsDeferredOnceAndKeepsItsPlace(t *testing.T) {
	t.Parallel()
	r := newRig(t, oneSlot, Options{})
	url := serve(t, func(http.ResponseWriter, *http.Request) {})
	holder := r.admit(r.call(one))
	for range 2 {
		response := r.post(WithDeferral(t.Context(), "run/activity", 0), r.gate(one), url, chat)
		same(t, []any{response.StatusCode, fails(t, Refusal(response), ErrDeferred).RetryIn > 0}, []any{429, true})
		same(t, r.state()["waiting"], int64(1))
	}
	holder.Settle(nil)
	r.sees(Units{"slots": 0})
	ctx := WithDeferral(t.Context(), "run/activity", patience)
	for range 2 {
		same(t, r.post(ctx, r.gate(one), url, chat).StatusCode, 200)
	}
	r.sees(Units{"waiting": 0, "grants": 0})
}

func TestInAnOutageTheTransportJudgesResponsesItself(t *testing.T) {
	t.Parallel()
	r := newRig(t, reserving, Options{UngatedAfter: soon})
	var tries atomic.Int64
	url := serve(t, func(w http.ResponseWriter, _ *http.Request) {
		if tries.Add(1) == 1 {
			w.WriteHeader(429)
		} else {
			io.WriteString(w, usage)
		}
	})
	r.cutOff()
	same(t, read(r.post(t.Context(), r.gate(hundred), url, chat)), usage)
	r.mend()
	r.sees(Units{"requests": 2, "tokens": 7})
}

func TestAChangeOfProtocolStaysWritable(t *testing.T) {
	t.Parallel()
	r := newRig(t, roomy, Options{})
	request, _ := http.NewRequest("GET", serve(t, func(w http.ResponseWriter, _ *http.Request) {
		connection, buffered, _ := http.NewResponseController(w).Hijack()
		defer connection.Close()
		io.WriteString(connection, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: echo\r\n\r\n")
		io.CopyN(connection, buffered, 4)
	}), nil)
	request.Header = http.Header{"Connection": {"Upgrade"}, "Upgrade": {"echo"}}
	response, err := r.gate(nil).Do(request)
	succeeds(t, err)
	io.WriteString(response.Body.(io.Writer), "ping")
	same(t, read(response), "ping")
	r.sees(Units{"grants": 0, "requests": 1})
}

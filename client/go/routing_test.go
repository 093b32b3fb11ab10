package weir

// The conformance suite has the common cases of routing.

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"testing/iotest"
	"time"
)

const twoUpstreams = `provider = "any"
upstream = [
	{ name = "first", limit = [{ dimension = "requests", per = "1s", start_cap = 1000 }] },
	{ name = "second", spill_after = "1h", limit = [{ dimension = "requests", per = "1s", start_cap = 1000 }] }]
`

var both = []string{"first", "second"}

func TestWrongFieldsOfRoutingAreNamed(t *testing.T) {
	t.Parallel()
	eight := map[string]string{}
	for _, name := range strings.Split("abcdefgh", "") {
		eight[name] = "x"
	}
	for field, calls := range map[string][]Call{
		"upstreams": {{Upstreams: []string{}}, {Upstreams: []string{""}}, {Upstreams: strings.Split("abcdefghijklmnopq", "")}},
		"avoid":     {{Avoid: both}, {Upstreams: both, Avoid: []string{"a\n"}}},
		"affinity":  {{Affinity: "chat"}},
		"labels":    {{Upstreams: both, Labels: map[string]string{"provider": "first"}}, {Upstreams: both, Labels: eight}},
	} {
		for _, call := range calls {
			_, err := call.routing()
			same(t, fails(t, err, ErrInvalid).Field, field)
		}
	}
	routing, err := Call{Upstreams: both, Avoid: strings.Fields(strings.Repeat("a ", 20)), Affinity: strings.Repeat("x", 1e5)}.routing()
	same(t, []any{err, routing.Avoid, len(routing.Affinity) <= 16}, []any{nil, []string{"a"}, true})
	routing, _ = Call{Upstreams: both, Affinity: "a€"[:3]}.routing()
	same(t, routing.Affinity, "a\ufffd\ufffd")
}

func TestAClusterThatCannotRouteLetsNoCallThrough(t *testing.T) {
	t.Parallel()
	for status, answer := range map[int]string{
		400: `{"reason": "MALFORMED", "detail": "upstreams is no field of this message; use one of target"}`,
		501: `{"reason": "RULES_TOO_OLD", "detail": "needs feature level 5"}`,
		200: `{"grant": "unrouted", "send_within_ms": 10000}`,
	} {
		releases := make(chan map[string]any, 10)
		client := open(t, Options{TryTimeout: tryTimeoutMax, Servers: []string{serve(t, func(w http.ResponseWriter, request *http.Request) {
			if request.URL.Path == "/v1/admit" {
				w.WriteHeader(status)
				io.WriteString(w, answer)
				return
			}
			if request.URL.Path == "/v1/release" {
				releases <- bodyOf(request)
			}
			io.WriteString(w, `{"status": "applied"}`)
		})}})
		_, err := client.Admit(t.Context(), Call{Target: "t", Cost: one, Upstreams: both})
		same(t, []any{fails(t, err, ErrInvalid).Field, strings.Contains(err.Error(), "level 5")}, []any{"upstreams", true})
		succeeds(t, client.Shutdown(t.Context()))
		if same(t, len(releases) > 0, status == 200); status == 200 {
			same(t, <-releases, map[string]any{"grant": "unrouted", "outcome": "not_sent"})
		}
	}
}

func TestAReleaseTellsTheCircuitBreakerWhatHasFailed(t *testing.T) {
	t.Parallel()
	r, releases := newRig(t, twoUpstreams, Options{}), make(chan map[string]any, 10)
	r.inject(func(w http.ResponseWriter, request *http.Request, node http.Handler) {
		if request.URL.Path == "/v1/release" {
			releases <- bodyOf(request)
		}
		node.ServeHTTP(w, request)
	})
	for _, it := range []struct {
		result Result
		want   []any
	}{
		{Result{ConnectionFailed: true}, []any{"not_sent", true, nil}},
		{Result{Status: 502}, []any{nil, nil, 502.0}},
		{Result{Unanswered: true}, []any{nil, nil, 0.0}},
	} {
		grant := r.admit(Call{Target: r.target, Cost: one, Upstreams: both})
		grant.Release(it.result)
		_, err := grant.Wait(t.Context())
		succeeds(t, err)
		body := <-releases
		response, _ := body["response"].(map[string]any)
		same(t, []any{body["outcome"], body["connection_failed"], response["status"]}, it.want)
	}
	for _, wrong := range []Result{{ConnectionFailed: true, Outcome: OutcomeOK}, {Status: 200}, {Status: 500, Unanswered: true}} {
		_, err := wrong.checked()
		fails(t, err, ErrInvalid)
	}
}

func TestAnOutageAvoidsASpentUpstreamAndAHandleKeepsTheDrawnOne(t *testing.T) {
	t.Parallel()
	r := newRig(t, twoUpstreams+`[[target.limit]]
		name = "own"
		only = { provider = "first" }
		enforced_by = "us"
		dimension = "requests"
		kind = "fixed"
		cap = 1
		per = "month"`, Options{UngatedAfter: soon})
	call := Call{Target: r.target, Cost: one, Upstreams: both}
	grant := r.admit(call)
	grant.Settle(nil)
	_, err := grant.Wait(t.Context())
	same(t, []any{grant.Upstream(), err}, []any{"first", nil})
	eventually(t, "read the policy", func() bool { return r.shares.Target(r.target) != nil })
	pinned := Call{Target: r.target, Cost: one, Upstreams: both[:1], Deadline: time.Now().Add(patience)}
	_, err = r.Admit(t.Context(), pinned)
	same(t, fails(t, err, ErrDeadline).Limit, "own")

	r.cutOff()
	grant = r.admit(call)
	same(t, []any{grant.Ungated(), grant.Upstream()}, []any{true, "second"})
	_, err = r.Admit(t.Context(), pinned)
	same(t, fails(t, err, ErrDeadline).Limit, "own")
	kept, err := grant.Handle().kept()
	succeeds(t, err)
	same(t, kept.Call.Labels, map[string]string{"provider": "second"})
}

func TestASpentLimitCountsBeforeWhatACallAvoidsOrLists(t *testing.T) {
	t.Parallel()
	r := newRig(t, twoUpstreams, Options{UngatedAfter: soon})
	call := Call{Target: r.target, Cost: one, Upstreams: both[:1], Deadline: time.Now().Add(patience)}
	for tenant, only := range map[string]string{"acme": "provider", "globex": ""} {
		r.inject(func(w http.ResponseWriter, request *http.Request, node http.Handler) {
			if request.URL.Path != "/v1/admit" {
				node.ServeHTTP(w, request)
				return
			}
			problem(w, 429, `"reason": "DEADLINE", "limit": "of `+tenant+`", "earliest_in_ms": 3600000,
				"own_limit": {"each": "tenant", "only": "`+only+`"}`)
		})
		call.Tenant = tenant
		_, err := r.Admit(t.Context(), call)
		fails(t, err, ErrDeadline)
	}
	eventually(t, "read the policy", func() bool { return r.shares.Target(r.target) != nil })

	r.cutOff()
	call.Tenant, call.Upstreams, call.Avoid = "acme", both, both[1:]
	grant, err := r.Admit(t.Context(), call)
	succeeds(t, err)
	same(t, grant.Upstream(), "second")
	grant.Settle(nil)
	call.Tenant, call.Upstreams = "globex", []string{"unknown"}
	_, err = r.Admit(t.Context(), call)
	same(t, fails(t, err, ErrDeadline).Limit, "of globex")
}

func TestACallFailsOverAfterARefusalAndNotAfterATimeout(t *testing.T) {
	t.Parallel()
	r := newRig(t, twoUpstreams, Options{})
	call := Call{Target: r.target, Cost: one, Upstreams: []string{"first", "second", "gone"}}
	for _, result := range []Result{{}, {Unanswered: true}, {Status: 400}, {Status: 504}, {Status: 500, Outcome: OutcomeOK}} {
		grant := r.admit(call)
		grant.Release(result)
		_, goesOn := grant.Failover(call)
		same(t, goesOn, false)
	}
	var went []string
	for goesOn := true; goesOn; {
		grant := r.admit(call)
		went = append(went, grant.Upstream())
		grant.ConnectionFailed()
		late := call
		late.Deadline = time.Now()
		_, goesOn = grant.Failover(late)
		same(t, goesOn, false)
		call, goesOn = grant.Failover(call)
	}
	same(t, []any{went[:2], len(went)}, []any{both, 3})
	same(t, []bool{isUnanswered(context.DeadlineExceeded), isUnanswered(context.Canceled), isUnanswered(io.EOF)}, []bool{true, false, false})
}

func TestRunRefundsOnlyARequestToAProviderThatCouldNotConnect(t *testing.T) {
	t.Parallel()
	const chat = "http://replica:8000/v1/chat/completions"
	dial, read := &net.OpError{Op: "dial", Err: io.EOF}, &net.OpError{Op: "read", Err: io.EOF}
	for address, expected := range map[string]bool{
		chat: true, "https://api.anthropic.com/v1/messages": true, "https://bedrock.example/model/m/converse": true,
		"http://replica/v1/images/generations": true,
		"https://own.example/hook":             false, "https://own.example/survey/responses": false, "https://api.github.com/graphql": false,
	} {
		same(t, []any{address, resultOfError(&url.Error{URL: address, Err: dial}).ConnectionFailed}, []any{address, expected})
	}
	for _, err := range []error{dial, errors.Join(dial, &url.Error{URL: chat, Err: read})} {
		same(t, resultOfError(err), Result{Outcome: OutcomeFailed, Unanswered: true})
	}
	for _, own := range []error{syscall.EMFILE, context.Canceled} {
		same(t, resultOfError(&url.Error{URL: chat, Err: &net.OpError{Op: "dial", Err: own}}), Result{Outcome: OutcomeNotSent})
	}

	r := newRig(t, twoUpstreams, Options{})
	call := Call{Target: r.target, Cost: one, Upstreams: both}
	for _, isServed := range []bool{true, false} {
		grant := r.admit(call)
		_ = grant.Run(func(g *Grant) error {
			if isServed {
				g.Settle(one)
			}
			return &url.Error{URL: chat, Err: dial}
		})
		_, goesOn := grant.Failover(call)
		same(t, goesOn, !isServed)
	}
}

func TestTheErrorsOfNetHTTPTellWhetherARequestHasLeft(t *testing.T) {
	t.Parallel()
	// The kernel accepts its connections, and nobody answers them.
	mute, err := net.Listen("tcp", "127.0.0.1:0")
	succeeds(t, err)
	defer mute.Close()
	plain := serve(t, func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) })
	for base, isUnsent := range map[string]bool{
		"http://" + address(freePorts(1)): true, "https://" + mute.Addr().String(): true,
		strings.Replace(plain, "http", "https", 1): true, plain: false,
	} {
		client := &http.Client{Transport: &http.Transport{TLSHandshakeTimeout: 200 * time.Millisecond}}
		_, err := client.Post(base+"/v1/chat/completions", "application/json", strings.NewReader("{}"))
		same(t, []any{err, resultOfError(err).ConnectionFailed}, []any{err, isUnsent})
	}
}

func TestAGrantsTransportBillsAndFailsOverByWhatItHasSeen(t *testing.T) {
	t.Parallel()
	const (
		text   = `data: {"choices":[{"delta":{"content":"12345678"}}]}` + "\n\n"
		failed = `data: {"error":{"type":"server_error","message":"No."}}` + "\n\n"
	)
	for _, it := range []struct {
		status           int // -1 refuses the connection, and 0 hangs up
		body             string
		isBilled, goesOn bool
	}{
		{200, failed, false, true},
		{200, "event: error\n" + `data: {"type":"error","error":{"type":"overloaded_error"}}` + "\n\n", false, true},
		{200, `{"error":{"code":502,"message":"No."}}`, false, true},
		{200, `data: {"error":{"type":"invalid_request_error"}}` + "\n\n", false, false},
		{200, text + failed, true, false},
		{503, "{}", false, true},
		{400, "{}", false, false},
		{-1, "", false, true},
		{0, "", true, false},
	} {
		r := newRig(t, strings.Replace(priced, `provider = "any"`, twoUpstreams, 1), Options{})
		base := serve(t, func(w http.ResponseWriter, _ *http.Request) {
			if it.status == 0 {
				panic(http.ErrAbortHandler)
			}
			w.WriteHeader(it.status)
			io.WriteString(w, it.body)
		})
		if it.status < 0 {
			base = "http://" + address(freePorts(1))
		}
		call := r.modelCall("acme")
		call.Upstreams = both
		grant := r.admit(call)
		client := &http.Client{Transport: grant.Transport(&http.Transport{})}
		_ = grant.Run(func(*Grant) error {
			response, err := client.Post(base+"/any", "application/json", strings.NewReader("{}"))
			if err == nil {
				// As an SDK does that stops at an error, and leaves the body open.
				t.Cleanup(func() { response.Body.Close() })
				_, err = io.ReadFull(response.Body, make([]byte, len(it.body)))
			}
			return errors.Join(err, errors.New("planted"))
		})
		_, goesOn := grant.Failover(call)
		same(t, []any{it, len(r.ledger()) > 0, goesOn}, []any{it, it.isBilled, it.goesOn})
		_, err := client.Get(base)
		fails(t, err, ErrInvalid)
	}
}

func TestTheAnswerToAReleaseAddsCausesForAFailover(t *testing.T) {
	t.Parallel()
	r := newRig(t, strings.Replace(priced, `provider = "any"`, twoUpstreams, 1), Options{})
	call := r.modelCall("acme")
	call.Upstreams = both
	for status, want := range map[int]bool{400: false, 502: true} {
		grant := r.admit(call)
		grant.Release(Result{Status: status})
		_, err := grant.Wait(t.Context())
		// As if the node had a newer rule than this client.
		grant.call.isRefused = false
		_, goesOn := grant.Failover(call)
		same(t, []any{status, err, goesOn}, []any{status, nil, want})
		grant.call.isRefused = true
		_, goesOn = grant.Failover(call)
		same(t, goesOn, true)
	}
}

func TestAnUpstreamIsBlamedAsInTheOtherClients(t *testing.T) {
	t.Parallel()
	text, err := os.ReadFile("../conformance/failover.txt")
	same(t, err, nil)
	for line := range strings.Lines(string(text)) {
		parts := strings.SplitN(line, " ", 3)
		status, _ := strconv.Atoi(parts[1])
		result := Result{Status: status, ErrorBody: parts[2]}
		response, err := result.checked()
		same(t, []any{line, err, response.Error != ""}, []any{line, nil, true})
		// A transport has only the response.
		same(t, []any{line, result.isRefusal(response), Result{}.isRefusal(response)}, []any{line, parts[0] == "yes", parts[0] == "yes"})
	}
}

func TestWordsThatAnErrorRepeatsOfTheRequestBlameNoUpstream(t *testing.T) {
	t.Parallel()
	for body, want := range map[string]bool{
		`{"error":{"message":"Invalid value","input":"Where is my API key?"}}`: false,
		`{"error":{"message":"Invalid value: 'Where is my API key?'"}}`:        false,
		`{"error":{"message":"The organization 'acme' has been disabled."}}`:   true,
	} {
		result := Result{Status: 400, ErrorBody: body}
		response, err := result.checked()
		same(t, []any{body, err, result.isRefusal(response)}, []any{body, nil, want})
	}
}

func TestABodyThatItsUpstreamBreaksOffHasFailedAndIsBilledLikeAClosedOne(t *testing.T) {
	t.Parallel()
	const text = `data: {"choices":[{"delta":{"content":"12345678"}}]}` + "\n\n"
	base := serve(t, func(w http.ResponseWriter, _ *http.Request) {
		io.WriteString(w, text)
		http.NewResponseController(w).Flush()
		panic(http.ErrAbortHandler)
	})
	prices := map[string]string{}
	for verdict, size := range map[string]int{"failed": len(text) + 1, "ok": len(text)} {
		r := newRig(t, strings.Replace(priced, `provider = "any"`, twoUpstreams, 1), Options{})
		call := r.modelCall("acme")
		call.Upstreams = both
		grant := r.admit(call)
		response, err := (&http.Client{Transport: grant.Transport(nil)}).Post(base, "application/json", strings.NewReader("{}"))
		same(t, err, nil)
		_, err = io.ReadFull(response.Body, make([]byte, size))
		same(t, err != nil, verdict == "failed")
		response.Body.Close()
		receipt, err := grant.Wait(t.Context())
		same(t, []any{err, grant.call.receipt.Verdict, receipt.PriceUSD != ""}, []any{nil, verdict, true})
		prices[verdict] = receipt.PriceUSD
	}
	same(t, prices["failed"], prices["ok"])
}

func TestABodyThatIsNotScannedHasFailedIfItBreaksOff(t *testing.T) {
	t.Parallel()
	r := newRig(t, twoUpstreams, Options{})
	const text = `{"id":"r1"}`
	for length, verdict := range map[int64]string{int64(len(text)) + 1: "failed", int64(len(text)): "ok"} {
		grant := r.admit(Call{Target: r.target, Cost: one, Upstreams: both})
		body := io.MultiReader(strings.NewReader(text), iotest.ErrReader(io.ErrUnexpectedEOF))
		base := stub(func() *http.Response {
			return &http.Response{StatusCode: 200, ContentLength: length, Body: io.NopCloser(body)}
		})
		response, err := (&http.Client{Transport: grant.Transport(base)}).Post("http://replica/v1/responses/r1/cancel", "", nil)
		succeeds(t, err)
		_, err = io.ReadAll(response.Body)
		same(t, err, io.ErrUnexpectedEOF)
		_, err = grant.Wait(t.Context())
		same(t, []any{err, grant.call.receipt.Verdict}, []any{nil, verdict})
	}
}

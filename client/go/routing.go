package weir

// This file has what concerns a routed call, for which the cluster chooses one of the target's upstreams.

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"hash/fnv"
	"net"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"weir.invalid/weir/internal/outage"
	"weir.invalid/weir/internal/provider"
	"weir.invalid/weir/internal/wire"
)

// Upstream names where to send a call that has [Call.Upstreams], also in an outage. It is empty for any other call.
func (g *Grant) Upstream() string { return g.call.answer.Upstream }

// ConnectionFailed releases the grant of a call that was not sent because it could not connect. Its charge is refunded, and
// the circuit breaker of its upstream counts the failure.
func (g *Grant) ConnectionFailed() { g.Release(Result{ConnectionFailed: true}) }

// Failover takes the routed call of a released grant. It returns the call to ask for at once, which also avoids this upstream.
// It returns false unless the connection has failed, or the upstream has answered with 401 to 404, 408, 429, 5xx, or a
// [Result.ErrorBody] about its billing, key, account, load or model. So it does after a timeout, a 504 or a 524, since the upstream
// may still serve and bill the call. It also does if no other upstream is left, the call would avoid three, or its Deadline has passed.
// An error in a stream counts like its status if [Grant.Transport] has seen it come before any output. After [Grant.Wait], so
// does any other error that the cluster blames on the upstream.
func (g *Grant) Failover(call Call) (Call, bool) {
	g.call.mu.Lock()
	isRefused := g.call.isRefused
	g.call.mu.Unlock()
	select {
	case <-g.call.done:
		isRefused = isRefused || g.call.receipt.FailOver
	default:
	}
	avoid := setOf(call.Avoid)
	untried := slices.DeleteFunc(setOf(call.Upstreams), func(it string) bool { return slices.Contains(avoid, it) })
	isLate := !call.Deadline.IsZero() && !time.Now().Before(call.Deadline)
	// If the call has come back to an avoided upstream, no other can serve it.
	if !isRefused || isLate || len(untried) < 2 || slices.Contains(avoid, g.Upstream()) || len(avoid)+1 >= sendsMax {
		return call, false
	}
	call.Avoid = append(avoid, g.Upstream())
	return call, true
}

// isRefusal stands in for a node that has not said whether a call fails over. The response may be nil.
func (r Result) isRefusal(response *wire.Response) bool {
	if response == nil {
		return r.ConnectionFailed || r.Outcome == OutcomeThrottled
	}
	// Not the whole body, which may repeat words of the request.
	status, text := response.Status, strings.ToLower(response.Error)
	// Only a stream's output is measured. Any other answer shows its output by its usage.
	hasOutput := response.Usage != ""
	if response.OutputBytes != nil {
		hasOutput = *response.OutputBytes > 0
	}
	if status >= 200 && status < 300 && text != "" && !hasOutput {
		status = statusOfEvent(text)
	}
	if status < 400 || slices.Contains(proxyTimeouts, status) {
		return false
	}
	isNamed := slices.ContainsFunc(ownCauses, func(it string) bool { return strings.Contains(text, it) })
	return status >= 500 || slices.Contains(ownStatuses, status) || isNamed
}

var codeOfEvent = regexp.MustCompile(`"code":([45]\d\d)\b`)

// statusOfEvent returns the status that an error within a success stands for. Gemini and OpenRouter give it as the code, and
// Anthropic and OpenAI have types for the failures of their servers.
func statusOfEvent(text string) int {
	if code := codeOfEvent.FindStringSubmatch(text); code != nil {
		status, _ := strconv.Atoi(code[1])
		return status
	}
	if strings.Contains(text, `"api_error"`) || strings.Contains(text, `"server_error"`) {
		return 500
	}
	return 400
}

// resultOfError returns what an error of its function says about a routed call.
func resultOfError(err error) Result {
	var request *url.Error
	// Any other request may be to a webhook, and a socket's bare error may be a database's, after the call was served.
	if errors.As(err, &request) && isToProvider(request) && isUnsent(request) {
		// Neither a caller who hangs up nor a shortage in this process says anything about the provider.
		return Result{Outcome: OutcomeNotSent, ConnectionFailed: !errors.Is(request, context.Canceled) && !wire.IsShortage(request)}
	}
	return Result{Outcome: OutcomeFailed, Unanswered: isUnanswered(err)}
}

func isToProvider(request *url.Error) bool {
	address, err := url.Parse(request.URL)
	return err == nil && provider.ServesModels(address.Hostname(), address.Path)
}

// isUnsent reports whether a request has failed before any byte of it has left.
func isUnsent(request *url.Error) bool {
	// net/http does not export the type of this timeout.
	isHandshake := strings.HasSuffix(request.Error(), "net/http: TLS handshake timeout") || errors.Is(request, http.ErrSchemeMismatch)
	isUntrusted := errors.As(request, new(*tls.CertificateVerificationError))
	return !errors.As(request, new(*Error)) && (isNotConnected(request) || isHandshake || isUntrusted)
}

// isUnanswered reports whether an error says that a request has timed out or lost its connection. Weir's own errors do not count.
func isUnanswered(err error) bool {
	var network net.Error
	if errors.As(err, new(*Error)) || errors.Is(err, context.Canceled) || wire.IsShortage(err) {
		return false
	}
	return errors.As(err, new(*net.OpError)) || errors.As(err, &network) && network.Timeout()
}

// routing returns the checked fields of routing, which share no slice with the call.
func (c Call) routing() (wire.Routing, error) {
	routing := wire.Routing{Upstreams: setOf(c.Upstreams), Avoid: setOf(c.Avoid), Affinity: c.Affinity}
	if !utf8.ValidString(c.Affinity) {
		// A slice of a prompt may end in half of a character. Nodes get it as JSON mends it, and an outage must find the same home.
		routing.Affinity = string([]rune(c.Affinity))
	}
	if len(routing.Affinity) > affinityBytesMax {
		hash := fnv.New64a()
		hash.Write([]byte(routing.Affinity))
		routing.Affinity = strconv.FormatUint(hash.Sum64(), 16)
	}
	const needs = "needs Upstreams; list those that the call can reach"
	switch {
	case c.Upstreams == nil && len(c.Avoid) > 0:
		return routing, invalid("avoid", needs)
	case c.Upstreams == nil && c.Affinity != "":
		return routing, invalid("affinity", needs)
	case c.Upstreams == nil:
		return routing, nil
	case len(c.Upstreams) == 0:
		return routing, invalid("upstreams", "is empty; list at least one, or leave it nil")
	case c.Labels[wire.ProviderLabel] != "":
		return routing, invalid("labels", "must not have provider together with Upstreams; list only that upstream to pin the call")
	case len((&wire.Call{Labels: c.Labels}).At("any").Labels) > wire.LabelsMax:
		return routing, invalid("labels", "must be at most %d with Upstreams, since the chosen one becomes a label", wire.LabelsMax-1)
	}
	check := func(field string, names []string) error { return checkNames(field, names, wire.UpstreamsMax, "names") }
	return routing, cmp.Or(check("upstreams", routing.Upstreams), check("avoid", routing.Avoid))
}

func setOf(names []string) []string { return slices.Compact(slices.Sorted(slices.Values(names))) }

// withoutGrant returns a call that goes out ungated, under an attempt that has no grant. A report settles any grant that its
// attempt got unheard, and that may be one at another upstream. So an attempt that may have one is reported as not sent.
func (a *attempt) withoutGrant(call *wire.Call) *wire.Call {
	if !a.isUnanswered && a.late == nil {
		return call
	}
	// A report that cannot be made is counted and warned of.
	_ = a.client.endUngated(outage.Withdrawn(call, time.Now()), Result{Outcome: OutcomeNotSent}, nil)
	renewed := *call
	renewed.Attempt.Attempt = rand.Text()
	return &renewed
}

// cannotRoute stands for the reply of a cluster that is too old for a routed ask.
func cannotRoute() wire.Reply {
	const detail = "upstreams need a cluster at feature level 5; upgrade all nodes and run `weir ctl upgrade`, " +
		"or give the label provider instead"
	problem := &wire.Problem{Status: 400, Reason: "MALFORMED", Detail: detail, Errors: []wire.FieldError{{Field: "upstreams"}}}
	return wire.Reply{Outcome: wire.Declined, Status: problem.Status, Problem: problem}
}

package weir

import (
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	"weir.invalid/weir/internal/outage"
	"weir.invalid/weir/internal/provider"
	"weir.invalid/weir/internal/wire"
)

// Result is what a release says about a call.
type Result struct {
	Outcome Outcome
	// Actual has the units used. A missing dimension keeps its estimate.
	Actual Units
	// RetryAfter and ThrottledDimension are what the provider said with [OutcomeThrottled]. The cluster then holds the target.
	RetryAfter         time.Duration
	ThrottledDimension string
	// Usage is the JSON of the provider's usage object as it came, for the cluster to read. Actual wins over it.
	Usage json.RawMessage
	// Model is the one that has answered. Its price applies if the call's label has none of its own.
	Model string
	// ServiceTier is the one that the provider bills, such as "batch" or "flex".
	ServiceTier string
	// Background says that the call has started work that ends later. Its estimate is booked until [Client.Release]
	// corrects it.
	Background bool
	// Status is that of the provider's error, from 400 to 599. The circuit breaker of an upstream counts
	// 401, 500, 502, 503, 504 and 524.
	Status int
	// ErrorBody is the body of that error. It tells a billing error or a refused key from a bad request.
	ErrorBody string
	// Unanswered says that the call was sent and got no answer, as after a timeout. The circuit breaker counts that too.
	Unanswered bool
	// ConnectionFailed says that the call was not sent because it could not connect, which is counted too. The outcome is then
	// [OutcomeNotSent].
	ConnectionFailed bool
}

// Receipt is the cluster's answer to a release.
type Receipt struct {
	// Status is "applied", "already", "expired" or "unknown", or "ungated" for a call that is left to its report.
	Status string
	// PriceUSD is what the ledger has booked, as a decimal number of dollars. It is empty if the target has no prices.
	PriceUSD string
	// Estimated says why that price is an estimate, such as "no_usage" or "partial". It is empty if the price is settled.
	Estimated string

	// One name in each line. A slice would keep receipts from being compared.
	ignored string
}

// Ignored returns the names in [Result.Actual] that no limit counts and no price concerns.
func (r Receipt) Ignored() []string {
	if r.ignored == "" {
		return nil
	}
	return strings.Split(r.ignored, "\n")
}

func receiptOf(done wire.Done) Receipt {
	return Receipt{done.Status, done.PriceUSD.String(), done.Estimated, strings.Join(done.Ignored, "\n")}
}

var hasNumber = regexp.MustCompile(`":-?\d`)

// checked returns the response that the result describes, or nil if it describes none. It fills in an outcome that is implied.
func (r *Result) checked() (*wire.Response, error) {
	if r.ConnectionFailed {
		r.Outcome = cmp.Or(r.Outcome, OutcomeNotSent)
	}
	if err := cmp.Or(r.checkEnd(), r.Actual.check("actual")); err != nil {
		return nil, err
	}
	if len(r.Usage) == 0 && r.Model == "" && r.ServiceTier == "" && !r.Background && r.Status == 0 && !r.Unanswered {
		return nil, nil
	}
	response := &wire.Response{Status: cmp.Or(r.Status, 200), Model: r.Model, ServiceTier: r.ServiceTier, Background: r.Background}
	response.Usage, response.Partial = provider.UsageText(r.Usage)
	if r.ErrorBody != "" {
		read := provider.NewResponse("POST", "", r.Status, nil, 0)
		read.Feed([]byte(r.ErrorBody))
		response.Error = read.Finish(true).Error
	}
	if r.Unanswered {
		response.Status, response.Partial = 0, true
	}
	switch {
	case r.Outcome == OutcomeNotSent, r.Outcome == OutcomeThrottled:
		return nil, invalid("outcome", "must be OutcomeOK or OutcomeFailed for a Usage, a Model, a ServiceTier or Background")
	case len(r.Usage) > 0 && (!json.Valid(r.Usage) || !hasNumber.MatchString(response.Usage)):
		return nil, invalid("usage", "must be a JSON object with numbers; pass that of the provider's answer, or leave it out")
	}
	return response, cmp.Or(checkName("model", cmp.Or(r.Model, "none")), checkName("service_tier", cmp.Or(r.ServiceTier, "none")))
}

// checkEnd checks what the result says of how the call has ended.
func (r Result) checkEnd() error {
	switch {
	case !slices.Contains([]Outcome{"", OutcomeOK, OutcomeFailed, OutcomeThrottled, OutcomeNotSent}, r.Outcome):
		return invalid("outcome", "must be one of the constants of Outcome, not %q", r.Outcome)
	case r.Outcome != OutcomeThrottled && (r.RetryAfter != 0 || r.ThrottledDimension != ""):
		return invalid("outcome", "must be OutcomeThrottled for a RetryAfter or a ThrottledDimension")
	case r.RetryAfter < 0:
		return invalid("retry_after_ms", "must not be negative, but is %v", r.RetryAfter)
	case r.ConnectionFailed && r.Outcome != OutcomeNotSent:
		return invalid("outcome", "must be OutcomeNotSent, or empty, for ConnectionFailed")
	case r.Status != 0 && (r.Status < 400 || r.Status > 599):
		return invalid("status", "must be that of an error, from 400 to 599, or zero, not %d", r.Status)
	case r.Status == 0 && r.ErrorBody != "":
		return invalid("status", "must be that of the error, for an ErrorBody")
	case r.Status != 0 && r.Unanswered:
		return invalid("status", "must be zero for a call that is Unanswered")
	case (r.Status != 0 || r.Unanswered) && r.Outcome != "" && r.Outcome != OutcomeFailed:
		return invalid("outcome", "must be OutcomeFailed, or empty, for a Status or Unanswered")
	}
	return nil
}

// warnOfUnused warns of the parts of a valid result that will not have the effect that they seem to ask for.
func (c *Client) warnOfUnused(result Result) {
	c.warnOfNanoseconds("RetryAfter", result.RetryAfter)
	if result.RetryAfter > wire.DurationMax {
		c.warnOnce("RetryAfter counts as 31 days, which is the most; check its unit")
	}
	if result.Outcome == OutcomeNotSent && len(result.Actual) > 0 {
		c.warnOnce("Actual is ignored with OutcomeNotSent; use OutcomeFailed for a call that has used something")
	}
	if (result.Model != "" || result.ServiceTier != "" || result.Background) && c.nodes.Level.IsBefore5() {
		c.warnOnce("Model, ServiceTier and Background have no effect before feature level 5; upgrade the cluster")
	}
}

func releaseOf(grant string, result Result, response *wire.Response) wire.Release {
	return wire.Release{
		Grant: grant, Actual: maps.Clone(result.Actual), Outcome: string(result.Outcome), Response: response,
		RetryAfter: wire.Millis(result.RetryAfter), ThrottledDimension: result.ThrottledDimension,
		ConnectionFailed: result.ConnectionFailed,
	}
}

// withoutResult returns what to send in place of an invalid release, whose mistake must not keep the call's slots taken.
func withoutResult(request wire.Release) wire.Release {
	request.Actual, request.ThrottledDimension, request.Response, request.ConnectionFailed = nil, "", nil, false
	return request
}

func (c *Client) warnOfInvalid(target string, err error) {
	c.warn("a release is invalid, so the call keeps its estimate", "target", target, "error", err)
}

// sendRelease sends all of a release that the cluster takes.
func (c *Client) sendRelease(ctx context.Context, request wire.Release, done *wire.Done) wire.Reply {
	began := c.kept.now()
	send := func() wire.Reply {
		body := aging{request, func() time.Duration { return c.kept.now().Sub(began) }}
		return c.deliver(ctx, &c.releases, deliverFor, "/v1/release", body, done)
	}
	// The level is unknown only to a process that has nothing but a handle, and may not ask for it.
	if (request.Response != nil || request.ConnectionFailed) && !c.nodes.Level.IsBefore5() {
		if reply := send(); !reply.NamesUnknownField() {
			return reply
		}
		c.nodes.Level.Lower()
	}
	request.Response, request.ConnectionFailed = provider.ForOlderCluster(request.Response), false
	return send()
}

// Handle is opaque text with which any process can release a call; see [Client.Release].
type Handle string

const ungatedPrefix = "g1u."

// ungatedHandle has all that the report of an ungated call needs. The handle of any other call is the cluster's grant.
type ungatedHandle struct {
	Call   wire.Call `json:"c"`
	SentAt int64     `json:"s"` // in milliseconds since 1970
}

// Handle returns the text with which any process can release the call, as when its batch has ended.
func (g *Grant) Handle() Handle {
	r := g.call
	if r.kept == nil {
		return Handle(r.answer.Grant)
	}
	text, _ := json.Marshal(ungatedHandle{*r.call, r.kept.SentAt.UnixMilli()})
	return Handle(ungatedPrefix + base64.RawURLEncoding.EncodeToString(text))
}

// kept returns nil for the cluster's grant, which only nodes can read.
func (h Handle) kept() (*outage.Kept, error) {
	damaged := invalid("handle", "is empty or damaged; pass what Grant.Handle or HandleOf has returned")
	if h == "" || len(h) > handleBytesMax {
		return nil, damaged
	}
	encoded, isUngated := strings.CutPrefix(string(h), ungatedPrefix)
	if !isUngated {
		return nil, nil
	}
	var held ungatedHandle
	text, err := base64.RawURLEncoding.DecodeString(encoded)
	if err != nil || json.Unmarshal(text, &held) != nil || checkName("target", held.Call.Target) != nil || checkBounds(&held.Call) != nil {
		return nil, damaged
	}
	return &outage.Kept{Call: &held.Call, SentAt: time.UnixMilli(held.SentAt), MayBeBooked: true}, nil
}

// Release releases a call by its handle, in any process. For 48 hours, this corrects the estimate of a call that has started
// background work or has expired. It waits for the cluster's answer for up to 30 seconds, and can safely be repeated after
// an error. An ungated call is reported in the background instead, which [Client.Close] waits for.
func (c *Client) Release(caller context.Context, handle Handle, result Result) (Receipt, error) {
	kept, damage := handle.kept()
	response, err := result.checked()
	if err = cmp.Or(damage, err); err != nil {
		return Receipt{}, err
	}
	ctx, leave, err := c.enter(caller)
	if err != nil {
		return Receipt{}, err
	}
	defer leave()
	if kept != nil && time.Since(kept.SentAt) >= correctsFor-deliverFor {
		c.warn("a release has come too late to change anything", "status", "expired")
		return Receipt{Status: "expired"}, nil
	}
	reply, done := wire.Reply{Outcome: wire.Answered}, wire.Done{}
	if kept != nil {
		// A lower level is asked for again, since an upgrade raises it.
		reply = c.learnLevel(ctx, c.nodes.Level.IsAtLeast5(), kept.Call.Target, deliverFor)
	} else if response != nil {
		// A grant does not show its target. Any name will do, since the level is that of the whole cluster.
		reply = c.learnLevel(ctx, c.nodes.Level.IsKnown(), "default", deliverFor)
	}
	if reply.Outcome == wire.Answered {
		if kept != nil && c.nodes.Level.IsBefore5() {
			// An older cluster takes one report of a call, and would charge this one as another call.
			return Receipt{Status: "already"}, nil
		}
		if c.warnOfUnused(result); kept != nil {
			return Receipt{Status: "ungated"}, c.endUngated(kept, result, response)
		}
		reply = c.sendRelease(ctx, releaseOf(string(handle), result, response), &done)
	}
	if reply.Outcome != wire.Answered && ctx.Err() != nil {
		return Receipt{}, cmp.Or(caller.Err(), closed())
	}
	if c.warnOfIgnored("", done.Ignored); done.Status == "expired" || done.Status == "unknown" {
		c.warn("a release has come too late to change anything", "status", done.Status)
	}
	return receiptOf(done), errorOf(reply)
}

// Package wire speaks the HTTP API of docs/reference/http.md.
//
// messages.go and target.go have its JSON. [Nodes] sends one request to one node and sorts what happens into a few
// [Outcome]s; whether and where to try again is for its callers. tls.go recognizes nodes by their certificates.
// [Level] remembers which fields the cluster takes.
package wire

import (
	"encoding/json"
	"maps"
	"strconv"
	"time"
)

// The bounds that a node sets on a request, beside those in common.go.
const (
	DurationMax    = 31 * 24 * time.Hour
	SendWithinMax  = 10 * time.Second
	SequenceMax    = 100_000
	ReportBytesMax = 256*1024 - 1024
)

// Millis is a duration that travels as milliseconds with a fraction.
type Millis time.Duration

// MarshalJSON rounds up to microseconds, because too small a lateness would break the cap.
func (m Millis) MarshalJSON() ([]byte, error) {
	micros := (min(time.Duration(m), DurationMax) + time.Microsecond - 1) / time.Microsecond
	return strconv.AppendFloat(nil, float64(micros)/1000, 'f', -1, 64), nil
}

// UnmarshalJSON keeps the duration between zero and ten years, so that any clock can add it.
func (m *Millis) UnmarshalJSON(text []byte) error {
	var millis float64
	err := json.Unmarshal(text, &millis)
	*m = Millis(min(max(millis*1e6, 0), float64(120*DurationMax)))
	return err
}

// Duration converts it.
func (m Millis) Duration() time.Duration { return time.Duration(m) }

// Attempt names one attempt of a call.
type Attempt struct {
	Target  string `json:"target"`
	Tenant  string `json:"tenant"`
	ID      string `json:"id"`
	Attempt string `json:"attempt"`
}

// Cancel is the body of a cancel. It undoes the attempt's asks up to the one with this number.
type Cancel struct {
	Attempt
	Sequence int `json:"sequence"`
}

// Call is what the limits see of a call.
type Call struct {
	Attempt
	Priority string            `json:"priority,omitempty"`
	Labels   map[string]string `json:"labels,omitempty"`
	Cost     map[string]int64  `json:"cost"`
	CostMax  map[string]int64  `json:"cost_max,omitempty"`
}

// Bound returns a new map with the upper bound of each dimension.
func (c *Call) Bound() map[string]int64 {
	bound := make(map[string]int64, len(c.Cost))
	maps.Copy(bound, c.Cost)
	maps.Copy(bound, c.CostMax)
	return bound
}

// ProviderLabel is the label whose value is a call's upstream.
const ProviderLabel = "provider"

// Provider returns the value of that label.
func (c *Call) Provider() string { return c.Labels[ProviderLabel] }

// At returns a routed call as the limits see it at an upstream.
func (c *Call) At(upstream string) *Call {
	pinned := *c
	pinned.Labels = map[string]string{ProviderLabel: upstream}
	for name, value := range c.Labels {
		// An empty value counts as missing, and would take the room of the new label.
		if value != "" {
			pinned.Labels[name] = value
		}
	}
	return &pinned
}

// Routing lets the cluster choose a call's upstream. It is zero for any other call, and needs feature level 5.
type Routing struct {
	Upstreams []string `json:"upstreams,omitempty"`
	Avoid     []string `json:"avoid,omitempty"`
	Affinity  string   `json:"affinity,omitempty"`
}

// Admit is the body of an ask.
type Admit struct {
	Call
	Routing
	Wait       Millis `json:"wait_ms,omitempty"`
	Deadline   Millis `json:"deadline_ms,omitempty"`
	SendWithin Millis `json:"send_within_ms"`
	Sequence   int    `json:"sequence"`
	Failover   bool   `json:"failover"`
}

// Answer is the body of a success.
type Answer interface {
	// isWeirs tells a node's answer from that of another server, which may say 200 to anything.
	isWeirs() bool
}

// Admitted answers an ask.
type Admitted struct {
	Told
	Grant        string           `json:"grant"`
	SendWithin   Millis           `json:"send_within_ms"`
	Waited       Millis           `json:"waited_ms"`
	Charged      map[string]int64 `json:"charged"`
	ExtendEvery  Millis           `json:"extend_every_ms"`
	ConfirmAfter Millis           `json:"confirm_after_ms"`
	WouldHold    string           `json:"would_hold"`
	Remaining    []Remaining      `json:"remaining"`
	Upstream     string           `json:"upstream"`
}

// Remaining is what a caller has left of one of its own limits.
type Remaining struct {
	Limit     string `json:"limit"`
	Dimension string `json:"dimension"`
	Cap       int64  `json:"cap"`
	Remaining int64  `json:"remaining"`
	ResetsIn  Millis `json:"resets_in_ms"`
}

func (a *Admitted) isWeirs() bool { return a.Grant != "" }

// Release is the body of a release.
type Release struct {
	Grant              string           `json:"grant"`
	Actual             map[string]int64 `json:"actual,omitempty"`
	Outcome            string           `json:"outcome,omitempty"`
	RetryAfter         Millis           `json:"retry_after_ms,omitempty"`
	ThrottledDimension string           `json:"throttled_dimension,omitempty"`
	SentLate           Millis           `json:"sent_late_ms,omitempty"`
	Response           *Response        `json:"response,omitempty"`
	// From feature level 5.
	ConnectionFailed bool `json:"connection_failed,omitempty"`
}

// CallerLeft, as the error of a missing response, says that the call was given up before any timeout.
const CallerLeft = "caller_left"

// Response has the parts of a provider's response that concern limits.
type Response struct {
	Status       int               `json:"status"`
	HeadersAfter Millis            `json:"headers_after_ms,omitempty"`
	Headers      map[string]string `json:"headers,omitempty"`
	Error        string            `json:"error,omitempty"`
	Usage        string            `json:"usage,omitempty"`
	Partial      bool              `json:"partial,omitempty"`
	// From feature level 5.
	Model       string `json:"model,omitempty"`
	ServiceTier string `json:"service_tier,omitempty"`
	OutputBytes *int64 `json:"output_bytes,omitempty"`
	Background  bool   `json:"background,omitempty"`
}

// Extend is the body of a heartbeat or a confirmation.
type Extend struct {
	Grant    string `json:"grant"`
	SentLate Millis `json:"sent_late_ms,omitempty"`
}

// Done answers a release, an extension or a cancel.
type Done struct {
	Status    string      `json:"status"`
	Verdict   string      `json:"verdict"`
	RetryIn   Millis      `json:"retry_in_ms"`
	FailOver  bool        `json:"fail_over"`
	PriceUSD  json.Number `json:"price_usd"`
	Estimated string      `json:"estimated"`
	Ignored   []string    `json:"ignored"`
}

func (d *Done) isWeirs() bool {
	// A later release may know more statuses, but this is what health checks and catch-all handlers say.
	return d.Status != "" && d.Status != "ok"
}

// Ungated is a call in a report.
type Ungated struct {
	Attempt
	Priority string            `json:"priority,omitempty"`
	Labels   map[string]string `json:"labels,omitempty"`
	Actual   map[string]int64  `json:"actual,omitempty"`
	Age      Millis            `json:"age_ms"`
	// From feature level 5.
	Outcome  string           `json:"outcome,omitempty"`
	Response *Response        `json:"response,omitempty"`
	Cost     map[string]int64 `json:"cost,omitempty"`
	CostMax  map[string]int64 `json:"cost_max,omitempty"`
	Running  bool             `json:"running,omitempty"`
}

// Report is the body of a report.
type Report struct {
	Calls []Ungated `json:"calls"`
}

// Reported answers a report.
type Reported struct {
	Told
	Ignored  []string `json:"ignored"`
	Statuses []string `json:"statuses"`
}

func (r *Reported) isWeirs() bool { return len(r.Statuses) > 0 }

// Liveness answers a liveness probe.
type Liveness struct {
	Told
	// QuorumAge is the time since the node's latest evidence of a working quorum, or nil if it has none.
	QuorumAge *Millis `json:"quorum_age_ms"`
}

func (*Liveness) isWeirs() bool { return true }

// Problem is the body of any answer that is no success.
type Problem struct {
	Status     int          `json:"-"`
	Reason     string       `json:"reason"`
	Detail     string       `json:"detail"`
	Cause      string       `json:"cause"`
	Limit      string       `json:"limit"`
	Cap        int64        `json:"cap"`
	Place      int64        `json:"place"`
	RetryIn    Millis       `json:"retry_in_ms"`
	EarliestIn Millis       `json:"earliest_in_ms"`
	OwnLimit   *OwnLimit    `json:"own_limit"`
	Spent      *bool        `json:"spent"`
	RefuseWith int          `json:"refuse_with"`
	Refusal    bool         `json:"refusal"`
	Errors     []FieldError `json:"errors"`
}

// FieldError names a field of the request that is wrong.
type FieldError struct {
	Field string `json:"field"`
}

// IsReserved reports whether only the reservations of running calls are in the way.
func (p *Problem) IsReserved() bool { return p.Spent != nil && !*p.Spent }

// OwnLimit says which calls share the account of a limit that no provider stands behind.
type OwnLimit struct {
	Each       string  `json:"each"`
	Only       string  `json:"only"`
	Dimension  string  `json:"dimension"`
	RoomIn     *Millis `json:"room_in_ms"`
	RefuseWith int     `json:"refuse_with"`
	Credit     bool    `json:"credit"`
	Restored   bool    `json:"restored"`
}

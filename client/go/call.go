package weir

import (
	"cmp"
	"crypto/rand"
	"encoding/base64"
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"weir.invalid/weir/internal/wire"
)

// Units has amounts by dimension, such as {"requests": 1, "tokens": 800}: at most 8, each from 0 to 2^46.
type Units map[string]int64

// Call describes a call to a provider. Names have 1 to 128 bytes of UTF-8, without control characters.
type Call struct {
	// Target is what is called. It is required.
	Target string
	// Cost is the estimate, or its lower bound where CostMax has the dimension too. It is required.
	Cost Units
	// CostMax has upper bounds.
	CostMax Units
	// Tenant is who is charged. The default is "default".
	Tenant string
	// Priority is one of the policy's priorities. It may be empty if there is only one.
	Priority string
	// Labels has up to 8 facts about the call, such as {"model": "gpt-5"}.
	Labels map[string]string
	// ID is your name for the call. Attempts with the same id share one place in the queue. The default is random.
	ID string
	// Deadline, unless zero, rejects the call with [ErrDeadline] as soon as it cannot start by then.
	Deadline time.Time
	// Upstreams, unless nil, lets the cluster choose where the call goes: up to 16 upstreams of the policy that you can reach.
	// Send the call to [Grant.Upstream]. It then has at most 7 labels, none of them "provider". It needs feature level 5.
	Upstreams []string
	// Avoid lists the upstreams that have failed this call. It goes to one of them only if no other can serve it.
	Avoid []string
	// Affinity is any text that names the call's conversation. Calls with the same text prefer the same upstream.
	Affinity string
}

// Deferral says that a call may not be sent yet.
type Deferral struct {
	// RetryIn is when to ask again, at most a minute. A call that returns much later loses its place.
	RetryIn time.Duration
	// EarliestIn estimates the start, and is zero if that is unknown.
	EarliestIn time.Duration
	// Place is the number of calls ahead.
	Place int64
	// Limit names the limit that the call waits for, if that is known.
	Limit string
	// Local is true if the client deferred the call itself, because the cluster was silent, overloaded or too slow.
	Local bool
	// Ticket continues or cancels the call.
	Ticket Ticket
}

// Ticket is opaque text with which any process can continue or cancel a deferred call. It is empty for a new call.
type Ticket string

const ticketPrefix = "g1."

// place is what a ticket holds.
type place struct {
	ID string `json:"i"`
	// The attempts that may have the place. Only that one can cancel it.
	Attempts []asked `json:"a,omitempty"`
	// Until when a limit of our own holds the call, in milliseconds since 1970.
	HeldUntil int64 `json:"h,omitempty"`
}

// asked is an attempt with the number of its last ask.
type asked struct {
	Attempt  string `json:"a"`
	Sequence int    `json:"s"`
}

// cancel is the request that undoes the attempt's asks, and none that come after them.
func (a asked) cancel(call wire.Attempt) wire.Cancel {
	call.Attempt = a.Attempt
	return wire.Cancel{Attempt: call, Sequence: a.Sequence}
}

func (p place) ticket() Ticket {
	text, _ := json.Marshal(p)
	return Ticket(ticketPrefix + base64.RawURLEncoding.EncodeToString(text))
}

func (p place) heldUntil() time.Time {
	if p.HeldUntil == 0 {
		return time.Time{}
	}
	return time.UnixMilli(p.HeldUntil)
}

func (t Ticket) place() (place, error) {
	var p place
	if t == "" {
		return p, nil
	}
	encoded, isOurs := strings.CutPrefix(string(t), ticketPrefix)
	text, err := base64.RawURLEncoding.DecodeString(encoded[:min(len(encoded), ticketBytesMax)])
	if !isOurs || err != nil || json.Unmarshal(text, &p) != nil || p.ID == "" || len(p.Attempts) > ticketAttemptsMax {
		return p, invalid("ticket", "is damaged, or not from this package; pass that of a Deferral, or none")
	}
	return p, nil
}

// checked returns a new attempt of the call, which shares no map with it, and the place in its ticket.
//
// A node checks the same, but in an outage a malformed call would go out and could never be reported.
func (c Call) checked(ticket Ticket) (wire.Call, place, error) {
	p, err := ticket.place()
	if err == nil && c.ID != "" && p.ID != "" && c.ID != p.ID {
		err = invalid("ticket", "is that of the call %q, and not of %q", p.ID, c.ID)
	}
	p.ID = cmp.Or(c.ID, p.ID, rand.Text())
	call := wire.Call{
		Attempt:  wire.Attempt{Target: c.Target, Tenant: cmp.Or(c.Tenant, "default"), ID: p.ID, Attempt: rand.Text()},
		Priority: c.Priority, Labels: maps.Clone(c.Labels), Cost: maps.Clone(c.Cost), CostMax: maps.Clone(c.CostMax),
	}
	return call, p, cmp.Or(err,
		checkName("target", call.Target), checkName("tenant", call.Tenant), checkName("id", call.ID),
		checkName("priority", cmp.Or(c.Priority, "none")), checkLabels(c.Labels),
		c.Cost.check("cost"), c.CostMax.check("cost_max"))
}

// checkBounds is apart from the other checks, because a cancel needs no cost.
func checkBounds(call *wire.Call) error {
	if count := len(call.Bound()); count == 0 || count > wire.DimensionsMax {
		return invalid("cost", `must have 1 to %d dimensions, as in Units{"requests": 1}, not %d`, wire.DimensionsMax, count)
	}
	if !slices.ContainsFunc(slices.Collect(maps.Values(call.Cost)), func(units int64) bool { return units > 0 }) {
		return invalid("cost", "must have at least one unit in some dimension")
	}
	for dimension, most := range call.CostMax {
		if least := call.Cost[dimension]; most < least {
			return invalid("cost_max", "has %d in %q, which is below the cost of %d", most, dimension, least)
		}
	}
	return nil
}

func checkName(field, name string) error {
	switch {
	case name == "" || len(name) > wire.NameBytesMax:
		return invalid(field, "must have a name of 1 to %d bytes, not %d", wire.NameBytesMax, len(name))
	case !utf8.ValidString(name) || strings.ContainsFunc(name, unicode.IsControl):
		return invalid(field, "must have UTF-8 without control characters, not %q", name)
	}
	return nil
}

// checkNames checks a list that may have at most so many of what it holds.
func checkNames(field string, names []string, most int, what string) (err error) {
	if len(names) > most {
		return invalid(field, "must have at most %d %s, not %d", most, what, len(names))
	}
	for _, name := range names {
		err = cmp.Or(err, checkName(field, name))
	}
	return err
}

func checkLabels(labels map[string]string) error {
	err := checkNames("labels", slices.Collect(maps.Keys(labels)), wire.LabelsMax, "entries")
	for _, value := range labels {
		// An empty value counts as missing.
		err = cmp.Or(err, checkName("labels", cmp.Or(value, "none")))
	}
	return err
}

func (u Units) check(field string) error {
	err := checkNames(field, slices.Collect(maps.Keys(u)), wire.DimensionsMax, "dimensions")
	for dimension, amount := range u {
		if err == nil && (amount < 0 || amount > wire.UnitsMax) {
			err = invalid(field, "must have 0 to 2^46 in %q, not %d", dimension, amount)
		}
	}
	return err
}

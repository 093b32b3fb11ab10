package weir

import (
	"cmp"
	"context"
	"fmt"
	"net/url"
	"sync"
	"sync/atomic"
	"time"

	"weir.invalid/weir/internal/outage"
	"weir.invalid/weir/internal/pace"
	"weir.invalid/weir/internal/wire"
)

// Client talks to one cluster. It is safe for concurrent use, and a process needs only one.
type Client struct {
	options Options
	nodes   *wire.Nodes
	pacer   *pace.Pacer

	breakers *outage.Breakers
	spent    *outage.Spent
	shares   *outage.Shares
	ungated  outage.Ungated
	kept     keptReleases
	// By target and tenant, whose credentials a node has refused without being sure. An outage does not let their calls through.
	refusals *outage.Recent[[2]string, refusal]
	// By attempt, the last ask of those that were deferred without an answer. Only a further ask takes back a grant that they got.
	unanswered *outage.Recent[string, int]

	// Shutdown ends asking at once, and background when what is pending has been delivered.
	asking, background         context.Context
	stopAsking, stopBackground context.CancelFunc
	pending                    group // attempts, releases, cancels and reports
	helpers                    group // heartbeats, probes, reads of policies and kept releases

	releases, heartbeats, reads lane
	deliverFor                  time.Duration // of a release or a cancel in the background

	sendWithin   atomic.Int64 // in nanoseconds, by recent answers
	warnedAt     sync.Map     // by message
	mistakes     sync.Map     // the warnings that are given once
	mistakeCount atomic.Int64

	statsMu sync.Mutex
	stats   Stats
}

// New checks the options, and fails with [ErrInvalid] if one is wrong. It connects only when a call needs it.
func New(options Options) (*Client, error) {
	options, err := options.withDefaults()
	if err != nil {
		return nil, err
	}
	nodes, err := options.nodes()
	if err != nil {
		return nil, err
	}
	c := &Client{
		options: options, nodes: nodes, pacer: pace.New(),
		breakers: outage.NewBreakers(options.UngatedAfter, nodes.Len()),
		spent:    outage.NewSpent(), shares: outage.NewShares(options.LocalShare),
		refusals: outage.NewRecent[[2]string, refusal](refusalsMax), unanswered: outage.NewRecent[string, int](unansweredMax),
		releases: newLane(), heartbeats: newLane(), reads: newLane(), deliverFor: deliverFor,
		pending: group{closed: make(chan struct{})}, helpers: group{closed: make(chan struct{})},
		kept: keptReleases{now: time.Now, queues: map[string]*keptQueue{}},
	}
	c.asking, c.stopAsking = context.WithCancel(context.Background())
	c.background, c.stopBackground = context.WithCancel(context.Background())
	return c, nil
}

// Close is [Client.Shutdown] with a limit of five seconds.
func (c *Client) Close() error {
	ctx, cancel := context.WithTimeout(context.Background(), closeWithin)
	defer cancel()
	return c.Shutdown(ctx)
}

// Shutdown ends waiting calls with [ErrClosed], delivers pending releases, cancels and reports until the context ends, and
// stops the client's goroutines. It fails with [ErrUnavailable] if something was left undelivered.
//
// It does not wait for running calls, whose grants can no longer be extended or released. Deferred calls keep their places.
// Nor does it wait for a release that has been tried for 30 seconds, while its target still does not answer.
func (c *Client) Shutdown(ctx context.Context) error {
	c.stopAsking()
	c.pending.close(ctx)
	left := c.Stats()
	c.stopBackground()
	c.pending.close(context.Background())
	c.helpers.close(context.Background())
	c.nodes.Close()
	if left.ReleasesPending+left.ReportsPending == 0 {
		return nil
	}
	detail := fmt.Sprintf("closed with %d releases and %d reports undelivered", left.ReleasesPending, left.ReportsPending)
	c.options.Logger.Warn("weir: " + detail)
	return unavailable(detail, ctx.Err())
}

// Stats has counts since the client was made. Those that are called a level can also fall.
type Stats struct {
	// Admitted counts the calls that the cluster admitted, and Rejected those that ended with [ErrRejected].
	Admitted, Rejected int64
	// Deferred counts all deferrals, and DeferredLocally those by the client itself.
	Deferred, DeferredLocally int64
	// Asks counts the requests for a grant, and Unanswered those after which another node was tried.
	Asks, Unanswered int64
	// LateAnswers counts the grants that came too late to be used.
	LateAnswers int64
	// Ungated counts the calls that an outage let through, and Refused those that ended with [ErrUnavailable].
	Ungated, Refused int64
	// Outages counts how often a target went out, and TargetsOut is the level of those that are.
	Outages, TargetsOut int64
	// ReportsPending is the level of ungated calls that await their report. The lost ones were never charged.
	ReportsPending, ReportsDone, ReportsLost int64
	// ReleasesPending is the level of releases and cancels that await an answer. The charges of lost ones expire.
	ReleasesPending, ReleasesLost int64
}

// Stats returns the present counts.
func (c *Client) Stats() Stats {
	c.statsMu.Lock()
	stats := c.stats
	c.statsMu.Unlock()
	stats.ReleasesPending += int64(c.kept.len())
	stats.TargetsOut, stats.ReportsPending = int64(c.breakers.Out()), int64(c.ungated.Len())
	return stats
}

// count adds to a field of c.stats, and returns its new value.
func (c *Client) count(field *int64, by int) int64 {
	c.statsMu.Lock()
	defer c.statsMu.Unlock()
	*field += int64(by)
	return *field
}

// warn logs a constant message, unless it has lately done so.
func (c *Client) warn(message string, attributes ...any) {
	now := time.Now()
	last, isKnown := c.warnedAt.LoadOrStore(message, now)
	if !isKnown || (now.Sub(last.(time.Time)) >= warnEvery && c.warnedAt.CompareAndSwap(message, last, now)) {
		c.options.Logger.Warn("weir: "+message, attributes...)
	}
}

// warnOnce logs a mistake of the program, unless it has done so before.
func (c *Client) warnOnce(message string) {
	if _, isKnown := c.mistakes.Load(message); isKnown {
		return
	}
	if c.mistakeCount.Load() >= mistakesMax {
		c.warn("the program has made further mistakes", "latest", message)
	} else if _, isKnown := c.mistakes.LoadOrStore(message, nil); !isKnown {
		c.mistakeCount.Add(1)
		c.options.Logger.Warn("weir: " + message)
	}
}

// warnOfIgnored takes the names in Actual that the cluster has ignored. The target is empty if it is unknown.
func (c *Client) warnOfIgnored(target string, names []string) {
	for _, name := range names {
		c.warnOnce(fmt.Sprintf("%q in Actual is ignored, because no limit or price of %s has it; check the spelling",
			name, cmp.Or(target, "the target")))
	}
}

// warnOfNanoseconds warns of a duration that was probably written as a bare number.
func (c *Client) warnOfNanoseconds(field string, duration time.Duration) {
	if duration > 0 && duration < time.Millisecond {
		c.warnOnce(field + " is below a millisecond; a bare number counts nanoseconds, so write 30*time.Second")
	}
}

// Quota says what a tenant has left.
type Quota struct {
	// Tier is the tenant's tier, if it has one.
	Tier   string
	Limits []LimitLeft
}

// LimitLeft is a tenant's account in one limit.
type LimitLeft struct {
	Name, Dimension string
	// Kind is "sliding", "bucket", "fixed" or "slots".
	Kind string
	// Each is empty if all tenants share the account. Otherwise it is "tenant", or a label whose Value has the account.
	Each, Value string
	// Enforced is false if the limit holds nobody.
	Enforced bool
	// Used can be above Cap after reports and corrections.
	Cap, Used, Remaining int64
	// ResetsIn is the time until a fixed window resets, or else until all present use has expired. It is zero for slots
	// and credit.
	ResetsIn time.Duration
	// Added is the part of Cap that top-ups and other adjustments have added in this window. It can be negative.
	Added int64
	// Credit is true if the limit never resets. Its balance is Cap less Used, which is negative for a debt.
	Credit bool
	// Restored is true if nothing remains because the cluster was restored from a backup.
	Restored bool
}

// Quota reads what a tenant has left of a target's limits. An empty tenant is "default". Without an answer it tries for
// [Options.UngatedAfter], and then fails with [ErrUnavailable] in every mode.
func (c *Client) Quota(ctx context.Context, target, tenant string) (Quota, error) {
	tenant = cmp.Or(tenant, "default")
	if err := cmp.Or(checkName("target", target), checkName("tenant", tenant)); err != nil {
		return Quota{}, err
	}
	var answer wire.Quota
	query := url.Values{"target": {target}, "tenant": {tenant}}
	if err := c.request(ctx, &c.reads, "/v1/quota?"+query.Encode(), nil, &answer); err != nil {
		return Quota{}, err
	}
	quota := Quota{Tier: answer.Tier}
	for _, it := range answer.Limits {
		quota.Limits = append(quota.Limits, LimitLeft{
			Name: it.Name, Dimension: it.Dimension, Kind: it.Kind.Word(), Each: it.Extent.Each, Value: it.Value,
			Enforced: it.Enforce, Cap: it.Cap, Used: it.Used, Remaining: it.Remaining,
			ResetsIn: time.Duration(it.ResetsInUs) * time.Microsecond, Added: it.Added, Credit: it.Credit, Restored: it.Restored,
		})
	}
	return quota, nil
}

// Cancel gives up the place of a deferred call, of which only Target and Tenant matter. Without an answer it tries for
// [Options.UngatedAfter], and then fails with [ErrUnavailable]. The place expires by itself in any case.
func (c *Client) Cancel(ctx context.Context, call Call, ticket Ticket) error {
	checked, place, err := call.checked(ticket)
	if err != nil {
		return err
	}
	if ticket == "" {
		return invalid("ticket", "is empty; pass that of the call's last Deferral")
	}
	for _, it := range place.Attempts {
		c.unanswered.Take(it.Attempt)
		if err := c.request(ctx, &c.releases, "/v1/cancel", it.cancel(checked.Attempt), &wire.Done{}); err != nil {
			return err
		}
	}
	return nil
}

// enter begins a caller's operation. The context that it returns also ends when the client is closed.
func (c *Client) enter(ctx context.Context) (_ context.Context, leave func(), _ error) {
	if c.asking.Err() != nil || !c.pending.enter() {
		return nil, nil, closed()
	}
	ctx, cancel := context.WithCancel(ctx)
	stop := context.AfterFunc(c.asking, cancel)
	return ctx, func() {
		stop()
		cancel()
		c.pending.leave()
	}, nil
}

// request is for a caller who waits for the answer.
func (c *Client) request(caller context.Context, by *lane, path string, body any, answer wire.Answer) error {
	ctx, leave, err := c.enter(caller)
	if err != nil {
		return err
	}
	defer leave()
	reply := c.deliver(ctx, by, c.options.UngatedAfter, path, body, answer)
	if reply.Outcome != wire.Answered && ctx.Err() != nil {
		return cmp.Or(caller.Err(), closed())
	}
	return errorOf(reply)
}

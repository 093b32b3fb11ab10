// This program lets the conformance suite drive the Go client. client/conformance/README.md describes its protocol.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"weir.invalid/weir"
)

type command struct {
	Seq            int64             `json:"seq"`
	Op             string            `json:"op"`
	Servers        []string          `json:"servers"`
	Token          string            `json:"token"`
	CA             string            `json:"ca"`
	Cert           string            `json:"cert"`
	Key            string            `json:"key"`
	Mode           weir.Mode         `json:"mode"`
	UngatedAfterMs int64             `json:"ungated_after_ms"`
	LocalShare     float64           `json:"local_share"`
	URL            string            `json:"url"`
	URLs           map[string]string `json:"urls"`
	Webhook        string            `json:"webhook"`
	Body           string            `json:"body"`
	Provider       string            `json:"provider"`
	Cost           weir.Units        `json:"cost"`
	CostMax        weir.Units        `json:"cost_max"`
	End            string            `json:"end"`
	Actual         weir.Units        `json:"actual"`
	Ticket         weir.Ticket       `json:"ticket"`
	Of             int64             `json:"of"`
	Workers        int               `json:"workers"`
	ForMs          int64             `json:"for_ms"`
	Call           struct {
		Target     string            `json:"target"`
		Tenant     string            `json:"tenant"`
		Priority   string            `json:"priority"`
		ID         string            `json:"id"`
		Cost       weir.Units        `json:"cost"`
		CostMax    weir.Units        `json:"cost_max"`
		Labels     map[string]string `json:"labels"`
		DeadlineMs int64             `json:"deadline_ms"`
		Upstreams  []string          `json:"upstreams"`
		Avoid      []string          `json:"avoid"`
		Affinity   string            `json:"affinity"`
	} `json:"call"`
}

type answer map[string]any

type driver struct {
	client *weir.Client
	aborts sync.Map // by seq, what interrupts a command

	mu     sync.Mutex
	output *json.Encoder
}

var errThrown = errors.New("thrown on purpose")

func main() {
	d := &driver{output: json.NewEncoder(os.Stdout)}
	for input := json.NewDecoder(os.Stdin); ; {
		var next command
		if err := input.Decode(&next); err == io.EOF {
			return
		} else if err != nil {
			log.Fatal(err)
		}
		// Here and not in the goroutine, which a following abort could overtake.
		ctx, abort := context.WithCancel(context.Background())
		d.aborts.Store(next.Seq, abort)
		if next.Op == "open" {
			d.serve(ctx, &next)
		} else {
			go d.serve(ctx, &next)
		}
	}
}

func (d *driver) serve(ctx context.Context, c *command) {
	defer d.aborts.Delete(c.Seq)
	result, err := d.carryOut(ctx, c)
	if err != nil {
		result = answer{"result": "error", "error": nameOf(err), "detail": err.Error()}
		if told := (*weir.Error)(nil); errors.As(err, &told) {
			result["limit"], result["spent"], result["refuse_with"] = told.Limit, told.Spent, told.RefuseWith
			result["credit"], result["restored"] = told.Credit, told.Restored
		}
	}
	result["seq"] = c.Seq
	d.mu.Lock()
	defer d.mu.Unlock()
	if err := d.output.Encode(result); err != nil {
		log.Fatal(err)
	}
}

func (d *driver) carryOut(ctx context.Context, c *command) (result answer, err error) {
	result = answer{"result": "ok"}
	switch c.Op {
	case "open":
		d.client, err = weir.New(weir.Options{
			Servers: c.Servers, Token: c.Token, Mode: c.Mode, LocalShare: c.LocalShare,
			UngatedAfter: time.Duration(c.UngatedAfterMs) * time.Millisecond,
			CAFile:       c.CA, CertFile: c.Cert, KeyFile: c.Key,
		})
		result["features"] = []string{"tls", "transport"}
	case "admit":
		err = d.client.Do(ctx, c.call(), d.sender(c, result))
	case "fetch":
		terms := weir.Terms{Tenant: c.Call.Tenant, Priority: c.Call.Priority, Labels: c.Call.Labels, Cost: c.Cost, CostMax: c.CostMax}
		terms.MaxWait = time.Duration(c.Call.DeadlineMs) * time.Millisecond
		gate := &weir.Transport{Client: d.client, Target: c.Call.Target, Provider: c.Provider, Terms: terms}
		return post(ctx, gate, c.URL, c.Body)
	case "route":
		return d.route(ctx, c)
	case "try":
		grant, deferral, err := d.client.TryAdmit(ctx, c.call(), c.Ticket)
		if err != nil {
			return nil, err
		}
		if deferral != nil {
			return answer{"result": "deferred", "ticket": deferral.Ticket, "retry_in_ms": deferral.RetryIn.Milliseconds()}, nil
		}
		return result, unlessThrown(grant.Run(d.sender(c, result)))
	case "cancel":
		err = d.client.Cancel(ctx, c.call(), c.Ticket)
	case "abort":
		if abort, ok := d.aborts.Load(c.Of); ok {
			abort.(context.CancelFunc)()
		}
	case "fleet":
		result["sent"], result["errors"] = d.fleet(ctx, c)
	case "close":
		err = d.client.Close()
	default:
		err = fmt.Errorf("unknown op %q", c.Op)
	}
	return result, unlessThrown(err)
}

func unlessThrown(err error) error {
	if errors.Is(err, errThrown) {
		return nil
	}
	return err
}

func (c *command) call() weir.Call {
	it := c.Call
	call := weir.Call{
		Target: it.Target, Tenant: it.Tenant, Priority: it.Priority, ID: it.ID, Cost: it.Cost, CostMax: it.CostMax, Labels: it.Labels,
		Upstreams: it.Upstreams, Avoid: it.Avoid, Affinity: it.Affinity,
	}
	if it.DeadlineMs != 0 {
		call.Deadline = time.Now().Add(time.Duration(it.DeadlineMs) * time.Millisecond)
	}
	return call
}

// sender returns the scope of a call, which notes in the result what it did.
func (d *driver) sender(c *command, result answer) func(*weir.Grant) error {
	return func(grant *weir.Grant) error {
		result["result"], result["ungated"], result["upstream"] = "not_sent", grant.Ungated(), grant.Upstream()
		switch c.End {
		case "not_sent":
			grant.Release(weir.Result{Outcome: weir.OutcomeNotSent})
			return nil
		case "connection_failed":
			grant.ConnectionFailed()
			return nil
		}
		result["result"] = "sent"
		url := c.URL
		if grant.Upstream() != "" {
			url += "/" + grant.Upstream()
		}
		remaining := weir.Units{}
		for _, it := range grant.Remaining() {
			remaining[it.Limit] = it.Remaining
		}
		result["remaining"] = remaining
		response, err := http.Get(url)
		if err != nil {
			return err
		}
		defer response.Body.Close()
		if _, err := io.Copy(io.Discard, response.Body); err != nil {
			return err
		}
		if c.Webhook != "" {
			_, err := http.Get(c.Webhook)
			return err
		}
		if c.End == "throw" {
			return errThrown
		}
		grant.Settle(c.Actual)
		return nil
	}
}

// post reads the response to its end. The answer has no body if that breaks off.
func post(ctx context.Context, transport http.RoundTripper, url, body string) (answer, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, url, strings.NewReader(body))
	if err != nil {
		return nil, err
	}
	request.Header.Set("Content-Type", "application/json")
	response, err := (&http.Client{Transport: transport}).Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	result := answer{"result": "answered", "status": response.StatusCode, "reason": response.Header.Get("X-Weir-Reason")}
	if content, err := io.ReadAll(response.Body); err == nil {
		result["body"] = string(content)
	}
	return result, nil
}

func (d *driver) route(ctx context.Context, c *command) (result answer, err error) {
	for call, goesOn := c.call(), true; goesOn; {
		var granted *weir.Grant
		err = d.client.Do(ctx, call, func(grant *weir.Grant) (err error) {
			granted = grant
			result, err = post(ctx, grant.Transport(nil), c.URLs[grant.Upstream()], c.Body)
			return err
		})
		if granted == nil {
			break
		}
		call, goesOn = granted.Failover(call)
	}
	return result, err
}

func (d *driver) fleet(ctx context.Context, c *command) (sent, failed int64) {
	// Not a deadline, which would become that of the calls.
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	defer time.AfterFunc(time.Duration(c.ForMs)*time.Millisecond, stop).Stop()
	var workers sync.WaitGroup
	for range c.Workers {
		workers.Add(1)
		go func() {
			defer workers.Done()
			for ctx.Err() == nil {
				if err := d.client.Do(ctx, c.call(), d.sender(c, answer{})); err == nil {
					atomic.AddInt64(&sent, 1)
				} else if !errors.Is(err, context.Canceled) {
					atomic.AddInt64(&failed, 1)
					log.Println(c.Call.Target, err)
					time.Sleep(100 * time.Millisecond)
				}
			}
		}()
	}
	workers.Wait()
	return sent, failed
}

func nameOf(err error) string {
	for name, kind := range map[string]error{
		"never_fits": weir.ErrNeverFits, "deadline": weir.ErrDeadline, "queue_full": weir.ErrQueueFull,
		"id_conflict": weir.ErrIDConflict, "target_unknown": weir.ErrTargetUnknown, "invalid": weir.ErrInvalid,
		"denied": weir.ErrDenied, "unavailable": weir.ErrUnavailable, "overloaded": weir.ErrOverloaded, "aborted": context.Canceled,
	} {
		if errors.Is(err, kind) {
			return name
		}
	}
	return "other"
}

package weir

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"weir.invalid/weir/internal/provider"
	"weir.invalid/weir/internal/wire"
)

// Transport gates the requests of an SDK, or of any other user of an [http.Client]. It is safe for concurrent use.
//
// Each request is estimated, waits in the queue, and is released with what its response says when the body ends or is closed.
// A call that the provider throttles goes through the queue again, three times at most. A call that Weir does not admit gets
// a response in the shape of a provider's error, because an SDK would repeat a failed round trip; see [Refusal].
type Transport struct {
	// Client and Target are required.
	Client *Client
	Target string
	// Base sends the requests. The default is [http.DefaultTransport]. It must not repeat them.
	Base http.RoundTripper
	// Provider is the name of a profile, for a host that does not tell it, such as a gateway's.
	Provider string
	// Terms apply to all requests, unless a request's context has others; see [WithTerms].
	Terms Terms
}

// RoundTrip implements [http.RoundTripper]. [Terms.MaxWait] says how long a request may wait.
func (t *Transport) RoundTrip(request *http.Request) (*http.Response, error) {
	if t.Client == nil {
		closeBody(request)
		return nil, invalid("Client", "of the Transport is nil; set it to what weir.New returned")
	}
	ctx := request.Context()
	terms := termsOf(ctx).over(t.Terms)
	if terms.MaxWait < 0 {
		closeBody(request)
		return nil, invalid("MaxWait", "must be positive, or zero for half of the timeout, not %v", terms.MaxWait)
	}
	t.Client.warnOfNanoseconds("MaxWait", terms.MaxWait)
	// No provider is behind other schemes.
	if request.URL.Scheme != "http" && request.URL.Scheme != "https" {
		return cmp.Or(t.Base, http.DefaultTransport).RoundTrip(request)
	}
	request, content, err := repeatable(request)
	if err != nil {
		return nil, err
	}
	estimate := provider.EstimateOf(request.Method, cmp.Or(t.Provider, hostOf(request)), request.URL.RequestURI(), content)
	call := terms.call(t.Target, estimate)
	call.Deadline = terms.deadline(request, time.Now())
	var throttled *http.Response
	for retries := 0; ; retries++ {
		grant, err := t.Client.admitFor(ctx, call)
		if err != nil {
			closeBody(request)
			return t.notAdmitted(request, err, throttled, terms.Cost == nil)
		}
		response, failure, err := t.sendInTime(request, grant, estimate.Answers, call.Deadline)
		if refusal, ok := err.(unadmitted); ok {
			return t.notAdmitted(request, refusal.error, throttled, terms.Cost == nil)
		}
		if err != nil || failure == nil {
			return response, err
		}
		pause, isRepeated := failure.pause(ctx, call.Deadline, response, retries, request.Body == nil || request.GetBody != nil)
		if !isRepeated {
			return response, nil
		}
		// The queue alone would not do: in an outage, or on one worker's word, the cluster holds nothing.
		if throttled = response; !sleep(ctx, pause) {
			return nil, ctx.Err()
		}
		if request, err = rewound(request); err != nil {
			return nil, err
		}
	}
}

// CloseIdleConnections is for [http.Client.CloseIdleConnections].
func (t *Transport) CloseIdleConnections() {
	(&http.Client{Transport: t.Base}).CloseIdleConnections()
}

// Transport returns what sends the grant's one request with base, or with [http.DefaultTransport] if that is nil. It releases the
// grant as a [Transport] does: with a failed connection, or with what the response says when its body ends or is closed. So
// [Grant.Failover] knows how the call has ended, at any URL.
//
// It repeats nothing. A second request, or one after the release, fails with [ErrInvalid], so turn off the retries of an SDK.
func (g *Grant) Transport(base http.RoundTripper) http.RoundTripper { return granted{g, base} }

// granted sends the request of a call that has been admitted.
type granted struct {
	grant *Grant
	base  http.RoundTripper
}

func (g granted) RoundTrip(request *http.Request) (*http.Response, error) {
	r := g.grant.call
	r.mu.Lock()
	isReleased := r.isReleased
	r.mu.Unlock()
	if isReleased || r.isSent.Swap(true) {
		closeBody(request)
		return nil, invalid("grant", "permits one request, and is used or released; ask for a new one")
	}
	request, content, err := repeatable(request)
	if err != nil {
		g.grant.Release(Result{Outcome: OutcomeNotSent})
		return nil, err
	}
	answers := provider.EstimateOf(request.Method, hostOf(request), request.URL.RequestURI(), content).Answers
	sender := Transport{Client: r.client, Target: r.call.Target, Base: g.base}
	response, failure, err := sender.send(request, new(departure).leaveOn(g.grant), answers)
	if failure != nil {
		final(response)
	}
	return response, err
}

// repeatable returns a copy of the request and its content. Of a stream, which must not be held back, that is at most the
// start of a form.
func repeatable(original *http.Request) (*http.Request, []byte, error) {
	request := *original
	if request.Body == nil || request.Body == http.NoBody {
		request.Body, request.GetBody = nil, nil
		return &request, nil, nil
	}
	kind := request.Header.Get("Content-Type")
	// A reverse proxy's requests have no GetBody.
	isInMemory := request.GetBody != nil || strings.Contains(kind, "json")
	if !isInMemory || request.ContentLength <= 0 || request.ContentLength > requestBytesMax {
		var start []byte
		if strings.HasPrefix(strings.ToLower(kind), "multipart/form-data") && provider.TakesMedia.MatchString(request.URL.Path) {
			start, request.Body = readAhead(request.Context(), request.Body)
		}
		return &request, start, nil
	}
	// From Body, because GetBody is out of date if a middleware has replaced only that.
	content, err := io.ReadAll(io.LimitReader(request.Body, request.ContentLength+1))
	request.Body.Close()
	if err != nil {
		return nil, nil, fmt.Errorf("weir: reading the request's body: %w", err)
	}
	request.GetBody = func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(content)), nil }
	request.Body = io.NopCloser(bytes.NewReader(content))
	return &request, content, nil
}

func rewound(sent *http.Request) (_ *http.Request, err error) {
	request := *sent
	if request.GetBody != nil {
		request.Body, err = request.GetBody()
	}
	return &request, err
}

func closeBody(request *http.Request) {
	if request.Body != nil {
		request.Body.Close()
	}
}

// hostOf leaves out the scheme's default port.
func hostOf(request *http.Request) string {
	if request.URL.Scheme == "https" {
		return strings.TrimSuffix(request.URL.Host, ":443")
	}
	return strings.TrimSuffix(request.URL.Host, ":80")
}

// send releases the grant, or hands it to the response's body. The failure is set if the status is an error's.
func (t *Transport) send(request *http.Request, d *departure, answers int64) (response *http.Response, failed *failure, err error) {
	ctx := request.Context()
	traced, stop := d.traced(ctx)
	isHandedOver := false
	// Deferred, for a Base that panics.
	defer func() {
		if isHandedOver {
			return
		}
		stop(nil)
		// Neither a caller who hangs up nor a shortage in this process says anything about the provider.
		grant, isLeft := d.grant.Load(), errors.Is(ctx.Err(), context.Canceled)
		switch {
		case d.connection.Load() == nil && (d.isConnecting.Load() || isNotConnected(err)):
			hasFailed := err != nil && !isLeft && !wire.IsShortage(err)
			grant.Release(Result{Outcome: OutcomeNotSent, ConnectionFailed: hasFailed})
		case isLeft && t.Client.nodes.Level.IsAtLeast5():
			grant.releaseWith(Result{}, &wire.Response{Partial: true, Error: wire.CallerLeft})
		default:
			grant.releaseWith(Result{}, &wire.Response{Partial: true})
		}
	}()
	response, err = cmp.Or(t.Base, http.DefaultTransport).RoundTrip(request.WithContext(traced))
	if d.hasLeft.Store(true); err != nil {
		return nil, nil, err
	}
	grant, sentAt := d.grant.Load(), *d.sentAt.Load()
	// The inner transport keeps its response until the body is closed, so only a copy's body can be garbage collected.
	copied := *response
	response = &copied
	// Clients and SDKs replace a response's body, but not its request. A header could be passed on to strangers.
	sent := cmp.Or(response.Request, request)
	response.Request = sent.WithContext(context.WithValue(ctx, handleKey{}, grant.Handle()))
	if !provider.CanDecode(response.Header) {
		t.Client.warn("cannot read the usage in a response, so its call keeps its estimate; accept only gzip and deflate",
			"target", t.Target, "encoding", response.Header.Get("Content-Encoding"))
	}
	scan := &scan{grant: grant, stop: stop, left: response.ContentLength}
	scan.parts = provider.NewResponse(request.Method, request.URL.Path, response.StatusCode, response.Header, time.Since(sentAt))
	scan.parts.ExpectAnswers(answers)
	scan.parts.AtEndpoint(request.URL.Hostname(), request.URL.Path)
	grant.call.scan.Store(scan)
	isHandedOver = true
	if response.StatusCode >= 400 {
		failed = scan.readError(response)
	}
	scan.follow(ctx, response)
	return response, failed, nil
}

// failure is a response with an error's status, whose grant is released.
type failure struct {
	grant   *Grant
	parts   *wire.Response
	isWhole bool // the body was read to its end
}

// pause returns how long to wait before the call joins the queue again, unless the caller gets this response.
func (f *failure) pause(
	ctx context.Context, deadline time.Time, response *http.Response, retries int, isRepeatable bool,
) (time.Duration, bool) {
	verdict, pause := provider.VerdictOf(f.parts)
	limited, cancel := context.WithTimeout(ctx, verdictWithin)
	defer cancel()
	if _, err := f.grant.Wait(limited); err == nil && f.grant.call.receipt.Verdict != "" {
		verdict, pause = f.grant.call.receipt.Verdict, f.grant.call.receipt.RetryIn.Duration()
	}
	if verdict == "exhausted" || verdict == "too_large" {
		final(response)
	}
	// An SDK may know how to send its upload again.
	if verdict != "throttled" || !isRepeatable || !f.isWhole {
		return 0, false
	}
	pause = cmp.Or(pause, between(retryPause/2, retryPause)<<retries)
	left := retryPauseMax
	if !deadline.IsZero() {
		left = time.Until(deadline)
	}
	if retries == retriesMax || pause >= left {
		final(response)
		return 0, false
	}
	return pause, true
}

// final keeps an SDK from sleeping and trying again.
func final(response *http.Response) *http.Response {
	if response.Header == nil {
		response.Header = http.Header{}
	}
	response.Header.Set("X-Should-Retry", "false")
	return response
}

// notAdmitted answers a request whose call got no grant. throttled is the provider's last answer to it, if any.
func (t *Transport) notAdmitted(request *http.Request, err error, throttled *http.Response, isEstimated bool) (*http.Response, error) {
	var refusal *Error
	deadline, hasDeadline := request.Context().Deadline()
	if !errors.As(err, &refusal) || (errors.Is(err, context.DeadlineExceeded) && hasDeadline && !time.Now().Before(deadline)) {
		// The standard library and the SDKs compare with the context's error itself.
		return nil, cmp.Or(request.Context().Err(), error(context.DeadlineExceeded))
	}
	if throttled != nil {
		return final(throttled), nil
	}
	return t.refuse(request, refusal, isEstimated), nil
}

// HandleOf returns the handle of the grant behind a response of a [Transport], for [Client.Release]. It is empty for any other.
func HandleOf(response *http.Response) Handle {
	if response == nil || response.Request == nil {
		return ""
	}
	handle, _ := response.Request.Context().Value(handleKey{}).(Handle)
	return handle
}

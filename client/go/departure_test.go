package weir

import (
	"context"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

func TestAGrantThatIsLateAtTheWriteIsReplaced(t *testing.T) {
	t.Parallel()
	const deferred, never = `"reason": "DEFERRED", "retry_in_ms": 1`, `"reason": "NEVER_FITS"`
	for name, it := range map[string]struct {
		isHTTP2     bool
		status      int // with which the first ask after the dial is declined
		fields      string
		dials, sent int64
	}{
		"at once":                 {dials: 1, sent: 1},
		"after a wait":            {status: 429, fields: deferred, dials: 2, sent: 1},
		"after a wait, in HTTP/2": {isHTTP2: true, status: 429, fields: deferred, dials: 1, sent: 1},
		"never":                   {status: 422, fields: never, dials: 1},
		"never, in HTTP/2":        {isHTTP2: true, status: 422, fields: never, dials: 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newRig(t, roomy, Options{})
			var dials, sent, asksAfterDial, window atomic.Int64
			r.inject(func(w http.ResponseWriter, request *http.Request, node http.Handler) {
				if request.URL.Path == "/v1/admit" && dials.Load() == 0 {
					window.Store(int64(bodyOf(request)["send_within_ms"].(float64)))
				} else if request.URL.Path == "/v1/admit" && asksAfterDial.Add(1) == 1 && it.status != 0 {
					problem(w, it.status, it.fields)
					return
				}
				node.ServeHTTP(w, request)
			})
			provider := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, request *http.Request) {
				sent.Add(1)
				io.Copy(w, request.Body)
			}))
			provider.EnableHTTP2 = it.isHTTP2
			provider.StartTLS()
			base := provider.Client().Transport.(*http.Transport)
			base.DialContext = func(ctx context.Context, network, address string) (net.Conn, error) {
				if dials.Add(1) == 1 {
					time.Sleep(time.Duration(window.Load())*time.Millisecond + time.Second)
				}
				return new(net.Dialer).DialContext(ctx, network, address)
			}
			gated := &http.Client{Transport: &Transport{Client: r.Client, Target: r.target, Base: base, Terms: Terms{Cost: one}}}
			response, err := gated.Post(provider.URL, "text/plain", strings.NewReader("prompt"))
			succeeds(t, err)
			isEcho := read(response) == "prompt"
			provider.Close()
			same(t, []any{isEcho, sent.Load(), dials.Load(), asksAfterDial.Load() > 0}, []any{it.sent == 1, it.sent, it.dials, true})
			if it.sent == 1 {
				r.sees(Units{"grants": 0, "waiting": 0, "requests": 1})
			}
		})
	}
}

func TestATaskWhoseGrantIsLateWaitsNoLongerThanItsRequestMay(t *testing.T) {
	t.Parallel()
	r := newRig(t, roomy, Options{})
	var window atomic.Int64
	var hasDialed atomic.Bool
	r.inject(func(w http.ResponseWriter, request *http.Request, node http.Handler) {
		if request.URL.Path == "/v1/admit" && hasDialed.Load() {
			problem(w, 429, `"reason": "DEFERRED", "retry_in_ms": 100`)
			return
		} else if request.URL.Path == "/v1/admit" {
			window.Store(int64(bodyOf(request)["send_within_ms"].(float64)))
		}
		node.ServeHTTP(w, request)
	})
	base := &http.Transport{DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
		hasDialed.Store(true)
		time.Sleep(time.Duration(window.Load())*time.Millisecond + time.Second)
		return new(net.Dialer).DialContext(ctx, network, address)
	}}
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	url := serve(t, func(http.ResponseWriter, *http.Request) { t.Error("the request was sent") })
	request, err := http.NewRequestWithContext(WithDeferral(ctx, "task", time.Second), http.MethodGet, url, nil)
	succeeds(t, err)
	gated := &Transport{Client: r.Client, Target: r.target, Base: base, Terms: Terms{Cost: one, MaxWait: 2 * time.Second}}
	response, err := gated.RoundTrip(request)
	succeeds(t, err)
	same(t, []any{response.Header.Get("X-Weir-Reason"), hasDialed.Load()}, []any{"deadline", true})
}

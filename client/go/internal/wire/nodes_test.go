package wire

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"
)

func TestTheTimeoutFollowsSlowAnswersAndShrinksAgain(t *testing.T) {
	nodes := NewNodes([]string{"http://127.0.0.1:1"}, "", nil, time.Second)
	for step, it := range []struct{ passed, took, timeout time.Duration }{
		{0, 900 * time.Millisecond, 0},
		{0, 3 * time.Second, 6 * time.Second},
		{0, time.Millisecond, 6 * time.Second},
		{0, time.Minute, slowTryMax},
		{slowTryMax, 2 * time.Second, 4 * time.Second},
		{4 * time.Second, time.Millisecond, 0},
	} {
		slow := nodes.slow.Load()
		slow.standsUntil = slow.standsUntil.Add(-it.passed - time.Millisecond)
		if nodes.measure(it.took); nodes.slow.Load().timeout != it.timeout {
			t.Fatalf("step %d: got %v, want %v", step, nodes.slow.Load().timeout, it.timeout)
		}
	}
}

func TestADialsTimeoutIsNotTheCallersDeadline(t *testing.T) {
	server := httptest.NewServer(http.NotFoundHandler())
	defer server.Close()
	nodes := NewNodes([]string{server.URL}, "", nil, time.Second)
	nodes.transport.DialContext = (&net.Dialer{Deadline: time.Now().Add(-time.Second)}).DialContext
	reply := nodes.Send(t.Context(), new(Tried), Request{Path: "/v1/quota", Answer: &Quota{}, Timeout: time.Minute})
	if reply.Outcome != Silent || reply.Err == nil || errors.Is(reply.Err, context.DeadlineExceeded) {
		t.Fatalf("got %+v, want a silence that matches no deadline", reply)
	}
}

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

func TestADialsTimeoutIsNotTheCallersDeadline(t *testing.T) {
	server := httptest.NewServer(http.NotFoundHandler())
	defer server.Close()
	nodes := NewNodes([]string{server.URL}, "", nil)
	nodes.transport.DialContext = (&net.Dialer{Deadline: time.Now().Add(-time.Second)}).DialContext
	reply := nodes.Send(t.Context(), new(Tried), Request{Path: "/v1/quota", Answer: &Quota{}, Timeout: time.Minute})
	if reply.Outcome != Silent || reply.Err == nil || errors.Is(reply.Err, context.DeadlineExceeded) {
		t.Fatalf("got %+v, want a silence that matches no deadline", reply)
	}
}

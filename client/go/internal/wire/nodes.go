package wire

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"reflect"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"time"
)

const (
	// NodesMax is how many addresses a client can have. Three to five are usual.
	NodesMax = 64
	// Each long poll has a connection. With fewer idle ones than waiting calls, most would be closed after one request,
	// and the machine would run out of ports.
	idleConnectionsMax = 16_384
	// How long an unused connection takes up a node's room.
	idleFor = 30 * time.Second
	// A dial outlives the request that began it, so that a distant node is reached by the next one.
	connectMax = 5 * time.Second
	// How long a request stays open after its timeout. A late answer shows that the node lives, and saves the connection.
	// With syncs of 1.5 s, an ask that waits for the commit before its own takes so long.
	lingerFor = 6 * time.Second
	// Such requests to one node. Further ones are closed, so that a node which hangs does not use up the file descriptors.
	lingeringMax = 32
	// How far late answers lengthen the timeout of a request: well above that time, and the most that a user can set.
	slowTryMax = 10 * time.Second
	// How long such a timeout counts if no further answer is measured.
	slowCountsFor = time.Minute
	// The largest answer is a policy, of at most a few megabytes.
	answerBytesMax = 16 << 20
)

// Outcome says what a request shows about the cluster.
type Outcome int

const (
	// Silent means no answer, an answer that is not Weir's, or a node without a leader. Only this can become an outage.
	Silent Outcome = iota
	// Answered means a success.
	Answered
	// Declined means a Problem that every node would give.
	Declined
	// Busy means that the node has no room for the request now.
	Busy
	// Distrusted means that node and client do not accept each other's credentials. Another node may.
	Distrusted
	// Short means that this process lacks file descriptors, ports or memory.
	Short
)

// Reply is the result of one request. Problem is set for Declined and Busy, and Err for all but Answered.
type Reply struct {
	Outcome Outcome
	Status  int // of the response, or 0 without one
	Problem *Problem
	Err     error
}

// IsFinal reports whether the cluster has answered or declined the request, so that no other node need be asked.
func (r Reply) IsFinal() bool { return r.Outcome == Answered || r.Outcome == Declined }

// Nodes sends requests to the node that answered last. It is safe for concurrent use.
type Nodes struct {
	// Level follows their answers.
	Level Level

	urls      []string
	token     string
	usual     time.Duration // the timeout while answers are quick
	transport *http.Transport
	preferred atomic.Int32
	lingering [NodesMax]atomic.Int32
	slow      atomic.Pointer[slowness]
	// Close ends open, and with it the requests that linger.
	open  context.Context
	close context.CancelFunc
}

// NewNodes takes URLs without a trailing slash. It begins with a random one, so that a fleet spreads over them.
func NewNodes(urls []string, token string, config *tls.Config, usual time.Duration) *Nodes {
	// It has no proxy and follows no redirects, so the token goes only where it was meant to.
	n := &Nodes{urls: urls, token: token, usual: usual, transport: &http.Transport{
		DialContext:         (&net.Dialer{Timeout: connectMax}).DialContext,
		TLSClientConfig:     config,
		TLSHandshakeTimeout: connectMax,
		MaxIdleConnsPerHost: idleConnectionsMax,
		IdleConnTimeout:     idleFor,
		DisableCompression:  true,
	}}
	n.open, n.close = context.WithCancel(context.Background())
	n.slow.Store(&slowness{})
	n.Prefer(rand.IntN(len(urls)))
	return n
}

// Len returns the number of nodes.
func (n *Nodes) Len() int { return len(n.urls) }

// Prefer chooses the node for the next requests.
func (n *Nodes) Prefer(node int) { n.preferred.Store(int32(node)) }

// Preferred returns the node for the next requests.
func (n *Nodes) Preferred() int { return int(n.preferred.Load()) }

// Close closes the connections that no caller waits for.
func (n *Nodes) Close() {
	n.close()
	n.transport.CloseIdleConnections()
}

// Reconnect makes the next requests open new connections.
func (n *Nodes) Reconnect() { n.transport.CloseIdleConnections() }

// Tried is the set of nodes that a caller has asked.
type Tried uint64

// Next returns the preferred node, or the next one that is not yet in tried, and adds it. Once all are in it, it begins anew.
func (n *Nodes) Next(tried *Tried) int {
	if *tried == ^Tried(0)>>(NodesMax-len(n.urls)) {
		*tried = 0
	}
	node := n.Preferred()
	for *tried&(1<<node) != 0 {
		node = (node + 1) % len(n.urls)
	}
	*tried |= 1 << node
	return node
}

// Request is what is sent to one node.
type Request struct {
	Path string
	// Body is nil for a GET.
	Body any
	// Answer points to what a success is decoded into.
	Answer  Answer
	Timeout time.Duration
	// Wait is how long the node may hold the request, beyond the timeout.
	Wait time.Duration
	// Asks, if set, is how many asks the client has under way. An overloaded node gives a client with few a time to return.
	Asks int
	// Interruption, if set, brings the timeout forward to when it is closed.
	Interruption <-chan struct{}
	// Late, if set, gets a reply that comes after the timeout, with an Answer of its own.
	Late func(Reply, Answer)
}

// slowness is the least timeout, because an answer has taken longer than the usual one.
type slowness struct {
	timeout time.Duration
	// Until then, quicker answers do not shorten it. They may be those of a read or of another shard.
	standsUntil time.Time
}

// measure notes how long an answer has taken, beyond its wait.
func (n *Nodes) measure(took time.Duration) {
	slow, now, needed := n.slow.Load(), time.Now(), time.Duration(0)
	if took > n.usual {
		needed = min(2*took, slowTryMax)
	}
	if needed > slow.timeout || slow.timeout > 0 && now.After(slow.standsUntil) {
		n.slow.CompareAndSwap(slow, &slowness{needed, now.Add(needed)})
	}
}

// Send sends a request to the [Nodes.Next] node, and prefers another if that one does not serve it.
func (n *Nodes) Send(ctx context.Context, tried *Tried, request Request) Reply {
	node := n.Next(tried)
	dueAt, late := time.Now().Add(request.Wait), request.Late
	if slow := n.slow.Load(); time.Since(slow.standsUntil) < slowCountsFor {
		request.Timeout = max(request.Timeout, slow.timeout)
	}
	request.Timeout += request.Wait
	request.Late = func(reply Reply, answer Answer) {
		n.measure(time.Since(dueAt))
		if late != nil {
			late(reply, answer)
		}
	}
	reply := n.SendTo(ctx, node, request)
	if reply.IsFinal() {
		n.measure(time.Since(dueAt))
	}
	if !reply.IsFinal() && reply.Outcome != Short && ctx.Err() == nil {
		// Of many requests that fail together, only the first moves on.
		n.preferred.CompareAndSwap(int32(node), int32((node+1)%len(n.urls)))
	}
	return reply
}

// SendTo sends a request to one node.
func (n *Nodes) SendTo(ctx context.Context, node int, request Request) Reply {
	reply := n.await(ctx, node, request)
	if reply.Err != nil {
		// Callers would take a context's error, which a dial's timeout matches too, for that of their own deadline.
		if errors.Is(reply.Err, context.DeadlineExceeded) {
			reply.Err = errors.New(reply.Err.Error())
		}
		reply.Err = fmt.Errorf("%s: %w", n.urls[node], reply.Err)
	}
	return reply
}

func (n *Nodes) await(ctx context.Context, node int, request Request) Reply {
	if ctx.Err() != nil {
		return Reply{Err: errors.New("the request was not sent")}
	}
	// The exchange may outlast this call, so it has a context and an answer of its own.
	open, hangUp := context.WithCancel(n.open)
	outgoing, err := n.request(open, n.urls[node], request)
	if err != nil {
		hangUp()
		return Reply{Outcome: Declined, Problem: &Problem{Status: 400, Reason: "MALFORMED", Detail: err.Error()}, Err: err}
	}
	answer, replies := reflect.New(reflect.TypeOf(request.Answer).Elem()), make(chan Reply, 1)
	go func() {
		reply := n.exchange(outgoing, answer.Interface().(Answer))
		hangUp()
		replies <- reply
	}()
	select {
	case reply := <-replies:
		reflect.ValueOf(request.Answer).Elem().Set(answer.Elem())
		return reply
	case <-ctx.Done():
	case <-request.Interruption:
	case <-time.After(request.Timeout):
	}
	if ctx.Err() != nil {
		hangUp()
		return Reply{Err: errors.New("the request was given up")}
	}
	go func() {
		if reply := n.linger(node, replies, hangUp); reply.Outcome != Silent && request.Late != nil {
			request.Late(reply, answer.Interface().(Answer))
		}
	}()
	return Reply{Err: fmt.Errorf("no answer within %v", request.Timeout)}
}

// linger awaits the reply to a request whose timeout has passed. Over HTTP/1.1, giving up a request closes its connection,
// and a slow node would then have to accept another.
func (n *Nodes) linger(node int, replies <-chan Reply, hangUp func()) Reply {
	defer n.lingering[node].Add(-1)
	if n.lingering[node].Add(1) > lingeringMax {
		hangUp()
	}
	defer time.AfterFunc(lingerFor, hangUp).Stop()
	return <-replies
}

func (n *Nodes) exchange(request *http.Request, answer Answer) Reply {
	response, err := n.transport.RoundTrip(request)
	if err != nil {
		return Reply{Outcome: outcomeOfError(err), Err: err}
	}
	defer response.Body.Close()
	text, err := io.ReadAll(io.LimitReader(response.Body, answerBytesMax))
	if err != nil {
		return Reply{Err: err}
	}
	if code := response.Header.Get("Grpc-Status"); code == "7" || code == "16" {
		// A refusal in gRPC's form has the status 200, and must not pass for silence.
		return Reply{Outcome: Distrusted, Err: fmt.Errorf("refused: %q", response.Header.Get("Grpc-Message"))}
	}
	reply := replyOf(response.StatusCode, text, answer)
	reply.Status = response.StatusCode
	if telling, ok := answer.(interface{ told() int }); ok && reply.Outcome == Answered {
		n.Level.Note(telling.told())
	}
	return reply
}

func (n *Nodes) request(ctx context.Context, url string, request Request) (*http.Request, error) {
	method, content, header := http.MethodGet, io.Reader(nil), http.Header{"User-Agent": {"weir-go"}}
	if request.Body != nil {
		text, err := json.Marshal(request.Body)
		if err != nil {
			return nil, err
		}
		method, content = http.MethodPost, bytes.NewReader(text)
		header.Set("Content-Type", "application/json")
	}
	if request.Asks > 0 {
		header.Set("Weir-Asks", strconv.Itoa(request.Asks))
	}
	if n.token != "" {
		header.Set("Authorization", "Bearer "+n.token)
	}
	outgoing, err := http.NewRequestWithContext(ctx, method, url+request.Path, content)
	if err == nil {
		outgoing.Header = header
	}
	return outgoing, err
}

func replyOf(status int, text []byte, answer Answer) Reply {
	if status == http.StatusOK && json.Unmarshal(text, answer) == nil && answer.isWeirs() {
		return Reply{Outcome: Answered}
	}
	problem := &Problem{Status: status}
	if status < 400 || json.Unmarshal(text, problem) != nil || problem.Reason == "" || problem.Detail == "" {
		err := fmt.Errorf("an answer with the status %d that is not Weir's", status)
		if status == http.StatusUnauthorized || status == http.StatusForbidden {
			return Reply{Outcome: Distrusted, Err: err}
		}
		return Reply{Err: err}
	}
	reply := Reply{Outcome: Declined, Problem: problem, Err: errors.New(problem.Detail)}
	switch {
	case problem.Refusal:
		reply.Outcome = Distrusted
	case problem.Reason == "OVERLOADED", problem.Reason == "TOO_SLOW":
		reply.Outcome = Busy
	case status >= 500:
		reply.Outcome = Silent
	}
	return reply
}

// IsShortage reports whether a request has failed because this process lacks file descriptors, ports or memory.
func IsShortage(err error) bool { return err != nil && outcomeOfError(err) == Short }

func outcomeOfError(err error) Outcome {
	for _, shortage := range []error{syscall.EMFILE, syscall.ENFILE, syscall.ENOBUFS, syscall.ENOMEM} {
		if errors.Is(err, shortage) {
			return Short
		}
	}
	var operation *net.OpError
	isOperation := errors.As(err, &operation)
	switch {
	case isOperation && errors.Is(err, syscall.EADDRNOTAVAIL) && isIPv4(operation.Addr):
		// No port is free. For IPv6 the same error also means that the machine has no such address.
		return Short
	case errors.As(err, new(*tls.CertificateVerificationError)), errors.As(err, new(tls.RecordHeaderError)),
		isOperation && operation.Op == "remote error":
		return Distrusted
	case strings.Contains(err.Error(), `malformed HTTP response "\x15\x03`):
		// A TLS alert in answer to plain text, for which net/http has no type of error.
		return Distrusted
	}
	return Silent
}

func isIPv4(address net.Addr) bool {
	tcp, ok := address.(*net.TCPAddr)
	return ok && tcp.IP.To4() != nil
}

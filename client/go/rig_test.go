package weir

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"log/slog"
	mathrand "math/rand/v2"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"regexp"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// patience bounds waits that a sound run ends early.
const patience = 30 * time.Second

var (
	program string   // weir
	servers []string // the three nodes of `weir dev`, which all tests share
	mockURL string   // its provider
)

func TestMain(m *testing.M) {
	for _, name := range []string{"WEIR_SERVER", "WEIR_TOKEN", "WEIR_CA", "WEIR_CERT", "WEIR_KEY"} {
		os.Unsetenv(name)
	}
	program, _ = filepath.Abs(cmp.Or(os.Getenv("WEIR_BIN"), "../../target/debug/weir"))
	stop, err := startCluster()
	if err != nil {
		log.Fatal(err)
	}
	defer stop()
	m.Run()
}

func startCluster() (stop func(), err error) {
	base := freePorts(23)
	servers = []string{address(base), address(base + 10), address(base + 20)}
	output, stop, err := start("", "dev", "--port", fmt.Sprint(base), "--provider-port", "0")
	if err != nil {
		return nil, err
	}
	if !becomes(func() bool { return strings.Contains(output.String(), "Stop with Ctrl-C.") }) {
		stop()
		return nil, fmt.Errorf("weir dev did not start:\n%s", output)
	}
	mockURL = regexp.MustCompile(`A mock provider at (http://[0-9.:]+)`).FindStringSubmatch(output.String())[1]
	return stop, nil
}

func start(directory string, arguments ...string) (output *text, stop func(), err error) {
	command, output := exec.Command(program, arguments...), &text{}
	command.Dir, command.Stdout, command.Stderr = directory, output, output
	return output, func() {
		command.Process.Signal(os.Interrupt)
		defer time.AfterFunc(10*time.Second, func() { command.Process.Kill() }).Stop()
		command.Wait()
	}, command.Start()
}

func address(port int) string { return fmt.Sprint("127.0.0.1:", port) }

// freePorts returns the first of several, below those that the kernel gives to connections, or among the 60 from
// TESTS_FIRST_PORT.
func freePorts(count int) int {
	base := 22_000 + mathrand.IntN(10_000)
	if first, err := strconv.Atoi(os.Getenv("TESTS_FIRST_PORT")); err == nil {
		base = first + mathrand.IntN(60-count)
	}
	for port := base; port < base+count; port++ {
		listener, err := net.Listen("tcp", address(port))
		if err != nil {
			return freePorts(count)
		}
		listener.Close()
	}
	return base
}

// text gathers output.
type text struct {
	mu     sync.Mutex
	buffer bytes.Buffer
}

func (t *text) Write(chunk []byte) (int, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.buffer.Write(chunk)
}

func (t *text) String() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.buffer.String()
}

func becomes(condition func() bool) bool {
	for until := time.Now().Add(patience); time.Now().Before(until); time.Sleep(25 * time.Millisecond) {
		if condition() {
			return true
		}
	}
	return false
}

func eventually(t *testing.T, what string, condition func() bool) {
	t.Helper()
	if !becomes(condition) {
		t.Fatal("never: ", what)
	}
}

func same(t *testing.T, got, want any) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Fatalf("got %#v, want %#v", got, want)
	}
}

func fails(t *testing.T, err, kind error) (typed *Error) {
	t.Helper()
	if !errors.Is(err, kind) {
		t.Fatalf("got the error %v, want %v", err, kind)
	}
	errors.As(err, &typed)
	return typed
}

func succeeds(t *testing.T, err error) {
	t.Helper()
	fails(t, err, nil)
}

func run(t *testing.T, directory string, name string, arguments ...string) string {
	t.Helper()
	var problems bytes.Buffer
	command := exec.Command(name, arguments...)
	command.Dir, command.Stderr = directory, &problems
	output, err := command.Output()
	if err != nil {
		t.Fatalf("%v: %v\n%s%s", command, err, output, &problems)
	}
	return string(output)
}

// patient repeats requests while a node on a slow machine has no decision, so that the only faults are the planted ones.
type patient struct{ *http.Transport }

var nodes = patient{&http.Transport{MaxIdleConnsPerHost: 1000}}

func (p patient) RoundTrip(request *http.Request) (response *http.Response, err error) {
	var content []byte
	if request.Body != nil {
		content, _ = io.ReadAll(request.Body)
	}
	becomes(func() bool {
		again := request.Clone(request.Context())
		if again.Body = http.NoBody; len(content) > 0 {
			again.Body = io.NopCloser(bytes.NewReader(content))
		}
		response, err = p.Transport.RoundTrip(again)
		return err != nil || response.StatusCode < 500 || response.Body.Close() != nil
	})
	return response, err
}

// rig has a target of its own, and a client whose one address is a proxy in front of a node.
type rig struct {
	*testing.T
	*Client
	target string
	log    *text
	proxy  *httptest.Server
	// fault, if set, handles requests in place of the node, which it gets as its last argument.
	fault       atomic.Pointer[func(http.ResponseWriter, *http.Request, http.Handler)]
	connections atomic.Int64
}

const (
	roomy = `limit = [
		{ name = "requests", dimension = "requests", cap = 10000, per = "1h", burst = "1h" },
		{ name = "tokens", dimension = "tokens", cap = 100000, per = "1h", burst = "1h" }]`
	oneSlot = `limit = [{ name = "slots", dimension = "requests", kind = "slots", cap = 1, ttl = "10s" }]`
)

func newRig(t *testing.T, policy string, options Options) *rig {
	t.Helper()
	r := &rig{T: t, target: "test/" + rand.Text(), log: &text{}}
	file := filepath.Join(t.TempDir(), "policy.toml")
	policy = fmt.Sprintf("[[target]]\nname = %q\npriority = [{ name = \"batch\", weight = 1 }]\n%s\n", r.target, policy)
	succeeds(t, os.WriteFile(file, []byte(policy), 0o600))
	run(t, "", program, "ctl", "--server", servers[0], "apply", "--yes", "--file", file)

	node := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: servers[mathrand.IntN(3)]})
	node.Transport, node.ErrorLog = nodes, log.New(io.Discard, "", 0)
	r.proxy = httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, request *http.Request) {
		if fault := r.fault.Load(); fault != nil {
			(*fault)(w, request, node)
		} else {
			node.ServeHTTP(w, request)
		}
	}))
	r.proxy.Config.ConnState = func(_ net.Conn, state http.ConnState) {
		if state == http.StateNew {
			r.connections.Add(1)
		}
	}
	r.proxy.Start()
	t.Cleanup(r.proxy.Close)
	// A slow machine must not cause an outage.
	options.UngatedAfter = cmp.Or(options.UngatedAfter, patience)
	options.TryTimeout = cmp.Or(options.TryTimeout, tryTimeoutMax)
	options.Servers, options.Logger = append(options.Servers, r.proxy.URL), slog.New(slog.NewTextHandler(r.log, nil))
	r.Client = open(t, options)
	return r
}

func open(t *testing.T, options Options) *Client {
	t.Helper()
	options.Logger = cmp.Or(options.Logger, slog.New(slog.DiscardHandler))
	client, err := New(options)
	succeeds(t, err)
	client.nodes.Prefer(0)
	// The test's context has ended by then, so this does not wait for a cluster that the test has cut off.
	t.Cleanup(func() { client.Shutdown(t.Context()) })
	return client
}

func (r *rig) inject(fault func(http.ResponseWriter, *http.Request, http.Handler)) {
	r.fault.Store(&fault)
}

func (r *rig) cutOff() {
	r.inject(func(http.ResponseWriter, *http.Request, http.Handler) { panic(http.ErrAbortHandler) })
}

func (r *rig) mend() { r.fault.Store(nil) }

func (r *rig) call(cost Units) Call { return Call{Target: r.target, Cost: cost} }

func (r *rig) admit(call Call) *Grant {
	r.Helper()
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	defer time.AfterFunc(patience, cancel).Stop()
	grant, err := r.Admit(ctx, call)
	succeeds(r.T, err)
	r.Cleanup(func() { runtime.KeepAlive(grant) })
	return grant
}

// admitLater starts a call that will wait.
func (r *rig) admitLater(ctx context.Context, call Call) <-chan error {
	done := make(chan error, 1)
	go func() { done <- r.Do(ctx, call, func(*Grant) error { return nil }) }()
	return done
}

// state reads the target's grants, waiting calls, and the use of each limit, past the proxy.
func (r *rig) state() map[string]int64 {
	r.Helper()
	response, err := (&http.Client{Transport: nodes}).Get("http://" + servers[0] + "/v1/target?target=" + r.target)
	succeeds(r.T, err)
	defer response.Body.Close()
	type uses []struct {
		Name string
		Used int64
	}
	var answer struct {
		Target struct {
			Grants, Waiting int64
			Limits          uses
			Accounts        struct {
				Blocked int64
				Limits  uses
			}
		}
	}
	same(r.T, response.StatusCode, 200)
	succeeds(r.T, json.NewDecoder(response.Body).Decode(&answer))
	it := answer.Target
	state := map[string]int64{"grants": it.Grants, "waiting": it.Waiting + it.Accounts.Blocked}
	for _, limit := range append(it.Limits, it.Accounts.Limits...) {
		state[limit.Name] = limit.Used
	}
	return state
}

// sees waits until the state has these entries.
func (r *rig) sees(want Units) {
	r.Helper()
	var got map[string]int64
	if !becomes(func() bool {
		got = r.state()
		for name, amount := range want {
			if known, ok := got[name]; !ok || known != amount {
				return false
			}
		}
		return true
	}) {
		r.Fatalf("got %v, want %v\n%s", got, want, r.log)
	}
}

func (r *rig) logs(part string) {
	r.Helper()
	eventually(r.T, "logged "+part, func() bool { return strings.Contains(r.log.String(), part) })
}

// bodyOf returns a request's JSON, and leaves it readable.
func bodyOf(request *http.Request) (body map[string]any) {
	content, _ := io.ReadAll(request.Body)
	request.Body = io.NopCloser(bytes.NewReader(content))
	json.Unmarshal(content, &body)
	return body
}

func problem(w http.ResponseWriter, status int, fields string) {
	w.WriteHeader(status)
	fmt.Fprintf(w, `{"detail": "planted", %s}`, fields)
}

func serve(t *testing.T, handler http.HandlerFunc) string {
	server := httptest.NewServer(handler)
	t.Cleanup(server.Close)
	return server.URL
}

package weir

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"log/slog"
	"math"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// New connects to nothing, so none of these addresses is ever used.
func TestWrongOptionsAreNamed(t *testing.T) {
	at := func(server string) Options { return Options{Servers: []string{server}} }
	for field, all := range map[string][]Options{
		"Servers": {
			at(" , "), at("node"), at("node:0"), at("node:70000"), at("::1:7400"), at("grpc://node:1"), at("node:1?x"), at("a b:1"),
			at("me:secret@node:1"), {Servers: []string{"http://node:1"}, TLS: &tls.Config{}},
		},
		"Token":        {{Token: "secret\nx"}, {Token: "secret", Servers: []string{"node.invalid:7400"}}},
		"Mode":         {{Mode: "Open"}},
		"UngatedAfter": {{UngatedAfter: 3}, {UngatedAfter: -time.Second}, {UngatedAfter: 2 * time.Hour}},
		"TryTimeout":   {{TryTimeout: 250}},
		"LocalShare":   {{LocalShare: 0.5}, {Mode: ModeLocal, LocalShare: 25}, {Mode: ModeLocal, LocalShare: math.NaN()}},
		"CAFile":       {{CAFile: "missing.crt"}, {CAFile: "go.mod"}, {CertFile: "a", KeyFile: "b"}},
		"KeyFile":      {{CAFile: "a", CertFile: "b"}},
		"TLS":          {{CAFile: "a", TLS: &tls.Config{}}},
	} {
		for _, options := range all {
			if options.Servers == nil {
				options.Servers = servers
			}
			_, err := New(options)
			if fails(t, err, ErrInvalid).Field != field || strings.Contains(err.Error(), "secret") {
				t.Errorf("%+v: %v", options, err)
			}
		}
	}
	_, err := New(Options{})
	same(t, strings.Contains(fails(t, err, ErrInvalid).Detail, "WEIR_SERVER"), true)
}

func TestTheEnvironmentGivesDefaults(t *testing.T) {
	tokens := make(chan string, 10)
	t.Setenv("WEIR_TOKEN", "weir_123\n")
	t.Setenv("WEIR_SERVER", " ,"+serve(t, func(w http.ResponseWriter, request *http.Request) {
		tokens <- request.Header.Get("Authorization")
		problem(w, 401, `"reason": "UNAUTHENTICATED"`)
	}))
	fails(t, open(t, Options{}).Do(t.Context(), Call{Target: "t", Cost: one}, nil), ErrDenied)
	same(t, <-tokens, "Bearer weir_123")
}

func TestMalformedCallsFailWithoutARequest(t *testing.T) {
	client := open(t, Options{Servers: servers})
	many := Units{}
	for number := range 9 {
		many[fmt.Sprint(number)] = 1
	}
	for field, all := range map[string][]Call{
		"target":   {{Cost: one}},
		"tenant":   {{Target: "t", Cost: one, Tenant: "a\xff"}, {Target: "t", Cost: one, Tenant: "a\nb"}},
		"id":       {{Target: "t", Cost: one, ID: strings.Repeat("x", 129)}},
		"cost":     {{Target: "t"}, {Target: "t", Cost: Units{"a": 0}}, {Target: "t", Cost: Units{"a": -1}}, {Target: "t", Cost: Units{"": 1}}, {Target: "t", Cost: many}},
		"cost_max": {{Target: "t", Cost: hundred, CostMax: Units{"tokens": 99}}},
		"labels":   {{Target: "t", Cost: one, Labels: map[string]string{"": "x"}}},
	} {
		for _, call := range all {
			same(t, fails(t, client.Do(t.Context(), call, nil), ErrInvalid).Field, field)
		}
	}
	for _, ticket := range []Ticket{"tAQAE", "g1.!", "g1.e30", place{ID: "other"}.ticket()} {
		_, _, err := client.TryAdmit(t.Context(), Call{Target: "t", Cost: one, ID: "own"}, ticket)
		same(t, fails(t, err, ErrInvalid).Field, "ticket")
	}
	same(t, client.Stats().Asks, int64(0))
}

func TestTLSWithARealNode(t *testing.T) {
	t.Parallel()
	directory, base := t.TempDir(), freePorts(3)
	file := func(name string) string { return filepath.Join(directory, name) }
	for _, authority := range []string{"ours", "theirs"} {
		run(t, directory, program, "certs", "--dir", authority, "--node", "1", "--client", "worker")
	}
	succeeds(t, os.WriteFile(file("node.toml"), fmt.Appendf(nil, `
		node = { id = 1, data_dir = "data" }
		tls = { ca = "ours/ca.crt", cert = "ours/node-1.crt", key = "ours/node-1.key" }
		cluster = { name = "test", shards = 1, member = [{ id = 1, client = %q, peer = %q, admin = %q }] }`,
		address(base), address(base+1), address(base+2)), 0o600))
	output, stop, err := start(directory, "server", "--config", "node.toml")
	succeeds(t, err)
	defer stop()
	ask := func(options Options) error {
		options.Servers, options.UngatedAfter = []string{address(base)}, patience
		options.Logger = slog.New(slog.NewTextHandler(output, nil))
		return open(t, options).Do(t.Context(), Call{Target: "t", Cost: one}, func(*Grant) error { return fmt.Errorf("ungated\n%s", output) })
	}
	files := func(ca, own string) Options {
		return Options{CAFile: file(ca + "/ca.crt"), CertFile: file(own + "/worker.crt"), KeyFile: file(own + "/worker.key")}
	}
	fails(t, ask(files("ours", "ours")), ErrTargetUnknown)
	for _, options := range []Options{files("theirs", "ours"), files("ours", "theirs"), {CAFile: file("ours/ca.crt")}, {}} {
		fails(t, ask(options), ErrDenied)
	}
	ca, _ := os.ReadFile(file("ours/ca.crt"))
	certificate, _ := tls.LoadX509KeyPair(file("ours/worker.crt"), file("ours/worker.key"))
	config := &tls.Config{RootCAs: x509.NewCertPool(), Certificates: []tls.Certificate{certificate}}
	config.RootCAs.AppendCertsFromPEM(ca)
	fails(t, ask(Options{TLS: config}), ErrDenied)
	config.ServerName = "node-1.weir"
	fails(t, ask(Options{TLS: config}), ErrTargetUnknown)

	plain := files("ours", "ours")
	plain.Servers = servers
	fails(t, open(t, plain).Do(t.Context(), Call{Target: "t", Cost: one}, func(*Grant) error { return nil }), ErrDenied)
}

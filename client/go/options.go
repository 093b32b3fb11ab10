package weir

import (
	"cmp"
	"crypto/tls"
	"log/slog"
	"net/netip"
	"net/url"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"weir.invalid/weir/internal/wire"
)

// Mode says what happens to calls in an outage. In every mode, a call stays deferred if a limit that you enforce yourself is
// known to have no room for it.
type Mode string

const (
	// ModeOpen lets calls go out ungated, and reports them when the cluster is back. It is the default.
	ModeOpen Mode = "open"
	// ModeLocal does that while they fit this client's share of the last known caps.
	ModeLocal Mode = "local"
	// ModeClosed fails calls with [ErrUnavailable].
	ModeClosed Mode = "closed"
)

// Options configure a [Client]. A field that is zero takes its default.
type Options struct {
	// Servers has the client addresses of 1 to 64 nodes or of a load balancer, as host:port or as URLs. One text may hold
	// several, with commas between them. The client learns no further ones. The default is $WEIR_SERVER.
	Servers []string
	// Token is the credential under access control. Without TLS it is sent only to loopback addresses. The default is
	// $WEIR_TOKEN.
	Token string

	// CAFile turns on TLS, and names the cluster's authority in PEM. Its nodes are accepted at any address. CertFile and
	// KeyFile name the client's certificate and key. New connections notice renewed files. Unless TLS or one of the three is
	// set, they are $WEIR_CA, $WEIR_CERT and $WEIR_KEY.
	CAFile, CertFile, KeyFile string
	// TLS turns on TLS with a configuration of your own, in place of the files. It checks host names as usual.
	TLS *tls.Config

	// Mode says what happens in an outage.
	Mode Mode
	// UngatedAfter is how long the cluster must have been silent for an outage: 1 ms to an hour, by default 3 s.
	UngatedAfter time.Duration
	// LocalShare is this client's share of every cap in [ModeLocal]: 0.000001 to 1, by default 0.01. Set it to 1 divided by
	// the number of clients.
	LocalShare float64
	// TryTimeout is how long a node may take before the next is asked, not counting the wait in the queue: 1 ms to 10 s, by
	// default 1 s. Keep it above the round trip plus the policy's horizon.
	TryTimeout time.Duration

	// Logger gets warnings, such as the beginning of an outage. The default is [slog.Default].
	Logger *slog.Logger
}

// withDefaults fills in and checks all but the way to the nodes.
func (o Options) withDefaults() (Options, error) {
	if o.LocalShare != 0 && o.Mode != ModeLocal {
		return o, invalid("LocalShare", "has an effect only with ModeLocal; set Mode, or leave it out")
	}
	if len(o.Servers) == 0 {
		o.Servers = []string{os.Getenv("WEIR_SERVER")}
	}
	if o.TLS == nil && o.CAFile+o.CertFile+o.KeyFile == "" {
		o.CAFile, o.CertFile, o.KeyFile = os.Getenv("WEIR_CA"), os.Getenv("WEIR_CERT"), os.Getenv("WEIR_KEY")
	}
	o.Token = strings.TrimSpace(cmp.Or(o.Token, os.Getenv("WEIR_TOKEN")))
	o.Mode = cmp.Or(o.Mode, ModeOpen)
	o.UngatedAfter = cmp.Or(o.UngatedAfter, ungatedAfterDefault)
	o.LocalShare = cmp.Or(o.LocalShare, localShareDefault)
	o.TryTimeout = cmp.Or(o.TryTimeout, tryTimeoutDefault)
	o.Logger = cmp.Or(o.Logger, slog.Default())
	switch {
	case o.Mode != ModeOpen && o.Mode != ModeLocal && o.Mode != ModeClosed:
		return o, invalid("Mode", `must be "open", "local" or "closed", not %q`, o.Mode)
	case o.UngatedAfter < time.Millisecond || o.UngatedAfter > ungatedAfterMax:
		return o, invalid("UngatedAfter", "must be 1 ms to an hour, such as 3*time.Second, not %v", o.UngatedAfter)
	case o.TryTimeout < time.Millisecond || o.TryTimeout > tryTimeoutMax:
		return o, invalid("TryTimeout", "must be 1 ms to 10 s, such as 2*time.Second, not %v", o.TryTimeout)
	case !(o.LocalShare >= 1e-6 && o.LocalShare <= 1):
		return o, invalid("LocalShare", "must be a fraction from 0.000001 to 1, not %v", o.LocalShare)
	case len(o.Token) > tokenBytesMax || strings.ContainsFunc(o.Token, func(r rune) bool { return r <= ' ' || r > '~' }):
		return o, invalid("Token", "must be what `weir ctl access token` printed: one word of at most %d bytes", tokenBytesMax)
	}
	return o, nil
}

func (o Options) nodes() (*wire.Nodes, error) {
	config, err := o.tlsConfig()
	if err != nil {
		return nil, err
	}
	var urls []string
	for server := range strings.SplitSeq(strings.Join(o.Servers, ","), ",") {
		if server = strings.TrimSpace(server); server == "" {
			continue
		}
		address, err := o.urlOf(server, config != nil)
		if err != nil {
			return nil, err
		}
		if !slices.Contains(urls, address) {
			urls = append(urls, address)
		}
	}
	if len(urls) == 0 || len(urls) > wire.NodesMax {
		return nil, invalid("Servers", "or WEIR_SERVER must name 1 to %d nodes as host:port, not %d", wire.NodesMax, len(urls))
	}
	return wire.NewNodes(urls, o.Token, config, o.TryTimeout), nil
}

func (o Options) tlsConfig() (*tls.Config, error) {
	switch {
	case o.TLS != nil && o.CAFile+o.CertFile+o.KeyFile != "":
		return nil, invalid("TLS", "replaces CAFile, CertFile and KeyFile; set either it or them")
	case o.TLS != nil:
		config := o.TLS.Clone()
		// A configuration that an http.Transport has used before offers HTTP/2, which this client does not speak.
		config.NextProtos = nil
		return config, nil
	case (o.CertFile == "") != (o.KeyFile == ""):
		return nil, invalid("KeyFile", "and CertFile belong together; set both, or neither")
	case o.CAFile == "" && o.CertFile != "":
		return nil, invalid("CAFile", "must name the cluster's authority if there is a CertFile")
	case o.CAFile == "":
		return nil, nil
	}
	config, err := wire.Files{CA: o.CAFile, Cert: o.CertFile, Key: o.KeyFile}.Config(o.Logger)
	if err != nil {
		return nil, invalid(err.Option, "cannot be used: %v", err.Err)
	}
	return config, nil
}

func (o Options) urlOf(server string, hasTLS bool) (string, error) {
	if strings.Contains(server, "@") {
		// Without the text, which may have a password.
		return "", invalid("Servers", "must not have a user or password; set Token instead")
	}
	text, hasScheme := server, strings.Contains(server, "://")
	if !hasScheme && hasTLS {
		text = "https://" + server
	} else if !hasScheme {
		text = "http://" + server
	}
	address, err := url.Parse(text)
	if err != nil || address.Hostname() == "" || (address.Scheme != "http" && address.Scheme != "https") ||
		strings.ContainsAny(text, "?#") || (address.Host[0] != '[' && strings.Contains(address.Hostname(), ":")) {
		return "", invalid("Servers", "must have addresses such as 127.0.0.1:7400 or [::1]:7400, not %q", server)
	}
	port, err := strconv.ParseUint(address.Port(), 10, 16)
	ip, _ := netip.ParseAddr(address.Hostname())
	switch {
	case (err != nil || port == 0) && (!hasScheme || address.Port() != ""):
		return "", invalid("Servers", "must have a port from 1 to 65535 in %q; a node's default is 7400", server)
	case address.Scheme == "http" && hasTLS:
		return "", invalid("Servers", "has %q although TLS is on; leave out http://", server)
	case address.Scheme == "http" && o.Token != "" && !ip.IsLoopback() && !strings.EqualFold(address.Hostname(), "localhost"):
		return "", invalid("Token", "would travel to %q in the clear; set CAFile", server)
	}
	return strings.TrimRight(address.String(), "/"), nil
}

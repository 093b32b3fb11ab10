package wire

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"regexp"
	"slices"
	"sync"
	"time"
)

const (
	// As at the nodes. A bundle of all public authorities has a fifth of it.
	fileBytesMax = 1 << 20
	// New connections read the files again at most this often, so that renewed certificates need no restart.
	rereadEvery = 5 * time.Second
)

var nodeName = regexp.MustCompile(`^node-[0-9]+\.weir$`)

// Files names the PEM files of a client. Cert and Key may both be empty.
type Files struct{ CA, Cert, Key string }

// FileError says which of the files cannot be used.
type FileError struct {
	Option string
	Err    error
}

type credentials struct {
	authorities *x509.CertPool
	certificate tls.Certificate
}

// Config reads the files, and returns a configuration that accepts the nodes of that authority at any address.
func (f Files) Config(log *slog.Logger) (*tls.Config, *FileError) {
	last, err := f.read()
	if err != nil {
		return nil, err
	}
	var mu sync.Mutex
	readAt := time.Now()
	current := func() *credentials {
		mu.Lock()
		defer mu.Unlock()
		if time.Since(readAt) >= rereadEvery && f.areRegular() {
			readAt = time.Now()
			if renewed, err := f.read(); err == nil {
				last = renewed
			} else {
				log.Warn("weir: keeping the earlier certificates", "option", err.Option, "error", err.Err)
			}
		}
		return last
	}
	return &tls.Config{
		MinVersion: tls.VersionTLS13,
		// Nodes move, so VerifyConnection checks for a node's name in place of the host's.
		InsecureSkipVerify:   true,
		VerifyConnection:     func(state tls.ConnectionState) error { return current().verify(state.PeerCertificates) },
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &current().certificate, nil },
	}, nil
}

// areRegular is false if one is a pipe, which can be read only once.
func (f Files) areRegular() bool {
	return !slices.ContainsFunc([]string{f.CA, f.Cert, f.Key}, func(path string) bool {
		info, err := os.Stat(path)
		return err == nil && !info.Mode().IsRegular()
	})
}

func (f Files) read() (*credentials, *FileError) {
	read := &credentials{authorities: x509.NewCertPool()}
	ca, err := readFile(f.CA)
	if err == nil && !read.authorities.AppendCertsFromPEM(ca) {
		err = fmt.Errorf("%q has no certificate in PEM; give the ca.crt of the cluster", f.CA)
	}
	if err != nil {
		return nil, &FileError{"CAFile", err}
	}
	if f.Cert == "" {
		return read, nil
	}
	cert, err := readFile(f.Cert)
	if err != nil {
		return nil, &FileError{"CertFile", err}
	}
	key, err := readFile(f.Key)
	if err != nil {
		return nil, &FileError{"KeyFile", err}
	}
	if read.certificate, err = tls.X509KeyPair(cert, key); err != nil {
		return nil, &FileError{"CertFile", fmt.Errorf("%q and %q must be a certificate and its key in PEM: %w", f.Cert, f.Key, err)}
	}
	return read, nil
}

func readFile(path string) ([]byte, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	content, err := io.ReadAll(io.LimitReader(file, fileBytesMax+1))
	if len(content) > fileBytesMax {
		return nil, fmt.Errorf("%q is larger than 1 MiB", path)
	}
	return content, err
}

// verify needs at least one certificate, which crypto/tls ensures for a server.
func (c *credentials) verify(chain []*x509.Certificate) error {
	options := x509.VerifyOptions{Roots: c.authorities, Intermediates: x509.NewCertPool()}
	for _, intermediate := range chain[1:] {
		options.Intermediates.AddCert(intermediate)
	}
	_, err := chain[0].Verify(options)
	if err == nil && !slices.ContainsFunc(chain[0].DNSNames, nodeName.MatchString) {
		err = errors.New("it has no name like node-1.weir, so it is not a node's")
	}
	if err != nil {
		return &tls.CertificateVerificationError{UnverifiedCertificates: chain, Err: err}
	}
	return nil
}

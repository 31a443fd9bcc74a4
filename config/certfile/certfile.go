// SPDX-License-Identifier: Apache-2.0

package certfile

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/internal/bounded"
	"github.com/pgquorum/pgquorum/internal/textfile"
)

// pollInterval paces the reads. Notifications would miss a network share, and a link that is replaced further up.
const pollInterval = 2 * time.Second

// Pair names the PEM files of a certificate and its key. The zero value stands for no certificate.
type Pair struct{ Cert, Key string }

// Load reads the certificate. It returns nil for the zero Pair.
func (p Pair) Load() (*tls.Certificate, error) {
	if p == (Pair{}) {
		return nil, nil
	}
	chain, err := readPEM(p.Cert)
	if err != nil {
		return nil, fmt.Errorf("read PGQUORUM_GATEWAY_TLS_CERT_FILE: %w", err)
	}
	key, err := readPEM(p.Key)
	if err != nil {
		return nil, fmt.Errorf("read PGQUORUM_GATEWAY_TLS_KEY_FILE: %w", err)
	}
	cert, err := tls.X509KeyPair(chain, key)
	switch {
	case err != nil && bytes.Contains(key, []byte("ENCRYPTED")):
		return nil, fmt.Errorf("the key in %s has a passphrase: remove it with `openssl pkey`", p.Key)
	case err != nil:
		return nil, fmt.Errorf("%s must begin with the gateway's certificate, and %s must hold its key, both in PEM: %w", p.Cert, p.Key, err)
	case len(cert.Certificate) < bytes.Count(chain, []byte("-----BEGIN CERTIFICATE-----")):
		return nil, fmt.Errorf("a certificate in %s is damaged or incomplete: copy the file again", p.Cert)
	}
	return &cert, nil
}

func readPEM(path string) ([]byte, error) {
	text, err := bounded.ReadSettingFile(path)
	switch {
	case errors.Is(err, fs.ErrPermission):
		return nil, fmt.Errorf("%w: let user %d read it", err, os.Geteuid())
	case errors.Is(err, fs.ErrNotExist):
		return nil, fmt.Errorf("%w: mount its directory, and the target if it is a link", err)
	}
	return []byte(strings.ReplaceAll(textfile.Decode(text), textfile.Mark, "")), err // each part of a chain may have brought one
}

// Follow passes the certificate to use, at once and after each renewal until ctx ends. Call it without root's privileges, so
// that files which need them fail now, and not at their renewal.
func (p Pair) Follow(ctx context.Context, use func(*tls.Certificate), log *slog.Logger) error {
	cert, err := p.Load()
	if cert == nil {
		return err
	}
	f := &follower{files: p, use: use, log: log}
	f.adopt(cert)
	go func() {
		for tick := time.Tick(pollInterval); ; {
			select {
			case <-ctx.Done():
				return
			case <-tick:
				f.poll()
			}
		}
	}()
	return nil
}

type follower struct {
	files Pair
	use   func(*tls.Certificate)
	log   *slog.Logger

	current *tls.Certificate // the last good one
	warned  string           // the trouble that was logged last
}

func (f *follower) adopt(cert *tls.Certificate) {
	f.current = cert
	f.use(cert)
	f.log.Info("clients get your certificate", "path", f.files.Cert, "expires", cert.Leaf.NotAfter.Format(time.DateOnly))
}

func (f *follower) poll() {
	trouble := ""
	switch cert, err := f.files.Load(); {
	case err != nil:
		trouble = "the last good one stays in use: " + err.Error()
	case !slices.EqualFunc(cert.Certificate, f.current.Certificate, bytes.Equal):
		f.adopt(cert)
	case time.Now().After(cert.Leaf.NotAfter):
		trouble = f.files.Cert + " has expired: renew it, and mount its directory, because a mounted file does not show its replacement"
	}
	if trouble != "" && trouble != f.warned {
		f.log.Warn("your certificate needs attention", "reason", trouble)
	}
	f.warned = trouble
}

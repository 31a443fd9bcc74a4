// SPDX-License-Identifier: Apache-2.0

package sockets

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"reflect"
	"sync/atomic"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/config/certfile"
	"github.com/pgquorum/pgquorum/internal/poll"
)

// A gateway that stands in for a single server ends its clients' TLS, and they may verify that server's own
// certificate. So it fetches the certificate and its key from a node, over a Unix socket that both containers mount. If
// it cannot use them, or logins depend on the encryption ending at Postgres, as with client certificates, it passes
// encrypted connections through unread.

const (
	pathTLS     = "/server-tls" // only on CommandSocket, whose users can read the key's file anyway
	tlsInterval = 2 * time.Second
)

// serverTLS is what a node's Postgres offers clients with TLS. The zero value stands for the cluster's certificate.
type serverTLS struct {
	Chain [][]byte `json:"chain,omitempty"` // of the user's certificate, in DER
	Key   []byte   `json:"key,omitempty"`   // in PKCS #8

	Passthrough string `json:"passthrough,omitempty"` // why a gateway cannot terminate TLS in its place
}

// ShareTLS adds the route by which a gateway's container gets the server's certificate to a node's commands. current
// returns its files, which are empty unless it is the user's.
func ShareTLS(commands http.Handler, current func() (cert, key string, loginsNeedPassthrough bool)) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != pathTLS {
			commands.ServeHTTP(w, r)
			return
		}
		cert, key, loginsNeedPassthrough := current()
		offer := loadServerTLS(certfile.Pair{Cert: cert, Key: key})
		if loginsNeedPassthrough {
			offer.Passthrough = "the server has ssl_ca_file, or a rule with cert, gss or oauth"
		}
		_ = json.NewEncoder(w).Encode(offer) // fails only if the gateway has gone
	})
}

func loadServerTLS(files certfile.Pair) serverTLS {
	if files == (certfile.Pair{}) {
		return serverTLS{}
	}
	unusable := serverTLS{Passthrough: fmt.Sprintf("the gateway cannot use %s with %s, which needs a matching key without a passphrase", files.Cert, files.Key)}
	cert, err := files.Load()
	if err != nil {
		return unusable
	}
	key, err := x509.MarshalPKCS8PrivateKey(cert.PrivateKey)
	if err != nil {
		return unusable
	}
	return serverTLS{Chain: cert.Certificate, Key: key}
}

// certificate returns nil unless it is the user's.
func (s serverTLS) certificate() (*tls.Certificate, error) {
	if len(s.Chain) == 0 {
		return nil, nil
	}
	leaf, err := x509.ParseCertificate(s.Chain[0])
	if err != nil {
		return nil, err
	}
	key, err := x509.ParsePKCS8PrivateKey(s.Key)
	if err != nil {
		return nil, err
	}
	return &tls.Certificate{Certificate: s.Chain, PrivateKey: key, Leaf: leaf}, nil
}

// PrimaryTLS lets the clients from the network find the TLS of the server that the gateway stands in for (PROTOCOL 16.41).
// The zero value knows nothing until Follow runs.
type PrimaryTLS struct {
	current atomic.Pointer[serverTLS] // nil: no primary was asked yet
}

// PassesThrough reports whether a client's encryption has to end at the server, and whether that is known yet.
func (p *PrimaryTLS) PassesThrough() (yes, known bool) {
	current := p.current.Load()
	return current != nil && current.Passthrough != "", current != nil
}

// Follow passes the primary's certificate to use at each change until ctx ends, or nil if it is not the user's.
func (p *PrimaryTLS) Follow(ctx context.Context, nodes Nodes, use func(*tls.Certificate), log *slog.Logger) {
	for ctx.Err() == nil {
		p.refresh(ctx, nodes, use, log)
		pause := tlsInterval
		if p.current.Load() == nil { // clients wait for the first answer
			pause = retryDelay
		}
		poll.Sleep(ctx, pause)
	}
}

func (p *PrimaryTLS) refresh(ctx context.Context, nodes Nodes, use func(*tls.Certificate), log *slog.Logger) {
	primary := nodes.Primary()
	if primary == "" {
		return
	}
	asked := primary
	// The primary is on another machine, but the nodes of one project have the same files and settings.
	if !nodes.isMounted(primary) { // so ask one here
		asked = cmp.Or(nodes.choose(ctx), primary)
	}
	next, cert, err := askServerTLS(ctx, nodes, asked)
	if err != nil {
		log.Debug("could not ask for the server's certificate", "peer", string(asked), "err", err)
		neverAnswers := !errors.Is(err, context.DeadlineExceeded) // such as a node that shares no sockets
		if neverAnswers {
			p.current.CompareAndSwap(nil, &serverTLS{})
		}
		return
	}
	if reflect.DeepEqual(p.current.Load(), &next) {
		return
	}
	use(cert)
	p.current.Store(&next)
	switch {
	case next.Passthrough != "":
		log.Info("clients with TLS are passed through, so their sessions end when the primary changes", "reason", next.Passthrough)
	case cert != nil:
		log.Info("clients get the server's own certificate", "expires", cert.Leaf.NotAfter.Format(time.DateOnly))
	}
}

func askServerTLS(ctx context.Context, nodes Nodes, node cluster.NodeName) (offer serverTLS, cert *tls.Certificate, err error) {
	err = nodes.get(ctx, node, pathTLS, &offer)
	if err != nil {
		return offer, nil, err
	}
	cert, err = offer.certificate()
	return offer, cert, err
}

// SPDX-License-Identifier: Apache-2.0

package transport

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"syscall"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// A missing link between two nodes usually has a simple cause, such as a wrong name, a closed port or another secret,
// which the errors of DNS and TLS do not name. This file turns them into a cause and a remedy, for the log and the
// status. A "mismatch" is a peer that runs, but does not belong to the same cluster as this node.

// failedDial is why a peer has no link, and since when.
type failedDial struct {
	reason   string
	since    time.Time
	mismatch cluster.Mismatch
	refused  bool // the peer runs, and one side refuses the link
}

// notFoundError is the error of a peer's configured address, when its last known one has failed too.
type notFoundError struct {
	error
	last string
}

func (e *notFoundError) Unwrap() error { return e.error }

// errSlowHandshake marks a timeout after the connection was accepted, which shows that the port is open.
var errSlowHandshake = errors.New("the handshake is slow")

// answeredAs reports whether a failed handshake was with a node of this name.
func answeredAs(name cluster.NodeName, err error) bool {
	if e, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
		return len(e.UnverifiedCertificates) > 0 && slices.Contains(e.UnverifiedCertificates[0].DNSNames, string(name))
	}
	return errors.As(err, &refusal{}) || isRemoteAlert(err)
}

// Unreached returns the cause and remedy for each peer that could not be dialled. Peers with a link are omitted.
func (t *Transport) Unreached() map[cluster.NodeName]string {
	t.mu.RLock()
	defer t.mu.RUnlock()
	why := make(map[cluster.NodeName]string, len(t.unreached))
	for name, f := range t.unreached {
		why[name] = f.reason
	}
	return why
}

// Refusals lists those of Unreached that have answered under their name: they run, and one side refuses the link.
func (t *Transport) Refusals() (names []cluster.NodeName) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	for name, f := range t.unreached {
		if f.refused {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// recordDialError records and logs why a peer has no link. It logs once a minute per kind of error, so that an early
// DNS failure does not hide a wrong secret. A peer that may still be starting gets a grace period.
func (t *Transport) recordDialError(p Peer, err error) {
	kind, text := t.explainDialError(p, err)
	if lost, ok := errors.AsType[*notFoundError](err); ok {
		text += " (it was last reached at " + lost.last + ")"
	}
	t.mu.Lock()
	before := t.unreached[p.Name]
	since := before.since
	if since.IsZero() {
		since = time.Now()
	}
	now := failedDial{reason: text, since: since, mismatch: mismatchOf(err), refused: answeredAs(p.Name, err)}
	if kind == "secret" {
		now.mismatch = cluster.OtherSecret
	}
	t.unreached[p.Name] = now
	t.mu.Unlock()
	if now.mismatch != before.mismatch {
		t.opts.Mismatch(p.Name, now.mismatch)
	}
	if slices.Contains([]string{"name", "listen", "silent", "other"}, kind) && time.Since(since) < t.opts.Patience {
		return
	}
	t.warnThrottled("dial "+string(p.Name)+" "+kind, "peer is not reachable", "peer", string(p.Name), "reason", text, "err", err)
}

// clearDialError forgets why a peer could not be dialled.
func (t *Transport) clearDialError(name cluster.NodeName) {
	t.mu.Lock()
	before := t.unreached[name]
	delete(t.unreached, name)
	t.mu.Unlock()
	if before.mismatch != "" {
		t.opts.Mismatch(name, "")
	}
	t.logThrottle.forget("dial " + string(name) + " ")
}

func mismatchOf(err error) cluster.Mismatch {
	if m, ok := errors.AsType[*MismatchError](err); ok {
		return m.Mismatch
	}
	return ""
}

// explainDialError turns a dial error into a kind and a message that names what to fix.
func (t *Transport) explainDialError(p Peer, err error) (kind, text string) {
	address := net.JoinHostPort(p.Host, strconv.Itoa(p.Port))
	var (
		name    *net.DNSError
		cert    *tls.CertificateVerificationError
		garbage tls.RecordHeaderError
		no      refusal
	)
	switch {
	case errors.As(err, &name) && name.IsNotFound:
		return "name", fmt.Sprintf("the network does not know the name %s: is its container started?", p.Host)
	case errors.As(err, &name):
		return "name", fmt.Sprintf("the name %s cannot be looked up: %s", p.Host, name.Err)
	case errors.As(err, &cert):
		return t.explainCertError(p, cert)
	case errors.As(err, &no):
		return "refused", no.err.Error()
	case errors.As(err, &garbage):
		return "stranger", fmt.Sprintf("what listens on %s is not a pgquorum node", address)
	case isRemoteAlert(err):
		return "distrusted", fmt.Sprintf("%s refuses this node's certificate (%v)", p.Name, err)
	case errors.Is(err, errSlowHandshake):
		return "silent", fmt.Sprintf("%s is open, but answers too slowly: that node is overloaded or frozen, or the network loses packets", address)
	case errors.Is(err, syscall.ECONNREFUSED):
		return "listen", fmt.Sprintf("nothing listens on %s (connection refused)", address)
	case errors.Is(err, syscall.EHOSTUNREACH), errors.Is(err, syscall.ENETUNREACH), isTimeout(err):
		return "silent", fmt.Sprintf("no answer from %s: its machine is off or frozen, or a firewall blocks that port (PGQUORUM_RAFT_PORT)", address)
	}
	return "other", err.Error()
}

func isTimeout(err error) bool {
	var t net.Error
	return errors.As(err, &t) && t.Timeout()
}

// isRemoteAlert reports whether the peer aborted the handshake with a TLS alert, that is, rejected our certificate.
// crypto/tls marks such errors only by the name of the operation.
func isRemoteAlert(err error) bool {
	var op *net.OpError
	return errors.As(err, &op) && op.Op == "remote error"
}

const hostnameHint = "give each container its own hostname (or PGQUORUM_NODE), the one that PGQUORUM_PEERS has for it"

// explainCertError uses the presented certificate to tell apart a node with another secret, a node with another name,
// and a foreign service. The certificate is not trusted: it only selects the message.
func (t *Transport) explainCertError(p Peer, e *tls.CertificateVerificationError) (kind, text string) {
	kind = "certificate"
	if len(e.UnverifiedCertificates) == 0 {
		return kind, e.Error()
	}
	theirs := e.UnverifiedCertificates[0]
	called := cluster.NodeName("")
	if len(theirs.DNSNames) > 0 {
		called = cluster.NodeName(theirs.DNSNames[0])
	}
	own := t.ownCertificate()
	// Verify without the name: x509 checks the name first, and would then skip the signature.
	between := x509.NewCertPool()
	for _, c := range e.UnverifiedCertificates[1:] {
		between.AddCert(c)
	}
	_, err := theirs.Verify(x509.VerifyOptions{Roots: t.opts.clientTLS().RootCAs, Intermediates: between})
	switch {
	case err != nil && (own == nil || !bytes.Equal(own.RawIssuer, theirs.RawIssuer)):
		return kind, fmt.Sprintf("what listens on %s is not a pgquorum node (its certificate is for %s)",
			net.JoinHostPort(p.Host, strconv.Itoa(p.Port)), theirs.Subject)
	case err != nil:
		return "secret", fmt.Sprintf("%s has another PGQUORUM_SECRET than this node: give every node the same", p.Name)
	case own != nil && bytes.Equal(own.Raw, theirs.Raw):
		return kind, fmt.Sprintf("the name %s leads back to this container, which is called %s: %s", p.Host, called, hostnameHint)
	case called == t.opts.Self:
		return kind, fmt.Sprintf("the container reached as %s is called %s, as this one is: %s", p.Host, called, hostnameHint)
	}
	return kind, fmt.Sprintf("the container reached as %s is called %s: %s", p.Host, called, hostnameHint)
}

func (t *Transport) ownCertificate() *x509.Certificate {
	if c := t.opts.clientTLS().Certificates; len(c) > 0 && len(c[0].Certificate) > 0 {
		if own, err := x509.ParseCertificate(c[0].Certificate[0]); err == nil {
			return own
		}
	}
	return nil
}

// explainAcceptError returns the likely reason why an incoming connection did not become a link.
func explainAcceptError(err error) string {
	var cert *tls.CertificateVerificationError
	var garbage tls.RecordHeaderError
	var no refusal
	switch {
	case errors.As(err, &no):
		return no.err.Error()
	case errors.As(err, &cert):
		return "it has another PGQUORUM_SECRET, or is not a node of this cluster"
	case isRemoteAlert(err):
		return "it rejected this node's certificate: another PGQUORUM_SECRET, or another name, there or here; " +
			"for a gateway another PGQUORUM_GATEWAY_KEY"
	case errors.As(err, &garbage):
		return "it is not a pgquorum node"
	}
	return "it did not introduce itself as a node"
}

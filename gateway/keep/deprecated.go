// SPDX-License-Identifier: Apache-2.0

// Package keep forwards the names of release 0.1.0 to internal/pgsession.
//
// Deprecated: It only keeps programs compiling that were written against that release.
package keep

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"net"

	"github.com/pgquorum/pgquorum/internal/pgsession"
)

func Binding(cert *x509.Certificate) []byte { return pgsession.ChannelBinding(cert) }

const CancelRequest = pgsession.CancelRequest

type Check = pgsession.SCRAMServer

type Client = pgsession.Client

type Conn = pgsession.Conn

const DirectTLS = pgsession.DirectTLS

var ErrPassword = pgsession.ErrPassword

const GSSRequest = pgsession.GSSRequest

func Greet(ctx context.Context, client net.Conn, first []byte, conf *tls.Config) (*pgsession.Client, error) {
	return pgsession.ReadStartup(ctx, client, first, conf)
}

type Login = pgsession.SCRAMClient

const NameMax = pgsession.NameMax

func NewSession() *pgsession.Session { return pgsession.NewSession() }

func Nobody(user string, secret []byte) pgsession.Verifier {
	return pgsession.MockVerifier(user, secret)
}

func ParseVerifier(s string) (pgsession.Verifier, error) { return pgsession.ParseVerifier(s) }

type Refused = pgsession.RefusedError

const Scram = pgsession.Scram

const ScramPlus = pgsession.ScramPlus

type Server = pgsession.Server

type Session = pgsession.Session

const TLSRequest = pgsession.TLSRequest

type Verdict = pgsession.Verdict

type Verifier = pgsession.Verifier

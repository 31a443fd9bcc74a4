// SPDX-License-Identifier: Apache-2.0

package gateway

import "crypto/tls"

// UseCertificate shows new clients a certificate of the user's instead of the cluster's, wherever the gateway terminates TLS.
func (g *Gateway) UseCertificate(cert *tls.Certificate) { g.ownCertificate.Store(cert) }

// handshakeConfig returns conf with the user's certificate, if there is one. Each handshake gets a copy, so that a renewal
// cannot come between it and its channel binding.
func (g *Gateway) handshakeConfig(conf *tls.Config) *tls.Config {
	if own := g.ownCertificate.Load(); own != nil {
		conf = conf.Clone()
		conf.Certificates, conf.SessionTicketsDisabled = []tls.Certificate{*own}, true
	}
	return conf
}

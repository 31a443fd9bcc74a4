// SPDX-License-Identifier: Apache-2.0

package sockets

import (
	"bytes"
	"crypto/tls"
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/config/certs"
)

// serveCommands replaces what a node answers.
func (l *lab) serveCommands(node cluster.NodeName, h http.Handler) {
	os.Remove(l.path(node, CommandSocket))
	go http.Serve(l.listen("unix", l.path(node, CommandSocket)), h)
}

// TestPrimaryTLS: the gateway shows what the primary would, or lets the primary show it (PROTOCOL 16.41).
func TestPrimaryTLS(t *testing.T) {
	l, dir := newLab(t, time.Minute), t.TempDir()
	leaves := map[string][]byte{}
	for _, name := range []string{"first", "renewed"} {
		files, err := certs.PostgresOf(cluster.KeySeed{Generation: 1, Seed: name}, "db")
		pair, pairErr := tls.X509KeyPair(files.Cert, files.Key)
		err = errors.Join(err, pairErr, os.WriteFile(filepath.Join(dir, name+".crt"), files.Cert, 0o600), os.WriteFile(filepath.Join(dir, name+".key"), files.Key, 0o600))
		if err != nil {
			t.Fatal(err)
		}
		leaves[name] = pair.Certificate[0]
	}
	var primary PrimaryTLS
	var shown []byte
	refresh := func() {
		primary.refresh(t.Context(), l.Nodes, func(cert *tls.Certificate) {
			shown = nil
			if cert != nil {
				shown = cert.Certificate[0]
			}
		}, l.Log)
	}
	refresh()
	if _, known := primary.PassesThrough(); known {
		t.Error("the answer is known before there is a primary")
	}
	l.elect("a")
	for _, c := range []struct {
		name, cert, key string
		older, logins   bool
		shows           string
		passes          bool
	}{
		{name: "an older node", older: true},
		{name: "the user's certificate", cert: "first", key: "first", shows: "first"},
		{name: "a node that does not answer", older: true, shows: "first"},
		{name: "half a renewal", cert: "renewed", key: "first", passes: true},
		{name: "a renewal", cert: "renewed", key: "renewed", shows: "renewed"},
		{name: "client certificates", cert: "renewed", key: "renewed", logins: true, shows: "renewed", passes: true},
		{name: "the cluster's certificate"},
	} {
		node := http.NotFoundHandler()
		if !c.older {
			node = ShareTLS(node, func() (cert, key string, logins bool) {
				if c.cert == "" {
					return "", "", c.logins
				}
				return filepath.Join(dir, c.cert+".crt"), filepath.Join(dir, c.key+".key"), c.logins
			})
		}
		l.serveCommands("a", node)
		refresh()
		passes, known := primary.PassesThrough()
		if right := bytes.Equal(shown, leaves[c.shows]); !known || passes != c.passes || !right {
			t.Errorf("%s: known: %t, passes through: %t, shows the right certificate: %t", c.name, known, passes, right)
		}
	}
}

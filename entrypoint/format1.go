// SPDX-License-Identifier: Apache-2.0

package main

import (
	"cmp"
	"context"
	"time"

	"github.com/pgquorum/pgquorum/config"
	"github.com/pgquorum/pgquorum/config/certs"
	"github.com/pgquorum/pgquorum/volume"
	"github.com/pgquorum/pgquorum/volume/format1"
)

// The first release, 950565f, whose state has format 1, took settings that are refused today. A cluster that it has
// formed must still start with them, but no other. So they are accepted only with proof of such a cluster: from this
// node's volume or, if that is empty, from a peer.

// format1ProbeTimeout is how long a node with an empty volume probes its peers for a migrated cluster before it rejects
// the old settings.
const format1ProbeTimeout = 3 * time.Second

// parseMember reads a member's configuration. It accepts the settings of release 950565f if that release formed the
// cluster (PROTOCOL 2.5.f). It changes nothing on the volume.
func parseMember(ctx context.Context, env, args []string, hostname string, read func(string) ([]byte, error)) (config.Config, []config.Warning, error) {
	cfg, warnings, err := config.Parse(env, args, hostname, read)
	if err == nil {
		return cfg, warnings, nil
	}
	if old, oldWarnings, oldErr := config.ParseFormat1(env, args, hostname, read); oldErr == nil && (hasFormat1Volume(old, env) || hasFormat1Peer(ctx, old)) {
		return old, oldWarnings, nil
	}
	return cfg, warnings, err
}

func hasFormat1Volume(cfg config.Config, env []string) (found bool) {
	stateDir := cmp.Or(cfg.StateDir, volume.WitnessStateDir)
	if !cfg.Witness() {
		asked, _ := volumeRequest(env, cfg.Postgres.DataDir)
		asked.StateDir, asked.Member = cfg.StateDir, true
		facts, err := inspectVolume(asked)
		if err != nil {
			return false
		}
		stateDir = volume.FindLayout(asked, facts).StateDir
	}
	detect := func() (err error) {
		found, err = format1.OnVolume(stateDir)
		return err
	}
	return (detect() == nil || unprivilegedUser().runAs(detect) == nil) && found // root may lack CAP_DAC_READ_SEARCH
}

// hasFormat1Peer asks the peers in a TLS handshake, with the member certificate that is derived from the secret.
func hasFormat1Peer(ctx context.Context, cfg config.Config) bool {
	// That release took a secret verbatim, with any quotes or carriage return, and later ones clean it, so both
	// spellings are used. SecretAlso is a second secret that is accepted while the first is being changed.
	key, err := certs.StretchKey(cfg.Secret.Reveal(), cfg.Verbatim.Secret.Reveal())
	var others []certs.Key
	if err == nil && !cfg.SecretAlso.Empty() {
		others = make([]certs.Key, 1)
		others[0], err = certs.StretchKey(cfg.SecretAlso.Reveal(), cfg.Verbatim.SecretAlso.Reveal())
	}
	if err != nil {
		return false
	}
	id, err := key.Member(cfg.Self.Name, others...)
	if err != nil {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, format1ProbeTimeout)
	defer cancel()
	return format1.AmongPeers(ctx, cfg.Members, id.ClientTLS)
}

// SPDX-License-Identifier: Apache-2.0

package secrets

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/config"
	"github.com/pgquorum/pgquorum/config/certs"
)

// Members authenticate their links with certificates that are derived from PGQUORUM_SECRET, and gateways with ones from
// PGQUORUM_GATEWAY_KEY. A key cannot change in all processes at the same instant. So during a rotation, a process
// accepts a Ring of keys: the current one, and the former ones until every holder, that is everybody who needs the key,
// has the current one.
//
// Each change publishes another immutable Set, so a TLS handshake never waits for the slow derivation (stretching) of a
// key.

// Set is the secrets in force at one time. It is immutable. Besides Current, a Ring has up to three kinds of accepted
// keys: former ones, which some holder may still use; next, which `pgquorum accept-secret` has announced because
// restarted containers will come back with it; and also, which PGQUORUM_SECRET_ALSO configures.
type Set struct {
	Config            *config.Config
	Members, Gateways Ring            // the keys of PGQUORUM_SECRET, and those of PGQUORUM_GATEWAY_KEY
	Member, Gateway   *certs.Identity // this process' certificate from each ring; nil: there is no such key
	GatewayKeys       string          // Gateways.Fingerprints

	Replaced chan struct{} // closed when there is a newer Set
}

// Rotating reports whether a key is accepted that the configuration does not have.
func (s *Set) Rotating() bool {
	return len(s.Members.former)+len(s.Members.next)+len(s.Gateways.former)+len(s.Gateways.next) > 0
}

func (s *Set) ring(variable string) *Ring {
	if variable == GatewayKeyVariable {
		return &s.Gateways
	}
	return &s.Members
}

// Keeper holds the secrets of a process. It is safe for concurrent use.
type Keeper struct {
	name      cluster.NodeName
	source    Source // reads the files of the _FILE variables, and parses the configuration again
	log       *slog.Logger
	stretched stretchedKeys

	changing sync.Mutex // serializes the changes; readers take no lock
	current  atomic.Pointer[Set]
}

// New derives the certificates of name. source may be nil. dir, if not empty, is where it may keep what speeds up the
// next start.
func New(name cluster.NodeName, cfg config.Config, source Source, dir string, log *slog.Logger) (*Keeper, error) {
	k := &Keeper{name: name, source: source, log: log, stretched: stretchedKeys(dir)}
	k.current.Store(&Set{Config: &config.Config{}, Replaced: make(chan struct{})})
	return k, k.adopt(&cfg)
}

// UseDir replaces the directory that New has got.
func (k *Keeper) UseDir(dir string) {
	k.changing.Lock()
	defer k.changing.Unlock()
	k.stretched = stretchedKeys(dir)
}

// Current never waits.
func (k *Keeper) Current() *Set { return k.current.Load() }

// Reload reads the files again, and names the variables that have changed. After an error none has. notes are advice
// for the operator, such as that a replaced file is out of reach.
func (k *Keeper) Reload() (changed, notes []string, err error) {
	if k.source == nil {
		return nil, nil, nil
	}
	k.changing.Lock()
	defer k.changing.Unlock()
	cfg, notes, err := k.source()
	if bad, ok := errors.AsType[*config.Error](err); ok {
		err = fmt.Errorf("%s: %s", bad.Problems[0].Variable, bad.Problems[0].Rule)
	}
	if err == nil {
		changed, err = differences(k.Current().Config, &cfg)
	}
	if err == nil && len(changed) > 0 {
		if err = k.adopt(&cfg); err == nil {
			k.log.Info("new secrets are in use", "name", strings.Join(changed, ", "))
		}
	}
	if err != nil {
		return nil, notes, fmt.Errorf("the old secrets stay in use: %w", err)
	}
	return changed, notes, nil
}

// differences names the secrets that have changed. It refuses to turn a feature on or off: an empty file is more likely
// the result of a failed command. Only PGQUORUM_SECRET_ALSO may come and go, since it merely adds a key.
func differences(old, cfg *config.Config) (changed []string, err error) {
	was, now := reloadable(old), reloadable(cfg)
	for _, name := range slices.Sorted(maps.Keys(now)) {
		if was[name].Empty() != now[name].Empty() && name != alsoVariable {
			return nil, fmt.Errorf("%s: its file is or was empty, and only a restart sets or unsets it", name)
		}
		if was[name] != now[name] {
			changed = append(changed, name)
		}
	}
	return changed, nil
}

// adopt puts a configuration into force. It derives only the keys that have changed.
func (k *Keeper) adopt(cfg *config.Config) (err error) {
	// A secret has two spellings: clean, without quotes and white space, and verbatim, as version 0.1.0 reads it. The
	// key has both, so that links with that version work. verbatim is empty if they are equal.
	stretch := func(file string, clean, verbatim config.Secret) certs.Key {
		if cfg.InPlace { // its secret is random, and no certificate leaves the process
			return certs.Key{Clean: []byte(clean.Reveal())}
		}
		key, failed := k.stretched.stretch(file, clean, verbatim)
		err = errors.Join(err, failed)
		return key
	}
	s := *k.Current()
	if cfg.Secret != s.Config.Secret { // rotated keeps the replaced key as a former one
		s.Members = s.Members.rotated(stretch("secret", cfg.Secret, cfg.Verbatim.Secret))
	}
	if cfg.SecretAlso.Empty() {
		s.Members.also = nil
	} else if cfg.SecretAlso != s.Config.SecretAlso {
		s.Members.also = []certs.Key{stretch("secret-also", cfg.SecretAlso, cfg.Verbatim.SecretAlso)}
	}
	if cfg.GatewayKey != s.Config.GatewayKey {
		s.Gateways = s.Gateways.rotated(stretch("gateway-key", cfg.GatewayKey, cfg.Verbatim.GatewayKey))
	}
	s.Config = cfg
	if err != nil {
		return err
	}
	return k.publish(s)
}

// publish derives the certificates of s, makes it the current Set, and wakes those who wait for a change.
func (k *Keeper) publish(s Set) (err error) {
	if !s.Config.Secret.Empty() {
		s.Member, err = s.Members.Current.Member(k.name, s.Members.Others()...)
	}
	if err == nil && !s.Config.GatewayKey.Empty() {
		s.Gateway, err = s.Gateways.Current.Gateway(k.name, s.Gateways.Others()...)
	}
	if err == nil {
		s.GatewayKeys, s.Replaced = s.Gateways.Fingerprints(), make(chan struct{})
		close(k.current.Swap(&s).Replaced)
	}
	return err
}

// Retire stops accepting the former values of a variable if all holders have the current one. It returns what is left
// to do in a rotation, or "". h has the fingerprint of each holder's current key.
func (k *Keeper) Retire(variable string, h Holders) (unfinished string) {
	k.changing.Lock()
	defer k.changing.Unlock()
	s := *k.Current()
	r := s.ring(variable)
	if names := r.lacking(h); len(names) > 0 {
		return fmt.Sprintf("the old %s is still accepted, until the new one is in use on %s", variable, strings.Join(names, ", "))
	}
	if len(r.former) > 0 {
		r.former = nil
		if err := k.publish(s); err != nil {
			return fmt.Sprintf("the old %s is still accepted: %v", variable, err)
		}
		k.log.Info("the old secret is no longer accepted", "name", variable)
	}
	if len(r.next) > 0 { // an announced key that has not become the current one
		return fmt.Sprintf("a second %s is accepted until the container is recreated", variable)
	}
	return ""
}

// Rerun calls run with a secret, and cancels and repeats it whenever that has changed.
func (k *Keeper) Rerun(ctx context.Context, of func(*config.Config) config.Secret, run func(context.Context, config.Secret) error) error {
	for ctx.Err() == nil {
		s := k.Current()
		value := of(s.Config)
		valid, cancel := context.WithCancel(ctx)
		go func() {
			defer cancel()
			for ; valid.Err() == nil && of(s.Config) == value; s = k.Current() {
				select {
				case <-valid.Done():
				case <-s.Replaced:
				}
			}
		}()
		err := run(valid, value)
		ended := valid.Err() == nil // run has returned by itself, and was not cancelled
		cancel()
		if ended {
			return err
		}
	}
	return nil
}

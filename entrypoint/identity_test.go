// SPDX-License-Identifier: Apache-2.0

package main

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/config"
)

func TestIdentity(t *testing.T) {
	dir := t.TempDir()
	first, err := loadIdentity(dir, config.RoleData)
	if err != nil || !first.fresh || first.boot.Number != 1 || first.incarnation == 0 || first.boot.ID == 0 || first.kernelBootID == "" {
		t.Fatalf("got %+v, %v", first, err)
	}
	second, err := loadIdentity(dir, config.RoleData)
	if err != nil || second.fresh || second.boot.Number != 2 || second.incarnation != first.incarnation || second.boot.ID == first.boot.ID {
		t.Fatalf("got %+v, %v", second, err)
	}
	third, err := loadIdentity(dir, config.RoleData)
	if want := []cluster.Boot{first.boot, second.boot, third.boot}; err != nil || !slices.Equal(third.boots, want) {
		t.Fatalf("boots %v, want %v, %v", third.boots, want, err)
	}
	if err := third.markRegistered(); err != nil {
		t.Fatal(err)
	}
	fourth, err := loadIdentity(dir, config.RoleData)
	if want := []cluster.Boot{third.boot, fourth.boot}; err != nil || !slices.Equal(fourth.boots, want) || fourth.boot.Number != 4 {
		t.Fatalf("boots after boot 3 was registered: %v, want %v, %v", fourth.boots, want, err)
	}
	write := func(name, text string) {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	good, err := os.ReadFile(filepath.Join(dir, identityFile))
	if err != nil {
		t.Fatal(err)
	}
	for _, bad := range []string{"", "{}", `{"incarnation":"12"}`, `{"incarnation":"0000000000000000"}`, "\x00\x00\x00"} {
		write(identityFile, bad)
		if got, err := loadIdentity(dir, config.RoleData); err == nil || !strings.Contains(err.Error(), "damaged") {
			t.Errorf("%q: got %+v, %v", bad, got, err)
		}
	}
	if err := os.Remove(filepath.Join(dir, identityFile)); err != nil {
		t.Fatal(err)
	}
	if got, err := loadIdentity(dir, config.RoleData); err == nil || !strings.Contains(err.Error(), "is missing, but boot is there") {
		t.Errorf("votes without an identity were taken over: %+v, %v", got, err)
	}
	write(identityFile, string(good))
	for _, bad := range []string{"", "\n", "4\n", "4.00000000000000ff\n4.00000000000000fe\n", "1.0000000000000000\n", "1.ff\n"} {
		write(bootFile, bad)
		if got, err := loadIdentity(dir, config.RoleData); err == nil || !strings.Contains(err.Error(), "damaged") {
			t.Errorf("a damaged list of boots was taken: %q: %+v, %v", bad, got, err)
		}
	}
	if err := os.Remove(filepath.Join(dir, bootFile)); err != nil {
		t.Fatal(err)
	}
	if got, err := loadIdentity(dir, config.RoleData); err != nil || got.boot.Number != 1 {
		t.Errorf("a first start that was cut off is not resumed: %+v, %v", got, err)
	}
}

// A volume keeps its role: peers rely on the role with which its incarnation joined.
func TestRoleOfTheVolume(t *testing.T) {
	for role, other := range map[string]string{config.RoleData: config.RoleWitness, config.RoleWitness: config.RoleData} {
		dir := t.TempDir()
		first, err := loadIdentity(dir, role)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := loadIdentity(dir, other); !errors.Is(err, errEnvironment) || !strings.Contains(err.Error(), "created with PGQUORUM_ROLE="+role) {
			t.Errorf("%s: got %v", role, err)
		}
		if again, err := loadIdentity(dir, role); err != nil || again.incarnation != first.incarnation || again.boot.Number != 2 {
			t.Errorf("%s: the refused start has left something: %+v, %v", role, again, err)
		}
	}
}

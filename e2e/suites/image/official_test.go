// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package image

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/dropin"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestOfficial: a single server behaves like its base image, except for the differences in docs/reference/single-server.md.
func TestOfficial(t *testing.T) {
	needs.Declare(t, needs.Long)
	compareImages(t, harness.OfficialImage(t, "18"), harness.Image(), dropin.Setups[:1])
}

// TestOfficialSetups does the same in every setup, on each base image of PGQ_BASES.
func TestOfficialSetups(t *testing.T) {
	needs.Declare(t, needs.Nightly)
	for _, base := range harness.Bases("postgres:18 postgres:17 postgres:15") {
		t.Run(string(base), func(t *testing.T) {
			base, ours := buildOnBase(t, string(base))
			compareImages(t, base, ours, dropin.Setups)
		})
	}
}

// buildOnBase makes our image on a base image, and returns the names of both.
func buildOnBase(t *testing.T, base string) (name, ours string) {
	t.Helper()
	ctx := harness.Deadline(t, 20*time.Minute)
	res, err := docker.Run(ctx, nil, "images/build", base)
	if err != nil {
		t.Fatal(err)
	}
	name = strings.TrimSpace(res.Stdout)
	ours = "pgquorum:on-" + regexp.MustCompile(`[^\w.]+`).ReplaceAllString(base, "-")
	if _, err := docker.Run(ctx, nil, "images/product", name, ours); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if _, err := docker.Command(context.Background(), "rmi", ours); err != nil {
			t.Errorf("clean up: %v", err)
		}
	})
	return name, ours
}

// compareImages plays the scenes on both images.
func compareImages(t *testing.T, base, ours string, setups []dropin.Setup) {
	t.Helper()
	var images [2]dropin.Image
	for i, name := range []string{base, ours} {
		var err error
		if images[i], err = dropin.Inspect(harness.Deadline(t, harness.HangTimeout), name); err != nil {
			t.Fatal(err)
		}
	}
	t.Log(describeEntrypoint(t, images[0]))
	for _, setup := range setups {
		if images[0].Major < setup.From {
			continue
		}
		for _, scene := range dropin.Scenes() {
			if scene.Root && setup.Name != dropin.Setups[0].Name {
				continue
			}
			t.Run(setup.Name+"/"+scene.Name, func(t *testing.T) {
				t.Parallel()
				compareScene(t, images, setup, scene)
			})
		}
	}
}

// describeEntrypoint reports whether the base image has the official entrypoint or the stand-in's.
func describeEntrypoint(t *testing.T, base dropin.Image) string {
	t.Helper()
	res, err := docker.Command(harness.Deadline(t, harness.HangTimeout), "run", "--rm", "--entrypoint", "bash", base.Name, "-c", `cat "$(command -v docker-entrypoint.sh)"`)
	if err != nil {
		t.Fatal(err)
	}
	own, err := os.ReadFile("images/base/docker-entrypoint.sh")
	if err != nil {
		t.Fatal(err)
	}
	if res.Stdout == string(own) {
		return base.Name + " is a stand-in: its scripts are this project's (images/base), and not those of the official image"
	}
	text := fmt.Sprintf("%s has scripts of its own (docker-entrypoint.sh has the SHA-256 %x)", base.Name, sha256.Sum256([]byte(res.Stdout)))
	if base.Digest != "" {
		text += ", and came from a registry as " + base.Digest
	}
	return text
}

func compareScene(t *testing.T, images [2]dropin.Image, setup dropin.Setup, scene dropin.Scene) {
	ctx := harness.Deadline(t, 10*time.Minute)
	began := time.Now()
	var notes [2][]dropin.Note
	var errs [2]error
	done := make(chan bool)
	for i := range images {
		go func() {
			notes[i], errs[i] = scene.Play(ctx, &dropin.Side{Image: images[i], Setup: setup, Label: harness.OwnLabel})
			done <- true
		}()
	}
	<-done
	<-done
	if setup.Name == dropin.Setups[0].Name { // in other ways the official image itself does not always start
		for _, text := range scene.Untested(notes[0]) {
			t.Error(text)
		}
	}
	if err := errors.Join(errs[:]...); err != nil {
		t.Fatal(err)
	}
	for _, text := range dropin.Compare(notes[0], notes[1], dropin.Differences, images[0].Major) {
		t.Error(text)
	}
	t.Logf("%d statements in %s, of which the official image did not come to %d", len(notes[0]), time.Since(began).Round(time.Millisecond), dropin.Skipped(notes[0]))
}

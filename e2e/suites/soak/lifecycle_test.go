// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package soak

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/e2e/internal/lifecycle"
	"github.com/pgquorum/pgquorum/e2e/internal/release"
	"github.com/pgquorum/pgquorum/e2e/loop"
	"github.com/pgquorum/pgquorum/e2e/scenario"
	"github.com/pgquorum/pgquorum/e2e/seed"
	"github.com/pgquorum/pgquorum/tools/needs"
)

const (
	savedLives  = "e2e/scenarios/lifecycle"
	failedLives = ".cache/lifecycle"
)

// playLife plays a scenario, and saves it with the nodes' logs if it fails.
func playLife(t *testing.T, name, text string, tried lifecycle.Trials) {
	t.Run(name, func(t *testing.T) {
		s, err := scenario.Parse(name, text)
		if err = errors.Join(err, os.MkdirAll(failedLives, 0o755)); err != nil {
			t.Fatal(err)
		}
		file := filepath.Join(failedLives, name)
		defer func() {
			if t.Failed() && os.WriteFile(file+".txt", []byte(text), 0o644) == nil {
				t.Logf("to repeat it: make lifecycle SCENARIO=%s.txt", file)
			}
		}()
		if err := lifecycle.Play(t, s, harness.Image(), tried, file+".log"); err != nil {
			t.Fatalf("%v\nthe nodes' logs are in %s.log", err, file)
		}
	})
}

func playFiles(t *testing.T, pattern string, tried lifecycle.Trials) {
	files, _ := filepath.Glob(pattern)
	if len(files) == 0 {
		t.Fatalf("there is no file %s", pattern)
	}
	for _, file := range harness.Sample(1, files) {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		playLife(t, strings.TrimSuffix(filepath.Base(file), ".txt"), string(text), tried)
	}
}

// TestLifecycle plays the lives of successive seeds for PGQ_CHAOS_HOURS, or the file in PGQ_CHAOS_SCENARIO.
func TestLifecycle(t *testing.T) {
	needs.Declare(t, needs.Nightly, needs.Root)
	if err := loop.Available(); err != nil { // or seed after seed would be skipped
		needs.Missing(t, "%v", err)
	}
	tried := lifecycle.Trials{}
	defer func() { t.Log("claims that were tried and held:", tried) }()
	if file := os.Getenv("PGQ_CHAOS_SCENARIO"); file != "" {
		playFiles(t, file, tried)
		return
	}
	for n, period := seed.First(), harness.Deadline(t, soakLength(t)); period.Err() == nil; n++ {
		if os.Getenv("PGQ_CHAOS_SITES") == "2" && !lifecycle.HasSecondSite(n) {
			continue
		}
		playLife(t, fmt.Sprint(n), lifecycle.Random(n, harness.Rounds(t, 6)), tried)
	}
}

// TestShortLifecycle plays one round. It is a file, so that new steps of the seeds do not change what CI runs.
func TestShortLifecycle(t *testing.T) {
	needs.Declare(t, needs.Root)
	playFiles(t, savedLives+"/short.txt", lifecycle.Trials{})
}

func TestSavedLifecycles(t *testing.T) {
	needs.Declare(t, needs.Long, needs.Matrix, needs.Root)
	playFiles(t, savedLives+"/*.txt", lifecycle.Trials{})
}

// TestFalseClaimsAreFound shows that the trials can fail: release 0.2.0 makes each of these claims falsely.
func TestFalseClaimsAreFound(t *testing.T) {
	needs.Declare(t, needs.Nightly, needs.Root)
	all, err := scenario.Load(savedLives)
	if err != nil {
		t.Fatal(err)
	}
	for _, s := range all {
		if claim := strings.TrimSuffix(s.File, ".txt"); slices.Contains(s.Found, "in release 0.2.0") {
			t.Run(claim, func(t *testing.T) {
				err := lifecycle.Play(t, s, harness.ReleasedImage(t, release.V020), lifecycle.Trials{}, os.DevNull)
				if found, _ := errors.AsType[lifecycle.FalseClaim](err); found.Claim != claim {
					t.Error("the claim was not found to be false")
				}
				t.Log(err)
			})
		}
	}
}

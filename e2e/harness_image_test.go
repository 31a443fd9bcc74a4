// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package e2e

import (
	"cmp"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/internal/e2e/release"
)

func image() string {
	if i := os.Getenv("PGQUORUM_IMAGE"); i != "" {
		return i
	}
	return "pgquorum:18"
}

// imageOf is the image under test, built on another PostgreSQL major version.
func imageOf(major string) string {
	name, _, _ := strings.Cut(image(), ":")
	return name + ":" + major
}

// gatewayImage is the image that contains only the pgquorum binary.
func gatewayImage() string { return cmp.Or(os.Getenv("PGQUORUM_GATEWAY_IMAGE"), "pgquorum-gateway") }

// officialImage is the official postgres image, or its local stand-in.
func officialImage(t *testing.T, major string) string {
	t.Helper()
	res, err := docker.Run(deadline(t, 10*time.Minute), nil, "../images/build", "postgres:"+major)
	if err != nil {
		t.Fatal(err)
	}
	return strings.TrimSpace(res.Stdout)
}

// releasedImage builds a past release on the base of the image under test.
func releasedImage(t *testing.T, r release.Release) string {
	t.Helper()
	ctx := deadline(t, 10*time.Minute)
	env, err := docker.Command(ctx, "image", "inspect", "-f", `{{join .Config.Env " "}} `, image())
	if err != nil {
		t.Fatal(err)
	}
	_, major, _ := strings.Cut(env.Stdout, "PG_MAJOR=")
	major, _, _ = strings.Cut(major, " ")
	name, err := r.Image(ctx, "..", officialImage(t, major))
	if err != nil {
		t.Fatal(err)
	}
	return name
}

// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package e2e

import (
	"context"
	"log"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
)

func TestMain(m *testing.M) {
	if err := useComposeV2(); err != nil {
		log.Fatal(err)
	}
	m.Run()
}

// useComposeV2 makes `docker compose` work in the tests and all that they start, also on a machine without it.
func useComposeV2() error {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Minute)
	defer cancel()
	res, err := docker.Run(ctx, nil, "../images/compose")
	if err != nil {
		return err
	}
	return os.Setenv("DOCKER_CONFIG", strings.TrimSpace(res.Stdout))
}

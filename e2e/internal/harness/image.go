// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package harness

import (
	"cmp"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/release"
)

func Image() string {
	if i := os.Getenv("PGQUORUM_IMAGE"); i != "" {
		return i
	}
	return "pgquorum:18"
}

// ImageOf returns the program under test on another PostgreSQL major version. It runs only the Dockerfile's last stage.
func ImageOf(t *testing.T, major string) string {
	t.Helper()
	name := regexp.MustCompile(`:[^:/]*$`).ReplaceAllString(Image(), "") + ":" + major
	if name == Image() {
		return name
	}
	file, err := os.ReadFile("Dockerfile")
	if err != nil {
		t.Fatal(err)
	}
	_, stage, _ := strings.Cut(string(file), "\nFROM ${BASE}")
	stage = strings.Replace(stage, "--from=build /out/", "--from="+Image()+" /usr/local/bin/", 1)
	BashIn(t, ".", []string{"NAME=" + name, "FILE=FROM " + OfficialImage(t, major) + stage}, `docker build -q -t "$NAME" - <<<"$FILE"`)
	return name
}

// GatewayImage is the image that contains only the pgquorum binary.
func GatewayImage() string { return cmp.Or(os.Getenv("PGQUORUM_GATEWAY_IMAGE"), "pgquorum-gateway") }

// OfficialImage is the official postgres image, or its local stand-in. The lock keeps two tests from making the same one.
func OfficialImage(t *testing.T, major string) string {
	t.Helper()
	res, err := docker.Run(Deadline(t, 20*time.Minute), nil, "flock", "images/build", "images/build", "postgres:"+major)
	if err != nil {
		t.Fatal(err)
	}
	return strings.TrimSpace(res.Stdout)
}

// MinifluxImage builds a real application from Debian's package, with psql and curl beside it.
func MinifluxImage(t *testing.T) string {
	t.Helper()
	const name = "pgquorum-miniflux"
	BashIn(t, ".", nil, `docker build -q -t `+name+` - <<-'END'
		FROM `+OfficialImage(t, "18")+`
		RUN cd /tmp && apt-get update -qq && apt-get install -y -qq --no-install-recommends curl && apt-get download miniflux && dpkg -x miniflux_*.deb /
		ENTRYPOINT ["miniflux"]
		END`)
	return name
}

// ReleasedImage builds a past release on the base of the image under test.
func ReleasedImage(t *testing.T, r release.Release) string {
	t.Helper()
	ctx := Deadline(t, 10*time.Minute)
	env, err := docker.Command(ctx, "image", "inspect", "-f", `{{join .Config.Env " "}} `, Image())
	if err != nil {
		t.Fatal(err)
	}
	_, major, _ := strings.Cut(env.Stdout, "PG_MAJOR=")
	major, _, _ = strings.Cut(major, " ")
	name, err := r.Image(ctx, ".", OfficialImage(t, major))
	if err != nil {
		t.Fatal(err)
	}
	return name
}

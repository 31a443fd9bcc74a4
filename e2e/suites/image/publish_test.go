// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package image

import (
	"context"
	"debug/buildinfo"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
)

const (
	trialVersion   = "7.8.9"
	trialRegistry  = registryHost + "/team"
	trialBases     = registryHost + "/bases"
	trialGateway   = trialRegistry + "/pgquorum-gateway:" + trialVersion
	trialPrefix    = trialRegistry + "/pgquorum:" + trialVersion + "-pg"
	programInImage = "usr/local/bin/pgquorum"
)

// trialRelease is a copy of the checkout as a tagged release, with a registry and a signing key of its own.
type trialRelease struct {
	dir    string
	env    []string
	majors []string
}

// TestPublish runs images/release against a registry on loopback, and uses what it published as a user would.
func TestPublish(t *testing.T) {
	needs.Declare(t, needs.Nightly)
	majors := harness.MajorVersions("15 17 18")
	if runtime.GOARCH != "amd64" {
		needs.Missing(t, "the trial needs an amd64 machine: its stand-ins for arm64 cannot be started")
	}
	startRegistry(t)
	r := newTrialRelease(t, majors)
	t.Cleanup(func() { r.forget(t) })
	r.pushBases(t)

	r.refused(t, "MAJORS='"+majors[0]+" 99'", "postgres:99 is not there")
	r.refused(t, "MAJORS='"+majors[0]+" 98'", "postgres:98 has no image for arm64")
	r.absent(t, "team/pgquorum-gateway/tags/list")

	// A fix of an older release leaves the short tags alone. The same commit can then be published again.
	t.Log(r.sh(t, "git tag v7.10.0; MAJORS="+majors[0]+" images/release; git tag -d v7.10.0"))
	r.absent(t, "team/pgquorum/manifests/"+majors[0], "team/pgquorum-gateway/manifests/latest")
	t.Log(r.sh(t, `git tag v8.0.0-rc1; SIGN="$KEYS/cosign.key" SOURCE=https://example.com/pgquorum images/release`))
	r.forget(t)

	t.Run("lists and labels", r.checkLists)
	t.Run("files", r.checkFiles)
	t.Run("signatures", r.checkSignatures)
	t.Run("same as the Dockerfile", r.checkSameAsDockerfile)
	for _, major := range majors {
		t.Run("cluster on "+major, func(t *testing.T) { checkPulledCluster(t, major) })
	}

	r.sh(t, "git commit -q --allow-empty -m other; git tag -f v"+trialVersion)
	r.refused(t, "", "has "+trialVersion+" already")
}

func newTrialRelease(t *testing.T, majors []string) trialRelease {
	// All that cosign asks of a host other than loopback ends here.
	outside := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		t.Errorf("cosign asks for %s", req.Host)
		w.WriteHeader(http.StatusForbidden)
	}))
	t.Cleanup(outside.Close)
	keys := t.TempDir()
	r := trialRelease{dir: t.TempDir(), majors: majors, env: []string{
		"REGISTRY=" + trialRegistry, "BASES=" + trialBases, "MAJORS=" + strings.Join(majors, " "), "SIGN=", "PGQ_OFFLINE=1",
		"KEYS=" + keys, "COSIGN_PASSWORD=trial", "PATH=" + keys + ":" + os.Getenv("PATH"), "DOCKER_CONFIG=" + t.TempDir(),
		"GIT_CONFIG_GLOBAL=/dev/null", "GIT_AUTHOR_NAME=test", "GIT_AUTHOR_EMAIL=test@localhost", "GIT_COMMITTER_NAME=test", "GIT_COMMITTER_EMAIL=test@localhost",
	}}
	harness.BashIn(t, ".", append([]string{"COPY=" + r.dir, "OUTSIDE=" + outside.URL}, r.env...), `
		GOBIN="$KEYS/real" go install "$(grep -oP '^cosign=\K\S+' images/release)"
		printf '#!/bin/sh\nHTTPS_PROXY=%s HTTP_PROXY=%s NO_PROXY= no_proxy= exec "%s/real/cosign" "$@"\n' "$OUTSIDE" "$OUTSIDE" "$KEYS" >"$KEYS/cosign"
		chmod +x "$KEYS/cosign"
		{ git ls-files -co --exclude-standard; git ls-files -d; } | sort | uniq -u | tar -c -T - | tar -x -C "$COPY"
		mkdir "$COPY/.cache"; ln -s "$PWD/.cache/debian" "$COPY/.cache/"`)
	r.sh(t, `sed -i 's/^var version = .*/var version = "`+trialVersion+`"/' entrypoint/version.go
		git init -q; git add -A; git commit -qm release; git tag v`+trialVersion+`
		cd "$KEYS"; cosign generate-key-pair; cosign generate-key-pair --output-key-prefix other`)
	return r
}

func (r trialRelease) sh(t *testing.T, script string, env ...string) string {
	t.Helper()
	return harness.BashIn(t, r.dir, append(env, r.env...), script)
}

// pushBases gives the registry what Docker Hub has: Go, and PostgreSQL for both architectures. Its "98" lacks arm64.
func (r trialRelease) pushBases(t *testing.T) {
	r.sh(t, `buildx="$(images/unpack docker-buildx)/usr/libexec/docker/cli-plugins/docker-buildx"
		push() { docker tag "$1" "$BASES/$2"; docker push -q "$BASES/$2"; docker rmi "$BASES/$2"; }
		go="$(sed -n 's/^ARG GO_IMAGE=//p' Dockerfile)"
		push "$(images/build "$go")" "$go"
		for major in $MAJORS; do
			amd64="$(images/build "postgres:$major")" arm64="localhost/postgres:$major-arm64"
			if ! docker image inspect "$arm64" >/dev/null 2>&1; then
				images/rootfs-arm64 "$major" "$WORK/$major/root"
				docker image inspect "$amd64" -f 'FROM scratch{{println}}COPY root /{{println}}CMD ["postgres"]{{println}}{{range .Config.Env}}ENV {{println .}}{{end}}{{range $path, $_ := .Config.Volumes}}VOLUME {{println $path}}{{end}}' |
					"$buildx" build -q --platform linux/arm64 -t "$arm64" -f - "$WORK/$major"
			fi
			push "$amd64" "postgres:$major-amd64"
			push "$arm64" "postgres:$major-arm64"
			"$buildx" imagetools create -t "$BASES/postgres:$major" "$BASES/postgres:$major-"{amd64,arm64}
		done
		"$buildx" imagetools create -t "$BASES/postgres:98" "$BASES/postgres:$major-amd64"`, "WORK="+t.TempDir(), "BUILDX_NO_DEFAULT_ATTESTATIONS=1")
}

// forget removes the release's images from the daemon, so that they can only come from the registry.
func (r trialRelease) forget(t *testing.T) {
	_, err := docker.Run(context.WithoutCancel(t.Context()), nil, "bash", "-euo", "pipefail", "-c",
		`docker images -q "$0/*" | sort -u | xargs -r docker rmi -f --no-prune`, trialRegistry)
	if err != nil {
		t.Error(err)
	}
}

func (r trialRelease) refused(t *testing.T, variables, says string) {
	t.Helper()
	if out := r.sh(t, "! "+variables+" images/release 2>&1"); !strings.Contains(out, says) || strings.Contains(out, " built in ") {
		t.Fatalf("want %q before any build:\n%s", says, out)
	}
}

func (r trialRelease) absent(t *testing.T, paths ...string) {
	t.Helper()
	for _, path := range paths {
		if text, err := registryGet(t.Context(), path); !errors.Is(err, errNotInRegistry) {
			t.Fatalf("the registry has %s: %s %v", path, text, err)
		}
	}
}

func (r trialRelease) checkLists(t *testing.T) {
	var listed []string
	check := func(name, tag, short, base string) {
		digest, images := manifestList(t, "team/"+name, tag)
		listed = append(listed, trialRegistry+"/"+name+":"+tag+"@"+digest)
		if got, _ := manifestList(t, "team/"+name, short); got != digest {
			t.Errorf("%s:%s is %s, want %s", name, short, got, digest)
		}
		if got := slices.Sorted(maps.Keys(images)); !slices.Equal(got, []string{"linux/amd64", "linux/arm64"}) {
			t.Errorf("%s:%s is for %q", name, tag, got)
		}
		want := map[string]string{
			"title": name, "version": trialVersion, "revision": r.sh(t, "git rev-parse HEAD"), "created": r.sh(t, "git log -1 --format=%cI"),
			"licenses": "Apache-2.0", "source": "https://example.com/pgquorum",
		}
		for platform, image := range images {
			if base != "" {
				_, bases := manifestList(t, "bases/postgres", base)
				want["base.name"], want["base.digest"] = trialBases+"/postgres:"+base, bases[platform].digest
			}
			for label, value := range want {
				if got := image.Config.Labels["org.opencontainers.image."+label]; got != value || "linux/"+image.Architecture != platform {
					t.Errorf("%s:%s for %s, which is for %s: %s is %q, want %q", name, tag, platform, image.Architecture, label, got, value)
				}
			}
		}
	}
	check("pgquorum-gateway", trialVersion, "latest", "")
	for _, major := range r.majors {
		check("pgquorum", trialVersion+"-pg"+major, major, major)
	}
	if diff := cmp.Diff(listed, strings.Fields(r.sh(t, "cat bin/release/images.txt"))); diff != "" {
		t.Errorf("images.txt (-want +got):\n%s", diff)
	}
}

// unpack returns the program of an architecture's archive, and its SHA-256.
func (r trialRelease) unpack(t *testing.T, architecture string) (path, sum string) {
	dir := t.TempDir()
	sum = r.sh(t, `tar -C "$TO" -xf bin/release/pgquorum-`+trialVersion+`-linux-`+architecture+`.tar.gz; cmp LICENSE "$TO/LICENSE"; sha256sum <"$TO/pgquorum"`, "TO="+dir)
	return filepath.Join(dir, "pgquorum"), sum[:64]
}

func (r trialRelease) checkFiles(t *testing.T) {
	if out := r.sh(t, "cd bin/release; sha256sum --strict -c SHA256SUMS; [ $(ls | wc -l) = 7 ]"); strings.Count(out, ": OK") != 5 {
		t.Errorf("want the sums of two archives, two SBOMs and images.txt:\n%s", out)
	}
	for architecture, runner := range map[string]string{"amd64": "", "arm64": "images/emulated "} {
		program, sum := r.unpack(t, architecture)
		if got := r.sh(t, runner+program+" version"); got != "pgquorum "+trialVersion {
			t.Errorf("the program for %s says %q", architecture, got)
		}
		info, err := buildinfo.ReadFile(program)
		if err != nil {
			t.Fatal(err)
		}
		want, got := map[string]string{"std": info.GoVersion}, map[string]string{}
		for _, module := range info.Deps {
			want[module.Path] = module.Version
		}
		var sbom struct {
			Components []struct{ Name, Version string }
		}
		text := r.sh(t, "cat bin/release/pgquorum-"+trialVersion+"-linux-"+architecture+".cdx.json")
		if err := json.Unmarshal([]byte(text), &sbom); err != nil || !strings.Contains(text, sum) || !strings.Contains(text, "pgquorum@v"+trialVersion) {
			t.Errorf("the SBOM for %s lacks the program's version or its sum %s (%v):\n%s", architecture, sum, err, harness.FirstLines(text, 80))
		}
		for _, c := range sbom.Components {
			got[c.Name] = c.Version
		}
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("the SBOM for %s (-program +SBOM):\n%s", architecture, diff)
		}
		t.Logf("%s: %d components", architecture, len(got))
	}
}

func (r trialRelease) checkSignatures(t *testing.T) {
	r.sh(t, `cd bin/release
		verify() { cosign "$1" --rekor-threshold=0 --key "$KEYS/$2.pub" "${@:3}"; }
		verify verify cosign $(cat images.txt) "$GATEWAY-arm64"
		verify verify-blob cosign --bundle SHA256SUMS.bundle SHA256SUMS
		! verify verify other "$GATEWAY" || exit
		! verify verify-blob cosign --bundle SHA256SUMS.bundle images.txt`, "GATEWAY="+trialGateway)
}

// checkSameAsDockerfile compares the published images with those of a plain build: all files and the configuration. This
// machine cannot build for arm64 that way, so there the release must add the same files to its base as it does on amd64.
func (r trialRelease) checkSameAsDockerfile(t *testing.T) {
	const plain = trialRegistry + "/plain"
	_, armProgram := r.unpack(t, "arm64")
	_, amdProgram := r.unpack(t, "amd64")
	same := func(what string, want, got map[string]string) {
		t.Helper()
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("%s (-want +got):\n%s", what, diff)
		}
	}
	configuration := func(image string) map[string]string {
		all := map[string]string{"Env": r.sh(t, `docker image inspect -f '{{join .Config.Env "\n"}}' `+image+" | sort")}
		for key := range strings.FieldsSeq("User Entrypoint Cmd Volumes ExposedPorts StopSignal Healthcheck WorkingDir") {
			all[key] = r.sh(t, fmt.Sprintf(`docker image inspect -f '{{json (index .Config "%s")}}' %s`, key, image))
		}
		if all["WorkingDir"] == `""` { // BuildKit spells the default out
			all["WorkingDir"] = `"/"`
		}
		return all
	}
	pull := func(image string) string { return r.sh(t, "docker pull -q "+image) }
	for _, major := range append([]string{""}, r.majors...) {
		image, base, options := trialPrefix+major, trialBases+"/postgres:"+major, ""
		if major == "" {
			image, base, options = trialGateway, "scratch", "--target gateway"
		}
		r.sh(t, `proxy=; [ -z "$(go env -changed GOPROXY)" ] || proxy="$(go env GOPROXY)"
			docker build -q -t `+plain+" "+options+" --build-arg BASE="+base+" --build-arg IMAGE_PREFIX="+trialPrefix+
			` --build-arg "GO_IMAGE=$(images/build "$(sed -n 's/^ARG GO_IMAGE=//p' Dockerfile)")" ${proxy:+--build-arg "GOPROXY=$proxy"} .`)
		amd, arm := imageFiles(t, pull(image)), imageFiles(t, pull(image+"-arm64"))
		same(image+", files", imageFiles(t, plain), amd)
		same(image+", configuration", configuration(plain), configuration(image))
		same(image+"-arm64, configuration", configuration(plain), configuration(image+"-arm64"))
		if !strings.HasSuffix(amd[programInImage], amdProgram) || !strings.HasSuffix(arm[programInImage], armProgram) {
			t.Errorf("%s does not have the programs of the archives", image)
		}
		amd[programInImage] = strings.Replace(amd[programInImage], amdProgram, armProgram, 1)
		if major != "" {
			amd, arm = addedFiles(imageFiles(t, pull(base+"-amd64")), amd), addedFiles(imageFiles(t, pull(base+"-arm64")), arm)
			if arm["usr/share/postgresql/"+major+"/extension/pgquorum.control"] == "" {
				t.Errorf("%s-arm64 lacks the extension", image)
			}
		}
		same(image+"-arm64, files", amd, arm)
	}
}

// addedFiles returns the files that differ from the base's. Directories count only if both have them.
func addedFiles(base, files map[string]string) map[string]string {
	maps.DeleteFunc(files, func(name, file string) bool {
		return base[name] == file || base[name] == "" && strings.HasSuffix(name, "/")
	})
	return files
}

// checkPulledCluster follows the guide for one host with nothing but the name of a published image.
func checkPulledCluster(t *testing.T, major string) {
	p := harness.NewDocShell(t, harness.Reserve(t).PortEnv())
	p.Prelude = "unset PGQUORUM_IMAGE\n" // make exports it, and it would override .env
	defer p.Run("one-host-delete")
	p.Run("one-host-start", "pgquorum:18", trialRegistry+"/pgquorum:"+major)
	var status string
	err := docker.Wait(harness.Deadline(t, harness.HangTimeout), "three nodes that replicate", func(context.Context) error {
		status = p.RunScript("status", "docker compose exec -T pg1 pgquorum status || true")
		return harness.ErrorIf(!strings.Contains(status, "redundant yes"), "the status is\n"+status)
	})
	if err != nil {
		t.Fatal(err)
	}
	p.Run("one-host-write")
	out := p.Run("one-host-read") + p.RunScript("versions", `docker inspect -f '{{.Config.Image}}' $(docker compose ps -q pg1)
		docker compose exec -T pg1 pgquorum version
		docker compose exec -T -e PGPASSWORD db psql -U postgres -c 'CREATE EXTENSION IF NOT EXISTS pgquorum' -c 'SELECT version()'`)
	if err := harness.ContainsAll(out, []string{"still here", trialPrefix + major, "pgquorum " + trialVersion, "PostgreSQL " + major}); err != nil {
		t.Error(err)
	}
}

// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package image

import (
	"archive/tar"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os/exec"
	"testing"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
)

// registryHost is fixed because a release compiles its registry's name in: another port would miss the build cache.
const registryHost = "127.0.0.1:25690"

// startRegistry runs the registry of releases. Its repositories below bases/ stay for the next run, and the others do not.
func startRegistry(t *testing.T) {
	t.Helper()
	storage := harness.BashIn(t, ".", nil, `mkdir -p .cache/registry; cd .cache/registry; pwd
		find docker/registry/v2/repositories -mindepth 1 -maxdepth 1 ! -name bases -exec rm -r {} + 2>/dev/null || [ ! -d docker ]`)
	harness.StartRegistry(t, registryHost, storage)
}

var errNotInRegistry = errors.New("not in the registry")

func registryGet(ctx context.Context, path string) ([]byte, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+registryHost+"/v2/"+path, nil)
	if err != nil {
		return nil, err
	}
	req.Header["Accept"] = []string{
		"application/vnd.docker.distribution.manifest.list.v2+json", "application/vnd.oci.image.index.v1+json",
		"application/vnd.docker.distribution.manifest.v2+json", "application/vnd.oci.image.manifest.v1+json",
	}
	res, err := http.DefaultClient.Do(req)
	if err != nil {
		return nil, err
	}
	defer res.Body.Close()
	switch res.StatusCode {
	case http.StatusOK:
		return io.ReadAll(res.Body)
	case http.StatusNotFound:
		return nil, fmt.Errorf("%s: %w", path, errNotInRegistry)
	}
	return nil, fmt.Errorf("%s: %s", path, res.Status)
}

// registryImage is one entry of a manifest list.
type registryImage struct {
	digest       string
	Architecture string
	Config       struct{ Labels map[string]string }
}

// manifestList returns the digest of a tag, and its images by platform.
func manifestList(t *testing.T, repository, tag string) (string, map[string]registryImage) {
	t.Helper()
	get := func(path string) []byte {
		t.Helper()
		text, err := registryGet(t.Context(), repository+path)
		if err != nil {
			t.Fatal(err)
		}
		return text
	}
	var list struct {
		Manifests []struct {
			Digest   string
			Platform struct{ OS, Architecture string }
		}
	}
	text, images := get("/manifests/"+tag), map[string]registryImage{}
	if err := json.Unmarshal(text, &list); err != nil {
		t.Fatal(err)
	}
	for _, entry := range list.Manifests {
		var manifest struct{ Config struct{ Digest string } }
		image := registryImage{digest: entry.Digest}
		if err := json.Unmarshal(get("/manifests/"+entry.Digest), &manifest); err != nil {
			t.Fatal(err)
		}
		if err := json.Unmarshal(get("/blobs/"+manifest.Config.Digest), &image); err != nil {
			t.Fatal(err)
		}
		images[entry.Platform.OS+"/"+entry.Platform.Architecture] = image
	}
	return fmt.Sprintf("sha256:%x", sha256.Sum256(text)), images
}

// imageFiles describes each file of an image by its type, mode, owner, link and content. Nothing is started.
func imageFiles(t *testing.T, image string) map[string]string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "bash", "-euc", `id="$(docker create "$0")"; trap 'docker rm -v "$id" >/dev/null' EXIT; docker export "$id"`, image)
	out, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	files := map[string]string{}
	for archive := tar.NewReader(out); ; {
		h, err := archive.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		sum := sha256.New()
		if err == nil {
			_, err = io.Copy(sum, archive)
		}
		if err != nil {
			t.Fatal(err)
		}
		files[h.Name] = fmt.Sprintf("%c %o %d:%d %s %x", h.Typeflag, h.Mode, h.Uid, h.Gid, h.Linkname, sum.Sum(nil))
	}
	if err := cmd.Wait(); err != nil {
		t.Fatalf("export %s: %v", image, err)
	}
	return files
}

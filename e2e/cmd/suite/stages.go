// SPDX-License-Identifier: Apache-2.0

package main

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"
)

const (
	tags      = "grpcnotrace,nethttpomithttp2"
	allTags   = tags + ",e2e,contract,bench"
	sizeLimit = 32_000_000 // bytes of the stripped binary
	golangci  = "github.com/golangci/golangci-lint/v2/cmd/golangci-lint@v2.15.0"
	binary    = "bin/pgquorum"

	govulncheck = "golang.org/x/vuln/cmd/govulncheck@v1.11.0"
	vulnFound   = 3 // its exit code when there are some
	vulnTimeout = 2 * time.Minute
)

// stage is one part of the suite.
type stage struct {
	name, what string
	docker     bool // it needs a docker daemon
	images     bool // it needs what the stage "image" or "images" makes
	run        func(context.Context, *report)
}

// The major versions of Postgres that are tested.
var newest, older = []string{"18"}, []string{"17", "15"}

// stages in the order in which they run: what fails fast and cheaply comes first. The images are made meanwhile.
func stages() []stage {
	return []stage{
		{"image", "the product's image for Postgres 18, and its bases", true, false, imagesOf(newest)},
		{"images", "the product's images for 18, 17 and 15 and for gateways, and their bases", true, false, allImages},
		{"build", "the binary", false, false, build},
		{"lint", "gofmt, go vet, golangci-lint, the job for Nomad, govulncheck", false, false, lint},
		{"size", "the binary's size", false, false, size},
		{"unit", "tests that need nothing but Go", false, false, unit},
		{"seeds", "a slice of the simulation", false, false, someSeeds},
		{"simulation", "the whole on virtual time", false, false, simulation},
		{"model", "every state of small clusters", false, false, modelCheck},
		{"mutants", "a sample of broken builds, which the tests must find", false, false, mutants},
		{"contract", "our code against real Postgres 18", true, true, contractOn(newest)},
		{"contract-old", "our code against real Postgres 15, and a part of it against 17", true, true, contractOn(older)},
		{"failover", "three nodes and a gateway, through a kill and a switchover", true, true, failover},
		{"containers", "the shipped image and compose file", true, true, containers},
	}
}

// groups are the stages of `make test` and of `make test-slow`.
var groups = map[string][]string{
	"quick": {"image", "build", "lint", "size", "unit", "seeds", "contract", "failover"},
	"slow":  {"images", "simulation", "model", "mutants", "contract-old", "containers"},
}

// command runs a program, logs all of its output and returns it.
func command(ctx context.Context, log io.Writer, env []string, name string, args ...string) (string, error) {
	var out bytes.Buffer
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Env = append(os.Environ(), env...)
	cmd.Stdout = io.MultiWriter(&out, log)
	cmd.Stderr = cmd.Stdout
	cmd.WaitDelay = 5 * time.Second
	if err := cmd.Run(); err != nil {
		return out.String(), fmt.Errorf("run %s: %w", name, err)
	}
	return out.String(), nil
}

// check runs a command as one test.
func check(ctx context.Context, r *report, what string, name string, args ...string) bool {
	out, err := command(ctx, &r.log, []string{"CGO_ENABLED=0"}, name, args...)
	if err != nil {
		r.fail(what, out+err.Error())
		return false
	}
	r.pass(what)
	return true
}

func imagesOf(majors []string) func(context.Context, *report) {
	return func(ctx context.Context, r *report) {
		if !check(ctx, r, "prepare", "images/prepare", "docker", "compose") {
			return
		}
		for _, major := range majors {
			check(ctx, r, "pgquorum:"+major, "images/product", "postgres:"+major, "pgquorum:"+major)
		}
	}
}

func allImages(ctx context.Context, r *report) {
	if imagesOf(slices.Concat(newest, older))(ctx, r); r.failed == 0 {
		check(ctx, r, "pgquorum-gateway", "images/product", "postgres:18", "pgquorum-gateway", "", "gateway")
	}
}

func build(ctx context.Context, r *report) {
	check(ctx, r, "go build", "make", "--no-print-directory", "build")
}

func lint(ctx context.Context, r *report) {
	out, err := command(ctx, &r.log, nil, "git", "ls-files", "-co", "--exclude-standard", "*.go")
	if err != nil {
		r.fail("gofmt", err.Error())
		return
	}
	// A file that git knows and somebody deleted is no finding.
	files := slices.DeleteFunc(strings.Fields(out), func(f string) bool {
		_, err := os.Stat(f)
		return err != nil
	})
	out, err = command(ctx, &r.log, nil, "gofmt", append([]string{"-l"}, files...)...)
	if err != nil || out != "" {
		r.fail("gofmt", "not formatted:\n"+out)
	} else {
		r.pass("gofmt")
	}
	check(ctx, r, "go vet", "go", "vet", "-tags", tags, "./...")
	check(ctx, r, "go vet, all tags", "go", "vet", "-tags", allTags, "./...")
	golangciLint(ctx, r)
	check(ctx, r, "job for Nomad", "go", "-C", "examples/nomad", "test", ".") // a module of its own
	vulnerabilities(ctx, r)
}

// golangciLint runs the linter.
func golangciLint(ctx context.Context, r *report) {
	if tool, ok := goTool(ctx, r, golangci, "version"); ok {
		check(ctx, r, "golangci-lint", tool, "run", "--allow-parallel-runners", "--build-tags", allTags, "--timeout", "10m", "./...")
	}
}

// vulnerabilities looks for known holes in what the binary calls. The list of them is on a server; without it nothing was
// looked at, which is no pass.
func vulnerabilities(ctx context.Context, r *report) {
	tool, ok := goTool(ctx, r, govulncheck, "-version")
	if !ok {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, vulnTimeout)
	defer cancel()
	out, err := command(ctx, &r.log, nil, tool, "-tags", tags, "./entrypoint")
	exit, _ := errors.AsType[*exec.ExitError](err)
	switch {
	case err == nil:
		r.pass("govulncheck")
	case exit != nil && exit.ExitCode() == vulnFound:
		r.fail("govulncheck", out)
	default:
		r.skip("govulncheck", fmt.Sprintf("it could not look: %v\n%s", cmp.Or(context.Cause(ctx), err), out))
	}
}

// goTool builds a program of another module through the module proxy on first use, and keeps it in .cache/bin. asked makes it
// print its version.
func goTool(ctx context.Context, r *report, module, asked string) (path string, ok bool) {
	program, want, _ := strings.Cut(module, "@v")
	name := filepath.Base(program)
	bin, err := filepath.Abs(".cache/bin")
	if err != nil {
		r.fail(name, err.Error())
		return "", false
	}
	path = filepath.Join(bin, name)
	if have, err := command(ctx, &r.log, nil, path, asked); err != nil || !strings.Contains(have, want) {
		fmt.Fprintln(r.out, "   building "+name+" (once)")
		out, err := command(ctx, &r.log, []string{"GOBIN=" + bin, "CGO_ENABLED=0"}, "go", "install", module)
		if err != nil {
			r.fail(name, "build it: "+out)
			return "", false
		}
	}
	return path, true
}

func size(ctx context.Context, r *report) {
	limit := sizeLimit
	if v, err := strconv.Atoi(os.Getenv("PGQ_SIZE_LIMIT")); err == nil {
		limit = v
	}
	if _, err := os.Stat(binary); errors.Is(err, os.ErrNotExist) {
		build(ctx, r)
	}
	info, err := os.Stat(binary)
	if err != nil {
		r.fail("binary size", err.Error())
		return
	}
	fmt.Fprintf(r.out, "   %s: %d bytes, limit %d\n", binary, info.Size(), limit)
	if info.Size() > int64(limit) {
		r.fail("binary size", fmt.Sprintf("%d bytes are more than %d", info.Size(), limit))
		return
	}
	r.pass("binary size")
}

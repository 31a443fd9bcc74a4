// SPDX-License-Identifier: Apache-2.0

package scaffold

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"regexp"
	"slices"
	"strings"

	"github.com/pgquorum/pgquorum/internal/command"
)

// ErrUsage marks a mistake in the arguments.
var ErrUsage = errors.New("see pgquorum init --help")

// Run implements the command. image is the default for --image, because a container cannot find its own image's name.
func Run(args command.Args, image string, stdout io.Writer) error {
	_, err := os.Stat(podmanMarker)
	return runUnder(err == nil, args, image, stdout)
}

// podmanMarker is a file that Podman puts into every container.
const podmanMarker = "/run/.containerenv"

func runUnder(podman bool, args command.Args, image string, stdout io.Writer) error {
	dir := args.Text(command.Dir)
	p, err := newProject(args, image)
	p.podman = podman
	if err != nil {
		return fmt.Errorf("%w (%w)", err, ErrUsage)
	}
	root, err := os.OpenRoot(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf(`there is no directory %s: mount one, as in docker run --rm -v "$PWD:%[1]s" %s init`, dir, p.image)
	}
	if err != nil {
		return err
	}
	defer root.Close() //nolint:errcheck // each file was synced
	var kept []string
	if p.secrets, kept, err = readSecrets(root); err != nil {
		return err
	}
	if err := write(root, slices.DeleteFunc(p.files(), func(f file) bool { return slices.Contains(kept, f.path) })); err != nil {
		return fmt.Errorf("%w; nothing was written", err)
	}
	if len(kept) > 0 {
		fmt.Fprintf(stdout, "Kept and used %s.\n", strings.Join(kept, ", "))
	}
	fmt.Fprint(stdout, p.nextSteps())
	return nil
}

func newProject(args command.Args, image string) (p project, err error) {
	if args.Given(command.Image) {
		image = args.Text(command.Image)
	}
	p.image, p.name = image, args.Text(command.Project)
	hosts := args.List(command.Hosts)
	if p.name == "" { // two directories of one name must not share their volumes
		p.name = "pgquorum-" + randomHex(3)
	}
	p.name = strings.ToLower(p.name)
	switch {
	case !regexp.MustCompile(`^[a-z0-9][a-z0-9_-]*$`).MatchString(p.name):
		err = fmt.Errorf("--name %q: Compose takes letters, digits, dashes and underscores", p.name)
	case !regexp.MustCompile(`^\w[\w./:@-]*$`).MatchString(p.image):
		err = fmt.Errorf("--image %q is not the name of an image", p.image)
	case hosts != nil:
		if p.hosts, err = parseHosts(strings.Join(hosts, ",")); err != nil {
			err = fmt.Errorf("--hosts: %w", err)
		}
	}
	return p, err
}

func (p project) nextSteps() string {
	var b strings.Builder
	runtime := "Docker"
	if p.podman {
		runtime = "Podman"
	}
	up := strings.ToLower(runtime) + " compose up -d"
	if len(p.hosts) == 0 {
		fmt.Fprintf(&b, "Wrote %s, .env and %s/, for the image %s. Start the cluster:\n\n  %s\n", composeFile, secretsDir, p.image, up)
	} else {
		fmt.Fprintf(&b, "Wrote a directory for each machine. Each needs %s and the image %s. Copy it there, and start its node:\n\n", runtime, p.image)
	}
	for _, h := range p.hosts {
		target := h.addr.String()
		if h.addr.Is6() {
			target = "[" + target + "]"
		}
		fmt.Fprintf(&b, "  scp -rp %s %s: && ssh %s 'cd %[1]s && %[4]s'\n", h.name, target, h.addr, up)
	}
	if p.podman {
		b.WriteString("\nThe nodes return after a reboot only if podman-restart.service is enabled: see Podman in docs/guides/install.md.\n")
	}
	fmt.Fprintf(&b, "\nThe password of the user postgres is in %s.\n", p.files()[0].path)
	return b.String()
}

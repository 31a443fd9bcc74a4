// SPDX-License-Identifier: Apache-2.0

package scaffold

import (
	"errors"
	"flag"
	"fmt"
	"io"
	"io/fs"
	"os"
	"regexp"
	"slices"
	"strings"
)

// Help says what the command does.
const Help = "write a compose file, secrets and .env for a new cluster"

// ErrUsage marks a mistake in the arguments.
var ErrUsage = errors.New("see pgquorum init --help")

// Run implements the command. image is the default for --image, because a container cannot find its own image's name.
func Run(args []string, image string, stdout io.Writer) error {
	_, err := os.Stat(podmanMarker)
	return runUnder(err == nil, args, image, stdout)
}

// podmanMarker is a file that Podman puts into every container.
const podmanMarker = "/run/.containerenv"

func runUnder(podman bool, args []string, image string, stdout io.Writer) error {
	p, dir, err := parseArgs(args, image, stdout)
	p.podman = podman
	if errors.Is(err, flag.ErrHelp) {
		return nil
	}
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

func parseArgs(args []string, image string, stdout io.Writer) (p project, dir string, err error) {
	set := flag.NewFlagSet("init", flag.ContinueOnError)
	set.SetOutput(io.Discard)
	set.StringVar(&dir, "dir", "/out", "the `directory` to write to")
	set.StringVar(&p.image, "image", image, "the `image` that the cluster runs")
	set.StringVar(&p.name, "name", "", "the `name` of the Compose project (default: pgquorum and a random suffix)")
	var hosts []string
	set.Func("hosts", "write a directory for each of three or more machines, given as `NAME=IP,...`", func(s string) error {
		hosts = append(hosts, s)
		return nil
	})
	if err = set.Parse(args); errors.Is(err, flag.ErrHelp) {
		fmt.Fprintf(stdout, "W%s.\n\nusage: pgquorum init [OPTIONS]\n   or: docker run --rm -v \"$PWD:/out\" %s init [OPTIONS]\n\n", Help[1:], image)
		set.VisitAll(func(f *flag.Flag) {
			value, text := flag.UnquoteUsage(f)
			if f.DefValue != "" {
				text += " (default: " + f.DefValue + ")"
			}
			fmt.Fprintf(stdout, "  %-21s %s\n", "--"+f.Name+" "+strings.ToUpper(value), text)
		})
	}
	if p.name == "" { // two directories of one name must not share their volumes
		p.name = "pgquorum-" + randomHex(3)
	}
	p.name = strings.ToLower(p.name)
	switch {
	case err != nil:
	case set.NArg() > 0 && hosts != nil:
		err = fmt.Errorf("unexpected argument %q: separate the hosts by commas, without spaces", set.Arg(0))
	case set.NArg() > 0:
		err = fmt.Errorf("unexpected argument %q", set.Arg(0))
	case !regexp.MustCompile(`^[a-z0-9][a-z0-9_-]*$`).MatchString(p.name):
		err = fmt.Errorf("--name %q: Compose takes letters, digits, dashes and underscores", p.name)
	case !regexp.MustCompile(`^\w[\w./:@-]*$`).MatchString(p.image):
		err = fmt.Errorf("--image %q is not the name of an image", p.image)
	case hosts != nil:
		if p.hosts, err = parseHosts(strings.Join(hosts, ",")); err != nil {
			err = fmt.Errorf("--hosts: %w", err)
		}
	}
	return p, dir, err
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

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

	"github.com/pgquorum/pgquorum/cluster/command"
)

// ErrUsage marks a mistake in the arguments.
var ErrUsage = errors.New("see pgquorum init --help")

// Container is the one in which init runs.
type Container struct {
	Image string // the default for --image, because a container cannot find its own image's name
	UID   int    // of the user that runs Postgres
	Env   []string
	// Program is the path of this program, which --from adds to the user's image.
	Program string
	// MountTable is the text of /proc/self/mountinfo, which tells a little of where a directory is on the host.
	MountTable string

	// Only for --print.
	Version      string
	GatewayImage string // the smallest with this program
	Stdin        io.Reader
	Stderr       io.Writer
}

// Run implements the command.
func Run(args command.Args, c Container, stdout io.Writer) error {
	_, err := os.Stat(podmanMarker)
	return runUnder(err == nil, args, c, stdout)
}

// podmanMarker is a file that Podman puts into every container.
const podmanMarker = "/run/.containerenv"

func runUnder(podman bool, args command.Args, c Container, stdout io.Writer) error {
	if err := checkCombination(args); err != nil {
		return fmt.Errorf("%w (%w)", err, ErrUsage)
	}
	if args.Bool(command.Print) {
		return printSwapped(args, c, stdout)
	}
	if args.Given(command.From) {
		return swapIn(podman, args, c, stdout)
	}
	dir := args.Text(command.Dir)
	p, err := newProject(args, c)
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
	if err := checkUnmanagedMount(dir, c.MountTable); err != nil {
		return fmt.Errorf("%w; nothing was written", err)
	}
	if args.Given(command.Join) {
		return p.join(root, stdout)
	}
	var kept []string
	if p.secrets, kept, err = readSecrets(root); err != nil {
		return err
	}
	files := slices.DeleteFunc(p.files(), func(f file) bool { return slices.Contains(kept, f.path) })
	if err := write(root, files, p.backups.below(dir, c.MountTable)); err != nil {
		return fmt.Errorf("%w; nothing was written", err)
	}
	if len(kept) > 0 {
		fmt.Fprintf(stdout, "Kept and used %s.\n", strings.Join(kept, ", "))
	}
	fmt.Fprint(stdout, p.nextSteps(), aboveNote)
	return nil
}

func newProject(args command.Args, c Container) (p project, err error) {
	image := c.Image
	if args.Given(command.Image) {
		image = args.Text(command.Image)
	}
	p.image, p.name, p.witness = image, args.Text(command.Project), args.Bool(command.Witness)
	p.pagePort = randomPagePort()
	hosts := args.List(command.Hosts)
	if p.name == "" { // two directories of one name must not share their volumes
		p.name = "pgquorum-" + randomHex(3)
	}
	p.name = strings.ToLower(p.name)
	switch {
	case !regexp.MustCompile(`^[a-z0-9][a-z0-9_-]*$`).MatchString(p.name):
		err = fmt.Errorf("--name %q: Compose takes letters, digits, dashes and underscores", p.name)
	case checkImageName(p.image) != nil:
		err = checkImageName(p.image)
	case args.Given(command.Join):
		p.hosts, err = parseJoin(args)
	case hosts != nil:
		if p.hosts, err = parseCluster(strings.Join(hosts, ",")); err != nil {
			err = fmt.Errorf("--hosts: %w", err)
		}
	}
	if err == nil && args.Given(command.BackupTo) {
		if p.backups, err = newBackups(args.Text(command.BackupTo), backupMount, hosts == nil, c); err != nil {
			err = fmt.Errorf("--backup: %w", err)
		}
	}
	return p, err
}

func checkImageName(name string) error {
	if !regexp.MustCompile(`^\w[\w./:@-]*$`).MatchString(name) {
		return fmt.Errorf("--image %q is not the name of an image", name)
	}
	return nil
}

// runtime returns the name of the container runtime, and the command that starts a project.
func (p project) runtime() (name, up string) {
	if p.podman {
		return "Podman", "podman compose up -d"
	}
	return "Docker", "docker compose up -d"
}

// startCommand copies a machine's directory there, and starts it.
func (h host) startCommand(up string) string {
	target := h.addr.String()
	if h.addr.Is6() {
		target = "[" + target + "]"
	}
	return fmt.Sprintf("  scp -rp %s %s: && ssh %s 'cd %[1]s && %[4]s'\n", h.name, target, h.addr, up)
}

func (p project) nextSteps() string {
	var b strings.Builder
	runtime, up := p.runtime()
	switch {
	case len(p.hosts) == 0:
		fmt.Fprintf(&b, "Wrote %s, .env and %s/, for the image %s. Start the cluster:\n\n  %s\n", composeFile, secretsDir, p.image, up)
	case p.podman:
		fmt.Fprintf(&b, "Wrote a directory for each machine. Each needs %s and the image %s. Copy it there, and start its node:\n\n", runtime, p.image)
		for _, h := range p.hosts {
			b.WriteString(h.startCommand(up))
		}
	default:
		fmt.Fprintf(&b, "Wrote a directory for each machine, for the image %s. Keep them for updates. Install the cluster over ssh:\n\n  ./%s\n", p.image, deployFile)
	}
	b.WriteString(p.backups.advice())
	if p.podman {
		b.WriteString("\nThe nodes return after a reboot only if podman-restart.service is enabled: see docs/guides/layouts.md#podman.\n")
	}
	fmt.Fprintf(&b, "\nThe password of the user postgres is in %s.\n", p.files()[0].path)
	if len(p.hosts) == 0 {
		fmt.Fprintf(&b, "The status page of pg1 is http://127.0.0.1:%d/, and pg2 and pg3 have the next two ports.\n", p.pagePort)
	}
	return b.String()
}

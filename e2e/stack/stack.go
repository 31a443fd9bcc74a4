// SPDX-License-Identifier: Apache-2.0

package stack

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
)

// Options of a stack. The zero value is the stack of `make up`, as seen from the top of the repository.
type Options struct {
	Project string   // "pgquorum"
	Root    string   // top of the repository; "."
	Image   string   // "pgquorum:18"
	Port    int      // the first of five ports on 127.0.0.1; 25430, which is below the ephemeral range
	Secrets string   // directory of the secret files; compose/.secrets
	Files   []string // further compose files that override the shipped one
	Lab     Lab      // each node is on a machine of its own, from compose/machines.yml; nil: all are on this one, from compose/docker-compose.yml
}

// Lab is a set of machines: those with the names of the nodes, and Application, which has the gateway.
type Lab interface {
	Socket(machine string) string // of its Docker
	Address(machine string) string
}

// Application is the machine that has no node.
const Application = "app"

// Stack is a compose project.
type Stack struct {
	opt     Options
	compose []string // the client: "docker compose" or "docker-compose"
	nodes   []string

	processes *sync.Map // of the nodes, as they were found last
}

// New finds the compose client and makes the secrets if they are missing.
func New(ctx context.Context, opt Options) (*Stack, error) {
	if opt.Project == "" {
		opt.Project = "pgquorum"
	}
	if opt.Root == "" {
		opt.Root = "."
	}
	if opt.Image == "" {
		opt.Image = "pgquorum:18"
	}
	if opt.Port == 0 {
		opt.Port = 25430
	}
	root, err := filepath.Abs(opt.Root)
	if err != nil {
		return nil, fmt.Errorf("find the top of the repository: %w", err)
	}
	opt.Root = root
	if opt.Secrets == "" {
		opt.Secrets = filepath.Join(root, "compose", ".secrets")
	}
	s := &Stack{opt: opt, nodes: []string{"pg1", "pg2", "pg3"}, processes: &sync.Map{}}
	if _, err := docker.Command(ctx, "compose", "version"); err == nil {
		s.compose = []string{"docker", "compose"}
	} else {
		s.compose = []string{"docker-compose"}
	}
	for name, value := range map[string]string{
		"postgres_password":    rand.Text(),
		"pgquorum_secret":      rand.Text() + rand.Text(),
		"pgquorum_gateway_key": rand.Text() + rand.Text(),
	} {
		if err := ensureSecret(filepath.Join(opt.Secrets, name), value); err != nil {
			return nil, err
		}
	}
	return s, nil
}

// ensureSecret writes value to path unless there is a file already.
func ensureSecret(path, value string) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return fmt.Errorf("make the directory of the secrets: %w", err)
	}
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if errors.Is(err, fs.ErrExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("make secret: %w", err)
	}
	_, err = f.WriteString(value + "\n")
	if err = errors.Join(err, f.Close()); err != nil {
		return fmt.Errorf("write secret: %w", err)
	}
	return nil
}

// Nodes are the names of the nodes.
func (s *Stack) Nodes() []string { return slices.Clone(s.nodes) }

// Project is the compose project's name.
func (s *Stack) Project() string { return s.opt.Project }

// WithSecrets returns the same project with another secrets directory, as another checkout would see it.
func (s *Stack) WithSecrets(ctx context.Context, secrets string) (*Stack, error) {
	o := s.opt
	o.Secrets = secrets
	return New(ctx, o)
}

// Sibling is another project of the same file, ports and secrets, which starts with volumes of its own.
func (s *Stack) Sibling(ctx context.Context, project, image string) (*Stack, error) {
	o := s.opt
	o.Project, o.Image = project, image
	return New(ctx, o)
}

// WithImage returns the same project with another image. Up then recreates the containers that it names.
func (s *Stack) WithImage(image string) *Stack {
	c := *s
	c.opt.Image = image
	return &c
}

// Password is the password of the user postgres.
func (s *Stack) Password() (string, error) {
	b, err := os.ReadFile(filepath.Join(s.opt.Secrets, "postgres_password"))
	if err != nil {
		return "", fmt.Errorf("read the password: %w", err)
	}
	return strings.TrimSpace(string(b)), nil
}

// Compose runs the compose client on the shipped file, with this project's name, image, ports and secrets.
func (s *Stack) Compose(ctx context.Context, args ...string) (docker.Result, error) {
	return s.run(ctx, "docker-compose.yml", nil, args...)
}

func (s *Stack) run(ctx context.Context, file string, env []string, args ...string) (docker.Result, error) {
	line := append(slices.Clone(s.compose[1:]), "-p", s.opt.Project, "-f", filepath.Join(s.opt.Root, "compose", file))
	for _, f := range s.opt.Files {
		line = append(line, "-f", f)
	}
	return docker.Run(ctx, append(s.env(), env...), s.compose[0], append(line, args...)...)
}

// locate returns a service's Docker host, its address and its service name there.
func (s *Stack) locate(service string) (host, address, name string) {
	switch {
	case s.opt.Lab == nil:
		return "", "", service
	case service == Gateway:
		return s.opt.Lab.Socket(Application), "", Gateway
	}
	return s.opt.Lab.Socket(service), s.opt.Lab.Address(service), "pg"
}

// Environ makes the compose client find this project in whatever directory it is called, as a user's shell would.
func (s *Stack) Environ() []string {
	files := append([]string{filepath.Join(s.opt.Root, "compose", "docker-compose.yml")}, s.opt.Files...)
	return append(s.env(), "COMPOSE_PROJECT_NAME="+s.opt.Project, "COMPOSE_FILE="+strings.Join(files, ":"))
}

func (s *Stack) env() []string {
	env := []string{"PGQUORUM_IMAGE=" + s.opt.Image, "PGQUORUM_SECRETS=" + s.opt.Secrets}
	primary, nodes, standby := s.ports()
	env = append(env, fmt.Sprintf("PGQUORUM_PORT=%d", primary), fmt.Sprintf("PGQUORUM_READ_PORT=%d", standby))
	for i, p := range nodes {
		env = append(env, fmt.Sprintf("PGQUORUM_PORT%d=%d", i+1, p))
	}
	return env
}

// ports returns the published ports: the gateway's read-write port, the nodes' ports, and the gateway's read-only port.
func (s *Stack) ports() (primary int, nodes []int, standby int) {
	p := s.opt.Port
	return p, []int{p + 1, p + 2, p + 3}, p + 4
}

// Gateway is the service that routes to the primary.
const Gateway = "db"

// Up creates and starts the services named, or all of them: the nodes and the gateway.
func (s *Stack) Up(ctx context.Context, services ...string) error {
	if s.opt.Lab != nil {
		for _, service := range services {
			host, _, name := s.locate(service)
			if _, err := s.run(ctx, "machines.yml", []string{"DOCKER_HOST=" + host}, "up", "-d", name); err != nil {
				return err
			}
		}
		return nil
	}
	_, err := s.Compose(ctx, append([]string{"up", "-d"}, services...)...)
	return err
}

// Down stops and removes the containers and networks, and the volumes too if data is true. In a lab it does nothing:
// they go with the machines.
func (s *Stack) Down(ctx context.Context, data bool) error {
	if s.opt.Lab != nil {
		return nil
	}
	args := []string{"down", "--remove-orphans", "-t", "30"}
	if data {
		args = append(args, "-v")
	}
	_, err := s.Compose(ctx, args...)
	return err
}

// Container finds a node's container, running or not.
func (s *Stack) Container(ctx context.Context, node string) (docker.Container, error) {
	host, address, name := s.locate(node)
	if p, ok := s.processes.Load(node); ok && p.(process).runs() { // saves a start of the Docker client
		return docker.Container{ID: p.(process).container, Host: host, Address: address}, nil
	}
	args := []string{"ps", "-aq", "--no-trunc", "--filter", "label=com.docker.compose.project=" + s.opt.Project, "--filter", "label=com.docker.compose.service=" + name}
	if host != "" {
		args = append([]string{"--host", host}, args...)
	}
	res, err := docker.Command(ctx, args...)
	if err != nil {
		return docker.Container{}, err
	}
	ids := strings.Fields(res.Stdout)
	if len(ids) != 1 {
		return docker.Container{}, fmt.Errorf("find the container of %s in project %s: there are %d", node, s.opt.Project, len(ids))
	}
	return docker.Container{ID: ids[0], Host: host, Address: address}, nil
}

// Discard kills the containers and deletes their data, without the switchover and checkpoints of a clean stop.
func (s *Stack) Discard(ctx context.Context) error {
	if s.opt.Lab != nil {
		return nil
	}
	_, err := s.Compose(ctx, "down", "--remove-orphans", "-t", "0", "-v")
	return err
}

// Wipe removes a node's container and volume, and verifies that the volume is gone. Up recreates the node, empty.
func (s *Stack) Wipe(ctx context.Context, node string) error {
	c, err := s.Container(ctx, node)
	if err != nil {
		return err
	}
	if err := c.Remove(ctx); err != nil {
		return err
	}
	volume := s.Volume(node)
	if _, err := docker.Command(ctx, "volume", "rm", volume); err != nil {
		return err
	}
	if _, err := docker.Command(ctx, "volume", "inspect", volume); err == nil {
		return fmt.Errorf("wipe %s: volume %s is still there", node, volume)
	}
	return nil
}

// Volume is the name of a node's volume.
func (s *Stack) Volume(node string) string { return s.opt.Project + "_" + node }

// Address is the connection string for the primary through the gateway.
func (s *Stack) Address() (string, error) {
	primary, _, _ := s.ports()
	return s.dsn("", s.loopbackHosts(primary)...)
}

// ReadAddress is the connection string for a standby through the gateway.
func (s *Stack) ReadAddress() (string, error) {
	_, _, standby := s.ports()
	return s.dsn("", s.loopbackHosts(standby)...)
}

// DSN is libpq's multi-host string to whichever node is primary, without the gateway.
func (s *Stack) DSN() (string, error) {
	return s.dsn("?target_session_attrs=read-write&connect_timeout=2", s.servers()...)
}

// loopbackHosts returns host:port for ports on the clients' machine.
func (s *Stack) loopbackHosts(ports ...int) (hosts []string) {
	for _, p := range ports {
		hosts = append(hosts, net.JoinHostPort("127.0.0.1", strconv.Itoa(p)))
	}
	return hosts
}

// servers are where the clients reach each node.
func (s *Stack) servers() []string {
	if s.opt.Lab != nil {
		return s.nodes
	}
	_, ports, _ := s.ports()
	return s.loopbackHosts(ports...)
}

// NodeDSN is the connection string for one node, in any role.
func (s *Stack) NodeDSN(node string) (string, error) {
	i := slices.Index(s.nodes, node)
	if i < 0 {
		return "", fmt.Errorf("find node %s: the nodes are %s", node, strings.Join(s.nodes, ", "))
	}
	return s.dsn("?connect_timeout=2", s.servers()[i])
}

func (s *Stack) dsn(options string, hosts ...string) (string, error) {
	password, err := s.Password()
	if err != nil {
		return "", err
	}
	return "postgresql://postgres:" + url.QueryEscape(password) + "@" + strings.Join(hosts, ",") + "/postgres" + options, nil
}

// Logs returns what all nodes and the gateway printed, each part under its name.
func (s *Stack) Logs(ctx context.Context) string {
	var b strings.Builder
	for _, node := range append(s.Nodes(), Gateway) {
		fmt.Fprintf(&b, "==== %s of %s, %s\n", node, s.opt.Project, time.Now().UTC().Format(time.TimeOnly))
		c, err := s.Container(ctx, node)
		if err != nil {
			fmt.Fprintln(&b, err)
			continue
		}
		log, err := c.Logs(ctx)
		if err != nil {
			fmt.Fprintln(&b, err)
		}
		b.WriteString(log)
	}
	return b.String()
}

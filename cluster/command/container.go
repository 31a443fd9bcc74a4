// SPDX-License-Identifier: Apache-2.0

package command

import "fmt"

// The descriptions, for parsing and help, of the commands that set up or run a container, or that scripts call. None of
// them becomes a cluster.Request, so they have no Build, HTTP route or SQL function. `init --from` swaps a service: it
// writes a Compose override file that adds pgquorum to a project's Postgres. "deploy" is a script that
// init writes for several machines.

// Parameters of the commands for containers and scripts.
var (
	Ready    = Param{Name: "ready", Help: "succeed only while the node serves or streams"}
	Rejoined = Param{Name: "rejoined", Help: "fail until the node has once been in sync, or the gateway has found a server"}
	Dir      = Param{Name: "dir", Kind: KindText, Placeholder: "DIRECTORY", Default: "/out", Help: "the directory to write to"}
	Image    = Param{Name: "image", Kind: KindText, Placeholder: "IMAGE", Help: "the image that the cluster runs (default: pgquorum's, for this version of Postgres); with --print, the one that provides the program"}
	Project  = Param{Name: "name", Kind: KindText, Placeholder: "NAME", Help: "the name of the Compose project (default: pgquorum and a random suffix)"}
	Hosts    = Param{Name: "hosts", Kind: KindText, Placeholder: "IP,...", List: true, Help: "three or more machines for the script deploy, this one first; without --from, each as NAME=IP"}
	Join     = Param{Name: "join", Kind: KindText, Placeholder: "NAME=IP", List: true, Help: "beside deploy, or in a machine's directory: write that of a new or replaced one"}
	Witness  = Param{Name: "witness", Help: "make the last node, or the one of --join, a witness, which votes and stores no data"}
	BackupTo = Param{Name: "backup", Kind: KindText, Placeholder: "ADDRESS", Help: "enable encrypted backups to s3://BUCKET/PREFIX or to a directory of the host"}

	From      = Param{Name: "from", Kind: KindText, Placeholder: "FILE", List: true, Help: "add pgquorum to the Postgres service of this compose file"}
	Print     = Param{Name: "print", Help: "read a compose file from standard input, and print it with pgquorum added, for a manager such as Portainer"}
	Service   = Param{Name: "service", Kind: KindText, Placeholder: "NAME", Help: "with --from or --print: that service, if there are several"}
	NodeCount = Param{Name: "nodes", Kind: KindText, Placeholder: "1|3|5", Help: "with --from: 1 keeps the service as the server, more add failover (default: 1, or as before)"}
	Checksums = Param{Name: "checksums", Help: "with --from or --print: enable data checksums while the server is stopped"}
	EnvFile   = Param{Name: "env_file", Kind: KindText, Placeholder: "FILE", List: true, Help: "with --from: the --env-file with which you run docker compose (default: as before)"}
	Build     = Param{Name: "build", Help: "with --from: build the program into an image, if the host cannot run a mounted one"}
	Refresh   = Param{Name: "refresh", Help: "for the script deploy: repeat --from outside a container, and leave the ignore files and the README alone"}

	RestoreTarget = Param{Name: "restore", Kind: KindText, Placeholder: "TARGET", Help: "with --from: fill the empty volumes once from the backups; latest, a time, or off to withdraw it"}
)

func containerCommands() []Spec {
	return []Spec{
		{
			Op: "init", Help: "write Compose files for an existing database, a new cluster or a machine",
			Params: []Param{From, Print, EnvFile, Service, NodeCount, Checksums, Build, RestoreTarget, Dir, Image, Project, Hosts, Join, Witness, BackupTo, Refresh}, Words: initWords,
			Examples: []Example{
				{"--from compose.yml --backup ./backups", "give the database of that project point-in-time recovery"},
				{"--from compose.yml --hosts 10.0.0.1,10.0.0.2,10.0.0.3", "and let it survive the loss of a machine"},
				{"--from compose.yml --restore latest", "on a new host, bring its database back from the backups"},
				{"--print --backup /mnt/backups < compose.yml", "one file to paste into Portainer, Coolify, Dokploy or Komodo"},
				{"--dir /out --name shop", `three nodes on one machine; from the host: docker run --rm -v "$PWD:/out" IMAGE init`},
			},
		},
		{
			Op: "run", Help: "run Postgres (the container's entrypoint); arguments as for the image's own",
			Verbatim: true, Synopsis: "[ARGUMENTS OF postgres]",
			Examples: []Example{{"postgres -c shared_buffers=1GB", "with a setting for this node alone"}},
		},
		{
			Op: "gateway", Help: "route clients to the primary, in a container without Postgres",
			Examples: []Example{{"", "as the command of a container that has PGQUORUM_PEERS"}},
		},
		{
			Op: "health", Help: "check that this node is alive (--ready: and serving)",
			Params:   []Param{Ready, Rejoined, JSON},
			Examples: []Example{{"--ready", "succeeds only while this node serves or streams"}},
		},
		{
			Op: "ca", Help: "print the CA certificate for clients (sslmode=verify-full)",
			Params:   []Param{JSON},
			Examples: []Example{{"> root.crt", "save it, for sslrootcert"}},
		},
		{
			Op: "completion", Help: "print the completion script for bash or zsh",
			Verbatim: true, Synopsis: "bash|zsh",
			Examples: []Example{{"bash > ~/.pgquorum.bash", "save the script, to source it from .bashrc"}},
		},
		{
			Op: "kit", Help: "save this image's Postgres binaries to the volume now, for a major upgrade",
			Examples: []Example{{"", "on each node, before you change to an image of a newer major version"}},
		},
		{
			Op: "extension", Help: "in a Dockerfile: install the files for CREATE EXTENSION pgquorum",
			Examples: []Example{{"", "in a RUN instruction, as root"}},
		},
		{
			Op: "version", Help: "print the version",
			Params:   []Param{JSON},
			Examples: []Example{{"--json", "for scripts"}},
		},
	}
}

func initWords(words []string, a Args) error {
	switch {
	case len(words) == 0:
		return nil
	case a.Given(Hosts):
		return fmt.Errorf("unexpected argument %q: separate the hosts by commas, without spaces", words[0])
	}
	return fmt.Errorf("unexpected argument %q", words[0])
}

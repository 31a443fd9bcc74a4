// SPDX-License-Identifier: Apache-2.0

package scaffold

// init --print writes no file. Standard output gets the compose file and nothing else, so that it can be redirected.

import (
	"errors"
	"fmt"
	"io"
	"strings"

	"filippo.io/age"

	"github.com/pgquorum/pgquorum/cluster/command"
	"github.com/pgquorum/pgquorum/internal/textfile"
	"github.com/pgquorum/pgquorum/setup/swap"
)

func printSwapped(args command.Args, c Container, stdout io.Writer) error {
	choices, err := choosePaste(args, c)
	if err != nil {
		return fmt.Errorf("%w (%w)", err, ErrUsage)
	}
	content, err := io.ReadAll(c.Stdin)
	if err != nil {
		return fmt.Errorf("read standard input: %w", err)
	}
	text := textfile.Decode(content)
	if strings.TrimSpace(text) == "" {
		return errors.New("standard input is empty: give docker run the option -i, end the command with < FILE, and print to another file")
	}
	shell := swap.Shell(c.Env)
	printed, err := swap.Print(text, shell, choices)
	if err != nil {
		return fmt.Errorf("%w\nnothing was printed", err)
	}
	if printed.NeedsKey && shell[backupKey] == "" {
		key, err := age.GenerateX25519Identity()
		if err != nil {
			return err
		}
		printed.Explanation += "\nThis new key is shown only once. Keep a copy elsewhere: no backup can be restored without it.\n" +
			"If this database has backups already, go on with their key instead.\n\n  " + envLine(backupKey, key.String())
	}
	if _, err := io.WriteString(stdout, textfile.EncodeLike(string(content), printed.Text)); err != nil {
		return fmt.Errorf("print the file: %w", err)
	}
	_, err = io.WriteString(c.Stderr, printed.Explanation)
	return err
}

func choosePaste(args command.Args, c Container) (swap.Paste, error) {
	choices := swap.Paste{
		Service: unquote(args.Text(command.Service)), Checksums: args.Bool(command.Checksums), Image: args.Text(command.Image),
		DefaultImage: c.GatewayImage, Version: c.Version,
	}
	if args.Given(command.Image) {
		if err := checkImageName(choices.Image); err != nil {
			return choices, err
		}
	}
	if !args.Given(command.BackupTo) {
		return choices, nil
	}
	b, err := newBackups(args.Text(command.BackupTo), swap.BackupMount, true, c)
	switch {
	case err != nil:
		return choices, fmt.Errorf("--backup: %w", err)
	case b.inProject():
		return choices, errors.New("--backup: a manager may delete the project's directory: give an absolute path of the host, or s3://BUCKET/PREFIX")
	}
	if m, found := managerOf(b.dir); found {
		return choices, fmt.Errorf("--backup: %s belongs to %s, which may delete it: give a directory of your own", b.dir, m.name)
	}
	choices.Backup, choices.BackupDir = b.address, b.dir
	return choices, nil
}

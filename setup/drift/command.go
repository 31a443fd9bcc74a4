// SPDX-License-Identifier: Apache-2.0

package drift

import (
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
)

const usage = "usage: pgquorum drift -service NAME [-spread] [-gateway -release TEXT -old-client TEXT -new-client TEXT] (the deploy script runs it)"

// Run is `pgquorum drift`. Its input is the output of `docker compose config --format json`, and then that of `docker inspect
// CONTAINER IMAGE`. It prints the project without the harmless differences, after a comment that names their kinds. It fails if it
// has found a reason for a restart. Scripts outlive the image that wrote them, so all this must stay.
func Run(args []string, release string, input io.Reader, stdout io.Writer) error {
	s := situation{newRelease: release}
	flags := flag.NewFlagSet("drift", flag.ContinueOnError)
	flags.SetOutput(io.Discard)
	name := flags.String("service", "", "")
	flags.BoolVar(&s.isSpread, "spread", false, "")
	flags.BoolVar(&s.isGateway, "gateway", false, "")
	flags.StringVar(&s.oldRelease, "release", "", "")
	flags.StringVar(&s.oldClient, "old-client", "", "")
	flags.StringVar(&s.newClient, "new-client", "", "")
	if flags.Parse(args) != nil || *name == "" {
		return errors.New(usage)
	}
	var (
		project  object
		services map[string]object
		running  container
		image    imageFacts
	)
	decoder := json.NewDecoder(input)
	if err := errors.Join(decoder.Decode(&project), decoder.Decode(&[]any{&running, &image}), project.get("services", &services)); err != nil {
		return fmt.Errorf("read the project, the container and the image: %w", err)
	}
	if services[*name] == nil || running.Image == "" || image.ID == "" {
		return fmt.Errorf("the input lacks the service %s, its container or its image", *name)
	}
	wanted, err := readService(services[*name])
	if err != nil {
		return err
	}
	if err := wanted.checkResources(project, running); err != nil {
		return err
	}
	kinds, err := s.undo(wanted, running, image)
	if err != nil {
		return err
	}
	project.set("services", services)
	return printProject(stdout, kinds, project)
}

// printProject writes YAML, of which JSON is a part.
func printProject(stdout io.Writer, kinds []kind, project object) error {
	comment := "#"
	for _, k := range kinds {
		comment += " " + string(k)
	}
	fmt.Fprintln(stdout, comment)
	return json.NewEncoder(stdout).Encode(project)
}

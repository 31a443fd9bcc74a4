// SPDX-License-Identifier: Apache-2.0

package scaffold

import (
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

const (
	hostsFlag = "--hosts 10.0.0.1,10.0.0.2,10.0.0.3"
	manifest  = "pgquorum-db/manifest"
)

// deploy does to the first machine's files what the script does.
func (p userProject) deploy() {
	files := contents(p.t, p.dir)
	p.write("pgquorum-db/machine.yml", files["pgquorum-db/machines/db1.yml"])
	p.write(override, files["pgquorum-db/override.yml"])
	p.write("pgquorum-db/deployed", files[manifest])
}

func TestHostsChangeNothingInForce(t *testing.T) {
	p := newUserProject(t)
	if files := p.swap(hostsFlag); files[override] != "" || files[manifest] == "" {
		t.Errorf("a plain server has the override %q, and the manifest %q", files[override], files[manifest])
	}
	swapped := p.swap("--nodes 3")
	if swapped[manifest] != "" || swapped["pgquorum-db/machines/db1.yml"] != "" || swapped["pgquorum-db/deploy"] != "" {
		t.Error("--nodes has left the files for machines")
	}
	inForce := p.programFile()
	for _, version := range []string{"2", "3", "4", "5"} {
		p.write("program", version)
		if files := p.swap(hostsFlag); files[override] != swapped[override] || files[inForce] == "" {
			t.Fatalf("version %s has changed the override, or removed its program", version)
		}
	}
}

func TestHostsKeepTheBuildInForce(t *testing.T) {
	p := newUserProject(t)
	p.swap("--build")
	const dockerfile = "pgquorum-db/Dockerfile"
	if p.swap("--build=false " + hostsFlag)[dockerfile] == "" {
		t.Error("the override in force has lost its Dockerfile")
	}
	p.deploy()
	if p.swap("")[dockerfile] != "" {
		t.Error("the Dockerfile has stayed")
	}
}

// TestHostsDegrade: the 30s that an earlier init has written become auto, and a time that the user has set stays.
func TestHostsDegrade(t *testing.T) {
	const machine = "pgquorum-db/machines/db1.yml"
	p := newUserProject(t)
	p.write(machine, strings.Replace(p.swap(hostsFlag + " --witness")[machine], "PGQUORUM_DEGRADE: auto", "PGQUORUM_DEGRADE: 30s", 1))
	p.deploy()
	if inForce := contents(t, p.dir)["pgquorum-db/machine.yml"]; !strings.Contains(inForce, "PGQUORUM_DEGRADE: 30s") {
		t.Fatalf("the file in force has no time:\n%s", inForce)
	}
	if got := p.swap("")[machine]; !strings.Contains(got, "PGQUORUM_DEGRADE: auto") {
		t.Errorf("after the repetition:\n%s", got)
	}
	p.write("pgquorum-db/settings.env", "PGQUORUM_DEGRADE=30s\n")
	if got := p.swap("")[machine]; strings.Contains(got, "PGQUORUM_DEGRADE") {
		t.Errorf("the user's time is overridden:\n%s", got)
	}
}

func TestHostsRepeated(t *testing.T) {
	p := newUserProject(t)
	staged := p.swap(hostsFlag + " --witness")
	if !maps.Equal(staged, p.swap("")) {
		t.Error("a repeat before the deployment has changed files")
	}
	p.deploy()
	deployed := contents(t, p.dir)
	var refresh string
	for line := range strings.Lines(deployed[manifest]) {
		if word, found := strings.CutPrefix(line, "refresh "); found {
			refresh += word
		}
	}
	must(t, p.try(strings.TrimPrefix(refresh, "init")))
	if !maps.Equal(deployed, contents(t, p.dir)) || !maps.Equal(deployed, p.swap(hostsFlag)) {
		t.Error("a repeat has changed files")
	}
	p.refuses("--from compose.yml --nodes 3", "deploy leave")
	p.refuses("--from compose.yml --hosts 10.0.1.1,10.0.1.2,10.0.1.3", "none of them has the data")

	// Names follow what was deployed, and not a list that was corrected in time.
	p.swap("--hosts 10.0.0.1,10.0.0.8,10.0.0.9,10.0.0.7")
	corrected := p.swap("--hosts 10.0.0.1,10.0.0.3,10.0.0.4")
	expectCounts(t, corrected[manifest], map[string]int{"machine ": 3, "machine db3 10.0.0.3 witness": 1, "machine db2 10.0.0.4 data": 1})
	if corrected["pgquorum-db/machines/db4.yml"] != "" || corrected[override] != corrected["pgquorum-db/override.yml"] {
		t.Error("a machine's file has stayed, or other hosts have changed the override")
	}

	for _, name := range []string{override, manifest, "pgquorum-db/machine.yml", "pgquorum-db/deployed"} { // as leave does
		must(t, os.Remove(filepath.Join(p.dir, name)))
	}
	expectCounts(t, p.swap("")[override], map[string]int{"machine.yml": 0, "IN_PLACE": 1})
}

// TestHostsRefresh: on the host, init finds the files outside the project without mounts, and writes nothing outside its directory.
func TestHostsRefresh(t *testing.T) {
	p, home := newUserProject(t), newUserProject(t)
	before := p.swap(hostsFlag)
	home.write("db.env", "POSTGRES_USER=shop")
	must(t, os.Remove(filepath.Join(p.dir, dockerIgnoreFile)))
	p.write("compose.yml", "services: {app: {build: ..}, db: {image: 'postgres:17', volumes: ['./data:/var/lib/postgresql/data'], "+
		"env_file: ['~/db.env', {path: ../optional.env, required: false}]}}")
	after := p.swap("--refresh", "HOME="+home.dir)
	expectCounts(t, after[manifest], map[string]int{"needs ~/db.env": 1, "optional": 0})
	if after[dockerIgnoreFile] != "" || after["pgquorum-db/README.md"] != before["pgquorum-db/README.md"] {
		t.Error("it has written more than the script needs")
	}
}

// TestHostsOfDeploy: the script passes its --hosts on, and may change one machine.
func TestHostsOfDeploy(t *testing.T) {
	p := newUserProject(t)
	p.swap("--hosts 10.0.0.1,10.0.0.2,10.0.0.3,10.0.0.4,10.0.0.5")
	p.deploy()
	list := func(ends string) string { return "--hosts=10.0.0." + strings.ReplaceAll(ends, ",", ",10.0.0.") }
	for ends, says := range map[string]string{
		"1,2,3,6,7":     "one at a time",
		"1,2,3":         "one at a time",
		"1,2,3,6":       "pgquorum-db/program init --dir . --from compose.yml --service db --hosts '10.0.0.1,10.0.0.2,10.0.0.3,10.0.0.6'",
		"1,2,3,4,5,6,7": "the machines are 10.0.0.1,10.0.0.2,10.0.0.3,10.0.0.4,10.0.0.5,",
		"1,2,3,4,4":     "twice",
		"1,2,3,4,600":   "not an IP address",
	} {
		p.refuses("--from compose.yml --refresh "+list(ends), says)
	}
	p.refuses("--from compose.yml --refresh --hosts=", "give 3 to")
	// Each list is compared with what was deployed, so an interrupted change can be repeated, or taken back.
	for ends, machine := range map[string]string{"6,2,3,4,5": "db1 10.0.0.6", "1,2,3,4,5,6": "db6 10.0.0.6", "1,2,4,5": "db4 10.0.0.4", "5,4,3,2,1": "db1 10.0.0.1"} {
		for range 2 {
			expectCounts(t, p.swap("--refresh " + list(ends))[manifest], map[string]int{"machine " + machine: 1, "\nmachine ": strings.Count(ends, ",") + 1})
		}
	}
}

func TestHostsRefuseRestoreOnAMember(t *testing.T) {
	p := newUserProject(t)
	p.swap(hostsFlag + " --backup /mnt/backups")
	p.deploy()
	p.refuses("--from compose.yml --restore latest", "a machine of the cluster")
}

// TestHostsBesideAnOverride: COMPOSE_FILE has to name the override before the script writes it.
func TestHostsBesideAnOverride(t *testing.T) {
	p := newUserProject(t)
	p.write(override, "services: {db: {shm_size: 1g}}")
	const list = "compose.yml:compose.override.yml:compose.pgquorum-db.yml"
	files := p.swap(hostsFlag)
	expectCounts(t, files[manifest], map[string]int{"compose-file " + list + "\n": 1, "after-leave empty": 1})
	expectCounts(t, files["compose.pgquorum-db.yml"], map[string]int{"services: {}": 1})
	p.write(".env", "COMPOSE_FILE="+list)
	expectCounts(t, p.swap("")[manifest], map[string]int{"compose-file": 0, "\nfile ": 3, "copy .env": 1, "after-leave empty": 1})
}

func TestHostsRefusals(t *testing.T) {
	p := newUserProject(t)
	p.refuses("--from compose.yml --witness", "needs --hosts")
	p.refuses("--from compose.yml --nodes 3 "+hostsFlag, "does not go with --hosts")
	p.refuses("--from compose.yml --hosts 10.0.0.1,10.0.0.2", "--hosts: give 3 to")
	p.refuses("--from compose.yml --backup ./backups "+hostsFlag, "other machines cannot reach")
	p.swap("--backup ./backups")
	p.refuses("--from compose.yml "+hostsFlag, "./backups/db")
	expectCounts(t, p.swap("--backup /mnt/backups " + hostsFlag)[manifest], map[string]int{"shared /mnt/backups": 1})
}

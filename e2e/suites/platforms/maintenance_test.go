// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package platforms

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"text/tabwriter"
	"time"

	"github.com/pgquorum/pgquorum/e2e/application"
	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/e2e/stack"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestMaintenance plays each planned job on three machines, under an application that retries nothing. The instances on the machines
// that stay up must notice only a pause, which is printed beside that of a plain server's restart. Each job is a subtest.
func TestMaintenance(t *testing.T) {
	needs.Declare(t, needs.Long, needs.Root, needs.Alone)
	playMaintenance(t, "spread", "second-standby", first, second, third)
}

// TestMaintenanceWitness does the same on two machines and a witness.
func TestMaintenanceWitness(t *testing.T) {
	needs.Declare(t, needs.Long, needs.Root, needs.Alone)
	playMaintenance(t, "spread-witness", "witness", first, second)
}

// job is a piece of planned work. Its function checks that the work has taken effect.
type job struct {
	name     string
	maxMoves uint64 // of the primary
	play     func(m maintenance)
}

// maintenance is a project during one job.
type maintenance struct {
	*judgedProject
	updates
	primary string   // the node that was the primary when the job began
	others  []string // the machines of the other nodes. The first has data
}

func playMaintenance(t *testing.T, spreadBlock, thirdRole string, dataMachines ...string) {
	images := buildUpdates(t)
	p := startJudgedProject(t, images.postgres, images.pgquorum)
	p.proveJudge()
	results := newJobTable(p.restartPlainServer())
	defer func() { t.Logf("the pauses are the longest of any instance, in seconds\n%s", results) }()
	p.spread(spreadBlock, dataMachines...)

	for _, j := range []job{
		{"switchover", 1, maintenance.switchOver},
		{"setting", 1, maintenance.changeSetting},
		{"variable", 1, maintenance.changeVariable},
		{"minor-image", 1, maintenance.updateImage},
		{"update", 1, maintenance.updateProgram},
		{"reboot-standby", 0, func(m maintenance) { m.reboot(m.others[0]) }},
		{"reboot-" + thirdRole, 0, func(m maintenance) { m.reboot(m.others[1]) }},
		{"reboot-primary", 1, func(m maintenance) { m.reboot(m.machineOf[m.primary]) }},
		{"replace", 1, maintenance.replacePrimaryMachine}, // last, because the others run their commands on the first machine
	} {
		t.Run(j.name, func(t *testing.T) { maintenance{judgedProject: p.within(t), updates: images}.play(j, results) })
	}
}

func (m maintenance) play(j job, results *jobTable) {
	began := time.Now()
	defer func() {
		if m.t.Failed() {
			m.showLogs(began)
		}
	}()
	before := m.redundantStatus(first)
	m.primary = before.Primary
	m.others = slices.DeleteFunc([]string{first, second, third}, func(machine string) bool { return machine == m.machineOf[m.primary] })

	defer m.judge(j, before, results) // also after a failed command, or the next job would get the blame for its errors
	j.play(m)
}

func (m maintenance) judge(j job, before stack.Status, results *jobTable) {
	moves := m.redundantStatus(m.others[0]).Epoch - before.Epoch
	if moves > j.maxMoves {
		m.t.Errorf("the primary has moved %d times, want at most %d", moves, j.maxMoves)
	}
	verdict := m.verdict()
	if len(verdict.Faults) > 0 {
		m.t.Errorf("the application has noticed the job:\n%s", verdict)
	}
	harness.ReportTime(m.t, "pause", verdict.Pauses[application.Order])
	results.add(j.name, moves, verdict)
}

func (m maintenance) switchOver() {
	m.run(first, m.block("operate-switchover"), "is the primary now")
}

func (m maintenance) changeSetting() {
	m.run(first, nodeCommand+"config set shared_buffers=144MB", "restart is pending")
	m.run(first, m.block("configure-restart"))
	for machine := range m.instances {
		m.run(machine, "docker compose exec -T db-node psql -XAtw -U feeds -c 'SHOW shared_buffers'", `^144MB\n$`)
	}
}

func (m maintenance) changeVariable() {
	m.run(first, "echo PGQUORUM_SCRUB_RATE=8MB >>pgquorum-db/settings.env; "+deployLine)
	m.checkNodes("printenv PGQUORUM_SCRUB_RATE", `^8MB\n$`)
}

func (m maintenance) updateImage() {
	m.run(first, "docker tag "+m.postgres+" postgres:18.99; sed -i s/postgres:18/postgres:18.99/ compose.yml; "+deployLine)
	m.checkNodes("cat /build", `^next\n$`)
}

func (m maintenance) updateProgram() {
	m.sh(first, "docker tag "+m.pgquorum+" pgquorum:18")
	m.run(first, m.block("spread-update"))
	m.checkNodes("pgquorum version", `\+next\b`)
}

// checkNodes runs a command in the container of each node.
func (m maintenance) checkNodes(command, pattern string) {
	m.t.Helper()
	for _, machine := range slices.Sorted(maps.Values(m.machineOf)) {
		m.run(machine, "docker compose exec -T db-node "+command, pattern)
	}
}

// reboot keeps the machine off until the application has worked without it.
func (m maintenance) reboot(machine string) {
	m.must(m.lab.Shutdown(m.ctx, machine))
	instance, hasData := m.instances[machine]
	if hasData {
		instance.Stop()
	}
	m.awaitWork()
	m.must(m.lab.Boot(m.ctx, machine))
	if hasData {
		m.bringUp(machine)
	}
}

// replacePrimaryMachine does so while that runs. It keeps its gateway, so its instance must not notice either.
func (m maintenance) replacePrimaryMachine() {
	m.machineOf[m.primary] = fourth
	var addresses []string
	for _, node := range slices.Sorted(maps.Keys(m.machineOf)) {
		addresses = append(addresses, m.lab.Address(m.machineOf[node]))
	}
	m.run(m.others[0], strings.Replace(m.block("spread-replace"), "10.0.0.1,10.0.0.2,10.0.0.4", strings.Join(addresses, ","), 1), m.primary+": stopped the node")
	m.bringUp(fourth)
	if m.redundantStatus(fourth).Primary == m.primary {
		m.t.Error("the primary is on the machine that has just joined")
	}
}

// updates are the images to which a project is updated. Every machine has their layers, which spares the test a transfer.
type updates struct {
	postgres string // stands for the next minor version
	pgquorum string // has another build of the code under test
}

func buildUpdates(t *testing.T) updates {
	name := harness.UniqueName(t)
	u := updates{postgres: name + ":postgres", pgquorum: name + ":pgquorum"}
	t.Cleanup(func() {
		if _, err := docker.Command(context.Background(), "rmi", u.postgres, u.pgquorum); err != nil {
			t.Error(err)
		}
	})
	harness.BashIn(t, ".", []string{"CONTEXT=" + t.TempDir()}, `
		echo next >"$CONTEXT/build"
		printf 'FROM %s\nCOPY build /\n' `+harness.OfficialImage(t, "18")+` | docker build -q -t `+u.postgres+` -f - "$CONTEXT"
		VERSION="$(images/version | cut -d+ -f1)+next" images/compile "$CONTEXT/pgquorum"
		chmod 755 "$CONTEXT/pgquorum"
		printf 'FROM %s\nCOPY pgquorum /usr/local/bin/\n' `+harness.Image()+` | docker build -q -t `+u.pgquorum+` -f - "$CONTEXT"`)
	return u
}

// jobTable has a line for each job, below that of the plain server's restart.
type jobTable struct {
	plainPause time.Duration
	lines      []string // their cells end with tabs
}

func newJobTable(plain application.Verdict) *jobTable {
	heading := "job\tmoves\t"
	for _, kind := range application.Kinds {
		heading += string(kind) + "s\t"
	}
	table := &jobTable{plainPause: plain.Pauses[application.Order], lines: []string{heading + "pause\tof plain\tbusy row\tno leader\t"}}
	table.add("plain restart", 0, plain)
	return table
}

func (table *jobTable) add(name string, moves uint64, verdict application.Verdict) {
	line := fmt.Sprintf("%s\t%d\t", name, moves)
	for _, kind := range application.Kinds {
		line += fmt.Sprintf("%d\t", len(verdict.Faults[kind]))
	}
	pause := verdict.Pauses[application.Order].Seconds()
	table.lines = append(table.lines, line+fmt.Sprintf("%.2f\t%.2f\t%.2f\t%.2f\t",
		pause, pause/table.plainPause.Seconds(), verdict.Pauses[application.Sale].Seconds(), verdict.Pauses[application.Lead].Seconds()))
}

func (table *jobTable) String() string {
	var text strings.Builder
	w := tabwriter.NewWriter(&text, 0, 0, 2, ' ', tabwriter.AlignRight)
	fmt.Fprintln(w, strings.Join(table.lines, "\n"))
	w.Flush()
	return text.String()
}

// SPDX-License-Identifier: Apache-2.0

package lifecycle

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
)

// writer writes a life, and knows what the cluster has by then.
type writer struct {
	*rand.Rand
	strings.Builder
	data    []string // the nodes with Postgres
	rollout []string // the steps that are left until all of them have backups and a key
	lost    bool     // this round has harmed the backups
	damaged bool     // some round has damaged a page

	olderMajor bool // the data may be older than the image, whose tools then refuse it

	machines *rand.Rand // draws the impairments, so that the other steps of a seed do not depend on them
}

// Random returns the scenario of a seed. Each of its rounds has some work, usually a mishap, and trials of the claims.
func Random(seed uint64, rounds int) string {
	w := &writer{Rand: rand.New(rand.NewPCG(seed, 1)), machines: rand.New(rand.NewPCG(seed, 2)), data: []string{"pg1", "pg2", "pg3"}}
	w.line("about an operator's life, from seed %d", seed)
	if w.IntN(4) == 0 {
		w.data = w.data[:2]
		w.line("nodes 2\nwitness 1\nset PGQUORUM_DEGRADE=30s")
	}
	switch w.IntN(4) {
	case 0:
		w.line("lifecycle from release\n")
		w.update()
	case 1:
		w.line("lifecycle from older major\n")
		w.olderMajor = true
		w.interrupt("upgrade")
	default:
		w.line("lifecycle")
	}
	for _, what := range []string{"backups", "key"} {
		for _, i := range w.Perm(len(w.data)) {
			w.rollout = append(w.rollout, "recreate "+w.data[i]+" with "+what)
		}
	}
	if HasSecondSite(seed) {
		w.line("add second site")
	}
	for range rounds {
		w.round()
		if HasSecondSite(seed) {
			w.visitSecondSite()
		}
	}
	if w.IntN(4) == 0 && w.hasBackups() { // last, because later restores to a time may be refused
		w.line("serve with wrong clock on standby1\nwait claims\nexpect no loss")
	}
	return w.String()
}

// replacementSteps are the steps of a restore or an upgrade. An undo has all but the first two.
var replacementSteps = []string{"preparing", "prepared", "stopped", "first-copy", "cloning", "second-copy"}

// interrupt loses any node at any step of a command or of its undo.
func (w *writer) interrupt(command string) {
	steps := replacementSteps
	if w.IntN(2) == 0 {
		command, steps = command+"-undo", steps[2:]
	}
	w.line("interrupt %s at %s losing %s\nwait claims", command, w.pick(steps...), w.pick("pg1", "pg2", "pg3"))
}

// HasSecondSite reports whether the life of a seed has one.
func HasSecondSite(seed uint64) bool { return seed%3 == 1 }

// visitSecondSite moves the writes there and back, because all other steps work on the first site.
func (w *writer) visitSecondSite() {
	w.line("wait second site")
	for range 2 {
		if w.IntN(3) == 0 {
			w.line("lose site killing %s", w.pick("nobody", "rewinding-node"))
			continue
		}
		w.line("trade sites killing %s", w.pick("nobody", "absent-standby", "stopping-primary", "stopping-site", "changing-site", "both-sites",
			"promoting-node", "promoting-site", "recovering-founder", "recovered-founder", "attaching-site"))
	}
	w.line("wait claims\nexpect no loss")
}

func (w *writer) line(format string, a ...any) { fmt.Fprintf(w, format+"\n", a...) }
func (w *writer) pick(of ...string) string     { return of[w.IntN(len(of))] }

// hasBackups reports whether every node can write and read them.
func (w *writer) hasBackups() bool { return len(w.rollout) == 0 || len(w.rollout) == len(w.data) }

// update has no mishaps: the faults of a release cannot be fixed any more.
func (w *writer) update() {
	for _, i := range w.Perm(3) {
		w.line("run %q\nrecreate pg%d with image\nwait redundant", w.pick("config set work_mem=5MB", "switchover", "hba add host all guest1 all reject"), i+1)
	}
	w.line("wait claims")
}

func (w *writer) round() {
	w.line("")
	for range min(w.IntN(4), len(w.rollout)) {
		w.line("%s\nwait redundant", w.rollout[0])
		w.rollout = w.rollout[1:]
		if len(w.rollout)%len(w.data) == 0 {
			w.line("wait claims")
		}
	}
	node := w.pick(w.data...)
	switch w.IntN(12) {
	case 0:
		w.line("run %q\nrun %q\nwipe %s\nstart %[3]s\nwait redundant", "member remove "+node, "member add "+node, node)
	case 1:
		if w.hasBackups() {
			w.line("replace cluster from backups\nwait claims")
		}
	case 2:
		w.line("move %s\nwait redundant", node)
	case 3, 4:
		if w.hasBackups() {
			w.interrupt("restore")
		}
	case 5:
		w.line("replace secret files\nfinish rotation")
	case 6:
		w.line("overwrite secrets\nbegin \"reload\"\nbounce %s\nwait command\nfinish rotation", node)
	case 7:
		w.changeMode("async")
		w.changeMode("quorum")
	case 8, 9:
		if w.hasBackups() {
			w.line("bring table back\ngo back and forth")
		}
	case 10:
		if !w.olderMajor {
			w.line("kill %s container\nreset %[1]s wal\nstart %[1]s\nwait redundant", node)
		}
	}
	impaired := w.machines.IntN(3) == 0
	if impaired {
		w.impair()
	}
	afterwards := w.work()
	if impaired {
		w.line("heal")
	}
	w.line("expect claim configuration\nexpect claim encrypted\nexpect claim restorable")
	w.line("expect claim redundant without %s\nundo mishaps\nstart all\nfollow advice", w.pick("elected", "elected", "pg1", "pg2", "pg3"))
	if afterwards != "" {
		w.line("run %q", afterwards)
	}
	w.line("wait claims\nexpect no loss")
	if w.lost {
		w.line("expect claim restorable") // after its repair
	}
	w.lost = false
}

// impair has the round's work meet poor links or disks. Hardly any command works without large packets, so that fault ends before.
func (w *writer) impair() {
	pick := func(of ...string) string { return of[w.machines.IntN(len(of))] }
	dir := pick("out", "in", "both")
	w.line("wait redundant")
	if len(w.data) > 2 && w.machines.IntN(4) == 0 {
		w.line("impair %s %s mtu 1400\nwrite 30\nheal\nwait redundant", pick("primary", "standby1"), dir)
	}
	w.line("impair %s %s", pick("all", "primary", "standby1"), pick(dir+" delay 15ms", dir+" loss 1", dir+" kbit 50000", "disk iops 300"))
}

// changeMode kills only a standby in its middle: in async mode, the loss of the primary may cost rows.
func (w *writer) changeMode(mode string) {
	for _, i := range w.Perm(3) {
		w.line("wait redundant\nrecreate pg%d with %s", i+1, mode)
	}
	w.line("wait primary\nbounce standby1\nwait mode %s\nwait redundant", mode)
}

// work writes commands, with a mishap before them or in their middle. It returns the command that ends a lasting state.
func (w *writer) work() (afterwards string) {
	node := w.pick(append(slices.Clone(w.data), "primary")...)
	switch w.IntN(14) {
	case 0:
		w.line(`run "pause"`)
		afterwards = "resume"
	case 1: // Postgres takes the value, and cannot start with it
		w.line("run %q\nrun %q", "config set huge_pages=on", "restart")
		afterwards = "config reset huge_pages"
	case 11:
		w.line("run %q\nrun %q\nrun %q", "config set log_directory=/absent", "config set logging_collector=on", "restart")
		afterwards = "config reset logging_collector"
	case 2:
		w.line("kill %s container\nwait primary", node)
	case 3, 4:
		w.line("begin %q\nbounce %s\nwait command", w.longCommand(), w.pick(w.data...))
	case 5:
		w.line("begin %q\nmishap %s\nwait command", w.longCommand(), w.pick("full-pools", "full-disk on "+w.pick(w.data...)))
	case 10:
		if !w.damaged { // damage that recurs is not repaired
			w.line("mishap %s", w.pick("bad-page on "+node, "bad-index"))
			w.damaged = true
			break
		}
		fallthrough
	case 12, 13:
		if len(w.rollout) == 0 {
			w.line("mishap %s", w.pick("own-store on standby1", "dropped-key on standby1", "locked-store\nrun \"backup\"", "lost-rollback"))
			w.lost = true
			break
		}
		fallthrough
	case 6, 7:
		if w.hasBackups() { // the command makes the primary audit the store now
			w.line("mishap %s", w.pick("lost-store", "lost-wal\nrun \"backup\"", "lost-base\nrun \"backup\""))
			w.lost = true
			break
		}
		fallthrough
	default:
		w.line("mishap %s", w.pick("stray-file on "+node, "full-disk on "+node, "own-setting on "+node, "own-rule on "+node, "full-pools"))
	}
	for range 1 + w.IntN(3) {
		w.line("run %q", w.pick(w.configCommand(), w.configCommand(), w.longCommand()))
	}
	return afterwards
}

func (w *writer) longCommand() string {
	node := w.pick(w.data...)
	return w.pick("restart", "restart "+node, "switchover", "switchover "+node, "reinit "+node, "rotate-keys", "rotate-keys --finish", "backup --wait")
}

func (w *writer) configCommand() string {
	rule := "host all " + w.pick("guest1", "guest2") + " all reject"
	return w.pick(
		fmt.Sprintf("config set work_mem=%dMB", 5+w.IntN(20)), fmt.Sprintf("config set max_connections=%d", 40+w.IntN(40)),
		"config reset work_mem", "config set jit="+w.pick("on", "off"), "hba add "+rule, "hba remove "+rule,
		"config set "+w.pick("work_mem=much", "shared_preload_libraries=absent", "session_preload_libraries=absent", "ssl=off"),
		"hba add "+w.pick("host all guest1 10.0.0.0/99 reject", "host all guest2 all rejected"),
	)
}

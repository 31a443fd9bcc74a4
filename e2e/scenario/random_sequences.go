// SPDX-License-Identifier: Apache-2.0

package scenario

import "fmt"

// trio names the primary and the two standbys for one fault sequence.
type trio struct{ p, s, o string }

// sequence writes a series of dependent faults that begins and ends with a redundant cluster.
func (d *generator) sequence() {
	d.sequences++
	t := trio{fmt.Sprintf("p%d", d.sequences), fmt.Sprintf("s%d", d.sequences), fmt.Sprintf("o%d", d.sequences)}
	d.emit("let %s = primary\nlet %s = standby1\nlet %s = standby2", t.p, t.s, t.o)
	if d.rng.IntN(2) == 0 {
		t.s, t.o = t.o, t.s
	}
	switch n := d.rng.IntN(18); {
	case n < 5:
		d.duringElection(t)
	case n < 7:
		d.duringRewind(t)
	case n < 9:
		d.duringClone(t)
	case n < 12:
		d.badMachine(t)
	case n < 15:
		d.cheapMachines(t)
	default:
		d.operatorError(t)
	}
	d.unsure = true
	d.healAll()
}

// duringElection changes the primary, and triggers a fault before admission.
func (d *generator) duringElection(t trio) {
	moment := d.pick("electing", "elected", "promoted", "stopping")
	who := d.pick(t.s, t.o, "leader")
	if moment != "electing" {
		who = d.pick(t.s, t.o, "leader", "elected", "elected")
	}
	cause := d.pick("kill "+t.p+" container", "kill "+t.p+" postgres", "bounce "+t.p, "stop "+t.p, "freeze "+t.p+" container", "cut "+t.p+" all", "switchover")
	if moment == "stopping" {
		cause = d.pick("switchover", "switchover to "+t.s, "stop "+t.p)
	}
	d.triggerFault(moment, who)
	d.emit("%s\nwait struck", cause)
}

// duringRewind kills a primary with unreplicated WAL, and triggers a fault during its rewind.
func (d *generator) duringRewind(t trio) {
	d.emit("cut %s replication\ngrow %[1]s wal\nwait ahead %[1]s\nkill %[1]s container\nheal\nwait primary not %[1]s", t.p)
	d.triggerFault("rewinding", d.pick(t.p, t.p, "primary", "leader"))
	d.emit("start %s\nwait struck", t.p)
}

// duringClone wipes a volume, and triggers a fault while the node is cloned or joins the durability set.
func (d *generator) duringClone(t trio) {
	d.emit("wipe %s", t.s)
	d.triggerFault(d.pick("cloning", "changing"), d.pick(t.s, t.p, t.o, "leader"))
	d.emit("start %s\nwait struck", t.s)
}

// badMachine gives one node a link or a disk that is nearly useless. Writes must go on, there or elsewhere.
func (d *generator) badMachine(t trio) {
	dir := d.pick("out", "in", "both")
	d.emit("impair %s %s", d.pick(t.p, t.p, t.s, "leader"), d.pick(dir+" delay 400ms", dir+" loss 25", dir+" kbit 500", dir+" mtu 1400", dir+" mtu 576", "disk iops 5"))
	d.emit("write 30")
}

// cheapMachines replaces the primary over links or disks that are merely poor.
func (d *generator) cheapMachines(t trio) {
	for range 1 + d.rng.IntN(2) {
		dir := d.pick("out", "in", "both")
		d.emit("impair %s %s", d.pick("all", "all", t.p, t.s), d.pick(dir+" delay 20ms", dir+" loss 2", dir+" kbit 20000", "disk iops 100"))
	}
	d.emit("write 10\n"+d.pick("kill %s container", "freeze %s container", "stop %s")+"\nwait primary not %[1]s", t.p)
}

// triggerFault arms a fault that has no precondition.
func (d *generator) triggerFault(moment, who string) {
	hit := d.pick("bounce %s", "bounce %s", "kill %s postgres", "kill %s container", "freeze %s init", "freeze %s container", "freeze %s postgres",
		"cut %s all", "cut %s raft", "cut %s replication")
	d.emit("at "+moment+" "+hit, who)
}

// operatorError writes a manual intervention on a node or volume that the cluster must survive.
func (d *generator) operatorError(t trio) {
	switch n := d.rng.IntN(4); {
	case n == 0 && d.copies:
		d.emit("stop %s\nsave %[1]s\nstart %[1]s\nwait redundant\nwrite 5\nstop %[1]s\nrestore %[1]s\nstart %[1]s\nwait refused %[1]s\nwipe %[1]s\nstart %[1]s", t.s)
	case n == 1:
		d.emit("promote %s\n%s", t.s, d.pick("bounce "+t.p+"\nwait primary not "+t.s, "kill "+t.p+" postgres\nwait primary not "+t.s, "kill "+t.p+" container"))
	case n == 2:
		d.emit("block %s replay\nwrite 5\n%s\nwait primary not %s", t.s, d.pick("kill "+t.p+" container", "freeze "+t.p+" container"), t.p)
	default:
		d.emit("kill %s container\nwrite 5\ndrop %s wal\nstart %[1]s", t.s, t.p)
	}
}

// SPDX-License-Identifier: Apache-2.0

package main

import (
	"fmt"
	"strings"
)

// example is a command line for a shell, without the program's name, and what it does.
type example struct{ line, does string }

// examples returns the examples of each command. The first one stands for it in the help of its group.
func examples() map[string][]example {
	return map[string][]example{
		"status":    {{"status -w", "follow a failover or a restart live"}, {"status --json", "for scripts; the exit code is 2 without a primary"}},
		"doctor":    {{"doctor", "check all nodes; the exit code is 1 if there is a problem"}, {"doctor --json", "the same checks, for scripts"}},
		"history":   {{"history", "one line for each change of primary"}},
		"explain":   {{"explain", "the last change of primary"}, {"explain 2", "the one that began epoch 2"}},
		"discarded": {{"discarded", "after a failover, see what the old primary gave up"}},
		"client":    {{"client 4711", "for a pid in pg_stat_activity on the primary"}, {"client 4711 --node pg2", "for one on a standby"}},
		"backups":   {{"backups", "list the base backups and the times that can be restored"}},
		"report":    {{"report > report.txt", "save it, to attach it to a bug report"}},
		"psql":      {{"psql", "an interactive session"}, {"psql -d shop -c 'SELECT count(*) FROM orders'", "one statement"}},

		"switchover": {
			{"switchover", "now, to the best standby"},
			{"switchover pg2 --at 03:00", "to pg2, the next time that it is 03:00 in UTC"},
			{"switchover --at 03:00+01:00", "the same time of day, one hour east of UTC"},
			{"switchover --at +2h", "in two hours"},
			{"switchover --cancel", "cancel the scheduled switchover"},
		},
		"failover": {{"failover", "replace a primary that cannot shut down cleanly"}},
		"pause":    {{"pause", "before maintenance that would look like a failure"}},
		"resume":   {{"resume", "after the maintenance"}},
		"restart": {
			{"restart", "put pending settings into effect on all nodes"},
			{"restart pg3", "restart only the Postgres of pg3"},
			{"restart --cancel", "leave out the nodes whose turn has not come"},
		},
		"reload":        {{"reload", "after an edit of a configuration file"}},
		"reinit":        {{"reinit pg3", "clone pg3, and wait until it streams"}, {"reinit pg3 --no-wait", "only begin the clone"}},
		"rotate-keys":   {{"rotate-keys", "begin; then give clients the new output of pgquorum ca"}, {"rotate-keys --finish", "stop trusting the old CA"}},
		"member add":    {{"member add pg4", "allow pg4 to join, and then start its container"}},
		"member remove": {{"member remove pg4", "remove pg4, and then its container"}},
		"promote":       {{"promote", "after a clean shutdown of the source"}, {"promote --may-lose-commits", "when the source is lost"}},
		"backup":        {{"backup --wait", "before a risky change: succeeds once the backup can be restored"}},
		"upgrade": {
			{"upgrade --timeout 3h", "after all nodes were started with the new image"},
			{"upgrade --undo", "show what a rollback would lose"},
			{"upgrade --finish", "delete the rollback copy"},
		},
		"reindex":     {{"reindex", "when pgquorum status advises it"}},
		"make-room":   {{"make-room", "in the container of the standby whose disk is full"}},
		"transaction": {{`transaction "$id"`, "after a lost connection, with the id that the client saved before COMMIT"}},
		"recover":     {{"recover", "a dry run: shows what may be lost, and the command that does it"}},

		"config show": {
			{"config show", "all that is set on this node, with its source"},
			{"config show work_mem --node pg2", "one setting of pg2"},
			{"config show pg_ident.conf", "the user name maps"},
		},
		"config set": {
			{"config set work_mem=64MB", "takes effect on all nodes at once"},
			{"config set shared_buffers=2GB max_connections=200", "one version with both; they wait for pgquorum restart"},
			{"config set log_line_prefix '%m [%p] %u'", "a value with spaces"},
		},
		"config reset": {
			{"config reset work_mem", "remove it from the cluster's configuration"},
			{"config reset --node pg3 work_mem", "make pg3 use the cluster's value"},
			{"config reset --node pg3", "the same for all settings and files"},
		},
		"config diff":     {{"config diff", "between the nodes"}, {"config diff 3", "from version 3 to the current one"}, {"config diff 3 5", "from version 3 to version 5"}},
		"config history":  {{"config history", "what was changed, when and on which node"}},
		"config rollback": {{"config rollback", "undo the last change"}, {"config rollback 3", "a new version with the contents of version 3"}},
		"hba list":        {{"hba list", "the rules of this node, with their numbers"}},
		"hba add": {
			{"hba add hostssl shop app 10.0.0.0/8 scram-sha-256", "as the first rule"},
			{"hba add 'host all guest all reject' --at 3", "as the third rule"},
		},
		"hba remove": {{"hba remove 3", "by its number in pgquorum hba list"}, {"hba remove host all guest all reject", "by its text"}},

		"store put":    {{"store put mode maintenance", "set a key"}, {"store put lock pg1 --if-absent --ttl 30s", "take a lock for 30 seconds"}},
		"store get":    {{"store get mode", "its value"}, {"store get lock --json", "with its version, for --if-version"}},
		"store delete": {{"store delete lock --if-version 41", "only if nobody has changed it"}},
		"store list":   {{"store list ''", "all keys"}},
		"store watch":  {{"store watch jobs/", "follow the keys that begin with jobs/"}},

		"init":       {{"init --dir /out --name shop", "three nodes on one machine"}},
		"run":        {{"run postgres -c shared_buffers=1GB", "with a setting for this node alone"}},
		"gateway":    {{"gateway", "as the command of a container that has PGQUORUM_PEERS"}},
		"health":     {{"health --ready", "succeeds only while this node serves or streams"}},
		"ca":         {{"ca > root.crt", "save it, for sslrootcert"}},
		"completion": {{"completion bash > ~/.pgquorum.bash", "save the script, to source it from .bashrc"}},
		"kit":        {{"kit", "on each node, before you change to an image of a newer major version"}},
		"extension":  {{"extension", "in a RUN instruction, as root"}},
		"version":    {{"version --json", "for scripts"}},
	}
}

// examplesOf returns the text that follows a command's usage.
func examplesOf(name string) string { return renderExamples(examples()[name]) }

func renderExamples(all []example) string {
	if len(all) == 0 {
		return ""
	}
	var b strings.Builder
	b.WriteString("\nExamples:\n")
	for _, e := range all {
		fmt.Fprintf(&b, "  pgquorum %s\n      %s\n", e.line, e.does)
	}
	return b.String()
}

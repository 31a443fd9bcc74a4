// SPDX-License-Identifier: Apache-2.0

package guc

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

// Options reads what Postgres' getopt reads.
func TestOptions(t *testing.T) {
	for _, c := range []struct{ args, want string }{
		{"-c|a=1|-cB-c=2|--D_e= 3", "a=1 b_c=2 d_e= 3"},
		{"-p|5433|-jp1|-k|-c", "port=5433 = port=1 unix_socket_directories=-c"},
		{"-jF|-D/x", "= fsync=off data_directory=/x"},
		{"x|--|-|-c", "= = = ="},
	} {
		var got []string
		for _, o := range Options(strings.Split(c.args, "|")) {
			got = append(got, o.Name+"="+o.Value)
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("%s: got %q", c.args, got)
		}
	}
}

func TestRefused(t *testing.T) {
	for _, c := range []struct{ args, why string }{
		{"-c|work_mem=1MB|-e|-p|1", ""},
		{"-c|fsync=on|--full-page-writes=TRUE|-chot_standby=1|-c|wal_log_hints=y|-c|recovery_min_apply_delay=0ms", ""},
		{"-c|config_file=/x|-c|ident_file=/x|-D/x|-c|wal_level=logical|-c|max_wal_senders=40|-c|default_transaction_read_only=off", ""},
		{"-jF", "fsync is managed"},
		{"-c|recovery_min_apply_delay=10", "recovery_min_apply_delay is managed"},
		{"-c|recovery_target_xid=1", "recovery_target_xid is managed"},
		{"-c|recovery_end_command=x", "recovery_end_command is managed"},
		{"-c|Restart-After-Crash=on", "restart_after_crash is managed"},
		{"-c|wal_level=Minimal", "wal_level is managed"},
		{"-c|max_wal_senders=0", "max_wal_senders is managed"},
		{"-c|default_transaction_read_only=yes", "default_transaction_read_only is managed"},
		{"-C|port", "only to print"},
		{"-c", "needs a value"},
		{"-c|port", "needs a value"},
		{"x", "is not an option"},
	} {
		why := ""
		for _, o := range Options(strings.Split(c.args, "|")) {
			w, _ := o.Refused()
			why += w
		}
		if (c.why == "") != (why == "") || !strings.Contains(why, c.why) {
			t.Errorf("%s: got %q", c.args, why)
		}
	}
}

// ALTER SYSTEM may not set what a file of ours sets; a setting that only the command line may not set stays the user's.
func TestIsManaged(t *testing.T) {
	for name, want := range map[string]bool{
		"primary_conninfo": true, "recovery_target_xid": true, "fsync": true, "data_directory": true,
		"hba_file": false, "ident_file": false, "work_mem": false, "wal_level": false, "wal_init_zero": false, "": false,
	} {
		if IsManaged(name) != want {
			t.Errorf("%s: want %t", name, want)
		}
	}
	if !slices.IsSortedFunc(Table, func(a, b Managed) int { return strings.Compare(a.Name, b.Name) }) {
		t.Error("the table is not in alphabetical order")
	}
}

// FuzzOptions: what Args gives to the server means the same as what was written.
func FuzzOptions(f *testing.F) {
	for _, s := range []string{"-c\nwork_mem=1MB", "-jcx=y", "-D\n/x\n-p5433", "-F", "-c", "x", "-\n--", "-j-a=b"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, lines string) {
		options := Options(strings.Split(lines, "\n"))
		var words []string
		for _, o := range options {
			if why, _ := o.Refused(); why != "" {
				return
			}
			words = append(words, o.Args()...)
		}
		again := Options(words)
		for i := range again {
			again[i].Form = options[i].Form
		}
		if fmt.Sprint(again) != fmt.Sprint(options) {
			t.Fatalf("%q: %v, then %v", lines, options, again)
		}
	})
}

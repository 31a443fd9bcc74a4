// SPDX-License-Identifier: Apache-2.0

package conf

import (
	"fmt"
	"strings"
	"testing"
)

func TestParseArgs(t *testing.T) {
	a, err := ParseArgs([]string{
		"-D", "/etc/postgresql", "-c", "work_mem=7MB", "-ep5433", "--jit=off",
		"--config-file=/x/c.conf", "-k", "/run/x",
		"-c", "fsync=on", "--full-page-writes=TRUE", "-chot_standby=1", "-c", "wal_log_hints=yes", "-c", "recovery_min_apply_delay=0ms", // equal to the managed values
	})
	if err != nil {
		t.Fatal(err)
	}
	if a.DataDir != "/etc/postgresql" || a.ConfigFile != "/x/c.conf" {
		t.Errorf("got %+v", a)
	}
	if got := strings.Join(a.Keep, " "); got != "-c work_mem=7MB -e -p 5433 -c jit=off -k /run/x" {
		t.Errorf("kept %s", got)
	}
	if got := fmt.Sprint(a.Settings); got != "[{work_mem 7MB} {port 5433} {jit off} {unix_socket_directories /run/x}]" {
		t.Errorf("settings %s", got)
	}
	if _, err := ParseArgs([]string{"-c", "work_mem=7MB", "-F"}); err == nil {
		t.Error("a refused option was accepted")
	}
}

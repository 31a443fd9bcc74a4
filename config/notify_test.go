// SPDX-License-Identifier: Apache-2.0

package config

import (
	"fmt"
	"strings"
	"testing"
)

// TestNotify: the URL keeps its case, and appears in no error, report or child process.
func TestNotify(t *testing.T) {
	for _, c := range []struct{ url, want string }{
		{"https://chat.example.com/hooks/T0ken", ""},
		{"HTTP://user:T0ken@[::1]:8080/topic?tpl=1&m={{.text}}", ""},
		{"chat.example.com/hooks/T0ken", "must begin with https://"},
		{"ftp://chat.example.com/T0ken", "must begin with https://"},
		{"https:///T0ken", "must begin with https://"},
		{"https://user:T0ken#x@chat.example.com/", "is not a valid URL"},
		{"https://T0ken:12#x@chat.example.com/", "is not a valid URL"},
		{"https://chat.example.com/%zzT0ken", "is not a valid URL"},
		{"https://a.example.com/T0ken https://b.example.com/", "contains white space"},
		{"https://chat.example.com:65536/T0ken", "has no port"},
	} {
		env := envWith("PGQUORUM_NOTIFY=" + c.url)
		cfg, warnings, err := Parse(env, nil, "pg2", noFiles)
		if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) || err == nil && cfg.Notify.Reveal() != c.url {
			t.Errorf("%s: got %q, %v", c.url, cfg.Notify.Reveal(), err)
		}
		if text := fmt.Sprintf("%v %v %+v %v %v", err, warnings, cfg, RedactedEnv(env), ServerEnv(env)); strings.Contains(text, "T0ken") {
			t.Errorf("%s is printed: %s", c.url, text)
		}
	}
	file := func(string) ([]byte, error) { return []byte("https://chat.example.com/T0ken\r\n"), nil }
	if cfg, _, err := Parse(envWith("PGQUORUM_NOTIFY_FILE=/run/secrets/hook"), nil, "pg2", file); cfg.Notify != "https://chat.example.com/T0ken" {
		t.Errorf("from a file: %q, %v", cfg.Notify.Reveal(), err)
	}
}

func TestNotifyAliveIsChecked(t *testing.T) {
	_, _, err := Parse(envWith("PGQUORUM_NOTIFY_ALIVE=ping.example/T0ken"), nil, "pg2", nil)
	if err == nil || !strings.Contains(err.Error(), "PGQUORUM_NOTIFY_ALIVE") || strings.Contains(err.Error(), "T0ken") {
		t.Errorf("got %v", err)
	}
}

// SPDX-License-Identifier: Apache-2.0

package config

import (
	"encoding/binary"
	"io/fs"
	"reflect"
	"slices"
	"strings"
	"syscall"
	"testing"
	"unicode/utf16"
)

func inUTF16(order binary.AppendByteOrder, text string) string {
	var out []byte
	for _, u := range utf16.Encode([]rune("\ufeff" + text)) {
		out = order.AppendUint16(out, u)
	}
	return string(out)
}

func filesOf(files map[string]string) func(string) ([]byte, error) {
	return func(name string) ([]byte, error) {
		if _, dir := files[name+"/"]; dir {
			return nil, syscall.EISDIR
		}
		if text, ok := files[name]; ok {
			return []byte(text), nil
		}
		return nil, fs.ErrNotExist
	}
}

// samples has a value for each variable whose default will not do.
var samples = map[string]string{
	peersVar: "pg1,pg2,pg3", secretVar: goodSecret, secretAlsoVar: "Also-" + goodSecret, gatewayKeyVar: "Key-" + goodSecret, apiTokenVar: "Token-" + goodSecret,
	nodeVar: "pg2", "PGQUORUM_STATE_DIR": "/Vol/state", "PGQUORUM_ADVERTISE": "pg2.example", "PGQUORUM_LISTEN": "fd00::a",
	"PGQUORUM_SWARM_SERVICE": "Shop_pg", "PGQUORUM_ORIGINAL_NODE": "pg1", "PGQUORUM_PASTED": "1.0.0", machineVar: "10.0.0.2", "PGQUORUM_DEPLOY_SCRIPT": "pgquorum-Db/deploy",
	backupVar: "s3://bucket/Shop?endpoint=store", restoreFromVar: "file:///Backup", "PGQUORUM_RESTORE": "3f9a-18@2026-12-17T05:59:00Z",
	"AWS_ACCESS_KEY_ID": "Id", "AWS_SECRET_ACCESS_KEY": "Key", "AWS_SESSION_TOKEN": "Token", "PGQUORUM_HBA_REPLICATION": "samenet,my_host",
	"PGQUORUM_ADMIT":       "192.0.2.7,10.0.0.0/8",
	"PGQUORUM_BACKUP_TIME": "03:30", "PGQUORUM_BACKUP_KEY": "AGE-SECRET-KEY-1GFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPQ4EGAEX",
	"PGQUORUM_NOTIFY_ALIVE": "https://ping.example/Key", "PGQUORUM_NOTIFY": "https://chat.example/Hook", "PGQUORUM_FOLLOW": "postgresql://Mover:Secret@old",
	gatewaySocketsVar: "/run/Nodes", prestartVar: "Setup.sh --now", "POSTGRES_DB": "Shop", "POSTGRES_USER": "Bob", "POSTGRES_INITDB_ARGS": "--locale=C -k",
	"PGQUORUM_GATEWAY_NAME": "Shop", "PGQUORUM_ADOPT_FROM": "/Vol/old", "PGQUORUM_RESTORE_ONCE": "/run/Order", gatewayCertVar: "/Tls/cert.pem", gatewayCertKeyVar: "/Tls/key.pem",
	"POSTGRES_INITDB_WALDIR": "/Wal", "POSTGRES_HOST_AUTH_METHOD": "trust", "PGDATA": "/Vol/data", "PGPORT": "5433", passwordVar: "pw",
}

// TestCleanEveryVariable: every variable but the password gives the same Config, and the same environment for initdb,
// however it was saved.
func TestCleanEveryVariable(t *testing.T) {
	var plain []string
	// See TestFormat1.
	all := slices.DeleteFunc(variables(), func(v variable) bool { return v.name == replicationPasswordVar })
	for _, v := range all {
		if samples[v.name]+v.def == "" {
			t.Fatalf("%s has no sample", v.name)
		}
		if samples[v.name] != "" {
			plain = append(plain, v.name+"="+samples[v.name])
		} else {
			plain = append(plain, v.name+"="+v.def)
		}
	}
	want, _ := mustParse(t, plain)
	wantEnv := want.InitEnv(plain, "/h")
	want.resolved = nil
	for _, v := range all {
		if v.name == passwordVar {
			continue
		}
		s := Lookup(plain, v.name)
		if got := v.clean(s); samples[v.name] != "" && got != s {
			t.Errorf("%s: the clean value %q becomes %q", v.name, s, got)
		}
		forms := []string{s + "\r", s + " ", "\t" + s, s + "\u00a0", "\ufeff" + s, `"` + s + `"`, "'" + s + "' \r", "“" + s + "”"}
		if v.kind != kindCommand {
			forms = append(forms, "${"+v.name+":-"+s+"}")
		}
		if v.isKeywordValue() {
			forms = append(forms, strings.ToUpper(s), s+" # as agreed")
		}
		check := func(files map[string]string, set ...string) {
			environ := slices.Concat(plain, set)
			got, _, err := Parse(environ, nil, "pg2", filesOf(files))
			env := got.InitEnv(environ, "/h")
			if got.Verbatim, got.resolved = (Verbatim{}), nil; err != nil || !reflect.DeepEqual(got, want) || !slices.Equal(env, wantEnv) {
				t.Errorf("%q %q: another result, or %v", set, files, err)
			}
		}
		for _, form := range forms {
			check(nil, v.name+"="+form)
		}
		for _, form := range append(forms, s+"\r\n\r\n", inUTF16(binary.LittleEndian, s+"\r\n"), inUTF16(binary.BigEndian, s+"\r\n")) {
			if v.allowsFile {
				check(map[string]string{"/f": form}, v.name+"=", v.name+"_FILE=\"/f\"\r")
			}
		}
	}
}

// TestBytesOfSecretsStay: a cluster's keys are derived from the cleaned value, also if that is no valid text.
func TestBytesOfSecretsStay(t *testing.T) {
	for content, want := range map[string]string{
		"caf\xe9s": "caf\xe9s", "\ufeffcaf\xe9": "caf\xe9", "\ufeffcaf\xe9s": "caf\xe9s",
		"\xff\xfea\x00b": "\xff\xfea\x00b", "\xff\xfe\x00\xd8a\x00": "\ufffda",
	} {
		if got := (variable{name: "PGQUORUM_SECRET", secret: true}).clean(content); got != want {
			t.Errorf("%q becomes %q, want %q", content, got, want)
		}
	}
}

func TestOtherSpellings(t *testing.T) {
	for _, c := range [][2]string{
		{"PGQUORUM_MAX_LAG=1 gb", "PGQUORUM_MAX_LAG=1GB"},
		{"PGQUORUM_MAX_LAG=8Mi", "PGQUORUM_MAX_LAG=8MB"},
		{"PGQUORUM_DEGRADE=Auto ", "PGQUORUM_DEGRADE=auto"},
		{"PGQUORUM_DEGRADE=2 min", "PGQUORUM_DEGRADE=120"},
		{`PGQUORUM_PEERS="pg1", "pg2", "pg3"`, "PGQUORUM_PEERS=pg1,pg2,pg3"},
		{"PGQUORUM_PEERS=# ours\r\npg1 # here\r\npg2\r\npg3", "PGQUORUM_PEERS=pg1,pg2,pg3"},
		{"PGQUORUM_BACKUP=S3://bucket ", "PGQUORUM_BACKUP=s3://bucket"},
		{"POSTGRES_HOST_AUTH_METHOD=LDAP ldapprefix=CN", "POSTGRES_HOST_AUTH_METHOD=ldap ldapprefix=CN"},
	} {
		got, _ := mustParse(t, envWith(c[0]))
		if want, _ := mustParse(t, envWith(c[1])); !reflect.DeepEqual(got, want) {
			t.Errorf("%q is not %q", c[0], c[1])
		}
	}
}

// TestUnexpanded: podman-compose 1.3 passes X: ${X:-} on as it is.
func TestUnexpanded(t *testing.T) {
	environ := envWith()
	for _, name := range append([]string{backupVar, "PGQUORUM_BACKUP_KEEP", "PGQUORUM_RESTORE", restoreFromVar, gatewayKeyVar}, backupSecrets...) {
		environ = append(environ, name+"=${"+name+":-}")
	}
	got, warnings := mustParse(t, environ)
	if want, _ := mustParse(t, baseEnv); !reflect.DeepEqual(got, want) || len(warnings) > 0 {
		t.Errorf("got %+v, warnings %q", got, warnings)
	}
	for _, set := range []string{"PGQUORUM_LEASE=${LEASE}", "PGQUORUM_SECRET=${SECRET:?}", "PGQUORUM_NODE_FILE=${DIR}/node"} {
		if _, _, err := Parse(envWith(set), nil, "pg2", noFiles); err == nil || !strings.Contains(err.Error(), "nothing has expanded") {
			t.Errorf("%s: %v", set, err)
		}
	}
	for _, set := range []string{"PGQUORUM_BACKUP=${WHERE:-}", "AWS_SECRET_ACCESS_KEY=${KEY}", "POSTGRES_PASSWORD=${PW:-}"} {
		if _, warnings := mustParse(t, envWith(set)); len(warnings) != 1 || !strings.Contains(string(warnings[0]), "expanded") {
			t.Errorf("%s: %q", set, warnings)
		}
	}
}

// TestPasswordAsOfficial: the official entrypoint reads a file with $(<file), which drops NUL bytes and line feeds at
// the end.
func TestPasswordAsOfficial(t *testing.T) {
	for _, c := range []struct{ file, want, warning string }{
		{"pw\r\n", "pw\r", ""},
		{"\"pw\" \n", `"pw" `, "has blanks and quotes"},
		{"\ufeffpw", "\ufeffpw", "has a byte order mark"},
		{inUTF16(binary.LittleEndian, "pw\r\n"), "\xff\xfepw\r", "has a byte order mark"},
	} {
		environ, read := envWith("POSTGRES_PASSWORD=", "POSTGRES_PASSWORD_FILE=/p"), filesOf(map[string]string{"/p": c.file})
		cfg, warnings, err := Parse(environ, nil, "pg2", read)
		single, _ := ResolveFileVariables(environ, read)
		if err != nil || Lookup(cfg.InitEnv(environ, "/h"), passwordVar) != c.want || Lookup(single, passwordVar) != c.want {
			t.Errorf("%q: got %q, %v", c.file, cfg.Postgres.Password.Reveal(), err)
		}
		if first := slices.Concat(warnings, []Warning{""})[0]; (first == "") != (c.warning == "") || !strings.Contains(string(first), c.warning) {
			t.Errorf("%q: warnings %q", c.file, warnings)
		}
	}
}

// TestVerbatimValuesKeepWorking: values that 0.1.0 took byte for byte keep their meaning.
func TestVerbatimValuesKeepWorking(t *testing.T) {
	read := filesOf(map[string]string{"/s": goodSecret[1:] + "\r\n", "/vol/data /": "", "/vol/state\r/": "", "/backup /": "", "/my dir/setup": ""})
	cfg, warnings, err := Parse(envWith("PGQUORUM_SECRET=", "PGQUORUM_SECRET_FILE=/s", "PGDATA=/vol/data ", "PGQUORUM_STATE_DIR=/vol/state\r",
		"PGQUORUM_BACKUP=file:///backup ", "PGQUORUM_RESTORE_FROM=s3://bucket/shop ", `PGQUORUM_PRESTART="/my dir/setup"`,
		`POSTGRES_INITDB_ARGS="--icu-rules=&a < b"`), nil, "pg2", read)
	if err != nil {
		t.Fatal(err)
	}
	got := []string{cfg.Verbatim.Secret.Reveal(), cfg.Postgres.DataDir, cfg.StateDir, cfg.Backup, cfg.RestoreFrom, cfg.Prestart, cfg.Postgres.InitdbArgs}
	want := []string{goodSecret[1:] + "\r", "/vol/data ", "/vol/state\r", "file:///backup ", "s3://bucket/shop ", `"/my dir/setup"`, `"--icu-rules=&a < b"`}
	if !slices.Equal(got, want) || len(warnings) != 3 { // the short secret, and the two addresses
		t.Errorf("got %q, warnings %q", got, warnings)
	}
	// A cluster of 0.1.0 gets rid of such bytes by a change of the secret.
	if cfg, _ = mustParse(t, envWith("PGQUORUM_SECRET_ALSO="+goodSecret+"\r")); cfg.Verbatim.SecretAlso != goodSecret+"\r" {
		t.Error("the old spelling is not accepted")
	}
}

func TestRestorePointKeepsItsName(t *testing.T) {
	v := variable{name: "PGQUORUM_RESTORE"}
	for typed, want := range map[string]string{"Point:Before@V2": "point:Before@V2", "3F9A-18@point:a:B": "3f9a-18@point:a:B"} {
		if got := v.clean(typed); got != want {
			t.Errorf("%s becomes %s", typed, got)
		}
	}
}

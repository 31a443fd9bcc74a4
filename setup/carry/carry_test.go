// SPDX-License-Identifier: Apache-2.0

package carry

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/pgquorum/pgquorum/internal/textfile"
)

var shop = Project{
	Entries: []Entry{{"services", "db"}, {"volumes", "data"}, {"networks", "default"}},
	Files:   []File{{"compose.yml", Compose}, {".env", Variables}, {"all.env", Environment}, {"db.env", Own}},
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestComposeFiles(t *testing.T) {
	for name, c := range map[string]struct{ from, onto, want string }{
		"only the application differs": {
			"services:\n  db: {image: pg}\n  app: {image: 'app:1'}\n",
			"services:\n  app: {image: 'app:2'}\n  db:\n    image: 'pg' # the same",
			"services:\n  app: {image: 'app:2'}\n  db:\n    image: 'pg' # the same",
		},
		"both differ, in neighbouring lines": {
			"services:\n  db:\n    # why\n    command: new\n  app:\n    image: app:1\n",
			"# top\nservices:\n  db:\n    command: old\n\n  # the shop\n  app:\n    image: app:2\n  worker: {}\n",
			"# top\nservices:\n  db:\n    # why\n    command: new\n\n  # the shop\n  app:\n    image: app:2\n  worker: {}\n",
		},
		"other indentation, and a script that ends like a comment": {
			"services:\n  db:\n    command: |\n      run\n\n      # end\n# foot\n",
			"services:\n    db:\n        command: old\n    app: {}",
			"services:\n    db:\n      command: |\n        run\n\n        # end\n    app: {}\n",
		},
		"saved on Windows": {
			"\ufeffname: b\r\nservices:\r\n  db: {image: new}\r\n",
			"\ufeffname: a\r\nservices:\r\n  db: {image: old}\r\n  app: {}\r\n",
			"\ufeffname: b\r\nservices:\r\n  db: {image: new}\r\n  app: {}\r\n",
		},
		"one copy in UTF-16": {
			"services:\n  db: {image: new}\n",
			textfile.EncodeLike("\xff\xfe", "# café\nservices:\n  db: {image: old}\n"),
			textfile.EncodeLike("\xff\xfe", "# café\nservices:\n  db: {image: new}\n"),
		},
		"a new anchor, which uses another": {
			"x-log: &log {driver: local}\nx-app: &app {image: 'app:1'}\nx-db: &db\n  logging: *log\nservices:\n  db:\n    <<: *db\n  app: *app\n",
			"x-app: &app {image: 'app:2'}\nservices:\n  db: {}\n  app: *app\n",
			"x-log: &log {driver: local}\nx-app: &app {image: 'app:2'}\nx-db: &db\n  logging: *log\nservices:\n  db:\n    <<: *db\n  app: *app\n",
		},
		"an anchor within the application": {
			"services:\n  app:\n    image: app:1\n    logging: &log {driver: local}\n  db:\n    logging: *log\n",
			"services:\n  app:\n    image: app:2\n    logging: &log {driver: none}\n  db:\n    logging: *log\n",
			"services:\n  app:\n    image: app:2\n    logging: &log {driver: local}\n  db:\n    logging: *log\n",
		},
		"a service that it extends, and one on which it depends": {
			"services:\n  base: {cpus: 2}\n  init: {image: 'app:1'}\n  db: {extends: {service: base}, depends_on: [init]}\n",
			"services:\n  base: {cpus: 1}\n  init: {image: 'app:2'}\n  db: {extends: {service: base}, depends_on: [init]}\n",
			"services:\n  base: {cpus: 2}\n  init: {image: 'app:2'}\n  db: {extends: {service: base}, depends_on: [init]}\n",
		},
		"entries that share a line": {
			"services: {db: {image: new}, app: {image: one}}\nvolumes:\n  data:\n",
			"services: {db: {image: old}, app: {image: two}}\n# kept\nvolumes: {cache: }\n",
			"services: {db: {image: new}, app: {image: two}}\n# kept\nvolumes: {cache: null, data: null}\n",
		},
		"JSON": {
			`{"services": {"db": {"image": "new"}, "app": {"image": "one"}}}`,
			`{"services": {"db": {"image": "old"}, "app": {"image": "two"}}}`,
			`{"services": {"db": {"image": "new"}, "app": {"image": "two"}}}` + "\n",
		},
		"a new section": {
			"services:\n  db: {}\nvolumes:\n  cache: {}\n  data: {}\n",
			"services:\n  db: {}\n",
			"services:\n  db: {}\nvolumes:\n  data: {}\n",
		},
		"the last entry has gone": {
			"services: {}\nnetworks: {}\n",
			"services:\n  db:\n    cpus: 1\nnetworks:\n  default: {}\n  front: {}\n",
			"services: {}\nnetworks:\n  front: {}\n",
		},
		"documents and tags": {
			"services:\n  db: {cpus: 2}\n---\nservices:\n  db:\n    ports: !reset []\n",
			"services:\n  db: {cpus: 1}\n---\nservices:\n  app: {}\n",
			"services:\n  db: {cpus: 2}\n---\nservices:\n  db:\n    ports: !reset []\n  app: {}\n",
		},
	} {
		result, err := shop.Carry(Copy{"compose.yml": c.from}, Copy{"compose.yml": c.onto})
		if diff := cmp.Diff(c.want, result.Files["compose.yml"]); err != nil || diff != "" {
			t.Errorf("%s: %v\n%s", name, err, diff)
		}
	}
}

func TestVariables(t *testing.T) {
	const compose = `services:
  app: {image: "app:${RELEASE}"}
  db:
    # not ${RELEASE}
    command: echo $$RELEASE ${OPTIONS:-$FALLBACK}
    environment: [PASSED]
    build: {args: {ARGUMENT: }}
`
	for name, c := range map[string]struct{ file, from, onto, want string }{
		"the application's":       {".env", "RELEASE=1\nPGDATA=a\nNEW=1\n", "# mine\nRELEASE=2\nADDRESS=b", "# mine\nRELEASE=2\nADDRESS=b"},
		"each way to use one":     {".env", "OPTIONS=1\nFALLBACK=1\nPASSED=1\nARGUMENT=1\nIN_FILE=1", "RELEASE=2", "RELEASE=2\nOPTIONS=1\nFALLBACK=1\nPASSED=1\nARGUMENT=1\nIN_FILE=1\n"},
		"one that another needs":  {".env", "SIZE=2\nOPTIONS=${SIZE}MB\n", "RELEASE=2\nOPTIONS=1MB\n", "RELEASE=2\nSIZE=2\nOPTIONS=${SIZE}MB\n"},
		"one that has gone":       {".env", "", "OPTIONS=1\nRELEASE=2\nexport OPTIONS = 2\n", "RELEASE=2\n"},
		"only a comment differs":  {".env", "OPTIONS=1 # new\nPASSED='a' # b\n", "OPTIONS=1\r\nPASSED='a'", "OPTIONS=1\r\nPASSED='a'"},
		"a # within quotes":       {".env", "OPTIONS= 'a #1'\n", "OPTIONS= 'a #2'\n", "OPTIONS= 'a #1'\n"},
		"values of several lines": {".env", "KEY=\"a\nOPTIONS=3\"\nOPTIONS='b\nc'\n", "\ufeffOPTIONS=1\nKEY=\"\\\"\nPASSED=2\"\n", "\ufeffOPTIONS='b\nc'\nKEY=\"\\\"\nPASSED=2\"\n"},
		"the project's name":      {".env", "COMPOSE_PROJECT_NAME=shop\nCOMPOSE_PROFILES=jobs\n", "", "COMPOSE_PROJECT_NAME=shop\n"},
		"all services' env_file":  {"all.env", "RELEASE=1\nPOSTGRES_DB=b\nTZ=b\nPASSED=b\n", "RELEASE=2\nPOSTGRES_DB=a\nTZ=a\n", "RELEASE=2\nPOSTGRES_DB=b\nTZ=b\nPASSED=b\n"},
	} {
		result, err := shop.Carry(Copy{"compose.yml": compose, "db.env": "A=${IN_FILE}", c.file: c.from}, Copy{c.file: c.onto})
		if diff := cmp.Diff(Copy{c.file: c.want}, result.Files); err != nil || diff != "" {
			t.Errorf("%s: %v\n%s", name, err, diff)
		}
	}
}

// TestEntangled: the lines could be copied, but would mean something else there.
func TestEntangled(t *testing.T) {
	for name, c := range map[string]struct{ from, onto Copy }{
		"the application needs a former anchor": {
			Copy{"compose.yml": "services:\n  db:\n    cpus: 1\n"},
			Copy{"compose.yml": "services:\n  db:\n    cpus: &cpus 1\n  app:\n    cpus: *cpus\n"},
		},
		"a variable comes too late": {
			Copy{"compose.yml": "services: {db: {image: $B}}", ".env": "A=1\nB=${A}\n"},
			Copy{".env": "B=2\nA=1\n"},
		},
	} {
		if _, err := shop.Carry(c.from, c.onto); !errors.Is(err, errEntangled) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestCommand(t *testing.T) {
	top := t.TempDir()
	at := func(name string) string { return filepath.Join(top, name) }
	save := func(dir, env string) {
		must(t, write(at(dir), Copy{"shop/compose.yml": "services: {db: {image: $IMAGE}}", "shop/.env": env}))
	}
	run := func(known ...string) (string, error) {
		var said strings.Builder
		list := strings.NewReader("uses services db\ncompose shop/compose.yml\nenvironment shop/.env\nown shop/absent.env\n")
		err := Run(append([]string{at("new"), at("machine"), at("out")}, known...), list, &said)
		return said.String(), err
	}
	save("good", "IMAGE=1\nRELEASE=1\n")
	save("new", "IMAGE=2\nRELEASE=3\n")
	save("machine", "IMAGE=secret\nRELEASE=2\n")
	_, err := run(at("good"), at("trial"))
	if err == nil || !strings.Contains(err.Error(), "shop/.env was edited on the machine, in IMAGE,") || strings.Contains(err.Error(), "secret") {
		t.Errorf("an edit of the database's line: %v", err)
	}
	if _, err := os.Stat(at("out")); err == nil {
		t.Error("it has written despite the refusal")
	}
	_, err = run() // as for the way back
	must(t, err)

	save("trial", "IMAGE=secret\n")
	said, err := run(at("good"), at("trial"))
	must(t, err)
	written, err := os.ReadFile(at("out/shop/.env"))
	must(t, err)
	if string(written) != "IMAGE=2\nRELEASE=2\n" || !strings.Contains(said, "keeps its own RELEASE in .env") {
		t.Errorf("it wrote %q, and said %q", written, said)
	}
	if err := Run([]string{top, top, top}, strings.NewReader("compose ../outside.yml\n"), nil); err == nil {
		t.Error("it takes a file outside the copies")
	}
}

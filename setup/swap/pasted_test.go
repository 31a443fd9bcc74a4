// SPDX-License-Identifier: Apache-2.0

package swap

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/compose-spec/compose-go/v2/loader"
	"github.com/compose-spec/compose-go/v2/types"
	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"go.yaml.in/yaml/v4"

	"github.com/pgquorum/pgquorum/setup/composefile"
	"github.com/pgquorum/pgquorum/setup/composetext"
)

var (
	withoutBackups = Paste{DefaultImage: "pgquorum-gateway", Version: "1.0.0"}
	toDirectory    = Paste{DefaultImage: "pgquorum-gateway", Version: "1.0.0", Backup: "file://" + BackupMount, BackupDir: "/mnt/backups"}
	toBucket       = Paste{DefaultImage: "pgquorum-gateway", Version: "1.0.0", Backup: "s3://b/a$b?endpoint=h&tls=off"}
)

func mustPrint(t *testing.T, text string, choices Paste) Printed {
	t.Helper()
	printed, err := Print(text, nil, choices)
	if err != nil {
		t.Fatalf("%v\n%s", err, text)
	}
	return printed
}

func TestPrintGolden(t *testing.T) {
	for name, choices := range map[string]Paste{"photos": toDirectory, "social": toBucket} {
		printed := mustPrint(t, load(t, name)[projects[name].file], choices)
		golden, got := "testdata/"+name+"-pasted.txt", printed.Explanation+"========\n"+printed.Text
		if *rewrite {
			must(t, os.WriteFile(golden, []byte(got), 0o644))
		}
		want, err := os.ReadFile(golden)
		must(t, err)
		if diff := cmp.Diff(string(want), got); diff != "" {
			t.Errorf("%s:\n%s", golden, diff)
		}
	}
}

// loadPasted is what docker compose config shows.
func loadPasted(t *testing.T, text string) *types.Project {
	t.Helper()
	details := types.ConfigDetails{WorkingDir: "/stack", ConfigFiles: []types.ConfigFile{{Filename: "compose.yml", Content: []byte(text)}}, Environment: types.Mapping{"WORD": "é"}}
	project, err := loader.LoadWithContext(t.Context(), details, func(o *loader.Options) { o.SetProjectName("shop", true) })
	if err != nil {
		t.Fatalf("%v\n%s", err, text)
	}
	return project
}

// expectOnlyAdditions takes each addition out of the printed project, which must leave the user's.
func expectOnlyAdditions(t *testing.T, text, printed string, choices Paste) {
	t.Helper()
	want, got := loadPasted(t, text), loadPasted(t, printed)
	db, before := got.Services["db"], want.Services["db"]
	variables := map[string]string{
		"PGQUORUM_IN_PLACE": "on", "PGQUORUM_NODE": "db1", "PGQUORUM_PASTED": "1.0.0", "COMPOSE_PROJECT_NAME": "shop",
		"COMPOSE_PGQUORUM_RESTORE": "", "COMPOSE_PGQUORUM_RESTORE_FROM": "",
	}
	mounts := map[string]string{shimDir: "db-pgquorum"}
	if choices.Backup != "" {
		maps.Copy(variables, map[string]string{backupVariable: choices.Backup, keyVariable: "", "PGQUORUM_BACKUP_SCHEDULE": "change"})
	}
	if choices.BackupDir != "" {
		mounts[BackupMount] = choices.BackupDir
	} else if choices.Backup != "" {
		maps.Copy(variables, map[string]string{"AWS_ACCESS_KEY_ID": "", "AWS_SECRET_ACCESS_KEY": ""})
	}
	for name, value := range variables {
		if db.Environment[name] == nil || *db.Environment[name] != value {
			t.Fatalf("%s is not %q:\n%s", name, value, printed)
		}
		delete(db.Environment, name)
	}
	others := slices.DeleteFunc(slices.Clone(db.Volumes), func(v types.ServiceVolumeConfig) bool { return mounts[v.Target] == v.Source })
	waits := db.DependsOn["db-pgquorum"].Condition == types.ServiceConditionHealthy
	if len(others)+len(mounts) != len(db.Volumes) || !waits || *db.Init || db.StopGracePeriod == nil || got.Services["db-pgquorum"].PullPolicy != "never" {
		t.Fatalf("an addition is missing:\n%s", printed)
	}
	db.Volumes, db.Init, db.Extensions = others, before.Init, before.Extensions
	if before.StopGracePeriod == nil {
		db.StopGracePeriod = nil
	}
	delete(db.DependsOn, "db-pgquorum")
	got.Services["db"] = db
	delete(got.Services, "db-pgquorum")
	delete(got.Volumes, "db-pgquorum")
	if diff := cmp.Diff(want, got, cmpopts.EquateEmpty()); diff != "" {
		t.Fatalf("%s\n%s\nhas become\n%s", diff, text, printed)
	}
}

type object = map[string]any

func oneOf[T any](r *rand.Rand, choices ...T) T { return choices[r.IntN(len(choices))] }

// randomStack has each key that gets additions in one of its forms, or not at all.
func randomStack(r *rand.Rand) object {
	mount := oneOf[any](r, "data:/var/lib/postgresql", "${DATA:-/srv/é}:/var/lib/postgresql", object{"type": "volume", "source": "data", "target": "/var/lib/postgresql"})
	forms := map[string][]any{
		"environment":       {[]any{"A=${WORD}", "B=a, b] # c", "C"}, object{"A": "${WORD}", "B": `it's "}`, "C": nil, "D": 1}, object{"E": "a\n# b\n"}, []any{}, object{}},
		"depends_on":        {[]any{"cache"}, object{"cache": object{"condition": "service_started", "restart": true}}},
		"command":           {"postgres -c\n  work_mem=8MB\n\n", []any{"postgres", "-c", "a.b=é"}},
		"entrypoint":        {[]any{"/wrapper.sh"}},
		"init":              {true, false},
		"stop_grace_period": {"5m"},
	}
	db := object{"image": "postgres:18", "volumes": oneOf(r, []any{mount}, []any{"./init:/init:ro", mount})}
	for _, key := range slices.Sorted(maps.Keys(forms)) {
		if r.IntN(3) > 0 {
			db[key] = oneOf(r, forms[key]...)
		}
	}
	stack := object{"services": object{"db": db, "cache": object{"image": "redis", "command": "a\n\n"}}, "volumes": object{"data": oneOf[any](r, nil, object{})}}
	if strings.HasPrefix(fmt.Sprint(mount), "$") && r.IntN(2) == 0 {
		delete(stack, "volumes")
	}
	return stack
}

func textNode(value string) *yaml.Node { return &yaml.Node{Kind: yaml.ScalarNode, Value: value} }

// share puts a value of the database behind an anchor, in one of the ways that people do.
func share(r *rand.Rand, root *yaml.Node) {
	services, _ := composetext.Child(root, "services")
	db, _ := composetext.Child(services.Value(), "db")
	entry, found := composetext.Child(db.Value(), oneOf(r, "environment", "environment", "volumes", "depends_on"))
	if !found {
		return
	}
	value := entry.Value()
	alias := &yaml.Node{Kind: yaml.AliasNode, Value: "shared", Alias: value}
	value.Anchor = "shared"
	switch r.IntN(4) {
	case 0: // from above
		entry.Pair()[1] = alias
	case 1: // with a later service
		app := &yaml.Node{Kind: yaml.MappingNode, Content: []*yaml.Node{textNode("image"), textNode("app"), textNode(entry.Key().Value), alias}}
		services.Value().Content = append(services.Value().Content, textNode("app"), app)
		return
	case 2: // the whole service
		value.Anchor, value = oneOf(r, "", "inner"), db.Value()
		value.Anchor, alias.Alias = "shared", value
		db.Pair()[1] = oneOf(r, alias, &yaml.Node{Kind: yaml.MappingNode, Content: []*yaml.Node{textNode("<<"), alias}})
	default: // with nobody
		return
	}
	root.Content = append([]*yaml.Node{textNode("x-shared"), value}, root.Content...)
}

// randomText writes a stack in some order, style and indentation. In a plain one, no line has to change.
func randomText(t *testing.T, r *rand.Rand, stack object, plain bool) string {
	var root yaml.Node
	must(t, root.Encode(stack))
	comments := 0
	composetext.Walk(&root, func(n *yaml.Node) {
		all := composetext.Entries(n)
		r.Shuffle(len(all), func(i, j int) {
			a, b := all[i].Pair(), all[j].Pair()
			a[0], a[1], b[0], b[1] = b[0], b[1], a[0], a[1]
		})
		if len(n.Content) > 0 && !plain && r.IntN(5) == 0 {
			n.Style = yaml.FlowStyle
		}
		if n.Kind == yaml.ScalarNode && n.Tag == "!!str" && r.IntN(6) == 0 {
			n.Style = oneOf(r, yaml.SingleQuotedStyle, yaml.DoubleQuotedStyle)
		}
	})
	if !plain {
		share(r, &root)
	}
	var text strings.Builder
	encoder := yaml.NewEncoder(&text)
	encoder.SetIndent(oneOf(r, 2, 3, 4))
	if r.IntN(2) == 0 {
		encoder.CompactSeqIndent()
	}
	must(t, encoder.Encode(&root))
	var commented strings.Builder
	for line := range strings.Lines(text.String()) {
		if strings.HasSuffix(line, ":\n") && r.IntN(3) == 0 {
			comments++
			line = fmt.Sprintf("%s # note %d\n", strings.TrimSuffix(line, "\n"), comments)
		}
		commented.WriteString(line)
	}
	return oneOf(r, commented.String(), strings.ReplaceAll(commented.String(), "\n", "\r\n"), strings.TrimSuffix(commented.String(), "\n"))
}

// lostLines returns those of a text that the printed one lacks, in their order.
func lostLines(text, printed string) (lost []string) {
	rest := strings.Split(printed, "\n")
	for line := range strings.SplitSeq(text, "\n") {
		if at := slices.Index(rest, line); at >= 0 {
			rest = rest[at+1:]
		} else {
			lost = append(lost, line)
		}
	}
	return lost
}

func TestPrintChangesNothingElse(t *testing.T) {
	for seed := range uint64(60) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			r := rand.New(rand.NewPCG(seed, 0))
			stack, plain, choices := randomStack(r), seed%4 == 0, oneOf(r, withoutBackups, toDirectory, toBucket)
			choices.Service = "db"                                      // another may share its mounts
			if db := stack["services"].(object)["db"].(object); plain { // these would be replaced
				maps.DeleteFunc(db, func(key string, value any) bool {
					return key == "init" || slices.Contains([]string{"[cache]", "[]", "map[]"}, fmt.Sprint(value))
				})
			}
			text := randomText(t, r, stack, plain)
			printed := mustPrint(t, text, choices).Text
			expectOnlyAdditions(t, text, printed, choices)
			if lost := lostLines(text, printed); plain && len(lost) > 0 {
				t.Errorf("%q are gone from\n%s", lost, printed)
			}
			mixesLineEnds := strings.Contains(text, "\r") && strings.Count(printed, "\n") != strings.Count(printed, "\r\n")
			if strings.Count(text, "# note") > strings.Count(printed, "# note") || mixesLineEnds {
				t.Errorf("the comments or line ends of\n%s\nhave changed:\n%q", text, printed)
			}
			again := mustPrint(t, printed, oneOf(r, choices, Paste{Service: "db", DefaultImage: choices.DefaultImage, Version: choices.Version}))
			if again.Text != printed || again.NeedsKey {
				t.Errorf("a repeat has changed it, or needs a key:\n%s", cmp.Diff(printed, again.Text))
			}
			choices.Version = "1.0.1"
			if newer := mustPrint(t, printed, choices).Text; newer != strings.Replace(printed, "1.0.0", "1.0.1", 1) {
				t.Errorf("an update has changed more than the version:\n%s", cmp.Diff(printed, newer))
			}
		})
	}
}

// TestPrintHandwritten has what no encoder writes.
func TestPrintHandwritten(t *testing.T) {
	const head = "volumes: {data: }\nservices:\n  cache: {image: redis}\n  db:\n    image: postgres:18\n"
	const mounted = head + "    volumes: ['data:/var/lib/postgresql']\n"
	for _, text := range []string{
		mounted + "    depends_on: # note\n      # note\n      - cache # note\n    # note\n    init: true # note\n",
		mounted + "    environment: {\n      A: 1, # note }\n      B: , }\n    command: |+\n      postgres\n\n\n",
		mounted + "    environment: [\n      A=1,\n      B=2,\n    ]\n    command: >\n      postgres",
		mounted + "    environment:\n    # note\n    - A=1\n\n    # note\n...\n",
		"---\n" + head + "    volumes:\n      -\n        type: volume\n        source: data\n        target: /var/lib/postgresql\n# note",
		`{"services": {"db": {"image": "postgres:18", "init": true, "volumes": ["/srv:/var/lib/postgresql"]}}}`,
		"x-a: &a {environment: {A: 1}}\nx-b: &b {environment: {A: 2}, init: true}\n" + mounted + "    <<: [*a, *b]\n",
		"volumes: {data: }\nservices:\n  base: {image: app, environment: {A: 1}}\n  db: {extends: base, image: 'postgres:18', volumes: ['data:/var/lib/postgresql']}",
	} {
		printed := mustPrint(t, text, toDirectory).Text
		expectOnlyAdditions(t, text, printed, toDirectory)
		if strings.Count(text, "# note") != strings.Count(printed, "# note") {
			t.Errorf("a comment is gone:\n%s", printed)
		}
	}
}

func TestPrintRefusals(t *testing.T) {
	for keys, want := range map[string]string{
		"image: postgres:13":        "4. Deploy it, and run: until docker compose -p PROJECT exec",
		"image: bitnami/postgresql": "keeps its configuration outside",
		"pid: host":                 "must be PID 1",
		"volumes: []":               "Add /srv/PROJECT-db-data:",
		"environment: {PGQUORUM_BACKUP_KEEP: soon}":                                      "PGQUORUM_BACKUP_KEEP",
		"extends: {file: base.yml, service: base}":                                       "it needs base.yml",
		"init: false\n  job: {extends: db, command: [ls]}":                               "job extends it",
		"init: false\n  db-pgquorum: {image: app}":                                       "needs the name db-pgquorum",
		"init: false\n---\nname: a":                                                      "line 8: a second YAML document",
		"init: false # \u2028":                                                           "line 6: it has an unusual line break",
		"environment: !reset []":                                                         "line 6: !reset",
		"environment: {A: 1}\n    init: &yes true\n  a: {image: a, init: *yes}":          "line 7: it cannot be edited",
		"volumes: ['data:/var/lib/postgresql/data', './a:/usr/local/sbin/a']":            "it mounts /usr/local/sbin/a",
		"ports: ['5432']\n    networks: [in]\nnetworks: {in: {internal: true}}":          "remove ports",
		"entrypoint: [/a.sh]\n    environment: {PGQUORUM_FOLLOW: 'postgresql://a:b@c/'}": "may create an empty database",
	} {
		if printed, err := Print(changed(keys)["compose.yml"], nil, toBucket); err == nil || !strings.Contains(err.Error(), want) || printed.Text != "" {
			t.Errorf("%s: %v; want %q", keys, err, want)
		}
	}
	_, err := Print("services:\n  db: &db "+plain+"\n  job: {<<: *db, command: [ls]}", nil, toBucket)
	if err == nil || !strings.Contains(err.Error(), "line 2: other entries take their keys from db") {
		t.Error(err)
	}
}

func TestPrintDecides(t *testing.T) {
	const immich = "image: ghcr.io/immich-app/postgres:14"
	for keys, counts := range map[string]map[string]int{
		"image: ${IMAGE}\n    env_file: stack.env":                {"PGQUORUM_IN_PLACE": 1},
		"environment: ['PGDATA=${DIR}']":                          {"PGQUORUM_IN_PLACE": 1},
		"image: ghcr.io/cloudnative-pg/postgresql:17":             {"entrypoint: [/usr/local/sbin/pgquorum, run]": 1},
		"entrypoint: [/usr/local/bin/pgquorum, run]":              {"entrypoint: [/usr/local/sbin/pgquorum, run]": 1, "/usr/local/bin": 0},
		"environment: ['PGDATA=${DIR:-}']":                        {"PGDATA=${DIR:-}": 1, "PGDATA": 1},
		immich + "\n    environment: {PGDATA: '${DIR:-}'}":        {"${DIR:-}": 1, "PGDATA": 1},
		"restart: always":                                         {"PGDATA: /var/lib/postgresql/data\n": 1},
		"image: postgres:${TAG:-17}":                              {"PGDATA": 0},
		immich:                                                    {"PGDATA": 1},
		immich + "\n    env_file: .env":                           {"PGDATA": 0},
		"networks: [in]\nnetworks: {in: {internal: true}}":        {"networks: [in, db-backup]": 1, "db-backup: {}": 1},
		"environment: {PGQUORUM_BACKUP_KEY_FILE: /run/key}":       {"${PGQUORUM_BACKUP_KEY": 0},
		"volumes: ['./data:/var/lib/postgresql/data:Z']":          {"WARNING: the data is in ./data": 1, `security_opt: ["label=disable"]`: 1},
		"volumes: ['../files/data:/var/lib/postgresql/data']":     {"WARNING": 0},
		"environment: {AWS_ACCESS_KEY_ID: '${ID}'}\n    init: no": {"${AWS_ACCESS_KEY_ID": 0, "${AWS_SECRET_ACCESS_KEY": 1},
	} {
		printed := mustPrint(t, changed(keys)["compose.yml"], toBucket)
		for part, want := range counts {
			if got := strings.Count(printed.Text+printed.Explanation, part); got != want {
				t.Errorf("%d times %q, want %d:\n%s%s", got, part, want, printed.Text, printed.Explanation)
			}
		}
		if again := mustPrint(t, printed.Text, toBucket); again.Text != printed.Text {
			t.Errorf("a repeat changes it:\n%s", cmp.Diff(printed.Text, again.Text))
		}
	}
}

func TestPrintAgain(t *testing.T) {
	first := mustPrint(t, changed("restart: always")["compose.yml"], withoutBackups)
	second := mustPrint(t, first.Text, toDirectory)
	if first.NeedsKey || !strings.Contains(first.Explanation, "There are no backups") || !second.NeedsKey {
		t.Errorf("%+v\n%+v", first, second)
	}
	moved := toDirectory
	moved.BackupDir, moved.Image = "/mnt/other", "example.com/own:1"
	third := mustPrint(t, second.Text, moved)
	if third.NeedsKey || strings.Contains(third.Text, "/mnt/backups") || !strings.Contains(third.Text, "pull_policy: missing") {
		t.Errorf("%+v", third)
	}
	newTag := strings.Replace(third.Text, "postgres:17", "postgres:18", 1) // with the mount of 17
	if got := mustPrint(t, newTag, withoutBackups).Text; got != newTag {
		t.Error(cmp.Diff(newTag, got))
	}
	_, err := Find(directory{"compose.yml": third.Text}.read, composefile.Variables{}, []string{"compose.yml"}, "")
	if err == nil || !strings.Contains(err.Error(), "init --print has added") {
		t.Error(err)
	}
}

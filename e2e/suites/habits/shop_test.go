// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package habits

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"text/template"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
)

// composeFile has the values of compose.yml.tmpl.
type composeFile struct {
	Image, Client   string
	User, Superuser string
	Environment     []string
	Command         []string // nil: the image's
	Data, Mount     string
	SharesSocket    bool
	MountsRules     bool
	OddName         bool
}

const hostDirectory = "./data"

// shop is the twins, and what their user has done to them so far.
type shop struct {
	twins
	random *rand.Rand
	image  image
	file   composeFile
	owner  string // of the server's files

	hub           string   // begins the names of the images
	releases      int      // counts those
	options       []string // of the server, after the image's own
	commandInFile bool     // the options are in the compose file, and not only in the image's CMD

	steps  int
	orders int // the number of the last
}

// newShop starts both twins as plain projects. The seed chooses how they are laid out.
func newShop(t *testing.T, f family, user string, random *rand.Rand) *shop {
	s := &shop{random: random, image: f.image(t), hub: "localhost/" + harness.UniqueName(t), commandInFile: f.getsEntrypoint}
	t.Cleanup(s.removeImages) // after the containers
	s.twins = newTwins(t)
	s.file = composeFile{
		Client: harness.OfficialImage(t, clientMajor), User: user, Superuser: s.image.superuser, Environment: f.environment,
		Data: pick(random, "data", hostDirectory), Mount: s.image.mount, SharesSocket: pick(random, false, true),
	}
	s.owner = s.image.owner
	if user == unnamedUser { // who cannot have a new volume, because that belongs to postgres
		s.owner, s.file.Data = unnamedUser, hostDirectory
	}
	t.Logf("the data is in %s, at %s; the socket is shared: %t", s.file.Data, s.file.Mount, s.file.SharesSocket)
	s.publish()
	s.run("install -dm 1777 dumps; install -d data; chown "+s.owner+" data", f.initialize, up)
	s.await(asApp("select 'serves'")+" -d postgres", "serves")
	s.run(inApp+"psql -Xqw -c '' || "+inApp+"createdb shop", asApp("create table orders (id int primary key)", "create unlogged table cache (id int)"))
	return s
}

func pick[T any](random *rand.Rand, choices ...T) T { return choices[random.IntN(len(choices))] }

func (s *shop) startsAsRoot() bool { return s.file.User == "" && s.image.otherUser != "" }

func (s *shop) command() []string { return slices.Concat(s.image.command, s.options) }

func (s *shop) imageName(release int) string {
	return fmt.Sprintf("%s/%s-r%d", s.hub, s.image.published, release)
}

// publish builds the next release of the image, and puts its tag into the compose file.
func (s *shop) publish() {
	s.file.Image = s.imageName(s.releases + 1)
	text := fmt.Sprintf("FROM %s\nLABEL release=%s\n", s.image.base, s.file.Image)
	if !s.commandInFile {
		text += "CMD " + jsonList(s.command())
	}
	harness.BashIn(s.t, ".", []string{"NAME=" + s.file.Image, "FILE=" + text}, `docker build -q -t "$NAME" - <<<"$FILE"`)
	s.releases++
	s.writeFile()
}

func (s *shop) removeImages() {
	ctx, cancel := context.WithTimeout(context.Background(), harness.HangTimeout)
	defer cancel()
	for release := range s.releases {
		_, err := docker.Command(ctx, "rmi", s.imageName(release+1))
		if err != nil {
			s.t.Errorf("clean up: %v", err)
		}
	}
}

func jsonList(words []string) string {
	text, _ := json.Marshal(words) // strings always encode
	return string(text)
}

func (s *shop) writeFile() {
	if s.commandInFile {
		s.file.Command = s.command()
	}
	const name = "compose.yml.tmpl"
	form := template.Must(template.New(name).Funcs(template.FuncMap{"json": jsonList}).ParseFiles(filepath.Join(projectFiles, name)))
	var text strings.Builder
	err := form.Execute(&text, s.file)
	for _, p := range []*harness.Project{s.plain, s.swapped} {
		err = cmp.Or(err, os.WriteFile(filepath.Join(p.Dir, "compose.yml"), []byte(text.String()), 0o644))
	}
	if err != nil {
		s.t.Fatal(err)
	}
	if s.image.pasted && s.hasOverride {
		s.paste()
	}
}

// paste replaces the swapped twin's file by the printed one. Its variables get the first key, and keep that.
func (s *shop) paste() {
	s.swapped.Sh(fmt.Sprintf(`docker run --rm -i --network none %[1]s pgquorum init --print --service db --image %[1]s --backup "$PWD/backups" <compose.yml >printed 2>said
		mv printed compose.yml; grep -q BACKUP_KEY .env || grep -o 'PGQUORUM_BACKUP_KEY=.*' said >>.env`, harness.GatewayImage()))
}

// step writes rows, plays a habit, and judges the twins.
func (s *shop) step(name string, habit func(*shop)) {
	began := time.Now()
	s.steps++
	s.t.Logf("step %d: %s", s.steps, name)
	s.placeOrders()
	habit(s)
	s.awaitServer()
	s.judge()
	harness.ReportTime(s.t, name, time.Since(began))
}

// placeOrders gives each order a number that none has had, so that no older state of the table passes for this one.
func (s *shop) placeOrders() {
	s.orders += 10
	s.run(asApp(fmt.Sprintf("insert into orders select generate_series(%d - 9, %[1]d)", s.orders), "insert into cache values (1)"))
}

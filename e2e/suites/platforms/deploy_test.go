// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package platforms

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/manual"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestDeploy installs and updates a cluster with the script that init writes, over ssh, while clients write. Then it leaves.
func TestDeploy(t *testing.T) {
	needs.Declare(t, needs.Long, needs.Root, needs.Alone)
	d := newDeployment(t)
	d.onEach("docker rmi " + harness.Image() + " " + d.nextImage)
	d.install()
	d.runEvent(event{"nothing has changed", 0, d.repeat})
	d.runEvent(event{"a machine is unreachable", 0, d.unreachable})
	d.runEvent(event{"a new build of the image", 1, d.update})
	d.runEvent(event{"a broken image", 0, d.brokenImage})
	d.runEvent(event{"the gateways are updated", 0, d.restartGateways})
	d.stopAndVerify()
	d.leave()
}

// TestDeployChecks: each check stops the script before it changes a node.
func TestDeployChecks(t *testing.T) {
	needs.Declare(t, needs.Nightly, needs.Root, needs.Alone)
	d := newDeployment(t)
	d.checkFirewall()
	d.install()
	d.checkRefusals()
	d.stopAndVerify()
}

// TestDeployMishaps interrupts the script, and gives it a new machine.
func TestDeployMishaps(t *testing.T) {
	needs.Declare(t, needs.Nightly, needs.Root, needs.Alone)
	d := newDeployment(t)
	d.install()
	d.runEvent(event{"a bad variable, interrupted", 0, d.interruptBadVariable})
	d.runEvent(event{"a good variable, interrupted", 1, d.interruptGoodVariable})
	d.runEvent(event{"a machine is replaced", 1, d.replaceMachine})
	d.stopAndVerify()
}

// TestDeployElsewhere has what the other tests lack: a user ID from a directory service, an image of two platforms, and IPv6.
func TestDeployElsewhere(t *testing.T) {
	needs.Declare(t, needs.Nightly, needs.Root, needs.Alone)
	d := newDeployment(t)
	d.sendOtherPlatform()

	for i, machine := range []string{"pg1", "pg2", "pg3", harness.AppHost} {
		_, err := d.lab.Run(d.ctx, machine, "ip", "address", "add", fmt.Sprintf("fd00::%d/64", i+1), "dev", "eth0", "nodad")
		d.must(err)
	}
	d.sh.RunScript("begin again", "rm -r pg? deploy")
	d.sh.Run("install-init", "10.0.0.", "fd00::")
	d.sh.RunScript("a large user ID", "chown -R 1234567890:1234567890 .")
	d.expect(d.sh.Run("install-deploy"), "ufw allow proto tcp from fd00::/8 ")
	d.expect(d.on("pg1", `docker inspect -f '{{range .NetworkSettings.Networks}}{{.GlobalIPv6Address}}{{end}}' $(docker ps -qf name=-db-)`), `^fd..:`)
	const query = `cd pg? && docker compose exec -T -e PGPASSWORD=$(cat .secrets/postgres_password) db psql -XAtU postgres -c 'SELECT inet_server_addr()'`
	d.expect(d.onEach(query), `^(fd00::[123]\n){3}$`)
}

// twoPlatforms starts a second Docker with the containerd store, and gives it the image two:1 for amd64, arm64 and s390x.
// It has a network of its own, because a Docker without a bridge deletes that of the first.
const twoPlatforms = `
echo '{"features": {"containerd-snapshotter": true}}' >/run/second.json
unshare --net dockerd --config-file /run/second.json -H unix:///run/second.sock --data-root /run/second --exec-root /run/second-exec \
	--pidfile /run/second.pid --bridge none --iptables=false --ip6tables=false >/run/second.log 2>&1 &
export DOCKER_HOST=unix:///run/second.sock
timeout 60 sh -c 'until docker version >/dev/null 2>&1; do sleep 0.2; done'
cd "$(mktemp -dp /run)"; mkdir -p blobs/sha256
blob() { cat >b; sum=$(sha256sum b | cut -c1-64); printf '"digest": "sha256:%s", "size": %s' $sum $(wc -c <b); mv b blobs/sha256/$sum; }
oci=application/vnd.oci.image
for architecture in amd64 arm64 s390x; do
	echo $architecture >/run/program
	layer=$(tar -cC /run program | blob)
	config=$(echo '{"os": "linux", "architecture": "'$architecture'", "rootfs": {"type": "layers", "diff_ids": ['"$(echo $layer | cut -d' ' -f2 | tr -d ,)"']}}' | blob)
	manifest=$(echo '{"schemaVersion": 2, "mediaType": "'$oci'.manifest.v1+json", "config": {"mediaType": "'$oci'.config.v1+json", '"$config"'},
		"layers": [{"mediaType": "'$oci'.layer.v1.tar", '"$layer"'}]}' | blob)
	list=$list${list:+,}'{"mediaType": "'$oci'.manifest.v1+json", '$manifest', "platform": {"os": "linux", "architecture": "'$architecture'"}}'
done
index=$(echo '{"schemaVersion": 2, "mediaType": "'$oci'.index.v1+json", "manifests": ['"$list"']}' | blob)
echo '{"schemaVersion": 2, "manifests": [{"mediaType": "'$oci'.index.v1+json", '"$index"',
	"annotations": {"io.containerd.image.name": "docker.io/library/two:1"}}]}' >index.json
echo '{"imageLayoutVersion": "1.0.0"}' >oci-layout
tar -c * | docker load
docker image inspect -f 'prefers {{.Architecture}}' two:1`

// sendOtherPlatform: a machine gets its own platform of an image, although the operator's Docker prefers another. That image runs nothing.
func (d *deployment) sendOtherPlatform() {
	res, err := d.lab.Run(d.ctx, harness.AppHost, "sh", "-ec", twoPlatforms)
	d.must(err)
	d.expect(res.Stdout, "prefers a")
	restore := d.fakeDocker("pg2", "*Server.Arch*) echo s390x")
	d.fails("export DOCKER_HOST=unix:///run/second.sock; echo PGQUORUM_IMAGE=two:1 | tee -a */.env", "pg2: sending two:1")
	restore()
	d.expect(d.on("pg2", "docker image inspect -f '{{.Architecture}}' $(docker images -q pgquorum-deploy)"), `^s390x\n$`)
}

// fakeDocker has a machine's docker give one other answer, as a branch of a case statement, because the machines are all alike.
func (s *site) fakeDocker(machine, answer string) (restore func()) {
	script := "#!/bin/sh\n" + `case "$*" in ` + answer + ` ;; *) exec /usr/bin/docker "$@" ;; esac`
	_, err := s.lab.Run(s.ctx, machine, "sh", "-ec", `mount -t tmpfs none /usr/local/bin; cd /usr/local/bin; printf %s "$0" >docker; chmod 755 docker`, script)
	s.must(err)
	return func() {
		_, err := s.lab.Run(s.ctx, machine, "umount", "--lazy", "/usr/local/bin")
		s.must(err)
	}
}

// deployment is a site whose operator works on the application's machine.
type deployment struct {
	*site
	sh *harness.DocShell
}

func newDeployment(t *testing.T) *deployment {
	d := &deployment{site: startSiteOn(t, debianTesting(t), "com.docker.compose.service=")}
	d.sh = d.terminal()
	d.sh.RunScript("name the image", "docker tag "+harness.Image()+" pgquorum:18; ssh 10.0.0.1 'docker version -f {{.Server.Version}}; docker compose version'")
	d.sh.Run("install-init")
	return d
}

// terminal is on the application's machine, and uses that machine's Docker and Compose.
func (s *site) terminal() *harness.DocShell {
	sh := harness.NewDocShell(s.t, append(s.lab.Docker(harness.AppHost), "DOCKER_CONFIG="+s.t.TempDir()))
	sh.Enter = s.lab.Enter(harness.AppHost)
	return sh
}

func (d *deployment) install() {
	d.expect(d.sh.Run("install-deploy"), `ufw allow proto tcp from 10.0.0.2 to any port 5432,7432`, `postgresql://postgres@127.0.0.1:25430/postgres\n$`)
	d.password = strings.TrimSpace(d.sh.RunScript("password", "cat pg1/.secrets/postgres_password"))
	d.expect(d.onEach("stat -c %a pg? .deploy-pg? pg?/.env pg?/.secrets/*"), `^([67]00\n)+$`)
	d.sh.RunScript("the application's gateway", "env -C pg1 PGQUORUM_GATEWAY_NAME=db-app docker compose up -d db")
	d.startWriters("127.0.0.1:25430", d.lab.On(harness.AppHost))
}

func (d *deployment) expect(output string, patterns ...string) {
	d.t.Helper()
	for _, p := range patterns {
		if !regexp.MustCompile(p).MatchString(output) {
			d.t.Errorf("the output lacks %s:\n%s", p, output)
		}
	}
}

func (d *deployment) on(machine, command string) string {
	d.t.Helper()
	res, err := d.lab.Run(d.ctx, harness.AppHost, "ssh", d.lab.Address(machine), command)
	d.must(err)
	return res.Stdout
}

func (d *deployment) onEach(command string) (output string) {
	d.t.Helper()
	for _, m := range harness.HostNames {
		output += d.on(m, command)
	}
	return output
}

// Commands that describe a machine.
const (
	filesAndImages = `find pg? -type f | sort | xargs cksum; docker inspect -f '{{.Image}}' $(docker ps -q); docker images -q pgquorum:18;`
	gatewayStart   = `docker inspect -f '{{.State.StartedAt}}' $(docker ps -qf name=-db-);`
	nodeStart      = `docker inspect -f '{{.State.StartedAt}}' $(docker ps -qf name=-pg-);`
	everything     = filesAndImages + gatewayStart + nodeStart
)

// unchanged returns a check that a command still prints on these machines what it prints now.
func (d *deployment) unchanged(command string, machines ...string) func() {
	before := map[string]string{}
	for _, m := range machines {
		before[m] = d.on(m, command)
	}
	return func() {
		for _, m := range machines {
			if now := d.on(m, command); now != before[m] {
				d.t.Errorf("%s has changed from\n%s\nto\n%s", m, before[m], now)
			}
		}
	}
}

// fails runs the script after an edit, in a copy of the operator's directory.
func (d *deployment) fails(edit string, says ...string) {
	d.t.Helper()
	dir := d.t.TempDir()
	d.expect(d.sh.RunScript(edit, "(cp -a . "+dir+"; cd "+dir+"; "+edit+"; if ./deploy 2>&1; then exit 1; fi)"), says...)
}

// rebuild gives the image's name to a new image, as docker build does.
func (d *deployment) rebuild(instruction string) {
	d.sh.RunScript("build", "printf 'FROM pgquorum:18\n"+instruction+"' | docker build -q -t pgquorum:18 -")
}

func (d *deployment) repeat(*site, string) {
	defer d.unchanged(everything, harness.HostNames...)()
	d.expect(d.sh.Run("install-deploy"), `^(pg.: checking .*\n){3}(pg.: up to date\n){3}`)
}

func (d *deployment) unreachable(_ *site, primary string) {
	defer d.unchanged(everything, harness.HostNames...)()
	away := harness.OtherHosts(primary)[1]
	d.must(d.lab.Disconnect(d.ctx, away))
	d.fails("echo PGQUORUM_TUNE=on | tee -a */.env", away+": cannot log in", "before it changed any node")
	d.must(d.lab.Heal(d.ctx, away))
}

func (d *deployment) update(_ *site, primary string) {
	defer d.unchanged(gatewayStart, harness.HostNames...)()
	d.rebuild("RUN echo new >/build")
	d.sh.RunScript("keep the image", "docker tag pgquorum:18 pgquorum:working")
	d.expect(d.sh.Run("update-deploy"), `(?s)(: started.*){2}`+primary+`: started pgquorum \S+, `, `(?s)(: db keeps its clients.*){3}`)
	d.expect(d.onEach("docker exec $(docker ps -qf name=-pg-) cat /build"), `^(new\n){3}$`)
}

func (d *deployment) restartGateways(*site, string) {
	defer d.unchanged(nodeStart, harness.HostNames...)()
	d.sh.RunScript("restart the gateways", "docker tag pgquorum:working pgquorum:18; ./deploy --restart-gateways")
	d.expect(d.onEach("for c in $(docker ps -q); do docker exec $c cat /build; done"), `^(new\n){6}$`)
}

// brokenImage has a pgquorum that runs, and a Postgres that does not.
func (d *deployment) brokenImage(_ *site, primary string) {
	standbys := harness.OtherHosts(primary)
	defer d.unchanged(everything, primary, standbys[1])()
	defer d.unchanged(filesAndImages+gatewayStart, standbys[0])()
	d.rebuild("RUN ln -sf /bin/false $(command -v postgres)")
	d.fails("echo PGQUORUM_TUNE=on | tee -a */.env pg{1,2,3}/notes", standbys[0]+": pg did not come back", "runs as before, and the cluster is redundant")
}

// leave follows the manual on pg1, where the product's image stands in for the official one.
func (d *deployment) leave() {
	sh := d.terminal()
	sh.Prelude = `docker() { ssh 10.0.0.1 "cd pg1 && docker ${*@Q}"; }` + "\n"
	const rows = `psql -XAtU postgres -c 'SELECT count(*), sum(seq) FROM ledger'`
	before := sh.RunScript("count", "docker compose exec -T -e PGPASSWORD="+d.password+" db "+rows)
	said := regexp.MustCompile(`with: (-e .*)`)
	printed, example := said.FindStringSubmatch(sh.Run("rollback-leave")), said.FindStringSubmatch(manual.Block(d.t, "rollback-options"))
	if printed == nil {
		d.t.Fatal("leave has not named the volume")
	}
	d.on("pg1", "cd pg1 && "+manual.Block(d.t, "rollback-rename"))
	sh.RunScript("the image", "docker tag pgquorum:18 postgres:18")
	sh.Run("rollback-start", example[1], printed[1])
	if after := sh.RunScript("count again", "until docker exec single pg_isready -q; do sleep 1; done; docker exec single "+rows); after != before {
		d.t.Errorf("the cluster had the rows %s, and the single server has %s", before, after)
	}
	defer d.unchanged(filesAndImages, "pg1")()
	d.fails(":", "as after pgquorum leave", "before it changed any node")
}

func (d *deployment) checkFirewall() {
	firewall := func(verb string) {
		_, err := d.lab.Run(d.ctx, "pg2", "iptables", verb, "INPUT", "-p", "tcp", "-s", "10.0.0.3", "--dport", "7432", "-j", "REJECT")
		d.must(err)
	}
	firewall("-A")
	d.fails(":", `5432,7432\npg3: dial tcp 10.0.0.2:7432.*\nThe nodes need`)
	firewall("-D")
	d.fails("echo PGPORT=22 >>pg1/.env", "pg1: .*stop the program that has port 22")
	d.expect(d.onEach("ls; docker ps -aq; docker volume ls -q"), `^$`)
}

func (d *deployment) checkRefusals() {
	defer d.unchanged(everything, harness.HostNames...)()
	for edit, says := range map[string]string{
		"echo new >pg1/.secrets/pgquorum_secret":             "never replaces a secret",
		"rm pg1/.secrets/pgquorum_secret":                    "never replaces a secret",
		"echo COMPOSE_PROJECT_NAME=other >>pg1/.env":         "would start with an empty volume",
		"echo nonsense >>pg1/docker-compose.yml":             "Compose rejects",
		`printf 'PGQUORUM_IMAGE="missing:1"\r\n' >>pg1/.env`: "pull the image missing:1 on",
		"cp -a pg1 pg1-old":                                  "pg1-old is not named after",
		"tar -c deploy | docker import --platform linux/s390x - other; echo PGQUORUM_IMAGE=other >>pg1/.env": "but other is s390x",
	} {
		d.fails(edit, says)
	}
	// The machines share a clock and a disk, so a program on one of them has to lie.
	for program, c := range map[string]struct{ prints, says string }{
		"date": {"1000", `clock of pg2 is \d+ s ahead of pg1`},
		"df":   {`\\nsda 9 9 2048`, "pg1: Docker has 2 MB"},
	} {
		_, err := d.lab.Run(d.ctx, "pg1", "sh", "-ec", "mount -t tmpfs none /usr/local/bin; cd /usr/local/bin; printf %s \"$1\" >$0; chmod 755 $0",
			program, "#!/bin/sh\nprintf '%b\\n' \""+c.prints+`"`)
		d.must(err)
		d.fails("tar -c deploy | docker import - small; echo PGQUORUM_IMAGE=small >>pg1/.env", c.says)
		_, err = d.lab.Run(d.ctx, "pg1", "umount", "/usr/local/bin")
		d.must(err)
	}
	d.on("pg1", "echo PGQUORUM_LEASE=3s >>pg1/.env")
	d.fails(":", "pg1/.env was edited on the machine")
	d.on("pg1", "sed -i /PGQUORUM_LEASE/d pg1/.env")
}

// interrupt ends the script and its connections as soon as a machine has a new line in its .env.
func (d *deployment) interrupt(machine, line string) {
	output := d.sh.RunScript("interrupt", "setsid ./deploy & ssh "+d.lab.Address(machine)+" 'until grep -q "+line+" pg?/.env; do sleep 0.1; done'\n"+
		"kill -- -$!; wait $! || echo code $?")
	if d.expect(output, "code 130"); strings.Contains(output, "redundant") {
		d.t.Fatal("the interruption came too late")
	}
}

func (d *deployment) interruptBadVariable(_ *site, primary string) {
	defer d.unchanged(filesAndImages+gatewayStart, harness.HostNames...)()
	first := harness.OtherHosts(primary)[0]
	d.sh.Run("install-variable", "TUNE", "TYPO")
	d.interrupt(first, "TYPO")
	d.on(first, "flock .deploy-pg?/lock true")
	d.sh.RunScript("correct it", "sed -i /TYPO/d */.env")
}

func (d *deployment) interruptGoodVariable(_ *site, primary string) {
	defer d.unchanged(gatewayStart, harness.HostNames...)()
	first := harness.OtherHosts(primary)[0]
	d.sh.Run("install-variable")
	d.interrupt(first, "TUNE")
	d.expect(d.sh.Run("update-deploy"), first+": up to date", primary+": started")
	d.expect(d.onEach("cd pg? && docker compose exec -T pg printenv PGQUORUM_TUNE"), `^(on\n){3}$`)
}

func (d *deployment) replaceMachine(*site, string) {
	defer d.unchanged(everything, "pg1", "pg2")()
	d.must(d.lab.PowerCut(d.ctx, "pg3"))
	d.must(d.lab.Replace("pg3", "10.0.0.9"))
	d.must(d.lab.Boot(d.ctx, "pg3"))
	d.sh.RunScript("forget the old machine", "rm -r pg3")
	d.sh.Run("operate-replace")
	d.expect(d.sh.Run("install-deploy"), "pg3: started")
}

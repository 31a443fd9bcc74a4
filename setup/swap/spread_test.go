// SPDX-License-Identifier: Apache-2.0

package swap

import (
	"fmt"
	"maps"
	"os"
	"path"
	"slices"
	"strings"
	"testing"

	"github.com/compose-spec/compose-go/v2/types"
	"github.com/google/go-cmp/cmp"
)

const threeHosts = "10.0.0.1,10.0.0.2,10.0.0.3"

// spreadProjects have the hosts for each of the projects.
var spreadProjects = map[string]struct {
	hosts   string
	witness bool
}{
	"workflow": {hosts: threeHosts},
	"social":   {hosts: threeHosts, witness: true},
	"photos":   {hosts: "fd00::1,fd00::2,fd00::3"},
	"cloud":    {hosts: threeHosts + ",10.0.0.4,192.0.2.5"},
	"chat":     {hosts: threeHosts},
	"feeds":    {hosts: threeHosts},
}

func (d directory) spread(o Options, hosts string, witness bool, from ...string) (Target, Plan, error) {
	target, err := Find(d.read, nil, from, "")
	if err != nil {
		return target, Plan{}, err
	}
	addresses, err := ParseAddresses([]string{hosts})
	if err != nil {
		return target, Plan{}, err
	}
	if o.Machines, err = target.NameMachines(Hosts{addresses, &witness}, nil); err != nil {
		return target, Plan{}, err
	}
	plan, err := target.Plan(o, "program")
	return target, plan, err
}

func spreadProject(t *testing.T, name string) (directory, Target, Plan) {
	d, p := load(t, name), projects[name]
	d[p.file] = strings.ReplaceAll(d[p.file], "METHOD=trust", "METHOD=md5") // as init asks for
	if p.BackupDir != "" {
		p.BackupDir = "/mnt/backups"
	}
	target, plan, err := d.spread(p.Options, spreadProjects[name].hosts, spreadProjects[name].witness, p.file)
	must(t, err)
	return d, target, plan
}

func TestGoldenOnMachines(t *testing.T) {
	own := architecture
	t.Cleanup(func() { architecture = own })
	architecture = "amd64"
	for name := range spreadProjects {
		_, _, plan := spreadProject(t, name)
		files := slices.Sorted(maps.Keys(plan.MachineFiles))
		first, last := plan.MachineFiles[files[0]], plan.MachineFiles[files[len(files)-1]]
		text := strings.Join([]string{plan.Explanation, plan.Manifest, plan.Override, first, last}, "========\n")
		golden := "testdata/" + name + "-hosts.txt"
		if *rewrite {
			must(t, os.WriteFile(golden, []byte(text), 0o644))
		}
		want, err := os.ReadFile(golden)
		must(t, err)
		if diff := cmp.Diff(string(want), text); diff != "" {
			t.Errorf("%s:\n%s", golden, diff)
		}
		if strings.Contains(text, "hunter2") {
			t.Errorf("%s: the password is copied", name)
		}
	}
}

// deployed returns what the script brings to a machine, going by the manifest alone.
func (d directory) deployed(target Target, plan Plan, m Machine) directory {
	there := directory{
		target.Override:                     plan.Override,
		path.Join(target.Dir, MachineFile):  plan.MachineFiles[path.Join(MachinesDir, m.Name+".yml")],
		path.Join(target.Dir, SettingsFile): plan.Settings,
		path.Join(target.Dir, BackupFile):   "",
	}
	for name, text := range d {
		if strings.Contains(plan.Manifest, "\ncopy "+name+"\n") {
			there[name] = text
		}
	}
	return there
}

func TestEachMachineAsComposeLoadsIt(t *testing.T) {
	for name := range spreadProjects {
		d, target, plan := spreadProject(t, name)
		for _, m := range MachinesOf(plan.Manifest) {
			t.Run(name+"/"+m.Name, func(t *testing.T) {
				before := d.compose(t, target.files.names)
				there := d.deployed(target, plan, m)
				services := there.compose(t, append(slices.Clone(target.files.names), target.Override))
				node := services[target.nodeService()]
				checkNodeOn(t, m, node, before[target.Service])
				for _, mount := range node.Volumes {
					file := path.Base(mount.Source)
					if d[file] != there[file] {
						t.Errorf("the machine lacks %s", file)
					}
				}
				for service, old := range before {
					if service != target.Service && !cmp.Equal(old.Networks, services[service].Networks) {
						t.Errorf("%s has joined %v", service, services[service].Networks)
					}
				}
				gateway := services[target.Service]
				checkStarter(t, services[target.starterService()], node)
				for network := range node.Networks {
					if _, joined := gateway.Networks[network]; !joined {
						t.Errorf("the gateway is not on %s", network)
					}
				}
				if !cmp.Equal(gateway.ExtraHosts, node.ExtraHosts) || len(node.ExtraHosts) != len(plan.MachineFiles)-1 {
					t.Errorf("the gateway knows %v, and the node %v", gateway.ExtraHosts, node.ExtraHosts)
				}
			})
		}
	}
}

// checkStarter: the container that has Docker's socket needs no image of its own, and has none of the user's files or variables.
func checkStarter(t *testing.T, starter, node types.ServiceConfig) {
	if starter.Image != node.Image || starter.Build != nil || !slices.Equal(starter.Profiles, node.Profiles) {
		t.Errorf("the starter has the image %s and the profiles %v, and the node %s and %v", starter.Image, starter.Profiles, node.Image, node.Profiles)
	}
	if len(starter.Ports)+len(starter.Environment)+len(starter.Secrets) > 0 {
		t.Errorf("the starter has %v, %v and %v", starter.Ports, starter.Environment, starter.Secrets)
	}
	if !starter.ReadOnly || !slices.Equal(starter.CapDrop, []string{"ALL"}) {
		t.Errorf("the starter has read_only %t, and drops %v", starter.ReadOnly, starter.CapDrop)
	}
	for _, mount := range starter.Volumes {
		isOwn := mount.Source == "" || mount.Source == starter.Name
		if !isOwn && mount.Target != "/var/run/docker.sock" && mount.Target != programPath {
			t.Errorf("the starter mounts %s", mount.Source)
		}
	}
}

func checkNodeOn(t *testing.T, m Machine, node, server types.ServiceConfig) {
	var open []string
	for _, p := range node.Ports {
		isPage := p.HostIP == "127.0.0.1" && p.Target == 8008
		if !isPage {
			open = append(open, p.HostIP+" "+p.Published)
		}
	}
	want := []string{m.Address.String() + " 7432", m.Address.String() + " 7433"}
	if m.Witness {
		want = want[:1]
	}
	if !slices.Equal(open, want) || node.NetworkMode != "" {
		t.Errorf("the node publishes %v, on the network %q", open, node.NetworkMode)
	}
	if guards := node.Environment["PGQUORUM_ADOPT_FROM"] != nil; guards == m.Witness {
		t.Errorf("the node guards its volume: %t", guards)
	}
	if node.Hostname != "" || *node.Environment["PGQUORUM_NODE"] != m.Name || path.Base(node.Volumes[0].Source) != path.Base(server.Volumes[0].Source) {
		t.Errorf("the node is %s, with %v", node.Hostname, node.Volumes)
	}
	for name, network := range node.Networks {
		if _, isUsers := server.Networks[name]; isUsers && !slices.Equal(network.Aliases, []string{m.Name}) {
			t.Errorf("on %s, the node is known as %v", name, network.Aliases)
		}
	}
}

// serverWith is a project whose service db has further keys.
func serverWith(keys, topLevel string) directory {
	return directory{"compose.yml": "services:\n  db: {image: 'postgres:17', " + keys + "}\n" + topLevel + "\nvolumes: {data: {}}\n"}
}

const onVolume = "volumes: ['data:/var/lib/postgresql/data']"

func TestRefusedOnMachines(t *testing.T) {
	const rules = "command: -c hba_file=/conf/hba, volumes: ['data:/var/lib/postgresql/data', './conf:/conf:ro']"
	const loopback = "local all all trust\r\nhost all all 127.0.0.1/32 trust\r\nhost all all ::1/128 trust\r\nhost all all localhost trust\r\n"
	for _, c := range []struct {
		keys, topLevel, file, text string
		options                    Options
		want                       string // empty: accepted
	}{
		{keys: onVolume + ", environment: {POSTGRES_HOST_AUTH_METHOD: trust}", want: "would be a superuser"},
		{keys: onVolume + ", env_file: db.env", file: "db.env", text: "POSTGRES_HOST_AUTH_METHOD='trust'\r\n", want: "would be a superuser"},
		{keys: rules, file: "conf/hba", text: loopback + "host all all all md5 # not trust"},
		{keys: rules, file: "conf/hba", text: loopback + "host all all samenet trust", want: `conf/hba has the rule "host all all samenet trust"`},
		{keys: rules, file: "conf/hba", text: "hostssl shop app 10.0.0.0 255.0.0.0 trust", want: "has the rule"},
		{keys: rules, file: "conf/hba", text: "host all all 127.0.0.1/0 trust", want: "has the rule"},
		{keys: rules, file: "conf/hba", text: "host all all ::1/64 trust", want: "has the rule"},
		{keys: onVolume + ", ports: ['5432:5432', '7432', '127.0.0.1:7432:5432', '7433:53/udp']"},
		{keys: onVolume + ", ports: ['7433:5432']", want: "PGQUORUM_RAFT_PORT=17432"},
		{keys: onVolume + ", ports: ['7433:5432']", file: "pgquorum-db/settings.env", text: "PGQUORUM_RAFT_PORT=17432"},
		{keys: onVolume, file: "pgquorum-db/settings.env", text: "PGQUORUM_RAFT_PORT=65535", want: "must be ports"},
		{keys: onVolume, topLevel: "  web: {image: web, ports: ['10.0.0.2:7000-8000:7000-8000']}", want: "web publishes"},
		{keys: onVolume, topLevel: "  web: {image: web, ports: [{target: 80, published: 7432, host_ip: 0.0.0.0}]}", want: "web publishes"},
		{keys: onVolume, topLevel: "  db2: {image: web}", want: "host name db2"},
		{keys: onVolume, topLevel: "  db-node: {image: web}", want: "host name db-node"},
		{keys: onVolume + ", network_mode: 'service:vpn'", topLevel: "  vpn: {image: vpn}", want: "a network of its own"},
		{keys: "volumes: ['data:/var/lib/postgresql/data', '$CERTS/db:/certs']", want: "depends on CERTS"},
		{keys: onVolume, options: Options{Backups: true, BackupDir: "./backups/db"}, want: "other machines cannot reach"},
		{keys: onVolume, options: Options{Backups: true, BackupDir: "/mnt/backups"}},
		{keys: onVolume, topLevel: "  minio: {image: minio}", options: Options{Backups: true, BackupAddress: "s3://b?endpoint=minio:9000"}, want: "the service minio"},
		{
			keys: onVolume, topLevel: "  minio: {image: minio}", options: Options{Backups: true},
			file: "pgquorum-db/backup.env", text: "PGQUORUM_BACKUP=s3://b?endpoint=http://minio:9000", want: "the service minio",
		},
	} {
		d := serverWith(c.keys, c.topLevel)
		d[c.file] = c.text
		_, _, err := d.spread(c.options, threeHosts, false, "compose.yml")
		if (err == nil) != (c.want == "") || !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("%+v: %v", c, err)
		}
	}
}

// TestPortsStayClosed: Docker publishes nothing from an internal network, but would from the gateway's way out.
func TestPortsStayClosed(t *testing.T) {
	d := serverWith(onVolume+", ports: ['5432:5432'], hostname: store, networks: [back]", "networks: {back: {internal: true}}")
	target, plan, err := d.spread(Options{}, threeHosts, false, "compose.yml")
	must(t, err)
	gateway := d.deployed(target, plan, Machine{Name: "db2"}).compose(t, []string{"compose.yml", target.Override})["db"]
	_, hasWayOut := gateway.Networks["db-machines"]
	if len(gateway.Ports) > 0 || !hasWayOut || gateway.Hostname != "store" {
		t.Errorf("the gateway publishes %v, and is on %v", gateway.Ports, gateway.Networks)
	}
}

func TestManifestFiles(t *testing.T) {
	d := serverWith("secrets: [password], configs: [{source: init, target: /init.sql}], "+
		"volumes: ['./state/db:/var/lib/postgresql/data', './state:/state', '${PWD}/my conf:/conf:ro', '/etc/ssl:/ssl:ro', '.:/work:ro', '../sql:/sql:ro']",
		"secrets: {password: {file: ./password.txt}, other: {file: ./other.txt}}\nconfigs: {init: {file: init.sql}}")
	_, plan, err := d.spread(Options{}, threeHosts, false, "compose.yml")
	must(t, err)
	var got []string
	for line := range strings.Lines(plan.Manifest) {
		key, name, _ := strings.Cut(strings.TrimSpace(line), " ")
		if slices.Contains([]string{"copy", "needs", "data-directory"}, key) && !strings.HasPrefix(name, "pgquorum-db/") {
			got = append(got, key+" "+name)
		}
	}
	want := []string{"needs .", "copy ../sql", "needs /etc/ssl", "copy compose.yml", "copy init.sql", "copy my conf", "copy password.txt", "needs state", "data-directory ./state/db"}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
}

func TestParseAddresses(t *testing.T) {
	for text, want := range map[string]string{
		" 10.0.0.1, '10.0.0.2',::ffff:10.0.0.3,": "[10.0.0.1 10.0.0.2 10.0.0.3]",
		"[FD00::1],fd00:0::2,fd00::3":            "[fd00::1 fd00::2 fd00::3]",
		"":                                       "not 0",
		"10.0.0.1,10.0.0.2":                      "With --witness",
		"10.0.0.1,10.0.0.2,10.0.0.1":             "twice",
		"10.0.0.1,10.0.0.2,fd00::3":              "only IPv4",
		"localhost,10.0.0.2,10.0.0.3":            "not an IP address",
		"root@10.0.0.1,10.0.0.2,10.0.0.3":        "without a user",
		"10.0.0.1:22,10.0.0.2,10.0.0.3":          "or a port",
		"127.0.0.1,10.0.0.2,10.0.0.3":            "cannot reach 127.0.0.1",
		"0.0.0.0,10.0.0.2,10.0.0.3":              "cannot reach 0.0.0.0",
		"a=10.0.0.1,b=10.0.0.2,c=10.0.0.3":       "the address alone",
	} {
		addresses, err := ParseAddresses([]string{text})
		if got := fmt.Sprint(addresses, err); !strings.Contains(got, want) {
			t.Errorf("%q: %s; want %s", text, got, want)
		}
	}
}

func TestNameMachines(t *testing.T) {
	running := MachinesOf("machine db1 10.0.0.1 data\nmachine db2 10.0.0.2 data\r\nmachine db3 10.0.0.3 witness\nprogram x\n")
	for _, c := range []struct {
		hosts   string // the last number of each address
		witness *bool
		want    string
	}{
		{"1 2 3", nil, "db1 db2 db3*"},
		{"2 3 1", nil, "db2 db3* db1"},
		{"1 2 4", nil, "db1 db2 db3*"},
		{"1 2 4", new(true), "db1 db2 db3*"},
		{"1 2 4", new(false), "db1 db2 db4"},
		{"4 2 3", nil, "db1 db2 db3*"},
		{"1 4 5", nil, "db1 db2 db3*"},
		{"1 2 4 5 3", new(true), "db1 db2 db4 db5 db3*"},
		{"1 2 3 4", nil, "db1 db2 db3* db4"},
		{"1 2 3", new(false), "cannot change its role"},
		{"1 3 2", new(true), "cannot change its role"},
		{"3 1 2", nil, "begin with another"},
		{"4 5 3", nil, "none of them has the data"},
	} {
		addresses, err := ParseAddresses([]string{"10.0.0." + strings.ReplaceAll(c.hosts, " ", ",10.0.0.")})
		must(t, err)
		machines, err := Target{Service: "db"}.NameMachines(Hosts{addresses, c.witness}, running)
		var names []string
		for _, m := range machines {
			names = append(names, m.Name+map[bool]string{true: "*"}[m.Witness])
		}
		if strings.Join(names, " ") != c.want && (err == nil || !strings.Contains(err.Error(), c.want)) {
			t.Errorf("%s: %v, %v; want %s", c.hosts, names, err, c.want)
		}
	}
}

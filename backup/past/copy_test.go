// SPDX-License-Identifier: Apache-2.0

package past

import (
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl/data/adopted"
)

func TestClientSettingsOfCopy(t *testing.T) {
	key := cluster.FileAuto.Key
	for _, c := range []struct {
		lacks    adopted.Lacks
		atTarget cluster.ConfigValues
		want     string
	}{
		{adopted.Lacks{}, nil, "listen_addresses=*"},
		{adopted.Lacks{Network: true}, nil, ""},
		{adopted.Lacks{TLS: true}, cluster.ConfigValues{key("ssl"): "on"}, "listen_addresses=* ssl=off"},
		{adopted.Lacks{}, cluster.ConfigValues{key("ssl"): "on", key("ssl_cert_file"): "own.crt"}, "listen_addresses=*"},
	} {
		var d dataDir
		d.Path = t.TempDir()
		if err := adopted.Update(d.Path, func(r *adopted.Record) { r.Lacks = c.lacks }); err != nil {
			t.Fatal(err)
		}
		if got := strings.Join(d.clientSettings(c.atTarget), " "); got != c.want {
			t.Errorf("%+v with %v: %q, want %q", c.lacks, c.atTarget, got, c.want)
		}
	}
}

// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"github.com/pgquorum/pgquorum/guc"
	"github.com/pgquorum/pgquorum/pgctl/conf"
)

// correct replaces in user the settings with which a cluster cannot work, says so, and returns them for the command line.
func (p *Postgres) correct(user map[string]string) (out []guc.Setting) {
	for _, c := range conf.Corrections(user, p.opt.RunDir) {
		p.opt.Log.Warn("a setting of Postgres is overridden", "name", c.Name, "given", user[c.Name], "used", c.Value, "reason", c.Why)
		user[c.Name], out = c.Value, append(out, c.Setting)
	}
	return out
}

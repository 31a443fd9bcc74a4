// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package gateway

import (
	"net/url"
	"time"
)

// app is an application of e2e/apps, and what its clients do.
type app struct {
	name, start string        // start is its name for e2e/apps/start
	pause       time.Duration // mean, between two requests of a client; all together leave the two CPUs some time
	login       *appRequest   // once for each client; may be nil
	requests    []appRequest  // in turn
	stored      string        // a query for the key of every stored write
}

// appRequest is an HTTP request. KEY in its path or body becomes a key of its own.
type appRequest struct {
	path       string
	form, json string // the body of a POST
	want       string // in the body or Location of a good answer
	writes     bool   // it stores its key
	// pure is true if it only runs autocommit queries. Most reads of whole applications open a transaction, or note the
	// time of the visit.
	pure bool
}

// appPassword is every application's password for its database, and for its administrator.
const appPassword = "0123456789abcdef0123456789abcdef01234567"

const (
	storedItems  = "select name from items"
	storedGroups = "select name from auth_group"
)

var (
	siteRead        = appRequest{path: "/read?key=KEY", pure: true}
	siteWrite       = appRequest{path: "/write?key=KEY", writes: true}
	siteTransaction = appRequest{path: "/transaction?key=KEY", writes: true}
	siteRequests    = []appRequest{siteRead, siteWrite, siteTransaction}
)

var apps = []app{
	{
		name: "Django admin", start: "django", pause: 1500 * time.Millisecond, stored: storedGroups,
		login: &appRequest{path: "/admin/login/", form: "username=admin&next=/admin/&password=" + appPassword, want: "/admin/"},
		requests: []appRequest{
			{path: "/admin/auth/group/?q=KEY", want: "Select group", pure: true},
			{path: "/admin/auth/group/add/", want: "Add group"}, // the form's choices come from a cursor WITH HOLD
			{path: "/admin/auth/group/add/", form: "name=KEY&permissions=1", want: "/admin/auth/group/", writes: true},
		},
	},
	{
		name: "Django ORM", start: "django", pause: 400 * time.Millisecond, stored: storedGroups,
		requests: []appRequest{siteRead, {path: "/iterate"}, siteWrite, siteTransaction},
	},
	{
		name: "Redmine", start: "redmine", pause: 3 * time.Second, stored: "select subject from issues",
		requests: []appRequest{
			{path: "/issues.json?limit=5&key=" + appPassword, want: "total_count"},
			{path: "/issues.json?key=" + appPassword, json: `{"issue": {"project_id": "test", "subject": "KEY"}}`, want: "created_on", writes: true},
		},
	},
	{
		name: "MediaWiki", start: "mediawiki", pause: 6 * time.Second,
		stored: "select lower(page_title) from mediawiki.revision join mediawiki.page on page_id = rev_page",
		requests: []appRequest{
			{path: "/api.php?format=json&action=query&list=allpages", want: "batchcomplete"},
			{path: "/api.php?format=json", form: "action=edit&title=KEY&text=KEY&token=" + url.QueryEscape(`+\`), want: `"Success"`, writes: true},
		},
	},
	{
		name: "Miniflux", start: "miniflux", pause: 400 * time.Millisecond, stored: "select title from categories",
		requests: []appRequest{{path: "/v1/entries", want: "total"}, {path: "/v1/categories", json: `{"title": "KEY"}`, want: "user_id", writes: true}},
	},
	{name: "asyncpg", start: "asyncpg", pause: 200 * time.Millisecond, requests: siteRequests, stored: storedItems},
	{name: "node-postgres, listener", start: "node", pause: 200 * time.Millisecond, requests: siteRequests, stored: storedItems},
	{name: "JDBC, HikariCP", start: "jdbc", pause: 200 * time.Millisecond, requests: siteRequests, stored: storedItems},
	{name: "Minion", start: "minion", pause: 2 * time.Second, requests: []appRequest{siteRead, siteWrite}, stored: "select args->>0 from minion_jobs"},
}

// SPDX-License-Identifier: Apache-2.0

package bucket

import (
	"errors"
	"fmt"
	"maps"
	"net/url"
	"path"
	"regexp"
	"slices"
	"strings"
	"sync"
)

// place is an address that was read: a directory, or a bucket with its switches.
type place struct {
	dir string

	bucket, prefix   string
	endpoint, region string
	plain            bool   // http
	style            string // "on": https://HOST/BUCKET/KEY; "off": https://BUCKET.HOST/KEY; "": by the store
	listV1           bool
	unconditional    bool // never send If-None-Match
}

const forms = "s3://BUCKET/PREFIX?endpoint=HOST or file:///DIRECTORY"

var bucketName = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^[a-zA-Z0-9][a-zA-Z0-9._-]{1,61}[a-zA-Z0-9]$`) })

var hostPort = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^([a-zA-Z0-9._-]+|\[[0-9a-fA-F:.]+\])(:[0-9]{1,5})?$`)
})

// userIn finds USER@ or USER:PASSWORD@ before a bucket, and an @ in the options. A password may have slashes, and a prefix an @.
var userIn = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^[^/]*@|^[^/]*:.*@|\?.*(@|%40)`) })

// parse reads an address. Its errors quote no part that could be a secret.
func parse(address string) (place, error) {
	scheme, rest, found := strings.Cut(address, "://")
	if !found {
		if strings.HasPrefix(address, "/") {
			return place{}, fmt.Errorf("%q is no address of a bucket: a directory is written file://%s", address, address)
		}
		return place{}, fmt.Errorf("%q is no address of a bucket: write %s", address, forms)
	}
	if !strings.HasPrefix(address, "file:///") && userIn().MatchString(rest) {
		return place{}, errors.New("the address of the bucket has a user or a password in it: take that out, and set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY")
	}
	switch scheme {
	case "file":
		return parseDir(rest)
	case "s3":
		return parseS3(rest)
	case "http", "https":
		return place{}, fmt.Errorf("a bucket's address does not begin with %s://: write s3://BUCKET/PREFIX?endpoint=HOST", scheme)
	}
	return place{}, fmt.Errorf("%q is no kind of bucket: write %s", scheme, forms)
}

func parseDir(dir string) (place, error) {
	if !strings.HasPrefix(dir, "/") {
		return place{}, fmt.Errorf("file://%s: a directory begins with a slash: write file:///%s", dir, dir)
	}
	if path.Clean(dir) == "/" {
		return place{}, errors.New("file:///: name a directory of its own, as file:///backup")
	}
	return place{dir: path.Clean(dir)}, nil
}

func parseS3(rest string) (place, error) {
	where, query, _ := strings.Cut(rest, "?")
	var p place
	p.bucket, p.prefix, _ = strings.Cut(where, "/")
	p.prefix = strings.Trim(p.prefix, "/")
	if !bucketName().MatchString(p.bucket) {
		return place{}, fmt.Errorf("%q is no name of a bucket: 3 to 63 letters, digits, dots and hyphens, as in s3://my-backups/PREFIX", p.bucket)
	}
	if p.prefix != "" {
		if err := checkKey(p.prefix); err != nil {
			return place{}, fmt.Errorf("prefix of bucket %s: %w", p.bucket, err)
		}
	}
	values, err := url.ParseQuery(query)
	if err != nil {
		return place{}, fmt.Errorf("s3://%s: what stands behind the question mark cannot be read: write NAME=VALUE&NAME=VALUE", where)
	}
	return p, p.options(values)
}

// options sets what the address says behind its question mark.
func (p *place) options(values url.Values) error {
	known := []string{"endpoint", "region", "tls", "path", "list", "conditional"}
	allowed := map[string][]string{"tls": {"on", "off"}, "path": {"on", "off"}, "list": {"2", "1"}, "conditional": {"on", "off"}}
	for _, name := range slices.Sorted(maps.Keys(values)) {
		value := values.Get(name)
		if !slices.Contains(known, name) {
			return fmt.Errorf("the address of bucket %s has the option %q, which does not exist: there are %s", p.bucket, name, strings.Join(known, ", "))
		}
		if of := allowed[name]; of != nil && !slices.Contains(of, value) {
			return fmt.Errorf("the address of bucket %s has %s=%s: it is %s", p.bucket, name, value, strings.Join(of, " or "))
		}
	}
	p.endpoint, p.region, p.style = values.Get("endpoint"), values.Get("region"), values.Get("path")
	p.plain, p.listV1, p.unconditional = values.Get("tls") == "off", values.Get("list") == "1", values.Get("conditional") == "off"
	if p.endpoint != "" && !hostPort().MatchString(p.endpoint) {
		return fmt.Errorf("the address of bucket %s has endpoint=%s: it is HOST or HOST:PORT (without TLS: &tls=off)", p.bucket, p.endpoint)
	}
	return nil
}

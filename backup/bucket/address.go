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

// location is a parsed address: a directory, or an S3 bucket with its options.
type location struct {
	dir string

	bucket, prefix   string
	endpoint, region string
	noTLS            bool   // no TLS
	pathStyle        string // "on": https://HOST/BUCKET/KEY; "off": https://BUCKET.HOST/KEY; "": automatic
	listV1           bool
	unconditional    bool // never send If-None-Match
}

const addressForms = "s3://BUCKET/PREFIX?endpoint=HOST or file:///DIRECTORY"

var bucketNamePattern = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^[a-zA-Z0-9][a-zA-Z0-9._-]{1,61}[a-zA-Z0-9]$`) })

var hostPortPattern = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^([a-zA-Z0-9._-]+|\[[0-9a-fA-F:.]+\])(:[0-9]{1,5})?$`)
})

// userInfoPattern matches USER@ or USER:PASSWORD@ before a bucket, and an @ in the options. A password may contain
// slashes, and a prefix an @.
var userInfoPattern = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^[^/]*@|^[^/]*:.*@|\?.*(@|%40)`) })

// parseAddress parses an address. Its errors quote no part that could be a secret.
func parseAddress(address string) (location, error) {
	scheme, rest, found := strings.Cut(address, "://")
	if !found {
		if strings.HasPrefix(address, "/") {
			return location{}, fmt.Errorf("%q is not a bucket address: a directory is written file://%s", address, address)
		}
		return location{}, fmt.Errorf("%q is not a bucket address: write %s", address, addressForms)
	}
	if !strings.HasPrefix(address, "file:///") && userInfoPattern().MatchString(rest) {
		return location{}, errors.New("the bucket address contains a user name or password: remove it, " +
			"and set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY")
	}
	switch scheme {
	case "file":
		return parseDir(rest)
	case "s3":
		return parseS3(rest)
	case "http", "https":
		return location{}, fmt.Errorf("a bucket's address does not begin with %s://: "+
			"write s3://BUCKET/PREFIX?endpoint=HOST", scheme)
	}
	return location{}, fmt.Errorf("%q is not a supported scheme: write %s", scheme, addressForms)
}

func parseDir(dir string) (location, error) {
	if !strings.HasPrefix(dir, "/") {
		return location{}, fmt.Errorf("file://%s: a directory begins with a slash: write file:///%s", dir, dir)
	}
	if path.Clean(dir) == "/" {
		return location{}, errors.New("file:///: name a directory of its own, as file:///backup")
	}
	return location{dir: path.Clean(dir)}, nil
}

func parseS3(rest string) (location, error) {
	where, query, _ := strings.Cut(rest, "?")
	var p location
	p.bucket, p.prefix, _ = strings.Cut(where, "/")
	p.prefix = strings.Trim(p.prefix, "/")
	if !bucketNamePattern().MatchString(p.bucket) {
		return location{}, fmt.Errorf("%q is not a valid bucket name: 3 to 63 letters, digits, dots and hyphens, "+
			"as in s3://my-backups/PREFIX", p.bucket)
	}
	if p.prefix != "" {
		if err := checkKey(p.prefix); err != nil {
			return location{}, fmt.Errorf("prefix of bucket %s: %w", p.bucket, err)
		}
	}
	values, err := url.ParseQuery(query)
	if err != nil {
		return location{}, fmt.Errorf("s3://%s: malformed query string: write NAME=VALUE&NAME=VALUE", where)
	}
	return p, p.setOptions(values)
}

// setOptions applies the address's query string.
func (p *location) setOptions(values url.Values) error {
	known := []string{"endpoint", "region", "tls", "path", "list", "conditional"}
	allowed := map[string][]string{"tls": {"on", "off"}, "path": {"on", "off"}, "list": {"2", "1"},
		"conditional": {"on", "off"}}
	for _, name := range slices.Sorted(maps.Keys(values)) {
		value := values.Get(name)
		if !slices.Contains(known, name) {
			return fmt.Errorf("the address of bucket %s has the option %q, which does not exist: there are %s",
				p.bucket, name, strings.Join(known, ", "))
		}
		if of := allowed[name]; of != nil && !slices.Contains(of, value) {
			return fmt.Errorf("the address of bucket %s has %s=%s: it is %s", p.bucket, name, value,
				strings.Join(of, " or "))
		}
	}
	p.endpoint, p.region, p.pathStyle = values.Get("endpoint"), values.Get("region"), values.Get("path")
	p.noTLS, p.listV1, p.unconditional = values.Get("tls") == "off", values.Get("list") == "1", values.Get("conditional") == "off"
	if p.endpoint != "" && !hostPortPattern().MatchString(p.endpoint) {
		return fmt.Errorf("the address of bucket %s has endpoint=%s: write HOST or HOST:PORT, "+
			"and add &tls=off for plain HTTP", p.bucket, p.endpoint)
	}
	return nil
}

// SPDX-License-Identifier: Apache-2.0

package bucket

import (
	"strings"
	"testing"
)

func TestParse(t *testing.T) {
	for address, want := range map[string]location{
		"file:///backup":                   {dir: "/backup"},
		"file:///backup/prod/":             {dir: "/backup/prod"},
		"s3://my-backups":                  {bucket: "my-backups"},
		"s3://my-backups/":                 {bucket: "my-backups"},
		"s3://my-backups/a/b/":             {bucket: "my-backups", prefix: "a/b"},
		"s3://b.1/p?region=eu-central-1":   {bucket: "b.1", prefix: "p", region: "eu-central-1"},
		"s3://abc?endpoint=minio:9000":     {bucket: "abc", endpoint: "minio:9000"},
		"s3://abc?endpoint=[fd00::1]:9000": {bucket: "abc", endpoint: "[fd00::1]:9000"},
		"s3://abc/p?endpoint=h&tls=off&path=on&list=1&conditional=off": {
			bucket: "abc", prefix: "p", endpoint: "h", noTLS: true, pathStyle: "on", listV1: true, unconditional: true,
		},
		"s3://abc/p?endpoint=h&tls=on&path=off&list=2&conditional=on": {bucket: "abc", prefix: "p", endpoint: "h", pathStyle: "off"},
	} {
		if got, err := parseAddress(address); err != nil || got != want {
			t.Errorf("%s: %+v, %v", address, got, err)
		}
	}
}

// TestParseErrors: each mistake has one error, with what was written, the rule and the way out.
func TestParseErrors(t *testing.T) {
	for address, want := range map[string]string{
		"":                                   `"" is not a bucket address: write s3://BUCKET/PREFIX?endpoint=HOST or file:///DIRECTORY`,
		"my-backups":                         `"my-backups" is not a bucket address: write s3://BUCKET/PREFIX?endpoint=HOST or file:///DIRECTORY`,
		"/backup":                            `"/backup" is not a bucket address: a directory is written file:///backup`,
		"file://backup":                      `file://backup: a directory begins with a slash: write file:///backup`,
		"file:///":                           `file:///: name a directory of its own, as file:///backup`,
		"gs://b/p":                           `"gs" is not a supported scheme: write s3://BUCKET/PREFIX?endpoint=HOST or file:///DIRECTORY`,
		"https://fsn1.example.com/b":         `a bucket's address does not begin with https://: write s3://BUCKET/PREFIX?endpoint=HOST`,
		"s3://":                              `"" is not a valid bucket name: 3 to 63 letters, digits, dots and hyphens, as in s3://my-backups/PREFIX`,
		"s3://host:9000/b":                   `"host:9000" is not a valid bucket name: 3 to 63 letters, digits, dots and hyphens, as in s3://my-backups/PREFIX`,
		"s3://abc/a//b":                      `prefix of bucket abc: "a//b" is not a valid object key: names separated by slashes, none of which begins with a dot`,
		"s3://abc?endpoint=http://h":         `the address of bucket abc has endpoint=http://h: write HOST or HOST:PORT, and add &tls=off for plain HTTP`,
		"s3://abc?endpont=h":                 `the address of bucket abc has the option "endpont", which does not exist: there are endpoint, region, tls, path, list, conditional`,
		"s3://abc?tls=no":                    `the address of bucket abc has tls=no: it is on or off`,
		"s3://abc?a=%zz":                     `s3://abc: malformed query string: write NAME=VALUE&NAME=VALUE`,
		"s3://AKIA:hunter2@abc/p":            `the bucket address contains a user name or password: remove it, and set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY`,
		"s3://AKIA:hunter2/x@abc/p":          `the bucket address contains a user name or password: remove it, and set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY`,
		"s3://abc/p?endpoint=AKIA:hunter2@h": `the bucket address contains a user name or password: remove it, and set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY`,
		"file://AKIA:hunter2@nas/p":          `the bucket address contains a user name or password: remove it, and set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY`,
		"s3://abc?secret_key=hunter2":        `the address of bucket abc has the option "secret_key", which does not exist: there are endpoint, region, tls, path, list, conditional`,
		"https://AKIA:hunter2@abc/p?x=y":     `the bucket address contains a user name or password: remove it, and set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY`,
	} {
		_, err := Open(address, Credentials{KeyID: "AKIA", Secret: "hunter2"})
		if err == nil || err.Error() != want {
			t.Errorf("%s:\n got %v\nwant %s", address, err, want)
		}
		if err != nil && strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%s: the error has the secret", address)
		}
	}
}

// TestHalfKey: an S3 server would only answer AccessDenied, whichever half is missing.
func TestHalfKey(t *testing.T) {
	for _, c := range []Credentials{{KeyID: "AKIA"}, {Secret: "hunter2"}} {
		if _, err := Open("s3://abc", c); err == nil || !strings.Contains(err.Error(), "only one of them is set") {
			t.Errorf("%+v: %v", c, err)
		}
		if _, err := Open("file:///backup", c); err != nil {
			t.Error(err)
		}
	}
}

// SPDX-License-Identifier: Apache-2.0

// Command s3 is an S3 server for container tests: see e2e/s3.
//
//	s3 -listen :9000 -bucket backups -dir /data -key ID -secret SECRET -region fsn1
//
// Without -dir the objects are in memory; without -key no credentials are needed. curl -X POST HOST:9000/-/away takes
// the server down, and ?times=0 brings it back. The other faults work likewise; an unknown name is answered with the
// list.
package main

import (
	"flag"
	"fmt"
	"net/http"
	"os"
	"time"

	"github.com/pgquorum/pgquorum/e2e/s3"
)

func main() {
	var o s3.Options
	listen := flag.String("listen", ":9000", "address to listen on")
	flag.StringVar(&o.Bucket, "bucket", "backups", "name of the bucket")
	flag.StringVar(&o.Dir, "dir", "", "directory for the objects; none: in memory")
	flag.StringVar(&o.KeyID, "key", "", "AWS_ACCESS_KEY_ID that clients must have; none: anybody may do anything")
	flag.StringVar(&o.Secret, "secret", "", "AWS_SECRET_ACCESS_KEY that belongs to it")
	flag.StringVar(&o.Region, "region", "", "region that clients must sign for; none: any")
	flag.Parse()
	store, err := s3.New(o)
	if err == nil {
		server := http.Server{Addr: *listen, Handler: store, ReadHeaderTimeout: time.Minute}
		err = server.ListenAndServe()
	}
	fmt.Fprintln(os.Stderr, "s3:", err)
	os.Exit(1)
}

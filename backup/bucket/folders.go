// SPDX-License-Identifier: Apache-2.0

package bucket

import (
	"context"
	"os"
	"slices"
	"strings"
)

// Folders returns the names of a bucket's top folders, sorted. Unlike List, it does not look into them: they may be large,
// or another program's.
func Folders(ctx context.Context, b Bucket) (names []string, err error) {
	var objects []Info
	switch b := undecrypted(b).(type) {
	case *dirBucket:
		entries, err := os.ReadDir(b.root)
		for _, e := range entries {
			if e.IsDir() && checkKey(e.Name()) == nil {
				names = append(names, e.Name())
			}
		}
		return names, b.wrapError("list", "the folders", err)
	case *s3Bucket:
		if objects, err = b.listLevels(ctx, "", false); err != nil {
			return nil, b.wrapError("list", "the folders", err)
		}
	default:
		objects, err = b.List(ctx, "")
	}
	for _, o := range objects {
		if name, _, ok := strings.Cut(o.Key, "/"); ok && checkKey(name) == nil {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names), err
}

// SPDX-License-Identifier: Apache-2.0

package bucket

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"testing"
	"testing/iotest"
	"time"
)

// backends open an empty bucket of each kind. All must behave alike.
var backends = map[string]func(t *testing.T) Bucket{
	"directory":                      func(t *testing.T) Bucket { return open(t, "file://"+t.TempDir(), Credentials{}) },
	"s3":                             func(t *testing.T) Bucket { b, _ := newTestStore(t, "region=fsn1"); return b },
	"s3, another region":             func(t *testing.T) Bucket { b, _ := newTestStore(t, ""); return b },
	"s3, TLS and ignored conditions": func(t *testing.T) Bucket { b, _ := newLaxStore(t); return b },
	"s3, no conditions": func(t *testing.T) Bucket {
		b, server := newTestStore(t, "list=1")
		injectFault(t, server, "refuse-conditions", -1)
		return b
	},
}

func open(t *testing.T, address string, c Credentials) Bucket {
	t.Helper()
	b, err := openStore(address, c)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// forEachBackend runs a test on every kind of bucket.
func forEachBackend(t *testing.T, test func(t *testing.T, b Bucket)) {
	for name, kind := range backends {
		t.Run(name, func(t *testing.T) { test(t, kind(t)) })
	}
}

func put(t *testing.T, b Bucket, key, text string, o Options) {
	t.Helper()
	if err := b.Put(t.Context(), key, strings.NewReader(text), o); err != nil {
		t.Fatal(err)
	}
}

// read reads an object, and checks that Get, Head and List agree on it.
func read(t *testing.T, b Bucket, key string) (string, Info) {
	t.Helper()
	r, info, err := b.Get(t.Context(), key)
	if err != nil {
		t.Fatal(err)
	}
	text, err := io.ReadAll(r)
	if err = errors.Join(err, r.Close()); err != nil {
		t.Fatal(err)
	}
	head, err := b.Head(t.Context(), key)
	if err != nil || head.Key != info.Key || head.Size != info.Size || head.Sum != info.Sum || !head.Modified.Equal(info.Modified) {
		t.Errorf("Head: %+v, %v; Get: %+v", head, err, info)
	}
	list, err := b.List(t.Context(), key)
	if err != nil || len(list) != 1 || list[0].Key != key || list[0].Size != info.Size || list[0].Modified.Sub(info.Modified).Abs() > 10*time.Second {
		t.Errorf("List: %+v, %v; Get: %+v", list, err, info)
	}
	if info.Key != key || info.Size != int64(len(text)) || time.Since(info.Modified).Abs() > time.Minute {
		t.Errorf("%d bytes of %s read, and Get says %+v", len(text), key, info)
	}
	return string(text), info
}

func listKeys(t *testing.T, b Bucket, prefix string) string {
	t.Helper()
	list, err := b.List(t.Context(), prefix)
	if err != nil {
		t.Fatal(err)
	}
	var out []string
	for _, info := range list {
		out = append(out, info.Key)
	}
	return strings.Join(out, " ")
}

func TestPutAndGet(t *testing.T) {
	forEachBackend(t, func(t *testing.T, b Bucket) {
		for _, o := range []Options{{}, {Sum: "sha256:12ab"}, {Sum: "other", Size: 5}, {Size: 5}} {
			want := fmt.Sprintf("%5d", o.Size+int64(len(o.Sum)))
			put(t, b, "wal/01/a.zst", want, o)
			if text, info := read(t, b, "wal/01/a.zst"); text != want || info.Sum != o.Sum {
				t.Errorf("%+v: got %q and sum %q", o, text, info.Sum)
			}
		}
		put(t, b, "empty", "", Options{})
		if text, _ := read(t, b, "empty"); text != "" {
			t.Errorf("an empty object has %q", text)
		}
	})
}

func TestAbsent(t *testing.T) {
	forEachBackend(t, func(t *testing.T, b Bucket) {
		put(t, b, "a/b", "x", Options{})
		for _, key := range []string{"a", "c", "a/b/c", "a/c"} {
			if _, _, err := b.Get(t.Context(), key); !errors.Is(err, ErrNotFound) {
				t.Errorf("Get %s: %v", key, err)
			}
			if _, err := b.Head(t.Context(), key); !errors.Is(err, ErrNotFound) {
				t.Errorf("Head %s: %v", key, err)
			}
			if err := b.Delete(t.Context(), key); err != nil {
				t.Errorf("Delete %s: %v", key, err)
			}
		}
		if got := listKeys(t, b, ""); got != "a/b" {
			t.Errorf("left: %s", got)
		}
	})
}

func TestOnce(t *testing.T) {
	forEachBackend(t, func(t *testing.T, b Bucket) {
		put(t, b, "wal/1", "first", Options{Once: true, Sum: "1"})
		if err := b.Put(t.Context(), "wal/1", strings.NewReader("second"), Options{Once: true, Sum: "2"}); !errors.Is(err, ErrExists) {
			t.Errorf("second: %v", err)
		}
		if text, info := read(t, b, "wal/1"); text != "first" || info.Sum != "1" {
			t.Errorf("now it is %q with the sum %s", text, info.Sum)
		}
		put(t, b, "wal/1", "third", Options{Sum: "3"})
		if text, info := read(t, b, "wal/1"); text != "third" || info.Sum != "3" {
			t.Errorf("after a plain Put it is %q with the sum %s", text, info.Sum)
		}
	})
}

// TestConcurrentPutOnce: of many concurrent writers of one key, one wins, and the object has that writer's checksum,
// whatever the server makes of If-None-Match (PROTOCOL 19.4).
func TestConcurrentPutOnce(t *testing.T) {
	forEachBackend(t, func(t *testing.T, b Bucket) {
		for round := range 10 {
			key := fmt.Sprint("wal/", round)
			errs := make([]error, 8)
			ready, wait := sync.WaitGroup{}, sync.WaitGroup{}
			ready.Add(len(errs))
			for i := range errs {
				wait.Go(func() {
					text := fmt.Sprint("writer ", i)
					// All pass the existence check before any has sent its last byte.
					arrive := sync.OnceFunc(ready.Done)
					last := readerFunc(func([]byte) (int, error) { arrive(); ready.Wait(); return 0, io.EOF })
					errs[i] = b.Put(t.Context(), key, io.MultiReader(strings.NewReader(text), last), Options{Once: true, Sum: fmt.Sprint(i)})
				})
			}
			wait.Wait()
			text, info := read(t, b, key)
			for i, err := range errs {
				if won := text == fmt.Sprint("writer ", i); won && (err != nil || info.Sum != fmt.Sprint(i)) || !won && !errors.Is(err, ErrExists) {
					t.Errorf("%s: writer %d got %v; there is %q with the sum %q", key, i, err, text, info.Sum)
				}
			}
		}
	})
}

type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(p []byte) (int, error) { return f(p) }

func TestList(t *testing.T) {
	forEachBackend(t, func(t *testing.T, b Bucket) {
		if got := listKeys(t, b, "nothing/here"); got != "" {
			t.Errorf("an empty bucket has %s", got)
		}
		for _, key := range []string{"a/2", "a-b/1", "a/1", "a/10", "b", "a/c/d/e"} {
			put(t, b, key, "x", Options{Sum: "1"})
		}
		for prefix, want := range map[string]string{
			"": "a-b/1 a/1 a/10 a/2 a/c/d/e b", "a": "a-b/1 a/1 a/10 a/2 a/c/d/e", "a/": "a/1 a/10 a/2 a/c/d/e", "a/1": "a/1 a/10", "a/c/d/": "a/c/d/e", "c": "", "b/": "",
		} {
			if got := listKeys(t, b, prefix); got != want {
				t.Errorf("List %q: %s, want %s", prefix, got, want)
			}
		}
	})
}

func TestDelete(t *testing.T) {
	forEachBackend(t, func(t *testing.T, b Bucket) {
		for _, key := range []string{"a/1", "a/2", "b/1"} {
			put(t, b, key, "x", Options{Sum: "1"})
		}
		if err := b.Delete(t.Context(), "a/2", "absent", "b/1"); err != nil {
			t.Error(err)
		}
		if got := listKeys(t, b, ""); got != "a/1" {
			t.Errorf("left: %s", got)
		}
		if err := b.Delete(t.Context()); err != nil {
			t.Error(err)
		}
	})
}

// TestPutIsAtomic: however the source fails, no partial object is visible, and an existing one stays.
func TestPutIsAtomic(t *testing.T) {
	forEachBackend(t, func(t *testing.T, b Bucket) {
		put(t, b, "old", "old", Options{Sum: "1"})
		large := bytes.Repeat([]byte("0123456789abcdef"), 1<<17)
		broken := errors.New("the disk is broken")
		for name, c := range map[string]struct {
			r    io.Reader
			size int64
			want string
		}{
			"breaks":                 {io.MultiReader(bytes.NewReader(large), iotest.ErrReader(broken)), 0, broken.Error()},
			"breaks early":           {iotest.ErrReader(broken), 0, broken.Error()},
			"breaks, with a size":    {io.MultiReader(strings.NewReader("ab"), iotest.ErrReader(broken)), 5, broken.Error()},
			"is cut off":             {iotest.ErrReader(io.ErrUnexpectedEOF), 0, io.ErrUnexpectedEOF.Error()},
			"is too short":           {strings.NewReader("ab"), 5, "should have 5 bytes"},
			"is too long":            {strings.NewReader("abcdef"), 5, "should have 5 bytes"},
			"is large and too short": {bytes.NewReader(large), int64(len(large)) + 1, "should have 2097153 bytes"},
		} {
			for _, key := range []string{"old", "new"} {
				if err := b.Put(t.Context(), key, c.r, Options{Size: c.size}); err == nil || !strings.Contains(err.Error(), c.want) {
					t.Errorf("a source that %s: %v", name, err)
				}
			}
		}
		if text, info := read(t, b, "old"); text != "old" || info.Sum != "1" {
			t.Errorf("the old object is now %d bytes with the sum %q", len(text), info.Sum)
		}
		if got := listKeys(t, b, ""); got != "old" {
			t.Errorf("there is now: %s", got)
		}
	})
}

func TestCancel(t *testing.T) {
	forEachBackend(t, func(t *testing.T, b Bucket) {
		ctx, cancel := context.WithCancel(t.Context())
		r := io.MultiReader(strings.NewReader("abc"), readerFunc(func(p []byte) (int, error) { cancel(); return len(p), nil }))
		if err := b.Put(ctx, "a", r, Options{}); !errors.Is(err, context.Canceled) {
			t.Errorf("an endless source, cancelled: %v", err)
		}
		if got := listKeys(t, b, ""); got != "" {
			t.Errorf("there is now: %s", got)
		}
	})
}

func TestKeys(t *testing.T) {
	forEachBackend(t, func(t *testing.T, b Bucket) {
		for _, key := range []string{"", "/a", "a/", "a//b", "../a", "a/../b", ".a", "a/.b", "a\\b", "a\nb"} {
			_, headErr := b.Head(t.Context(), key)
			_, _, getErr := b.Get(t.Context(), key)
			for _, err := range []error{b.Put(t.Context(), key, strings.NewReader("x"), Options{}), headErr, getErr, b.Delete(t.Context(), key)} {
				if err == nil || !strings.Contains(err.Error(), "is not a valid object key") {
					t.Errorf("%q: %v", key, err)
				}
			}
		}
		for _, prefix := range []string{"../a", "a/../../", "/", "//"} {
			if _, err := b.List(t.Context(), prefix); err == nil {
				t.Errorf("List took %q", prefix)
			}
		}
		if err := b.Put(t.Context(), "a", strings.NewReader("x"), Options{Sum: "two words"}); err == nil {
			t.Error("a checksum with a space was accepted")
		}
	})
}

func TestProbe(t *testing.T) {
	forEachBackend(t, func(t *testing.T, b Bucket) {
		if err := probe(t.Context(), b, "line/probe"); err != nil {
			t.Error(err)
		}
		if got := listKeys(t, b, ""); got != "" {
			t.Errorf("left: %s", got)
		}
	})
}

func TestFolders(t *testing.T) {
	forEachBackend(t, func(t *testing.T, b Bucket) {
		for _, key := range []string{"b/wal/1", "b/wal/2", "a/x", "file"} {
			put(t, b, key, "x", Options{})
		}
		if names, err := Folders(t.Context(), b); err != nil || fmt.Sprint(names) != "[a b]" {
			t.Errorf("%q, %v", names, err)
		}
	})
}

// probe writes, reads, lists and deletes a small object, and returns the error of the step that fails.
func probe(ctx context.Context, b Bucket, key string) error {
	text := []byte("pgquorum was here to see whether it may write, read and delete\n")
	if err := b.Put(ctx, key, bytes.NewReader(text), Options{Size: int64(len(text))}); err != nil {
		return err
	}
	r, _, err := b.Get(ctx, key)
	if err != nil {
		return err
	}
	got, err := io.ReadAll(io.LimitReader(r, 1<<10))
	if err = errors.Join(err, r.Close()); err != nil {
		return err
	}
	if !bytes.Equal(got, text) {
		return fmt.Errorf("%s: %s was written, and something else was read", b, key)
	}
	if _, err := b.List(ctx, key); err != nil {
		return err
	}
	return b.Delete(ctx, key)
}

//go:build linux

package mounts

import (
	"bytes"
	"errors"
	"io"
	"net/http"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

const lockInfo = `<lockinfo xmlns="DAV:"><lockscope><exclusive/></lockscope><locktype><write/></locktype></lockinfo>`

// dav makes a WebDAV request that must get a status. header is names and values in turn.
func (r *rig) dav(t *testing.T, method, name, body string, status int, header ...string) (http.Header, []byte) {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), method, r.webdav+"/"+name, strings.NewReader(body))
	must(t, err)
	req.Header.Set("Authorization", "Bearer "+r.token)
	for i := 0; i < len(header); i += 2 {
		req.Header.Set(header[i], header[i+1])
	}
	res, err := http.DefaultClient.Do(req)
	must(t, err)
	defer res.Body.Close()
	b, err := io.ReadAll(res.Body)
	if err != nil || res.StatusCode != status {
		t.Fatalf("%s %s: %s, %s, %v", method, name, res.Status, b, err)
	}
	return res.Header, b
}

// withWebDAV lets a WebDAV client and a program on a mount append in turns, each under its own kind of lock.
func (r *rig) withWebDAV(t *testing.T, dir, name string) {
	const rounds = 18 // every order of the calls in shows
	flock := func(fd uintptr, how int) error { return again(func() error { return unix.Flock(int(fd), how) }) }

	// A small PUT writes into the file, which stays open here. A large one replaces it: as docs/guides/mounts.md says, the
	// program locks another file then, and opens this one under the lock.
	for _, c := range []struct {
		lock, file string
		start      int
	}{{name, name, 0}, {name + ".lock", name + ".large", 300 << 10}} {
		lock, want := open(t, dir, c.lock, 0), bytes.Repeat([]byte("."), c.start)
		f := open(t, dir, c.file, 0)
		_, err := f.Write(want)
		must(t, err)
		for n := range rounds {
			must(t, flock(lock.Fd(), unix.LOCK_EX|unix.LOCK_NB))
			r.dav(t, "LOCK", c.lock, lockInfo, http.StatusLocked)
			if c.lock != c.file {
				must(t, f.Close())
				f = open(t, dir, c.file, 0)
			}
			shows(t, f, n, want)
			_, err := f.Seek(0, io.SeekEnd)
			_, werr := f.Write(record(2 * n))
			must(t, errors.Join(err, werr))
			if c.lock != c.file {
				must(t, f.Sync()) // with writeback
			}
			must(t, flock(lock.Fd(), unix.LOCK_UN))
			want = append(want, record(2*n)...)

			h, _ := r.dav(t, "LOCK", c.lock, lockInfo, http.StatusOK)
			token := h.Get("Lock-Token")
			if _, got := r.dav(t, "GET", c.file, "", http.StatusOK); !bytes.Equal(got, want) {
				t.Fatalf("%s, round %d: GET gives %d bytes that differ from the %d that were written", c.file, n, len(got), len(want))
			}
			want = append(want, record(2*n+1)...)
			r.dav(t, "PUT", c.file, string(want), http.StatusNoContent, "If", "</"+c.lock+"> ("+token+")")
			if err := flock(lock.Fd(), unix.LOCK_SH|unix.LOCK_NB); !errors.Is(err, unix.EAGAIN) {
				t.Fatalf("%s, round %d: flock during a WebDAV lock: %v", c.file, n, err)
			}
			r.dav(t, "UNLOCK", c.lock, "", http.StatusNoContent, "Lock-Token", token)
		}
	}
}

package volumepath

import (
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/mountinfo"
)

// Mounts that need another kernel, as its table shows them. cmd/strake/testdata/mountpaths.txtar has real ones by FUSE.
func TestKernelMounts(t *testing.T) {
	dir, err := filepath.EvalSymlinks(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	t.Chdir(dir)
	mounted := stampOf(dir)
	for _, c := range []struct {
		mount       mountinfo.Mount
		shows, want Target
	}{
		{mountinfo.Mount{Type: "nfs4", Source: "nas:/family"}, Target{"main", "/family"}, Target{"", "/family/x"}},
		{mountinfo.Mount{Type: "nfs", Source: "[::1]:/media/a"}, Target{"media", "/a"}, Target{"media", "/a/x"}},
		{mountinfo.Mount{Type: "9p", Source: "/run/9p.sock", Super: []string{"rw", "aname=/media"}}, Target{"media", "/"}, Target{"media", "/x"}},
		{mountinfo.Mount{Type: mountinfo.NFSType, Source: "</tmp/strake-nfs.sock>:/"}, Target{"media", "/"}, Target{"media", "/x"}},
		{mountinfo.Mount{Type: "nfs4", Source: "another-kind-of-server:/family"}, Target{}, Target{"", "/x"}},
	} {
		s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			var reply any = api.Meta{Btime: time.Unix(1, 0), Ctime: time.Unix(1, 0)}
			if r.URL.Path == "/v1/me" {
				reply = api.Me{Volumes: []string{"main", "media"}}
			} else if r.URL.Path == "/v1/meta"+c.shows.Path && r.FormValue("volume") == c.shows.Volume {
				reply = api.Meta{Btime: mounted.birth, Ctime: mounted.change}
			}
			w.Header().Set("Content-Type", "application/json")
			json.NewEncoder(w).Encode(reply)
		}))
		c.mount.At, c.mount.Root = dir, "/"
		r := New(func() *client.Client { return client.Dial(s.URL, "token", "") }, "", []mountinfo.Mount{c.mount}, nil)
		if got, err := r.Resolve(t.Context(), "./x", false); err != nil || got != c.want {
			t.Errorf("./x in %s is %v (%v), want %v", c.mount.Source, got, err, c.want)
		}
		s.Close()
	}
}

// A hung mount costs one timeout, however many paths lead there.
func TestHungMount(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, start := New(nil, "", []mountinfo.Mount{{Type: "fuse.strake", At: "/hung"}}, nil), time.Now()
		for range 2 {
			_, err := probe(t.Context(), r, "/hung/x", func(string) struct{} { return <-t.Context().Done() })
			if !errors.Is(err, errHung) || time.Since(start) != probeTimeout {
				t.Errorf("after %v: %v", time.Since(start), err)
			}
		}
	})
}

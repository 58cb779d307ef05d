package sites

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/test/harness"
)

// A replica takes the hash of its source, whichever its own machine prefers. One that knows only SHA-256 is told so.
func TestReplicaHasHashOfSource(t *testing.T) {
	t.Parallel()
	p := &pair{T: t, bin: harness.Program(t)}
	p.a, p.b = p.server("a"), p.server("b")
	token, err := p.a.token()
	p.ok(err)
	file, content := filepath.Join(t.TempDir(), "file"), strings.Repeat("some content ", 20_000)
	p.ok(os.WriteFile(file, []byte(content), 0o600))
	for hash, toOldReplica := range map[string]error{"sha256": nil, "blake3": fsapi.NotSupported} {
		p.run(p.a, "volume", "create", hash, "--hash", hash)
		p.run(p.a, "put", "-V", hash, file, "/file")
		if _, err := call[api.ReplicationVolume](t.Context(), p.a, "POST", "/v1/replication/volume", api.VolumeReq{Volume: hash}); !errors.Is(err, toOldReplica) {
			t.Errorf("%s: the request of 0.19 gets %v, want %v", hash, err, toOldReplica)
		}
		_, err := call[api.VolumeReplica](t.Context(), p.b, "POST", "/v1/admin/replicas", api.ReplicaCreate{Volume: hash, Server: p.a.way.address(), Token: token})
		p.ok(err)
		var got string
		p.until("the file arrives", func() (err error) {
			got, err = p.b.try(t.Context(), "cat", "-V", hash, "/file")
			return err
		})
		v, err := call[api.Volume](t.Context(), p.b, "GET", "/v1/admin/volumes/show", api.Named{Name: hash})
		if p.ok(err); v.Hash != hash || got != content {
			t.Errorf("%s: the replica has the hash %s, and %d of %d bytes", hash, v.Hash, len(got), len(content))
		}
	}
}

// A replica on a processor without AES instructions does not take the cipher of its source, unless that is none.
func TestReplicaHasCipherOfItsSite(t *testing.T) {
	p := &pair{T: t, bin: harness.Program(t)}
	p.a = p.server("a")
	t.Setenv("GODEBUG", "cpu.aes=off")
	p.b = p.server("b")
	token, err := p.a.token()
	p.ok(err)
	file := filepath.Join(t.TempDir(), "file")
	for cipher, want := range map[string]string{"aes-256-gcm": "xchacha20-poly1305", "none": "none"} {
		p.run(p.a, "volume", "create", cipher, "--cipher", cipher)
		contents := map[string]string{"/inline": "small", "/chunks": strings.Repeat("some content ", 20_000)}
		for name, content := range contents {
			p.ok(os.WriteFile(file, []byte(content), 0o600))
			p.run(p.a, "put", "-V", cipher, file, name)
		}
		_, err := call[api.VolumeReplica](t.Context(), p.b, "POST", "/v1/admin/replicas", api.ReplicaCreate{Volume: cipher, Server: p.a.way.address(), Token: token})
		p.ok(err)
		for name, content := range contents {
			var got string
			p.until("the file arrives", func() (err error) {
				got, err = p.b.try(t.Context(), "cat", "-V", cipher, name)
				return err
			})
			if got != content {
				t.Errorf("%s: %s differs", cipher, name)
			}
		}
		v, err := call[api.Volume](t.Context(), p.b, "GET", "/v1/admin/volumes/show", api.Named{Name: cipher})
		if p.ok(err); v.Cipher != want {
			t.Errorf("a replica of %s has the cipher %s", cipher, v.Cipher)
		}
	}
}

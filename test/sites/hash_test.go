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

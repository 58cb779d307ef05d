//go:build linux

package realfs

import (
	"bytes"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/backend/object/dir"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/test/harness"
)

// TestFileBucket takes a file:// bucket through every outage.
func TestFileBucket(t *testing.T) {
	list := fileSystems()
	forEach(t, list[:harness.Size(1, len(list))], func(t *testing.T, f fileSystem) {
		on, ctx, data := f.make(t), drive.Uncached(t.Context()), randomBytes(256<<10)
		s, err := dir.Open(dir.Options{Path: on.drive})
		must(t, err)
		defer s.Close()
		put := func(key string) error { _, err := object.PutBytes(ctx, s, key, data, object.Condition{}); return err }
		got := make([]byte, len(data))
		get := func() error { _, _, err := s.Get(ctx, "a/1", 0, got); return err }
		must(t, put("a/1"))
		must(t, put("b/1"))
		for _, o := range outages {
			if o.begin(t, on); !o.unnoticed {
				for call, err := range map[string]error{
					"get": get(), "list": s.List(ctx, "a/", "", func(object.Object) error { return nil }), "put": put("c/1"),
				} {
					if !fsapi.IsInaccessible(err) {
						t.Errorf("%s: %s: %v, want an outage", o.name, call, err)
					}
				}
			}
			o.end(t, on)
			harness.Eventually(t, "the bucket is back", func() error { return put("b/" + o.name) })
			must(t, get())
		}
		data = randomBytes(len(data))
		must(t, put("a/1"))
		on.flip(data[8192:][:64])
		if get() == nil && bytes.Equal(got, data) {
			t.Error("a check has read a cache")
		}
	})
}

func TestStoreInUnmountedFileBucket(t *testing.T) {
	t.Parallel()
	on, m, program := ext4.make(t), harness.NewMachine(t), harness.Program(t)
	args := []string{"serve", "--data", m.Path("data"), "--bucket", "file://" + on.drive}
	must(t, harness.Serve(t, m.Command(program, args...)).Stop())
	run(t, "umount %s", on.at)
	if p := harness.Start(t, m.Command(program, args...)); p.Ready() == nil || !strings.Contains(p.Output(), "is its disk mounted?") {
		t.Errorf("a start without the disk:\n%s", p.Output())
	}
	remount(t, on)
	must(t, harness.Serve(t, m.Command(program, args...)).Stop())
}

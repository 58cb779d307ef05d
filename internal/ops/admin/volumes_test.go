package admin

import (
	"bytes"
	"context"
	"path/filepath"
	"testing"

	"github.com/strakefs/strake/internal/backend/keyring"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/kv/mem"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/vfs"
)

// badXattrEngine cannot read the normalization of any volume.
type badXattrEngine struct{ kv.Engine }

func (e badXattrEngine) View(ctx context.Context, fn func(kv.Reader) error) error {
	return e.Engine.View(ctx, func(r kv.Reader) error { return fn(badXattrReader{r}) })
}

type badXattrReader struct{ kv.Reader }

func (r badXattrReader) Get(key []byte) ([]byte, bool, error) {
	if bytes.HasSuffix(key, []byte(vfs.NormalizationXattr)) {
		return nil, false, fsapi.Corrupt
	}
	return r.Reader.Get(key)
}

func TestDescribeVolumeWithUnreadableXattrs(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	ctx, h := t.Context(), new(Volumes)
	e, err := mem.Open(mem.Options{})
	must(err)
	defer func() { must(e.Close()) }()
	h.meta, err = meta.Open(ctx, badXattrEngine{e}, meta.Options{})
	must(err)
	h.keys, err = keyring.CreateInFormat(ctx, osfs.OS{}, filepath.Join(t.TempDir(), "keyring"), keyring.Format15, keyring.Password([]byte("secret"), keyring.GeneratedParams()))
	must(err)
	rec, err := h.meta.CreateVolume(ctx, meta.Volume{Name: "v"})
	must(err)
	if v, err := h.describeVolume(ctx, rec); err != nil || v.Normalization != "" {
		t.Errorf("normalization %q, error %v", v.Normalization, err)
	}
}

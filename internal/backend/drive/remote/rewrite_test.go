package remote_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"testing"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/drivetest"
	"github.com/strakefs/strake/internal/transport/rpc"
)

// olderNode ignores the field "rewrite", as releases up to 0.24.0 do.
type olderNode struct{ rpc.Handler }

func (n olderNode) Call(ctx context.Context, c *rpc.Call) (rpc.Reply, error) {
	c.Head = bytes.Replace(c.Head, []byte(`"rewrite"`), []byte(`"unknown"`), 1)
	return n.Handler.Call(ctx, c)
}

func (n olderNode) Close() error { return n.Handler.(io.Closer).Close() }

func TestRewriteOnOlderNodeKeepsTheBlob(t *testing.T) {
	ctx, m := t.Context(), newMachine(t)
	bulk, err := m.talk(ctx, olderNode{m.lender.Handler()})
	must(t, err)
	m.lanes[1] = bulk
	d := home{}.mustOpen(m)
	defer d.Close()
	must(t, drivetest.Put(ctx, d, "damaged", []byte("old"), 3, 3))
	for name, want := range map[string]error{"damaged": drive.ErrCannotRewrite, "missing": nil} {
		w, err := drive.Rewrite(ctx, d, name, 0)
		must(t, err)
		if err := w.Commit(ctx); !errors.Is(err, want) {
			t.Errorf("rewrite of a %s blob: %v, want %v", name, err, want)
		}
	}
	if got, err := drivetest.Get(ctx, d, "damaged"); err != nil || string(got) != "old" {
		t.Errorf("the blob is %q, %v", got, err)
	}
}

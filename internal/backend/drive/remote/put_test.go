package remote_test

import (
	"bytes"
	"errors"
	"testing"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/drivetest"
	"github.com/strakefs/strake/internal/backend/drive/remote"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// TestLateErrors: a blob that is sent in one call, or outgrows that, is as immutable and as fenced as any (D3, D7).
func TestLateErrors(t *testing.T) {
	ctx, m := drive.LateErrors(t.Context()), newMachine(t)
	d := home{term: remote.Term{Number: 3, Leader: "old"}}.mustOpen(m)
	for name, size := range map[string]int{"small": 1_500_000, "large": 3 << 20} {
		want, got := bytes.Repeat([]byte(name), size/len(name)), make([]byte, size/len(name)*len(name))
		m.cut() // the connection is not there yet
		must(t, drivetest.Put(ctx, d, name, want, 0, 1<<20))
		if err := drivetest.Put(ctx, d, name, []byte("other"), 0, 5); !errors.Is(err, fsapi.Exist) {
			t.Errorf("%s again: %v", name, err)
		}
		if _, err := d.ReadAt(ctx, name, 0, got); err != nil || !bytes.Equal(got, want) {
			t.Errorf("%s has other bytes: %v", name, err)
		}
	}
	next := home{term: remote.Term{Number: 4, Leader: "next"}}.mustOpen(m)
	if drivetest.Put(ctx, d, "late", []byte("x"), 0, 1) == nil {
		t.Error("an old leader has written a blob")
	}
	must(t, errors.Join(d.Close(), next.Close()))
}

package fsal

import (
	"context"
	"errors"
	"log/slog"
	"testing"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// unsynced is a file whose Sync fails.
type unsynced struct {
	vfs.File
	err error
}

func (f unsynced) Sync(context.Context, bool) error { return f.err }

// TestStableWriteLost: a COMMIT tells of a loss by the verifier. A stable WRITE cannot, and has its client repeat it.
func TestStableWriteLost(t *testing.T) {
	for _, kind := range []fsapi.Kind{fsapi.Lost, fsapi.Closed} {
		told := 0
		fs, f := &fileCache{onLostWrites: func(error) { told++ }}, &File{File: unsynced{err: kind}}
		if err := fs.sync(t.Context(), f); err != nil || told != 1 {
			t.Errorf("%v: COMMIT says %v, and the verifier changed %d times", kind, err, told)
		}
		if err := fs.syncStable(t.Context(), f); !errors.Is(err, ErrResend) {
			t.Errorf("%v: WRITE says %v", kind, err)
		}
	}
}

// TestLossChangesVerifier: clients see by the verifier that they must write again (N2).
func TestLossChangesVerifier(t *testing.T) {
	l, err := New(Options{Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	was := l.Verifier()
	if err := l.files.sync(t.Context(), &File{File: unsynced{err: fsapi.Lost}}); err != nil || l.Verifier() == was {
		t.Errorf("after a loss: %v, and the verifier is %#x, which was %#x", err, l.Verifier(), was)
	}
}

// lostOnce is a file whose first Sync reports a loss.
type lostOnce struct{ unsynced }

func (f *lostOnce) Sync(context.Context, bool) (err error) {
	err, f.err = f.err, nil
	return err
}

func (*lostOnce) Close() error { return nil }

// A client that wrote through another node must be told to resend, and not get an I/O error.
func TestCommitOfWritesLostElsewhere(t *testing.T) {
	changes := 0
	fs := &fileCache{onLostWrites: func(error) { changes++ }}
	err := fs.commit(t.Context(), Inode{}, func() (vfs.File, error) { return &lostOnce{unsynced{err: fsapi.Lost}}, nil })
	if err != nil || changes != 1 {
		t.Errorf("COMMIT says %v, and the verifier changed %d times", err, changes)
	}
}

package drivetest

import (
	"errors"
	"testing"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// TakenOver tests a drive that another store takes over while it is open. Once the drive has rechecked its
// owner, it must refuse to delete, replace or add blobs (D7), with errors that carry code.
//
// open opens the drive for the first store, taking it back if necessary. takeOver makes the other store take
// it. advanceClock moves the drive's clock forward by ten minutes, so that the check is due.
func TakenOver(t *testing.T, code fsapi.Code, open func() drive.Drive, takeOver, advanceClock func()) {
	t.Helper()
	ctx := t.Context()
	put := func(d drive.Drive, name string) error { return Put(ctx, d, name, nil, 0, 1) }
	d := open()
	must(t, put(d, "a"))
	must(t, d.Replace(ctx, "p", nil))
	takeOver()
	must(t, put(d, "b")) // the drive has not noticed the takeover yet
	must(t, d.Close())
	for what, change := range map[string]func(d drive.Drive) error{
		"commit":      func(d drive.Drive) error { return put(d, "c") },
		"delete":      func(d drive.Drive) error { return d.Delete(ctx, "a") },
		"delete many": func(d drive.Drive) error { return drive.DeleteMany(ctx, d, []string{"a", "b"}) },
		"replace":     func(d drive.Drive) error { return d.Replace(ctx, "p", []byte("new")) },
		"rewrite": func(d drive.Drive) error {
			w, err := drive.Rewrite(ctx, d, "a", 0)
			if err != nil {
				return err
			}
			return w.Commit(ctx)
		},
	} {
		d := open()
		takeOver()
		advanceClock()
		if err := change(d); !errors.Is(err, fsapi.NoDevice) || !errors.Is(err, code) {
			t.Errorf("%s: %v", what, err)
		}
		if _, err := d.Stat(ctx, "a"); !errors.Is(err, fsapi.NoDevice) || !errors.Is(err, code) {
			t.Errorf("stat after %s: %v", what, err)
		}
		must(t, d.Close())
	}
	d = open()
	for name, want := range map[string]error{"a": nil, "b": nil, "c": fsapi.NotExist} {
		if _, err := d.Stat(ctx, name); !errors.Is(err, want) {
			t.Errorf("%s: %v, want %v", name, err, want)
		}
	}
	if b, err := d.Stat(ctx, "p"); err != nil || b.Size != 0 {
		t.Errorf("p: %+v, %v", b, err)
	}
	must(t, d.Close())
}

package vfs_test

import (
	"testing"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// Clients of release 0.10.0 (commit 9706faca) recognize these errors by kind and text, later ones by code.
func TestSentinelsKeepTheirWireForm(t *testing.T) {
	for err, want := range map[error]fsapi.Error{
		vfs.ErrShareDenied: {Code: 1, Kind: fsapi.Busy, Msg: "the file is in use: a share reservation forbids this access"},
		vfs.ErrGrace:       {Code: 2, Kind: fsapi.WouldBlock, Msg: "the server was restarted: locks are reserved for their previous owners"},
		vfs.ErrNoGrace:     {Code: 3, Kind: fsapi.Stale, Msg: "the time to reclaim locks has passed"},
		vfs.ErrRecalling:   {Code: 4, Kind: fsapi.WouldBlock, Msg: "a delegation of the file is being recalled"},
		vfs.ErrChanged:     {Code: 5, Kind: fsapi.Conflict, Msg: "the file was changed while it was read: try again, or read it from a snapshot"},
	} {
		if fsapi.CodeOf(err) != want.Code || fsapi.KindOf(err) != want.Kind || err.Error() != want.Msg {
			t.Errorf("got %#v, want %#v", err, want)
		}
	}
}

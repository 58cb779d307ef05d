package identity

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/core/ditto"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Leaders of release 0.10.0 (commit 9706faca) recognize these errors by their text, later ones by code.
func TestOwnershipErrorsKeepTheirWireForm(t *testing.T) {
	own, clone, other := Owner{Store: StoreID{1}}, Owner{Store: StoreID{1}, Incarnation: Incarnation{1}}, Owner{Store: StoreID{2}}
	takenBy := func(o Owner) error {
		return NewOwnership(&own, "/d", time.Now, func(context.Context) (Owner, error) { return o, nil }).Verify(t.Context(), 0)
	}
	open := OpenRequest{Owner: &own}
	for err, want := range map[error]fsapi.Error{
		open.VerifyOwner(other): {Code: 6, Kind: fsapi.Busy, Msg: "belongs to another store"},
		open.VerifyOwner(clone): {Code: 8, Kind: fsapi.Busy, Msg: "opened by another copy of this store"},
		takenBy(other):          {Code: 7, Kind: fsapi.NoDevice, Msg: "taken over by another store"},
		takenBy(clone):          {Code: 8, Kind: fsapi.NoDevice, Msg: "opened by another copy of this store"},
	} {
		if fsapi.CodeOf(err) != want.Code || fsapi.KindOf(err) != want.Kind || !strings.Contains(err.Error(), want.Msg) {
			t.Errorf("got %#v, want %#v", err, want)
		}
	}
}

type busyStore struct{ ditto.Store }

func (busyStore) Read(string) ([]byte, error) { return nil, fsapi.Busy }

func TestCheckReportsAnOutageAsSuch(t *testing.T) {
	if _, err := RecordsIn(busyStore{}, "").Check(1, nil, true); fsapi.KindOf(err) != fsapi.Busy {
		t.Error(err)
	}
}

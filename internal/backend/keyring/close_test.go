package keyring

import (
	"errors"
	"testing"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs/osfstest"
)

// A change that loses the race with Close must not write the wiped keys to the file.
func TestChangeAfterClose(t *testing.T) {
	m := osfstest.NewMem(osfstest.MemOptions{})
	k := create(t, m)
	must(t, k.Close())
	if err := k.ShareMaster(); !errors.Is(err, fsapi.Closed) {
		t.Errorf("change after Close: %v, want fsapi.Closed", err)
	}
	_, err := OpenWith(t.Context(), m, "keyring", Password(right, cheap))
	must(t, err)
}

package checkpoint

import (
	"errors"
	"syscall"
	"testing"

	"github.com/strakefs/strake/internal/backend/blob/blobtest"
	"github.com/strakefs/strake/internal/backend/drive/fault"
	"github.com/strakefs/strake/internal/core/fsapi"
)

func TestVerifyKeyringKeepsTheReadError(t *testing.T) {
	failing := fault.New(blobtest.NewDrive(1), func(fault.Call) fault.Outcome { return fault.Outcome{Err: syscall.EIO} }, nil)
	if err := VerifyKeyring(t.Context(), failing, Status{}, nil); fsapi.KindOf(err) != fsapi.Corrupt || !errors.Is(err, fsapi.IO) {
		t.Errorf("got %v, want damage that an I/O error has caused", err)
	}
}

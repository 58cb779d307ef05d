package daemon

import (
	"errors"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

func TestFlushReportsLostWrites(t *testing.T) {
	t.Parallel()
	r, ctx := newRevokeRig(t), t.Context()
	v := r.s.store.Volumes.All()[0]
	a, err := v.Local.Mknod(ctx, fsapi.Root, fsapi.RootIno, "photo", vfs.NewNode{Type: fsapi.TypeRegular, Mode: 0o644})
	r.must(err)
	r.must(v.Local.ReportLoss(ctx, a.Ino, a.ContentVersion()+1, a.Mtime, []vfs.StagedRange{{N: 4}}))
	var req apiv1.FlushRequest
	flush := func() error {
		_, err := client.Invoke(ctx, client.Dial(r.rest, r.admin, ""), apiv1.Flush, req)
		return err
	}
	for range 2 {
		if err := flush(); !errors.Is(err, fsapi.Lost) || !strings.Contains(err.Error(), "/photo") {
			t.Errorf("flush: %v", err)
		}
	}
	if err := v.RefuseUsers(ctx, r.s.store.Sessions.Load(), 1); !errors.Is(err, fsapi.Busy) {
		t.Errorf("a move to another group: %v", err)
	}
	req.AcceptLoss = true
	r.must(flush())
	req.AcceptLoss = false
	r.must(v.Local.ReportLoss(ctx, a.Ino, a.ContentVersion()+1, a.Mtime, []vfs.StagedRange{{N: 4}}))
	r.must(v.Local.Unlink(ctx, fsapi.Root, fsapi.RootIno, "photo"))
	r.must(flush())
}

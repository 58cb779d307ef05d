package local_test

import (
	"testing"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/local"
	"github.com/strakefs/strake/internal/vfs/vfstest"
)

func TestConformance(t *testing.T) {
	vfstest.Run(t, func(t *testing.T) vfs.FS { return newRig(t, rigOptions{}).fs }, vfstest.Caps{})
}

func TestClaimConformance(t *testing.T) {
	t.Parallel()
	vfstest.RunClaims(t, func(t *testing.T) vfs.FS { return newRig(t, rigOptions{}).fs }, vfstest.Caps{})
}

func TestSnapshotConformance(t *testing.T) {
	vfstest.RunSnapshots(t, func(t *testing.T) vfstest.Snapshotter { return newRig(t, rigOptions{}).fs }, vfstest.Caps{})
}

func TestRetentionConformance(t *testing.T) {
	vfstest.RunRetention(t, func(t *testing.T) vfstest.Retainer { return newRig(t, rigOptions{}).fs }, vfstest.Caps{})
}

func TestBatchEquivalence(t *testing.T) {
	t.Parallel()
	vfstest.RunBatchEquivalence(t, func(t *testing.T) vfstest.QuotaVolume {
		r := newRig(t, rigOptions{options: idle})
		return vfstest.QuotaVolume{
			FS: r.fs,
			SetDirQuota: func(dir fsapi.Ino, bytes int64) {
				r.ok(r.fs.SetQuota(r.ctx, fsapi.Root, dir, local.Quota{Bytes: bytes}))
			},
			SetUserQuota: func(uid uint32, bytes int64) {
				r.ok(r.fs.SetOwnerQuota(fsapi.Root, fsapi.Owner{ID: uid}, local.Quota{Bytes: bytes}))
				r.ok(r.fs.CountUsage(r.ctx))
			},
		}
	})
}

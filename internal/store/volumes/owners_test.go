package volumes

import (
	"context"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/backend/kv/mem"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/door/session"
	"github.com/strakefs/strake/internal/store/drives"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/local"
)

// A retained file cannot change its owner, and a program would lose its capabilities. Neither ends the repair.
func TestOwnerRepairPassesOverFilesThatMustStay(t *testing.T) {
	ctx := t.Context()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	engine, err := mem.Open(mem.Options{})
	must(err)
	defer engine.Close()
	m, err := meta.Open(ctx, engine, meta.Options{})
	must(err)
	vs := New(Options{
		Config: new(config.Config), Meta: m, Drives: new(drives.Table), Clock: clock.Real,
		Sessions: func() *session.Server { return nil },
		Context:  func() context.Context { return nil },
		OnOpen:   func(context.Context, *local.Options) error { return nil },
	})
	defer func() { must(vs.Close(ctx)) }()
	rec, err := m.CreateVolume(ctx, meta.Volume{Name: "main", Policy: policy.Default()})
	must(err)
	must(vs.Add(rec))
	v, err := vs.Get("main")
	must(err)

	const user = 1000
	files := []struct {
		name, xattr, value string
		owner              uint32
	}{
		{"a program", vfs.CapabilityXattr, "\x01\x00\x00\x02\x00\x20\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00", 0},
		{"a retained file", vfs.RetentionXattr, policy.Retained{Mode: policy.Compliance, Until: time.Now().Add(time.Hour)}.String(), 0},
		{"an upload", "user.note", "text", user},
	}
	for _, f := range files {
		a, err := v.Local.Mknod(ctx, Admin, fsapi.RootIno, f.name, vfs.NewNode{Type: fsapi.TypeRegular, Mode: 0o755})
		must(err)
		must(v.Local.Setxattr(ctx, Admin, a.Ino, f.xattr, []byte(f.value), 0))
	}
	r := &ownerRepair{user: meta.Ownership{Uid: user, Gid: user}}
	if err := r.tree(ctx, v.Local, fsapi.Dirent{Ino: fsapi.RootIno, Type: fsapi.TypeDirectory, Attr: fsapi.Attr{Ino: fsapi.RootIno}}); err != nil {
		t.Error(err)
	}
	for _, f := range files {
		a, err := v.Local.Lookup(ctx, Admin, fsapi.RootIno, f.name)
		must(err)
		if _, err := v.Local.Getxattr(ctx, Admin, a.Ino, f.xattr); err != nil || a.Uid != f.owner {
			t.Errorf("%s belongs to %d, want %d; reading %s: %v", f.name, a.Uid, f.owner, f.xattr, err)
		}
	}
}

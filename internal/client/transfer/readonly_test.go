package transfer_test

import (
	"bytes"
	"context"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/blobtest"
	"github.com/strakefs/strake/internal/backend/kv/mem"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/client/transfer"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/local"
)

// realServer serves a real volume with a policy, which the model lacks.
func realServer(t *testing.T, policy string) *client.Client {
	engine, err := mem.Open(mem.Options{})
	must(t, err)
	m, err := meta.Open(t.Context(), engine, meta.Options{})
	must(t, err)
	b, err := blob.New(blob.Options{Index: m, Keys: blobtest.Keys{Cipher: fsapi.CipherAES256GCM}, Drives: blob.NewDriveSet(blobtest.NewDrive(1))})
	must(t, err)
	vol, err := m.CreateVolume(t.Context(), meta.Volume{Name: "main", Encrypted: true})
	must(t, err)
	fs, err := local.New(local.Options{Meta: m, Blob: local.AdaptBlobStore(b), Volume: vol.ID})
	must(t, err)
	t.Cleanup(func() { must(t, errors.Join(fs.Close(context.Background()), b.Close(), engine.Close())) })
	must(t, fs.Setxattr(t.Context(), fsapi.Root, fsapi.RootIno, vfs.PolicyXattr, []byte(policy), 0))
	return serve(t, fs)
}

func TestReadOnlyFilesUnderRetention(t *testing.T) {
	from, dest := t.TempDir(), transfer.NewRemote(realServer(t, "retention=compliance:1d"), "", "/")
	at := func(name string) string { return filepath.Join(from, name) }
	o := transfer.Options{Sources: source(transfer.NewLocal(from)), Dest: dest}
	must(t, os.WriteFile(at("earlier"), []byte("only its attributes will change"), 0o644))
	run(t, o)
	for name, size := range map[string]int{"small": 9, "large": 1 << 20, "small-linked": 9, "large-linked": 1 << 20} {
		must(t, os.WriteFile(at(name), bytes.Repeat([]byte{1}, size), 0o644))
	}
	links := map[string]uint32{"earlier": 1, "small": 1, "large": 1, "small-linked": 2, "large-linked": 2}
	for name, n := range links {
		must(t, unix.Setxattr(at(name), "user.note", []byte(name), 0))
		must(t, os.Chmod(at(name), 0o444))
		if n > 1 {
			must(t, os.Link(at(name), at(name+"2")))
		}
	}
	run(t, o)
	for name, n := range links {
		e, err := dest.Stat(t.Context(), name)
		if err != nil || e.Nlink != n || e.Xattrs[vfs.RetentionXattr] == nil {
			t.Errorf("%s has %d links and the attributes %q (%v)", name, e.Nlink, e.Xattrs, err)
		}
	}
	if same := run(t, o).Same.Load(); same != 7 {
		t.Errorf("the next run found %d names unchanged, want 7", same)
	}
	o.Dest = transfer.NewLocal(t.TempDir())
	run(t, o)
}

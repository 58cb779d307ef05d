package vfstest

import (
	"context"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/vfs"
)

// Retainer is a file system that supports retention periods and legal holds, which make a file immutable.
type Retainer interface {
	vfs.FS
	Retention(ctx context.Context, ino fsapi.Ino) (policy.Retained, error)
	SetRetention(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, r policy.Retained, override policy.Override) error
}

// RunRetention tests retention periods and legal holds. open is as for Run.
func RunRetention(t *testing.T, open func(t *testing.T) Retainer, caps Caps) {
	for _, tc := range []struct {
		name string
		run  func(e *retentionEnv)
	}{
		{"every change is refused", retentionRefuses},
		{"an open handle is refused", retentionOpenHandle},
		{"what may still be done", retentionAllows},
		{"only grows", retentionOnlyExtends},
		{"legal hold", retentionLegalHold},
		{"moved by a door that keeps versions", retentionMoves},
		{"as an attribute", retentionXattr},
		{"an attribute keeps a legal hold", retentionXattrKeepsHold},
		{"read-only commits", retentionStartsOnChmod},
		{"who may", retentionPermissions},
		{"files only", retentionFilesOnly},
	} {
		t.Run(tc.name, func(t *testing.T) {
			if why := caps.Skip[tc.name]; why != "" {
				t.Skip(why)
			}
			fs := open(t)
			tc.run(&retentionEnv{newEnv(t, fs, caps), fs})
		})
	}
}

type retentionEnv struct {
	*env
	retainer Retainer
}

// retainFor returns a retention that ends the given number of hours from now.
func retainFor(mode policy.RetentionMode, hours int) policy.Retained {
	return policy.Retained{Mode: mode, Until: time.Now().Add(time.Duration(hours) * time.Hour).UTC().Truncate(time.Second)}
}

// retainedFile creates the file d/f with the retention r.
func (e *retentionEnv) retainedFile(r policy.Retained) (dir, ino fsapi.Ino) {
	e.Helper()
	dir = e.dir(root, "d", 0o777)
	ino = e.file(dir, "f", 0o644)
	e.put(ino, []byte("content"))
	e.ok(e.fs.Setxattr(e.ctx, fsapi.Root, ino, "user.a", []byte("b"), 0))
	e.ok(e.retainer.SetRetention(e.ctx, fsapi.Root, ino, r, policy.Override{}))
	return dir, ino
}

func retentionRefuses(e *retentionEnv) {
	d, f := e.retainedFile(retainFor(policy.Compliance, 1))
	other := e.file(d, "other", 0o644)
	e.dir(root, "free", 0o755)
	open := func(flags vfs.OpenFlags) error {
		h, err := e.fs.Open(e.ctx, fsapi.Root, f, flags)
		if err == nil {
			_ = h.Close()
		}
		return err
	}
	batch := func(op vfs.Op) error {
		_, err := e.fs.Batch(e.ctx, fsapi.Root, []vfs.Op{op})
		return err
	}
	now := time.Now()
	for name, err := range map[string]error{
		"open to write":              open(rw),
		"open to truncate":           open(vfs.OpenRead | vfs.OpenTrunc),
		"open to append":             open(vfs.OpenWrite | vfs.OpenAppend),
		"truncate":                   e.truncate(fsapi.Root, f, 0),
		"extend":                     e.truncate(fsapi.Root, f, 100),
		"chmod":                      e.chmod(fsapi.Root, f, 0o600),
		"chown":                      e.chown(fsapi.Root, f, 1, 1),
		"mtime":                      errorOf(e.fs.Setattr(e.ctx, fsapi.Root, f, vfs.SetAttr{Mtime: &now})),
		"setxattr":                   e.fs.Setxattr(e.ctx, fsapi.Root, f, "user.a", []byte("c"), 0),
		"removexattr":                e.fs.Removexattr(e.ctx, fsapi.Root, f, "user.a"),
		"policy":                     e.fs.Setxattr(e.ctx, fsapi.Root, f, vfs.PolicyXattr, []byte("ack=async"), 0),
		"link":                       errorOf(e.fs.Link(e.ctx, fsapi.Root, f, d, "g")),
		"unlink":                     e.fs.Unlink(e.ctx, fsapi.Root, d, "f"),
		"rename":                     e.rename(d, "f", d, "g", 0),
		"rename over":                e.rename(d, "other", d, "f", 0),
		"exchange":                   e.rename(d, "other", d, "f", vfs.RenameExchange),
		"exchange from":              e.rename(d, "f", d, "other", vfs.RenameExchange),
		"batch put":                  batch(put("d/f", "new")),
		"batch remove":               batch(vfs.Op{Kind: vfs.OpRemove, Path: "d/f"}),
		"batch rename":               batch(vfs.Op{Kind: vfs.OpRename, Path: "d/f", To: "d/g"}),
		"batch rename over":          batch(vfs.Op{Kind: vfs.OpRename, Path: "d/other", To: "d/f"}),
		"batch link":                 batch(vfs.Op{Kind: vfs.OpLink, Path: "d/f", To: "d/g"}),
		"batch mode":                 batch(vfs.Op{Kind: vfs.OpSetattr, Path: "d/f", Set: vfs.SetAttr{Mode: new(uint32(0o600))}}),
		"batch size":                 batch(vfs.Op{Kind: vfs.OpSetattr, Path: "d/f", Set: vfs.SetAttr{Size: new(int64(0))}}),
		"rename the directory":       e.rename(root, "d", root, "e", 0),
		"exchange the directory":     e.rename(root, "free", root, "d", vfs.RenameExchange),
		"batch rename the directory": batch(vfs.Op{Kind: vfs.OpRename, Path: "d", To: "free/d"}),
		"the directory":              notEmptyAsImmutable(e.fs.Rmdir(e.ctx, fsapi.Root, root, "d")),
		"batch of directory":         notEmptyAsImmutable(batch(vfs.Op{Kind: vfs.OpRemove, Path: "d"})),
	} {
		if err == nil || fsapi.KindOf(err) != fsapi.Immutable {
			e.Errorf("%s: %v", name, err)
		}
	}
	e.equal("names", e.names(d), []string{"f", "other"})
	e.wantContent(f, []byte("content"))
	e.equal("the other", e.lookup(d, "other"), other)
}

// errorOf returns the error of a call that has two results.
func errorOf[T any](_ T, err error) error { return err }

// notEmptyAsImmutable maps fsapi.NotEmpty to fsapi.Immutable. Either protects the directory of a retained file.
func notEmptyAsImmutable(err error) error {
	if err != nil && fsapi.KindOf(err) == fsapi.NotEmpty {
		return fsapi.Immutable
	}
	return err
}

func retentionOpenHandle(e *retentionEnv) {
	f := e.file(root, "f", 0o644)
	h := e.open(f, rw)
	e.write(h, []byte("before"), 0)
	e.ok(e.retainer.SetRetention(e.ctx, fsapi.Root, f, retainFor(policy.Compliance, 1), policy.Override{}))
	_, err := h.WriteAt(e.ctx, []byte("after"), 0)
	e.fails(fsapi.Immutable, err)
	e.fails(fsapi.Immutable, h.Truncate(e.ctx, 0))
	for _, mode := range []vfs.AllocMode{0, vfs.AllocPunch | vfs.AllocKeepSize, vfs.AllocZero} {
		e.fails(fsapi.Immutable, h.Allocate(e.ctx, mode, 0, 4096))
	}
	src := e.open(e.file(root, "src", 0o644), rw)
	e.write(src, []byte("other"), 0)
	_, err = src.CopyRange(e.ctx, 0, h, 0, 5)
	e.fails(fsapi.Immutable, err)
	e.ok(h.Sync(e.ctx, false))
	e.wantContent(f, []byte("before"))
}

func retentionAllows(e *retentionEnv) {
	d, f := e.retainedFile(retainFor(policy.Compliance, 1))
	now := time.Now()
	_, err := e.fs.Setattr(e.ctx, fsapi.Root, f, vfs.SetAttr{Atime: &now})
	e.ok(err)
	e.open(f, vfs.OpenRead)
	e.dir(d, "beside", 0o755)
	e.ok(e.rename(d, "beside", root, "moved", 0))
	to := e.open(e.file(root, "copy", 0o644), rw)
	n, err := e.open(f, vfs.OpenRead).CopyRange(e.ctx, 0, to, 0, 100)
	e.ok(err)
	e.equal("bytes", n, int64(7))
	e.put(to.Ino(), []byte("a copy is not under retention"))
}

func retentionOnlyExtends(e *retentionEnv) {
	_, f := e.retainedFile(retainFor(policy.Governance, 2))
	set := func(r policy.Retained, override bool) error {
		return e.retainer.SetRetention(e.ctx, fsapi.Root, f, r, policy.Override{Governance: override, Hold: true})
	}
	e.ok(set(retainFor(policy.Governance, 3), false))
	e.fails(fsapi.Immutable, set(retainFor(policy.Governance, 1), false))
	e.fails(fsapi.Immutable, set(policy.Retained{}, false))
	e.ok(set(retainFor(policy.Governance, 1), true))
	e.ok(set(policy.Retained{}, true))
	e.put(f, []byte("free"))
	e.ok(set(retainFor(policy.Compliance, 2), false))
	e.fails(fsapi.Immutable, set(retainFor(policy.Compliance, 1), true))
	e.fails(fsapi.Immutable, set(policy.Retained{}, true))
	e.fails(fsapi.Immutable, set(retainFor(policy.Governance, 9), true))
	e.ok(set(retainFor(policy.Compliance, 3), false))
}

func retentionMoves(e *retentionEnv) {
	d, f := e.retainedFile(retainFor(policy.Compliance, 1))
	move := func(from, to string, retained bool) error {
		_, err := e.fs.Batch(e.ctx, fsapi.Root, []vfs.Op{{Kind: vfs.OpRename, Path: from, To: to, MayMoveRetained: retained}})
		return err
	}
	e.fails(fsapi.Immutable, move("d/f", "d/g", false))
	e.ok(move("d/f", "d/g", true))
	e.equal("the file", e.lookup(d, "g"), f)
	e.file(d, "f", 0o644)
	e.fails(fsapi.Immutable, move("d/f", "d/g", true)) // would replace it
	e.fails(fsapi.Immutable, e.fs.Unlink(e.ctx, fsapi.Root, d, "g"))
}

func retentionLegalHold(e *retentionEnv) {
	d, f := e.retainedFile(policy.Retained{Hold: true})
	e.fails(fsapi.Immutable, e.fs.Unlink(e.ctx, fsapi.Root, d, "f"))
	r, err := e.retainer.Retention(e.ctx, f)
	e.ok(err)
	e.equal("retention", r, policy.Retained{Hold: true})
	e.fails(fsapi.Immutable, e.retainer.SetRetention(e.ctx, fsapi.Root, f, policy.Retained{}, policy.Override{Governance: true}))
	e.ok(e.retainer.SetRetention(e.ctx, fsapi.Root, f, policy.Retained{}, policy.Override{Hold: true}))
	e.ok(e.fs.Unlink(e.ctx, fsapi.Root, d, "f"))
}

func retentionXattr(e *retentionEnv) {
	f := e.file(root, "f", 0o644)
	_, err := e.fs.Getxattr(e.ctx, fsapi.Root, f, vfs.RetentionXattr)
	e.fails(fsapi.NoAttr, err)
	want := retainFor(policy.Governance, 1)
	e.fails(fsapi.Invalid, e.fs.Setxattr(e.ctx, fsapi.Root, f, vfs.RetentionXattr, []byte("for ever"), 0))
	e.ok(e.fs.Setxattr(e.ctx, fsapi.Root, f, vfs.RetentionXattr, []byte(want.String()), 0))
	v, err := e.fs.Getxattr(e.ctx, fsapi.Root, f, vfs.RetentionXattr)
	e.ok(err)
	e.equal("value", string(v), want.String())
	names, err := e.fs.Listxattr(e.ctx, fsapi.Root, f)
	e.ok(err)
	e.equal("names", names, []string{vfs.RetentionXattr})
	e.fails(fsapi.Immutable, e.fs.Removexattr(e.ctx, fsapi.Root, f, vfs.RetentionXattr))
	e.fails(fsapi.Immutable, e.truncate(fsapi.Root, f, 1))
	e.ok(e.retainer.SetRetention(e.ctx, fsapi.Root, f, policy.Retained{}, policy.Override{Governance: true}))
	_, err = e.fs.Getxattr(e.ctx, fsapi.Root, f, vfs.RetentionXattr)
	e.fails(fsapi.NoAttr, err)
	e.ok(e.truncate(fsapi.Root, f, 1))
}

func retentionXattrKeepsHold(e *retentionEnv) {
	f := e.file(root, "f", 0o644)
	set := func(value string) policy.Retained {
		e.ok(e.fs.Setxattr(e.ctx, fsapi.Root, f, vfs.RetentionXattr, []byte(value), 0))
		r, err := e.retainer.Retention(e.ctx, f)
		e.ok(err)
		return r
	}
	set("hold=on")
	e.fails(fsapi.Immutable, e.fs.Removexattr(e.ctx, fsapi.Root, f, vfs.RetentionXattr))
	period := retainFor(policy.Governance, 1).String()
	e.equal("after a period was set", set(period).String(), period+" hold=on")
	e.equal("after the release", set(period+" hold=off").String(), period)
}

func retentionStartsOnChmod(e *retentionEnv) {
	d := e.dir(root, "d", 0o777)
	e.ok(e.fs.Setxattr(e.ctx, fsapi.Root, d, vfs.PolicyXattr, []byte("retention=compliance:24h"), 0))
	f := e.fileAs(alice(), d, "f", 0o644)
	e.put(f, []byte("1"))
	e.put(f, []byte("2")) // retention begins only when the file is made read-only
	e.ok(e.chmod(alice(), f, 0o444))
	r, err := e.retainer.Retention(e.ctx, f)
	e.ok(err)
	e.equal("mode", r.Mode, policy.Compliance)
	if left := time.Until(r.Until); left < 23*time.Hour || left > 25*time.Hour {
		e.Errorf("retained for %v", left)
	}
	e.fails(fsapi.Immutable, e.chmod(fsapi.Root, f, 0o644))
	e.fails(fsapi.Immutable, e.fs.Unlink(e.ctx, alice(), d, "f"))
	e.batch(put("d/g", "x"), vfs.Op{Kind: vfs.OpSetattr, Path: "d/g", Set: vfs.SetAttr{Mode: new(uint32(0o400))}})
	e.batchFails(fsapi.Immutable, vfs.Op{Kind: vfs.OpRemove, Path: "d/g"})
	free := e.file(root, "free", 0o644)
	e.ok(e.chmod(fsapi.Root, free, 0o444))
	e.ok(e.chmod(fsapi.Root, free, 0o644))
}

func retentionPermissions(e *retentionEnv) {
	f := e.fileAs(alice(), e.dir(root, "d", 0o777), "f", 0o666)
	set := func(c *fsapi.Cred, r policy.Retained, override bool) error {
		return e.retainer.SetRetention(e.ctx, c, f, r, policy.Override{Governance: override, Hold: true})
	}
	e.fails(fsapi.NotPermitted, set(bob(), retainFor(policy.Governance, 1), false))
	e.fails(fsapi.NotPermitted, set(alice(), policy.Retained{Hold: true}, false))
	e.ok(set(alice(), retainFor(policy.Governance, 1), false))
	e.fails(fsapi.NotPermitted, set(alice(), policy.Retained{}, true))
	token := &fsapi.Cred{Unprivileged: true}
	e.fails(fsapi.NotPermitted, set(token, policy.Retained{}, true))
	e.ok(set(fsapi.Root, policy.Retained{Hold: true}, true))
	e.fails(fsapi.NotPermitted, e.fs.Setxattr(e.ctx, token, f, vfs.RetentionXattr, []byte("hold=off"), 0))
	e.fails(fsapi.NotPermitted, e.fs.Removexattr(e.ctx, token, f, vfs.RetentionXattr))
	e.ok(set(fsapi.Root, policy.Retained{}, false))
}

func retentionFilesOnly(e *retentionEnv) {
	d, l := e.dir(root, "d", 0o777), e.symlink(root, "l", "x")
	for _, ino := range []fsapi.Ino{d, l} {
		e.fails(fsapi.Invalid, e.retainer.SetRetention(e.ctx, fsapi.Root, ino, retainFor(policy.Governance, 1), policy.Override{}))
	}
}

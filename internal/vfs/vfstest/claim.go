package vfstest

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// RunClaims tests NFSv4 share reservations and delegations, in parallel subtests. open is as for Run, and its
// volumes must implement vfs.Enroller.
func RunClaims(t *testing.T, open func(t *testing.T) vfs.FS, caps Caps) {
	for _, tc := range claimTests() {
		t.Run(tc.name, func(t *testing.T) {
			if why := caps.Skip[tc.name]; why != "" {
				t.Skip(why)
			}
			t.Parallel()
			tc.run(newEnv(t, open(t), caps))
		})
	}
}

func claimTests() []test {
	return []test{
		{"a share reservation refuses other clients", denyRefuses},
		{"a share reservation needs the file closed by others", denyNeedsClosed},
		{"a delegation needs the file unused by others", delegationNeedsUnused},
		{"delegations and share reservations of two clients", claimsOfTwo},
		{"changes wait for a delegation, but not its holder's", changesRecall},
		{"a reader waits for what the holder writes", readerRecalls},
		{"a call that cannot wait has no effect", recallWithoutWaiting},
		{"a wait ends with its context, or with the holder", recallEnds},
	}
}

// nfsClient is an enrolled client.
type nfsClient struct {
	vfs.NFSClient
	e       *env
	cred    *fsapi.Cred
	recalls chan fsapi.Ino
}

func (e *env) enroll(id fsapi.ClientID) *nfsClient {
	e.Helper()
	c := &nfsClient{e: e, cred: &fsapi.Cred{Client: id}, recalls: make(chan fsapi.Ino, 256)}
	var err error
	c.NFSClient, err = vfs.Enroll(e.ctx, e.fs, vfs.Enrollment{
		Client: id, Host: 1, BootVerifier: 1, Name: "client", Grace: time.Hour, Evict: func() {},
		OnConflict: func(ino fsapi.Ino) {
			select {
			case c.recalls <- ino:
			default:
			}
		},
	})
	e.ok(err)
	return c
}

func (c *nfsClient) tryClaim(ino fsapi.Ino, claim vfs.Claim) error {
	return c.Claim(c.e.ctx, ino, claim, false)
}

// mustClaim acquires a claim. It retries, because a conflicting handle may be closed asynchronously.
func (c *nfsClient) mustClaim(ino fsapi.Ino, claim vfs.Claim) {
	c.e.Helper()
	err := c.tryClaim(ino, claim)
	for start := time.Now(); err != nil && time.Since(start) < waitTimeout; err = c.tryClaim(ino, claim) {
		c.e.tick()
	}
	c.e.ok(err)
}

// awaitRecall waits until the client is notified of a conflict on ino. done, if not nil, receives the result
// of the conflicting call, which must not return before that.
func (c *nfsClient) awaitRecall(ino fsapi.Ino, done <-chan error) {
	c.e.Helper()
	for limit := time.After(waitTimeout); ; {
		select {
		case recalled := <-c.recalls:
			if recalled == ino {
				return
			}
		case err := <-done:
			c.e.Fatalf("the call did not wait for the delegation: %v", err)
		case <-limit:
			c.e.Fatalf("the holder of inode %d got no recall", ino)
		}
	}
}

func (e *env) wantError(want, err error) {
	e.Helper()
	if !errors.Is(err, want) {
		e.Fatalf("got %v, want %v", err, want)
	}
}

// largeFile creates a file in the root that is too large for a client's cache to open on its own.
func (e *env) largeFile(name string) fsapi.Ino {
	e.Helper()
	ino := e.file(root, name, 0o644)
	e.ok(e.truncate(fsapi.Root, ino, 8<<20))
	return ino
}

// openAndClose opens a file and closes it again.
func (e *env) openAndClose(c *fsapi.Cred, ino fsapi.Ino, flags vfs.OpenFlags) error {
	f, err := e.fs.Open(e.ctx, c, ino, flags)
	if err != nil {
		return err
	}
	return f.Close()
}

func (e *env) batchAs(c *fsapi.Cred, ops ...vfs.Op) error {
	_, err := e.fs.Batch(e.ctx, c, ops)
	return err
}

func background(call func() error) <-chan error {
	done := make(chan error, 1)
	go func() { done <- call() }()
	return done
}

func denyRefuses(e *env) {
	c, ino, zero := e.enroll(1), e.largeFile("f"), int64(0)
	c.mustClaim(ino, vfs.Claim{Deny: vfs.OpenWrite})
	for _, other := range []*fsapi.Cred{fsapi.Root, {Client: 2}} {
		e.wantError(vfs.ErrShareDenied, e.openAndClose(other, ino, vfs.OpenWrite))
		e.wantError(vfs.ErrShareDenied, e.openAndClose(other, ino, vfs.OpenRead|vfs.OpenTrunc))
		_, _, err := e.fs.Create(e.ctx, other, root, "f", vfs.NewNode{Mode: 0o644}, rw|vfs.OpenTrunc)
		e.wantError(vfs.ErrShareDenied, err)
		e.wantError(vfs.ErrShareDenied, e.truncate(other, ino, 0))
		e.wantError(vfs.ErrShareDenied, e.batchAs(other, vfs.Op{Kind: vfs.OpPut, Path: "f", Data: []byte("x")}))
		e.wantError(vfs.ErrShareDenied, e.batchAs(other, vfs.Op{Kind: vfs.OpSetattr, Path: "f", Set: vfs.SetAttr{Size: &zero}}))
		e.ok(e.openAndClose(other, ino, vfs.OpenRead))
		e.ok(e.chmod(other, ino, 0o600))
	}
	c.awaitRecall(ino, nil)
	e.equal("size", e.attr(ino).Size, int64(8<<20))

	c.mustClaim(ino, vfs.Claim{Deny: rw})
	e.wantError(vfs.ErrShareDenied, e.openAndClose(fsapi.Root, ino, vfs.OpenRead))
	e.ok(e.openAndClose(fsapi.Root, ino, vfs.OpenRead|vfs.OpenScan))
	e.ok(e.openAndClose(c.cred, ino, rw))
	e.ok(e.truncate(c.cred, ino, 1))
	e.ok(c.tryClaim(ino, vfs.Claim{}))
	e.ok(e.openAndClose(fsapi.Root, ino, rw))
}

func denyNeedsClosed(e *env) {
	c, ino := e.enroll(1), e.largeFile("f")
	e.openAs(c.cred, ino, rw)
	e.open(ino, vfs.OpenRead|vfs.OpenScan)
	reader, writer := e.open(ino, vfs.OpenRead), e.openAs(&fsapi.Cred{Client: 2}, ino, vfs.OpenWrite)
	e.wantError(vfs.ErrShareDenied, c.tryClaim(ino, vfs.Claim{Deny: vfs.OpenWrite}))
	e.ok(writer.Close())
	c.mustClaim(ino, vfs.Claim{Deny: vfs.OpenWrite})
	e.wantError(vfs.ErrShareDenied, c.tryClaim(ino, vfs.Claim{Deny: rw}))
	e.wantError(vfs.ErrShareDenied, e.openAndClose(fsapi.Root, ino, vfs.OpenWrite)) // the earlier claim stays
	e.ok(reader.Close())
	c.mustClaim(ino, vfs.Claim{Deny: rw})
}

func delegationNeedsUnused(e *env) {
	c, ino := e.enroll(1), e.largeFile("f")
	read, write := vfs.Claim{Delegation: vfs.LockRead}, vfs.Claim{Delegation: vfs.LockWrite}
	own, reader, writer := e.openAs(c.cred, ino, rw), e.open(ino, vfs.OpenRead), e.open(ino, vfs.OpenWrite)
	e.fails(fsapi.WouldBlock, c.tryClaim(ino, read))
	e.ok(writer.Close())
	e.ok(reader.SetLock(e.ctx, vfs.Lock{Owner: vfs.LockOwner{Door: "other"}, Flock: true, Type: vfs.LockWrite}, false))
	e.fails(fsapi.WouldBlock, c.tryClaim(ino, read))
	e.ok(reader.SetLock(e.ctx, vfs.Lock{Owner: vfs.LockOwner{Door: "other"}, Flock: true}, false))
	c.mustClaim(ino, read)
	e.ok(e.openAndClose(fsapi.Root, ino, vfs.OpenRead))
	e.fails(fsapi.WouldBlock, c.tryClaim(ino, write))
	e.ok(reader.Close())
	c.mustClaim(ino, write)
	e.ok(e.openAndClose(fsapi.Root, ino, vfs.OpenRead|vfs.OpenScan))
	e.equal("recalls", len(c.recalls), 0)

	e.ok(e.fs.Unlink(e.ctx, c.cred, root, "f"))
	e.ok(c.tryClaim(ino, vfs.Claim{}))
	e.fails(fsapi.WouldBlock, c.tryClaim(ino, read))
	e.ok(own.Close())
}

func claimsOfTwo(e *env) {
	a, b, ino := e.enroll(1), e.enroll(2), e.largeFile("f")
	a.mustClaim(ino, vfs.Claim{Delegation: vfs.LockRead})
	b.mustClaim(ino, vfs.Claim{Delegation: vfs.LockRead, Deny: vfs.OpenWrite})
	e.fails(fsapi.WouldBlock, b.tryClaim(ino, vfs.Claim{Delegation: vfs.LockWrite}))
	e.wantError(vfs.ErrRecalling, b.tryClaim(ino, vfs.Claim{Deny: rw})) // a may have opened the file locally, under its delegation
	a.awaitRecall(ino, nil)
	e.ok(a.tryClaim(ino, vfs.Claim{}))
	e.ok(b.tryClaim(ino, vfs.Claim{Deny: rw}))
}

// fileChange modifies the file ino, which has the given name in the root directory.
type fileChange func(c *fsapi.Cred, ino fsapi.Ino, name string) error

func (e *env) fileChanges() map[string]fileChange {
	batch := func(op vfs.Op) fileChange {
		return func(c *fsapi.Cred, _ fsapi.Ino, name string) error {
			op := op
			if op.Path = name; op.Kind != vfs.OpXattr {
				op.To = name + ".2"
			}
			return e.batchAs(c, op)
		}
	}
	return map[string]fileChange{
		"open":     func(c *fsapi.Cred, ino fsapi.Ino, _ string) error { return e.openAndClose(c, ino, vfs.OpenWrite) },
		"truncate": func(c *fsapi.Cred, ino fsapi.Ino, _ string) error { return e.truncate(c, ino, 1) },
		"chmod":    func(c *fsapi.Cred, ino fsapi.Ino, _ string) error { return e.chmod(c, ino, 0o600) },
		"utimes": func(c *fsapi.Cred, ino fsapi.Ino, _ string) error {
			_, err := e.fs.Setattr(e.ctx, c, ino, vfs.SetAttr{TouchMtime: true})
			return err
		},
		"setxattr": func(c *fsapi.Cred, ino fsapi.Ino, _ string) error {
			return e.fs.Setxattr(e.ctx, c, ino, "user.b", nil, 0)
		},
		"removexattr": func(c *fsapi.Cred, ino fsapi.Ino, _ string) error { return e.fs.Removexattr(e.ctx, c, ino, "user.a") },
		"link": func(c *fsapi.Cred, ino fsapi.Ino, name string) error {
			_, err := e.fs.Link(e.ctx, c, ino, root, name+".2")
			return err
		},
		"unlink": func(c *fsapi.Cred, _ fsapi.Ino, name string) error { return e.fs.Unlink(e.ctx, c, root, name) },
		"rename": func(c *fsapi.Cred, _ fsapi.Ino, name string) error {
			return e.fs.Rename(e.ctx, c, root, name, root, name+".2", 0)
		},
		"replace": func(c *fsapi.Cred, _ fsapi.Ino, name string) error {
			return errors.Join(e.batchAs(c, vfs.Op{Kind: vfs.OpPut, Path: name + ".2"}), e.fs.Rename(e.ctx, c, root, name+".2", root, name, 0))
		},
		"flock": func(c *fsapi.Cred, ino fsapi.Ino, _ string) error {
			f, err := e.fs.Open(e.ctx, c, ino, vfs.OpenRead)
			if err != nil {
				return err
			}
			return errors.Join(f.SetLock(e.ctx, vfs.Lock{Flock: true, Type: vfs.LockWrite}, true), f.Close())
		},
		"batch put":    batch(vfs.Op{Kind: vfs.OpPut, Data: []byte("x")}),
		"batch remove": batch(vfs.Op{Kind: vfs.OpRemove}),
		"batch rename": batch(vfs.Op{Kind: vfs.OpRename}),
		"batch link":   batch(vfs.Op{Kind: vfs.OpLink}),
		"batch times":  batch(vfs.Op{Kind: vfs.OpSetattr, Set: vfs.SetAttr{TouchMtime: true}}),
		"batch xattr":  batch(vfs.Op{Kind: vfs.OpXattr, To: "user.b"}),
	}
}

func changesRecall(e *env) {
	c := e.enroll(1)
	delegated := func(name string) fsapi.Ino {
		ino := e.largeFile(name)
		e.ok(e.fs.Setxattr(e.ctx, fsapi.Root, ino, "user.a", nil, 0))
		c.mustClaim(ino, vfs.Claim{Delegation: vfs.LockRead})
		return ino
	}
	for name, change := range e.fileChanges() {
		e.Log("by the holder:", name)
		e.ok(change(c.cred, delegated("own "+name), "own "+name))
		e.equal("recalls", len(c.recalls), 0)
	}
	for name, change := range e.fileChanges() {
		e.Log("by another:", name)
		ino := delegated(name)
		before := e.attr(ino)
		done := background(func() error { return change(fsapi.Root, ino, name) })
		c.awaitRecall(ino, done)
		e.equal("attributes during the recall", withoutAtime(e.attr(ino)), withoutAtime(before))
		e.ok(e.openAndClose(c.cred, ino, rw)) // the waiting call must not block the delegation's holder
		e.ok(e.batchAs(c.cred, vfs.Op{Kind: vfs.OpSetattr, Path: name, Set: vfs.SetAttr{Size: new(int64(7))}}))
		e.equal("calls that did not wait", len(done), 0)
		e.ok(c.tryClaim(ino, vfs.Claim{}))
		e.ok(<-done)
	}
}

func readerRecalls(e *env) {
	c, ino := e.enroll(1), e.largeFile("f")
	own := e.openAs(c.cred, ino, rw)
	c.mustClaim(ino, vfs.Claim{Delegation: vfs.LockWrite})
	var f vfs.File
	done := background(func() (err error) {
		f, err = e.fs.Open(e.ctx, fsapi.Root, ino, vfs.OpenRead)
		return err
	})
	c.awaitRecall(ino, done)
	e.write(own, []byte("cached"), 0)
	e.ok(c.tryClaim(ino, vfs.Claim{Delegation: vfs.LockRead}))
	e.ok(<-done)
	e.equalBytes(e.read(f, 6, 0), []byte("cached"))
	e.ok(f.Close())
}

func recallWithoutWaiting(e *env) {
	a, b, ino := e.enroll(1), e.enroll(2), e.largeFile("f")
	read, noWait := vfs.Claim{Delegation: vfs.LockRead}, &fsapi.Cred{NoWait: true}
	ops := []vfs.Op{{Kind: vfs.OpPut, Path: "new"}, {Kind: vfs.OpRemove, Path: "f"}}
	a.mustClaim(ino, read)
	e.wantError(vfs.ErrRecalling, e.batchAs(noWait, ops...))
	a.awaitRecall(ino, nil)
	e.equal("names", e.names(root), []string{"f"})
	e.fails(fsapi.WouldBlock, b.tryClaim(ino, read))
	e.ok(a.tryClaim(ino, vfs.Claim{}))
	e.fails(fsapi.WouldBlock, a.tryClaim(ino, read)) // no new delegation before the refused call can retry
	e.ok(e.batchAs(noWait, ops...))
}

func recallEnds(e *env) {
	c, first, second := e.enroll(1), e.largeFile("f"), e.largeFile("g")
	c.mustClaim(first, vfs.Claim{Delegation: vfs.LockWrite})
	c.mustClaim(second, vfs.Claim{Delegation: vfs.LockWrite})
	ctx, cancel := context.WithCancel(e.ctx)
	defer cancel()
	done := background(func() error {
		_, err := e.fs.Open(ctx, fsapi.Root, first, vfs.OpenRead)
		return err
	})
	c.awaitRecall(first, done)
	cancel()
	e.fails(fsapi.Interrupted, <-done)

	done = background(func() error { return e.chmod(fsapi.Root, second, 0o600) })
	c.awaitRecall(second, done)
	e.ok(c.Withdraw(e.ctx))
	e.ok(<-done)
}

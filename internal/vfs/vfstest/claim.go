package vfstest

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// RunClaims runs the cases of share reservations and delegations, each on a volume as Run wants it, which is a vfs.Enroller.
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
	e      *env
	cred   *fsapi.Cred
	wanted chan fsapi.Ino
}

func (e *env) enroll(id fsapi.ClientID) *nfsClient {
	e.Helper()
	c := &nfsClient{e: e, cred: &fsapi.Cred{Client: id}, wanted: make(chan fsapi.Ino, 256)}
	var err error
	c.NFSClient, err = vfs.Enroll(e.ctx, e.fs, vfs.Enrollment{
		Client: id, Host: 1, BootVerifier: 1, Name: "client", Grace: time.Hour, Evict: func() {},
		OnConflict: func(ino fsapi.Ino) {
			select {
			case c.wanted <- ino:
			default:
			}
		},
	})
	e.ok(err)
	return c
}

func (c *nfsClient) try(ino fsapi.Ino, claim vfs.Claim) error {
	return c.Claim(c.e.ctx, ino, claim, false)
}

// take gets a claim, now or soon: a file may be closed in the background.
func (c *nfsClient) take(ino fsapi.Ino, claim vfs.Claim) {
	c.e.Helper()
	err := c.try(ino, claim)
	for start := time.Now(); err != nil && time.Since(start) < patience; err = c.try(ino, claim) {
		c.e.tick()
	}
	c.e.ok(err)
}

// recalled returns when the client hears that a file is wanted. A call that reports to done must not end before.
func (c *nfsClient) recalled(ino fsapi.Ino, done <-chan error) {
	c.e.Helper()
	for limit := time.After(patience); ; {
		select {
		case wanted := <-c.wanted:
			if wanted == ino {
				return
			}
		case err := <-done:
			c.e.Fatalf("the call did not wait for the delegation: %v", err)
		case <-limit:
			c.e.Fatalf("the holder of inode %d was not told", ino)
		}
	}
}

func (e *env) is(want, err error) {
	e.Helper()
	if !errors.Is(err, want) {
		e.Fatalf("got %v, want %v", err, want)
	}
}

// large makes a file in the root that no cache opens by itself.
func (e *env) large(name string) fsapi.Ino {
	e.Helper()
	ino := e.file(root, name, 0o644)
	e.ok(e.truncate(fsapi.Root, ino, 8<<20))
	return ino
}

// touch opens a file and closes it.
func (e *env) touch(c *fsapi.Cred, ino fsapi.Ino, flags vfs.OpenFlags) error {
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
	c, ino, zero := e.enroll(1), e.large("f"), int64(0)
	c.take(ino, vfs.Claim{Deny: vfs.OpenWrite})
	for _, other := range []*fsapi.Cred{fsapi.Root, {Client: 2}} {
		e.is(vfs.ErrShareDenied, e.touch(other, ino, vfs.OpenWrite))
		e.is(vfs.ErrShareDenied, e.touch(other, ino, vfs.OpenRead|vfs.OpenTrunc))
		_, _, err := e.fs.Create(e.ctx, other, root, "f", vfs.NewNode{Mode: 0o644}, rw|vfs.OpenTrunc)
		e.is(vfs.ErrShareDenied, err)
		e.is(vfs.ErrShareDenied, e.truncate(other, ino, 0))
		e.is(vfs.ErrShareDenied, e.batchAs(other, vfs.Op{Kind: vfs.OpPut, Path: "f", Data: []byte("x")}))
		e.is(vfs.ErrShareDenied, e.batchAs(other, vfs.Op{Kind: vfs.OpSetattr, Path: "f", Set: vfs.SetAttr{Size: &zero}}))
		e.ok(e.touch(other, ino, vfs.OpenRead))
		e.ok(e.chmod(other, ino, 0o600))
	}
	c.recalled(ino, nil)
	e.equal("size", e.attr(ino).Size, int64(8<<20))

	c.take(ino, vfs.Claim{Deny: rw})
	e.is(vfs.ErrShareDenied, e.touch(fsapi.Root, ino, vfs.OpenRead))
	e.ok(e.touch(fsapi.Root, ino, vfs.OpenRead|vfs.OpenScan))
	e.ok(e.touch(c.cred, ino, rw))
	e.ok(e.truncate(c.cred, ino, 1))
	e.ok(c.try(ino, vfs.Claim{}))
	e.ok(e.touch(fsapi.Root, ino, rw))
}

func denyNeedsClosed(e *env) {
	c, ino := e.enroll(1), e.large("f")
	e.openAs(c.cred, ino, rw)
	e.open(ino, vfs.OpenRead|vfs.OpenScan)
	reader, writer := e.open(ino, vfs.OpenRead), e.openAs(&fsapi.Cred{Client: 2}, ino, vfs.OpenWrite)
	e.is(vfs.ErrShareDenied, c.try(ino, vfs.Claim{Deny: vfs.OpenWrite}))
	e.ok(writer.Close())
	c.take(ino, vfs.Claim{Deny: vfs.OpenWrite})
	e.is(vfs.ErrShareDenied, c.try(ino, vfs.Claim{Deny: rw}))
	e.is(vfs.ErrShareDenied, e.touch(fsapi.Root, ino, vfs.OpenWrite)) // the earlier claim stays
	e.ok(reader.Close())
	c.take(ino, vfs.Claim{Deny: rw})
}

func delegationNeedsUnused(e *env) {
	c, ino := e.enroll(1), e.large("f")
	read, write := vfs.Claim{Delegation: vfs.LockRead}, vfs.Claim{Delegation: vfs.LockWrite}
	own, reader, writer := e.openAs(c.cred, ino, rw), e.open(ino, vfs.OpenRead), e.open(ino, vfs.OpenWrite)
	e.fails(fsapi.WouldBlock, c.try(ino, read))
	e.ok(writer.Close())
	e.ok(reader.SetLock(e.ctx, vfs.Lock{Owner: vfs.LockOwner{Door: "other"}, Flock: true, Type: vfs.LockWrite}, false))
	e.fails(fsapi.WouldBlock, c.try(ino, read))
	e.ok(reader.SetLock(e.ctx, vfs.Lock{Owner: vfs.LockOwner{Door: "other"}, Flock: true}, false))
	c.take(ino, read)
	e.ok(e.touch(fsapi.Root, ino, vfs.OpenRead))
	e.fails(fsapi.WouldBlock, c.try(ino, write))
	e.ok(reader.Close())
	c.take(ino, write)
	e.ok(e.touch(fsapi.Root, ino, vfs.OpenRead|vfs.OpenScan))
	e.equal("recalls", len(c.wanted), 0)

	e.ok(e.fs.Unlink(e.ctx, c.cred, root, "f"))
	e.ok(c.try(ino, vfs.Claim{}))
	e.fails(fsapi.WouldBlock, c.try(ino, read))
	e.ok(own.Close())
}

func claimsOfTwo(e *env) {
	a, b, ino := e.enroll(1), e.enroll(2), e.large("f")
	a.take(ino, vfs.Claim{Delegation: vfs.LockRead})
	b.take(ino, vfs.Claim{Delegation: vfs.LockRead, Deny: vfs.OpenWrite})
	e.fails(fsapi.WouldBlock, b.try(ino, vfs.Claim{Delegation: vfs.LockWrite}))
	e.is(vfs.ErrRecalling, b.try(ino, vfs.Claim{Deny: rw})) // a may have opened it by itself
	a.recalled(ino, nil)
	e.ok(a.try(ino, vfs.Claim{}))
	e.ok(b.try(ino, vfs.Claim{Deny: rw}))
}

// fileChange is a change of a file in the root.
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
		"open":     func(c *fsapi.Cred, ino fsapi.Ino, _ string) error { return e.touch(c, ino, vfs.OpenWrite) },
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
		ino := e.large(name)
		e.ok(e.fs.Setxattr(e.ctx, fsapi.Root, ino, "user.a", nil, 0))
		c.take(ino, vfs.Claim{Delegation: vfs.LockRead})
		return ino
	}
	for name, change := range e.fileChanges() {
		e.Log("by the holder:", name)
		e.ok(change(c.cred, delegated("own "+name), "own "+name))
		e.equal("recalls", len(c.wanted), 0)
	}
	for name, change := range e.fileChanges() {
		e.Log("by another:", name)
		ino := delegated(name)
		before := e.attr(ino)
		done := background(func() error { return change(fsapi.Root, ino, name) })
		c.recalled(ino, done)
		e.equal("attributes during the recall", still(e.attr(ino)), still(before))
		e.ok(e.touch(c.cred, ino, rw)) // the caller holds no lock meanwhile
		e.ok(e.batchAs(c.cred, vfs.Op{Kind: vfs.OpSetattr, Path: name, Set: vfs.SetAttr{Size: new(int64(7))}}))
		e.equal("calls that did not wait", len(done), 0)
		e.ok(c.try(ino, vfs.Claim{}))
		e.ok(<-done)
	}
}

func readerRecalls(e *env) {
	c, ino := e.enroll(1), e.large("f")
	own := e.openAs(c.cred, ino, rw)
	c.take(ino, vfs.Claim{Delegation: vfs.LockWrite})
	var f vfs.File
	done := background(func() (err error) {
		f, err = e.fs.Open(e.ctx, fsapi.Root, ino, vfs.OpenRead)
		return err
	})
	c.recalled(ino, done)
	e.write(own, []byte("cached"), 0)
	e.ok(c.try(ino, vfs.Claim{Delegation: vfs.LockRead}))
	e.ok(<-done)
	e.same(e.read(f, 6, 0), []byte("cached"))
	e.ok(f.Close())
}

func recallWithoutWaiting(e *env) {
	a, b, ino := e.enroll(1), e.enroll(2), e.large("f")
	read, hasty := vfs.Claim{Delegation: vfs.LockRead}, &fsapi.Cred{NoWait: true}
	ops := []vfs.Op{{Kind: vfs.OpPut, Path: "new"}, {Kind: vfs.OpRemove, Path: "f"}}
	a.take(ino, read)
	e.is(vfs.ErrRecalling, e.batchAs(hasty, ops...))
	a.recalled(ino, nil)
	e.equal("names", e.names(root), []string{"f"})
	e.fails(fsapi.WouldBlock, b.try(ino, read))
	e.ok(a.try(ino, vfs.Claim{}))
	e.fails(fsapi.WouldBlock, a.try(ino, read)) // the caller gets its turn first
	e.ok(e.batchAs(hasty, ops...))
}

func recallEnds(e *env) {
	c, first, second := e.enroll(1), e.large("f"), e.large("g")
	c.take(first, vfs.Claim{Delegation: vfs.LockWrite})
	c.take(second, vfs.Claim{Delegation: vfs.LockWrite})
	ctx, cancel := context.WithCancel(e.ctx)
	defer cancel()
	done := background(func() error {
		_, err := e.fs.Open(ctx, fsapi.Root, first, vfs.OpenRead)
		return err
	})
	c.recalled(first, done)
	cancel()
	e.fails(fsapi.Interrupted, <-done)

	done = background(func() error { return e.chmod(fsapi.Root, second, 0o600) })
	c.recalled(second, done)
	e.ok(c.Withdraw(e.ctx))
	e.ok(<-done)
}

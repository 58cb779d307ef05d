package local

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
)

// effective is a policy with everything inherited, shared by the nodes it
// holds for.
type effective struct {
	policy.Policy
	class blob.Class
	key   string // text form
	gen   uint64
}

// policies shares effective policies among nodes. A change of any policy
// begins a generation, and makes nodes ask again.
type policies struct {
	gen atomic.Uint64
	mu  sync.Mutex
	all map[string]*effective // of the generation, by text
}

func (ps *policies) share(p policy.Policy, gen uint64) *effective {
	key := p.String()
	ps.mu.Lock()
	defer ps.mu.Unlock()
	if e := ps.all[key]; e != nil && e.gen == gen {
		return e
	}
	if ps.all == nil || len(ps.all) > 1000 {
		ps.all = map[string]*effective{}
	}
	e := &effective{
		Policy: p, key: key, gen: gen,
		class: blob.ClassOf(p),
	}
	ps.all[key] = e
	return e
}

// effective is the policy that holds for n.
func (fs *inherited) effective(ctx context.Context, n *node) (*effective, error) {
	gen := fs.policies.gen.Load()
	n.mu.RLock()
	e, linked := n.pol, n.in.Nlink > 1 && !n.isDir()
	n.mu.RUnlock()
	if e != nil && e.gen == gen {
		return e, nil
	}
	var up *node
	if !linked { // else the directories of its other names count too
		up = fs.names.heir(n, meta.HasPolicy)
	}
	if up != nil {
		defer up.release()
		e, err := fs.effective(ctx, up)
		if err != nil {
			return nil, err
		}
		n.mu.Lock()
		n.pol = e
		n.mu.Unlock()
		return e, nil
	}
	var p policy.Policy
	err := fs.view(ctx, func(tx *meta.Tx) error {
		in, err := tx.Inode(n.ino)
		if err != nil {
			return err
		}
		if p, err = tx.EffectivePolicy(in); err == nil && linked {
			p.Copies, err = tx.WantedCopies(in)
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	e = fs.policies.share(p, gen)
	n.mu.Lock()
	n.pol = e
	n.mu.Unlock()
	return e, nil
}

// heir is the directory from which n inherits what own would say it has
// itself, where that directory is in memory: held; else nil.
func (fs *names) heir(n *node, own meta.Flags) *node {
	n.mu.RLock()
	parent, flags := n.in.Parent, n.in.Flags
	n.mu.RUnlock()
	if parent == 0 || flags&(own|meta.Trashed|meta.Orphan) != 0 {
		return nil
	}
	return fs.nodes.peek(parent)
}

// EffectivePolicy is an inode's own policy and what holds for it with
// everything inherited.
func (fs *FS) EffectivePolicy(ctx context.Context, ino fsapi.Ino) (own, effective policy.Policy, err error) {
	return fs.inherited.policiesOf(ctx, ino)
}

func (fs *inherited) policiesOf(ctx context.Context, ino fsapi.Ino) (own, effective policy.Policy, err error) {
	n, err := fs.names.node(ctx, ino)
	if err != nil {
		return own, effective, err
	}
	defer n.release()
	err = fs.view(ctx, func(tx *meta.Tx) error {
		in, err := tx.Inode(ino)
		if err != nil {
			return err
		}
		if own, err = tx.Policy(ino); err != nil {
			return err
		}
		effective, err = tx.EffectivePolicy(in)
		return err
	})
	return own, effective, err
}

// SetPolicy sets an inode's own policy; the zero Policy removes it. Data
// stored before stays as it is until upkeep rewrites it.
func (fs *FS) SetPolicy(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, p policy.Policy) error {
	n, err := fs.names.reach(ctx, ino)
	if err != nil {
		return err
	}
	defer n.release()
	if err := fs.mustOwn(c, n); err != nil {
		return err
	}
	if err := p.Validate(); err != nil {
		return err
	}
	return fs.setPolicy(ctx, c, n, policy.Replace(p))
}

// ChangePolicy changes an inode's own policy, and leaves the keys that the change does
// not name. For the inode's owner. The error is fsapi.Invalid where the drives there
// are do not allow what is asked. Safe for concurrent use.
func ChangePolicy(ctx context.Context, fs *FS, c *fsapi.Cred, ino fsapi.Ino, change policy.Change) error {
	n, err := fs.names.reach(ctx, ino)
	if err != nil {
		return err
	}
	defer n.release()
	if err := fs.mustOwn(c, n); err != nil {
		return err
	}
	return fs.setPolicy(ctx, c, n, change)
}

// possible says what of a change of n's own policy cannot be done here.
func (fs *FS) possible(n *node, change policy.Change) error {
	if fs.o.Possible == nil {
		return nil
	}
	var own, above policy.Policy
	err := fs.view(context.Background(), func(tx *meta.Tx) error {
		in, err := tx.Inode(n.ino)
		if err != nil {
			return err
		}
		if own, err = tx.Policy(n.ino); err != nil {
			return err
		}
		bare := *in
		bare.Flags &^= meta.HasPolicy
		above, err = tx.EffectivePolicy(&bare)
		return err
	})
	if err != nil {
		return err
	}
	own = change.Apply(own)
	holds := own.Or(above)
	return fs.o.Possible(change.Asks(own, holds), holds)
}

func (fs *FS) setPolicy(ctx context.Context, c *fsapi.Cred, n *node, change policy.Change) error {
	if err := fs.possible(n, change); err != nil {
		return err
	}
	if n.isDir() {
		resume, err := fs.leases.suspend(ctx)
		if err != nil {
			return err
		}
		defer resume()
	}
	var copies bool // others are asked for
	err := fs.names.change(c, n, func(tx *meta.Tx, in *meta.Inode) error {
		old, err := tx.Policy(in.Ino)
		if err != nil {
			return err
		}
		p := change.Apply(old)
		copies = !slices.Equal(old.Copies, p.Copies)
		in.Ctime = tx.Now()
		return tx.SetPolicy(in, p)
	})
	fs.inherited.policies.gen.Add(1)
	if err == nil && copies && fs.o.CopiesChanged != nil {
		fs.o.CopiesChanged(n.ino)
	}
	return err
}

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

// effectivePolicy is a storage policy with all inherited values filled in. It is immutable and shared among nodes.
type effectivePolicy struct {
	policy.Policy
	class blob.Class
	key   string // text form
	gen   uint64
}

// policyCache interns effective policies. Any policy change or directory move increments gen, which invalidates the
// policy cached in every node.
type policyCache struct {
	gen    atomic.Uint64
	mu     sync.Mutex
	byText map[string]*effectivePolicy // guarded by mu
}

func (ps *policyCache) intern(p policy.Policy, gen uint64) *effectivePolicy {
	key := p.String()
	ps.mu.Lock()
	defer ps.mu.Unlock()
	if e := ps.byText[key]; e != nil && e.gen == gen {
		return e
	}
	if ps.byText == nil || len(ps.byText) > 1000 {
		ps.byText = map[string]*effectivePolicy{}
	}
	e := &effectivePolicy{
		Policy: p, key: key, gen: gen,
		class: blob.ClassOf(p),
	}
	ps.byText[key] = e
	return e
}

// policyOf returns n's effective storage policy, and caches it unless n has changed meanwhile. It returns fsapi.Stale
// only if n itself is deleted: write-back then discards its dirty data.
func (i *inheritance) policyOf(ctx context.Context, n *node) (*effectivePolicy, error) {
	gen := i.policies.gen.Load()
	n.mu.RLock()
	e, seq, hardLinked := n.policy, n.seq, n.in.Nlink > 1 && !n.isDir()
	n.mu.RUnlock()
	if e != nil && e.gen == gen {
		return e, nil
	}
	e, err := i.resolvePolicy(ctx, n, gen, hardLinked)
	n.mu.Lock()
	defer n.mu.Unlock()
	if err == nil && n.seq == seq {
		n.policy = e
	}
	return e, err
}

// resolvePolicy takes n's policy from its cached parent, or else from the metadata.
func (i *inheritance) resolvePolicy(ctx context.Context, n *node, gen uint64, hardLinked bool) (*effectivePolicy, error) {
	var parent *node
	if !hardLinked { // the parents of all hard links contribute to the copies
		parent = i.names.pinInheritedFrom(n, meta.HasPolicy)
	}
	if parent != nil {
		defer parent.unpin()
		if e, err := i.policyOf(ctx, parent); fsapi.KindOf(err) != fsapi.Stale { // else n has left it meanwhile
			return e, err
		}
	}
	var p policy.Policy
	err := i.view(ctx, func(tx *meta.Tx) error {
		in, err := tx.Inode(n.ino)
		if err != nil {
			return err
		}
		if p, err = tx.EffectivePolicy(in); err == nil && hardLinked {
			p.Copies, err = tx.WantedCopies(in)
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	return i.policies.intern(p, gen), nil
}

// pinInheritedFrom returns n's pinned parent if it is cached and n inherits a setting from it, that is, if n lacks
// ownFlag. Otherwise it returns nil.
func (ns *namespace) pinInheritedFrom(n *node, ownFlag meta.Flags) *node {
	n.mu.RLock()
	parent, flags := n.in.Parent, n.in.Flags
	n.mu.RUnlock()
	if parent == 0 || flags&(ownFlag|meta.Trashed|meta.Orphan) != 0 {
		return nil
	}
	return ns.nodes.pinCached(parent)
}

// EffectivePolicy returns an inode's own policy, and its policy with all inherited values.
func (fs *FS) EffectivePolicy(ctx context.Context, ino fsapi.Ino) (own, effective policy.Policy, err error) {
	return fs.inherited.policiesOf(ctx, ino)
}

func (i *inheritance) policiesOf(ctx context.Context, ino fsapi.Ino) (own, effective policy.Policy, err error) {
	n, err := i.names.pinNode(ctx, ino)
	if err != nil {
		return own, effective, err
	}
	defer n.unpin()
	err = i.view(ctx, func(tx *meta.Tx) error {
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
	n, err := fs.names.recallLeaseAndPin(ctx, ino)
	if err != nil {
		return err
	}
	defer n.unpin()
	if err := fs.checkOwner(c, n); err != nil {
		return err
	}
	if err := p.Validate(); err != nil {
		return err
	}
	return fs.setPolicy(ctx, c, n, policy.Replace(p))
}

// ChangePolicy changes the named keys of an inode's own policy. The caller must own the inode. It returns fsapi.Invalid
// if the drives cannot satisfy the result. Safe for concurrent use.
func ChangePolicy(ctx context.Context, fs *FS, c *fsapi.Cred, ino fsapi.Ino, change policy.Change) error {
	n, err := fs.names.recallLeaseAndPin(ctx, ino)
	if err != nil {
		return err
	}
	defer n.unpin()
	if err := fs.checkOwner(c, n); err != nil {
		return err
	}
	return fs.setPolicy(ctx, c, n, change)
}

// checkPolicyFeasible returns an error if the store cannot satisfy n's policy after the change.
func (fs *FS) checkPolicyFeasible(n *node, change policy.Change) error {
	if fs.o.ValidatePolicy == nil {
		return nil
	}
	var own, parentPolicy policy.Policy
	err := fs.view(context.Background(), func(tx *meta.Tx) error {
		in, err := tx.Inode(n.ino)
		if err != nil {
			return err
		}
		if own, err = tx.Policy(n.ino); err != nil {
			return err
		}
		parentPolicy, err = meta.PolicyAbove(tx, in)
		return err
	})
	if err != nil {
		return err
	}
	own = change.Apply(own)
	merged := own.Or(parentPolicy)
	return fs.o.ValidatePolicy(change.Requirements(own, merged), merged)
}

func (fs *FS) setPolicy(ctx context.Context, c *fsapi.Cred, n *node, change policy.Change) error {
	if err := fs.checkPolicyFeasible(n, change); err != nil {
		return err
	}
	if n.isDir() {
		resume, err := fs.leases.suspend(ctx)
		if err != nil {
			return err
		}
		defer resume()
	}
	var copiesChanged bool
	err := fs.names.updateInode(c, n, func(tx *meta.Tx, in *meta.Inode) error {
		old, err := tx.Policy(in.Ino)
		if err != nil {
			return err
		}
		p := change.Apply(old)
		copiesChanged = !slices.Equal(old.Copies, p.Copies)
		in.Ctime = tx.Now()
		return meta.ChangePolicy(tx, in, p)
	})
	fs.inherited.policies.gen.Add(1)
	if err == nil && copiesChanged && fs.o.OnCopiesChanged != nil {
		fs.o.OnCopiesChanged(n.ino)
	}
	return err
}

package local

import (
	"context"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// The extended attributes that hold POSIX ACLs. A node caches them parsed, until its attributes change.
const (
	accessACLXattr  = "system.posix_acl_access"
	defaultACLXattr = "system.posix_acl_default"
)

// aclPair holds an inode's access ACL and default ACL. Either may be nil.
type aclPair struct{ access, def vfs.ACL }

func readACLs(tx *meta.Tx, ino fsapi.Ino) (*aclPair, error) {
	p := &aclPair{}
	for name, to := range map[string]*vfs.ACL{accessACLXattr: &p.access, defaultACLXattr: &p.def} {
		v, err := tx.Xattr(ino, name)
		if err != nil && fsapi.KindOf(err) != fsapi.NoAttr {
			return nil, err
		}
		if *to, err = vfs.ParseACL(v); err != nil {
			return nil, fsapi.Errorf(fsapi.Corrupt, "inode %d has a bad %s: %w", ino, name, err)
		}
	}
	return p, nil
}

// aclsOf returns n's ACLs. It caches what it reads, unless n has changed meanwhile.
func (v *volume) aclsOf(ctx context.Context, n *node) (*aclPair, error) {
	n.mu.RLock()
	cached, seq := n.acl, n.seq
	n.mu.RUnlock()
	if cached != nil {
		return cached, nil
	}
	var p *aclPair
	err := v.view(ctx, func(tx *meta.Tx) (err error) {
		p, err = readACLs(tx, n.ino)
		return err
	})
	n.mu.Lock()
	defer n.mu.Unlock()
	if err == nil && n.seq == seq {
		n.acl = p
	}
	return p, err
}

// aclsOf returns an inode's ACLs as the transaction has them.
func (x *txOp) aclsOf(in *meta.Inode) (p *aclPair, err error) {
	u := x.m.findUse(in.Ino)
	if !u.cacheIsCurrent() {
		return readACLs(x.tx, in.Ino)
	}
	u.n.mu.RLock()
	p = u.n.acl
	u.n.mu.RUnlock()
	if p == nil {
		p, err = readACLs(x.tx, in.Ino)
		u.n.mu.Lock()
		u.n.acl = p
		u.n.mu.Unlock()
	}
	return p, err
}

package local

import (
	"context"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// The extended attributes that hold ACLs.
const (
	accessACL  = "system.posix_acl_access"
	defaultACL = "system.posix_acl_default"
)

// aclPair holds an inode's access ACL and default ACL. Either may be nil.
type aclPair struct{ access, def vfs.ACL }

// loadACL reads n's ACLs from the metadata, and caches them unless n has changed meanwhile.
func (fs *volume) loadACL(ctx context.Context, n *node) (*aclPair, error) {
	var p *aclPair
	n.mu.RLock()
	seq := n.seq
	n.mu.RUnlock()
	err := fs.view(ctx, func(tx *meta.Tx) (err error) {
		p, err = readACLs(tx, n.ino)
		return err
	})
	if err != nil {
		return nil, err
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.seq == seq {
		n.acl = p
	}
	return p, nil
}

func readACLs(tx *meta.Tx, ino fsapi.Ino) (*aclPair, error) {
	p := &aclPair{}
	for name, to := range map[string]*vfs.ACL{accessACL: &p.access, defaultACL: &p.def} {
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

// aclsOf returns n's ACLs, from the cache if possible.
func (fs *volume) aclsOf(ctx context.Context, n *node) (*aclPair, error) {
	n.mu.RLock()
	flags, p := n.in.Flags, n.acl
	n.mu.RUnlock()
	switch {
	case flags&(meta.HasACL|meta.HasDefACL) == 0:
		return &aclPair{}, nil
	case p != nil:
		return p, nil
	}
	return fs.loadACL(ctx, n)
}

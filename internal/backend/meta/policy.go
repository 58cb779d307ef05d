package meta

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
)

// This file stores storage policies. An inode inherits each field that it does not set from its directories, then from
// the volume.

const policyVersion = 1

// Presence bits of a policy record's fields, in encoding order.
const (
	polCopies = 1 << iota
	polCompression
	polChunking
	polAck
	polTrash
	polAtime
	polRetention
	polAll = 1<<iota - 1
)

func appendPolicy(b []byte, p policy.Policy) []byte {
	var bits uint64
	set := func(bit uint64, present bool) {
		if present {
			bits |= bit
		}
	}
	set(polCopies, len(p.Copies) > 0)
	set(polCompression, p.Compression != "")
	set(polChunking, p.Chunking != policy.Chunking{})
	set(polAck, p.Ack != "")
	set(polTrash, p.Trash != 0)
	set(polAtime, p.Atime != "")
	set(polRetention, p.Retention != policy.Retention{})
	b = putUint(append(b, policyVersion), bits)
	if bits&polCopies != 0 {
		b = putSpecs(b, p.Copies)
	}
	if bits&polCompression != 0 {
		b = putStr(b, string(p.Compression))
	}
	if bits&polChunking != 0 {
		c := p.Chunking
		b = putInt(putInt(putInt(putInt(b, int64(c.Min)), int64(c.Avg)), int64(c.Max)), int64(c.Fixed))
	}
	if bits&polAck != 0 {
		b = putStr(b, string(p.Ack))
	}
	if bits&polTrash != 0 {
		b = putInt(b, int64(p.Trash))
	}
	if bits&polAtime != 0 {
		b = putStr(b, string(p.Atime))
	}
	if bits&polRetention != 0 {
		r := p.Retention
		b = putInt(putInt(putStr(b, string(r.Mode)), int64(r.Period)), int64(r.Grace))
	}
	return b
}

// policy reads what appendPolicy wrote.
func (d *decoder) policy() (p policy.Policy) {
	if d.byte() != policyVersion {
		d.fail()
	}
	bits := d.atMost(polAll)
	if bits&polCopies != 0 {
		if p.Copies = d.specs(); len(p.Copies) == 0 {
			d.fail()
			return p
		}
	}
	if bits&polCompression != 0 {
		p.Compression = policy.Compression(d.str())
	}
	if bits&polChunking != 0 {
		p.Chunking = policy.Chunking{Min: int(d.int()), Avg: int(d.int()), Max: int(d.int()), Fixed: int(d.int())}
	}
	if bits&polAck != 0 {
		p.Ack = policy.Ack(d.str())
	}
	if bits&polTrash != 0 {
		p.Trash = time.Duration(d.int())
	}
	if bits&polAtime != 0 {
		p.Atime = policy.Atime(d.str())
	}
	if bits&polRetention != 0 {
		p.Retention = policy.Retention{Mode: policy.RetentionMode(d.str()), Period: time.Duration(d.int()), Grace: time.Duration(d.int())}
	}
	return p
}

func decodePolicy(key, v []byte) (policy.Policy, error) {
	d := decoder{b: v}
	p := d.policy()
	if !d.done() {
		return policy.Policy{}, corrupt(key, "bad policy")
	}
	return p, nil
}

// Policy returns an inode's own storage policy, or zero if it has none.
func (tx *Tx) Policy(ino fsapi.Ino) (policy.Policy, error) {
	tx.key = inoKey(tx.key, tabPolicy, tx.vol, ino)
	p, _, err := getRecord(tx.r, tx.key, decodePolicy)
	return p, err
}

// SetPolicy sets an inode's own storage policy; zero removes it. If the wanted copies change, it queues a Recheck in
// the same transaction (copies follow the policy, D15).
func (tx *Tx) SetPolicy(in *Inode, p policy.Policy) error {
	if err := tx.checkWritable(); err != nil {
		return err
	}
	if err := tx.CheckMutable(in); err != nil {
		return err
	}
	if err := tx.requireExclusive(); err != nil {
		return err
	}
	key := inoKey(nil, tabPolicy, tx.vol, in.Ino)
	v, had, err := tx.r.Get(key)
	if err != nil {
		return err
	}
	old, _ := decodePolicy(key, v) // one that is missing or damaged asks for no copies
	if !slices.Equal(old.Copies, p.Copies) {
		if err := tx.recheckPolicy(in); err != nil {
			return err
		}
	}
	has := !p.IsZero()
	switch {
	case has:
		tx.w.Put(key, appendPolicy(nil, p))
		in.Flags |= HasPolicy
	case had:
		tx.w.Delete(key)
		in.Flags &^= HasPolicy
	default:
		return nil
	}
	if has != had {
		tx.countPolicy(has)
	}
	tx.inheritanceChanged()
	tx.touchCtime(in)
	tx.putInode(in)
	return nil
}

func (tx *Tx) countPolicy(added bool) {
	if added {
		tx.volume.policyCount++
	} else {
		tx.volume.policyCount--
	}
	tx.putVolume()
}

// EffectivePolicy returns an inode's policy, with unset fields inherited along its primary name and finally from the
// volume. An unlinked inode inherits only from the volume. The caller must not modify the slices.
func (tx *Tx) EffectivePolicy(in *Inode) (policy.Policy, error) {
	if err := tx.readVolume(); err != nil {
		return policy.Policy{}, err
	}
	if tx.volume.policyCount == 0 {
		return tx.volume.Policy, nil
	}
	var own policy.Policy
	if in.Flags&HasPolicy != 0 {
		var err error
		if own, err = tx.Policy(in.Ino); err != nil {
			return own, err
		}
	}
	dir := in.Parent
	if in.Nlink == 0 {
		dir = 0
	}
	above, err := tx.inheritedPolicy(dir)
	return own.Or(above), err
}

// PolicyAbove returns the policy that an inode would have without its own. The caller must not modify the slices.
func PolicyAbove(tx *Tx, in *Inode) (policy.Policy, error) {
	bare := *in
	bare.Flags &^= HasPolicy
	return tx.EffectivePolicy(&bare)
}

// PolicyAt returns the policy that an inode has under its name in dir, which need not be its primary one. The caller must
// not modify the slices.
func PolicyAt(tx *Tx, dir fsapi.Ino, in *Inode) (policy.Policy, error) {
	named := *in
	named.Parent, named.Nlink = dir, 1
	return tx.EffectivePolicy(&named)
}

// inheritedPolicy returns the policy that the entries of dir inherit. For dir 0 that is the volume's.
func (tx *Tx) inheritedPolicy(dir fsapi.Ino) (policy.Policy, error) {
	p, err := inheritedValue[policy.Policy]{
		cached: func(d fsapi.Ino) (policy.Policy, bool) {
			if d == 0 {
				return policy.Policy{}, true
			}
			return cachedInherited(tx, &tx.s.policies, tx.foundPolicies, d)
		},
		derive: func(d fsapi.Ino, above policy.Policy) (policy.Policy, error) {
			own, err := tx.Policy(d)
			if own = own.Or(above); err == nil {
				tx.foundPolicies.put(dirKey{tx.vol, d, tx.inheritEpoch}, own)
			}
			return own, err
		},
	}.resolve(tx, dir)
	return p.Or(tx.volume.Policy), err
}

// CopyPolicy is a list of copies that directories or files ask for in their own policies.
type CopyPolicy struct {
	Copies []fsapi.CopySpec
	Path   string // of the oldest directory or file that asks for it
}

// CopyPolicies lists the different copies that the directories and files of a volume ask for,
// without the root and the trash. It reads one record for each policy.
func (s *Store) CopyPolicies(ctx context.Context, vol fsapi.VolumeID) (list []CopyPolicy, err error) {
	err = s.View(ctx, vol, func(tx *Tx) error {
		seen := map[string]bool{}
		return scanPrefix(tx.peek, volKey(nil, tabPolicy, vol), func(k, v []byte) (bool, error) {
			p, err := decodePolicy(k, v)
			key := policy.Copies(p.Copies).String()
			if err != nil || len(p.Copies) == 0 || seen[key] || keyIno(k) == fsapi.RootIno {
				return true, err
			}
			in, err := tx.Inode(keyIno(k))
			if errors.Is(err, fsapi.Stale) || err == nil && in.Nlink == 0 {
				return true, nil
			}
			if err != nil {
				return false, err
			}
			path, err := tx.pathOf(in.Parent, in.Name)
			seen[key], list = true, append(list, CopyPolicy{Copies: p.Copies, Path: path})
			return true, err
		})
	})
	return list, err
}

// Policies returns the own policy of every inode that has one.
func (s *Store) Policies(ctx context.Context, vol fsapi.VolumeID) (map[fsapi.Ino]policy.Policy, error) {
	all := map[fsapi.Ino]policy.Policy{}
	err := s.View(ctx, vol, func(tx *Tx) error {
		return scanPrefix(tx.peek, volKey(nil, tabPolicy, tx.vol), func(k, v []byte) (bool, error) {
			p, err := decodePolicy(k, v)
			all[keyIno(k)] = p
			return true, err
		})
	})
	return all, err
}

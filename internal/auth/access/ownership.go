package access

import "github.com/strakefs/strake/internal/vfs/objectmeta"

// Ownership is the S3 Object Ownership setting of a bucket. If it is empty, ACLs apply and the bucket's owner
// owns every object.
type Ownership string

// The values, as S3 spells them.
const (
	OwnerEnforced  Ownership = "BucketOwnerEnforced"  // ACLs are off
	OwnerPreferred Ownership = "BucketOwnerPreferred" // like ObjectWriter, except for uploads with bucket-owner-full-control
	ObjectWriter   Ownership = "ObjectWriter"         // the uploader owns an object
)

// Valid reports whether o is one of the three values.
func (o Ownership) Valid() bool {
	return o == OwnerEnforced || o == OwnerPreferred || o == ObjectWriter
}

// aclsOff is the only grantee in the ACL of a bucket with OwnerEnforced. It is stored there because an earlier
// release drops unknown fields when it rewrites the settings, which would turn the ACLs of objects on again.
const aclsOff = "strake:BucketOwnerEnforced"

// ACLsOff reports whether the ownership is OwnerEnforced.
func (r *Rules) ACLsOff() bool {
	return r.Owning == OwnerEnforced || len(r.Grants) == 1 && r.Grants[0].Grantee == aclsOff
}

// Ownership returns the value that was passed to SetOwnership.
func (r *Rules) Ownership() Ownership {
	if r.ACLsOff() {
		return OwnerEnforced
	}
	return r.Owning
}

// SetOwnership changes the ownership. OwnerEnforced discards the bucket's ACL.
func (r *Rules) SetOwnership(o Ownership) {
	block := r.PublicBlock()
	r.Owning, r.Grants = o, r.ACL()
	if o == OwnerEnforced {
		r.Grants = []objectmeta.Grant{{Grantee: aclsOff, Permission: "FULL_CONTROL"}}
	}
	r.SetPublicBlock(block)
}

// ACL returns the bucket ACL as clients see it. Nil means private.
func (r *Rules) ACL() []objectmeta.Grant {
	if r.ACLsOff() {
		return nil
	}
	return r.Grants
}

// PublicBlock returns the value that was passed to SetPublicBlock. Block returns the one to enforce.
func (r *Rules) PublicBlock() *PublicBlock {
	if r.Owning == OwnerEnforced {
		return r.PublicSet
	}
	return r.Public
}

// SetPublicBlock changes the public access block; nil removes it. While ACLs are off, b is kept in PublicSet
// and Public also has IgnoreACLs, so that a server of an earlier release does not honor public ACLs.
func (r *Rules) SetPublicBlock(b *PublicBlock) {
	r.Owning = r.Ownership()
	if r.Public, r.PublicSet = b, nil; r.ACLsOff() {
		stored := r.Block()
		stored.IgnoreACLs = true
		r.Public, r.PublicSet = &stored, b
	}
}

package access

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/objectmeta"
)

// The extended attributes in which S3 keeps rules.
const (
	PolicyXattr = vfs.BucketPolicyXattr // on a bucket's directory: its policy, as JSON
	BucketXattr = vfs.BucketXattr       // there too: Rules and the other settings, as one JSON object
	ObjectXattr = vfs.ObjectXattr       // on a file: a number, a space, and JSON with its ACL and tags
)

// PublicBlock keeps a bucket from being public, whatever ACLs and policies say.
type PublicBlock struct {
	BlockACLs   bool `json:"block_acls,omitempty" xml:"BlockPublicAcls"`     // public ACLs are refused
	IgnoreACLs  bool `json:"ignore_acls,omitempty" xml:"IgnorePublicAcls"`   // existing ones do not count
	BlockPolicy bool `json:"block_policy,omitempty" xml:"BlockPublicPolicy"` // public policies are refused
	Restrict    bool `json:"restrict,omitempty" xml:"RestrictPublicBuckets"` // anonymous requests are refused
}

// Rules are the fields of BucketXattr that decide about access.
type Rules struct {
	Owner         string             `json:"owner,omitempty"`         // an iam.Identity.Account
	Grants        []objectmeta.Grant `json:"grants,omitzero"`         // see ACL
	Public        *PublicBlock       `json:"public,omitempty"`        // see SetPublicBlock
	PublicSet     *PublicBlock       `json:"public_set,omitempty"`    // the same
	Owning        Ownership          `json:"ownership,omitempty"`     // see SetOwnership
	PolicyWritten time.Time          `json:"policy_written,omitzero"` // see iam.Document.WrittenAt
}

// Block is the public access block; zero where there is none.
func (r *Rules) Block() PublicBlock {
	if r.Public == nil {
		return PublicBlock{}
	}
	return *r.Public
}

// Bucket is a bucket at one moment, for decisions within the context in which it was found. It is not changed once it was returned. One with only a name
// stands for a bucket that does not exist.
type Bucket struct {
	Name     string
	Volume   string // resolved
	FS       vfs.FS // unchecked, with the umask applied
	Root     fsapi.Attr
	Settings []byte // the value of BucketXattr; nil: none
	Rules

	checker    *Checker
	folders    *locator // nil: the bucket does not exist
	versioned  bool
	policyText []byte
	policy     *iam.Document
	broken     error // rules that are not understood may deny, so no decision is made
}

func (b *Bucket) exists() bool { return b.Root.Ino != 0 }

// Policy is the bucket's policy; nil: none. fsapi.Corrupt if it is not understood.
func (b *Bucket) Policy() (*iam.Document, error) { return b.policy, b.broken }

// OwnedBy reports whether a user created the bucket. A directory made on a mount has no such record,
// and belongs to the user with its uid. Not so with root's or the server's uid, which users
// share who were given none.
func (b *Bucket) OwnedBy(who *iam.Identity) bool {
	switch c, uid := b.checker, b.Root.Uid; {
	case who.Name == "":
		return false
	case b.Owner != "":
		return b.Owner == who.Account()
	case uid == 0 || uid != who.Cred.Uid || c == nil || c.users == nil || uid == c.serverUid:
		return false
	default:
		return c.users.Named(uid) == who.Account()
	}
}

// needs is the permission of an ACL that allows an action, on a bucket and on an object.
func needs(action string) (onBucket, onObject string) {
	switch action {
	case ListBucket, "s3:ListBucketVersions", "s3:ListBucketMultipartUploads":
		return "READ", ""
	case PutObject, DeleteObject, "s3:AbortMultipartUpload", "s3:ListMultipartUploadParts":
		return "WRITE", ""
	case "s3:GetBucketAcl":
		return "READ_ACP", ""
	case putBucketACL:
		return "WRITE_ACP", ""
	case GetObject, getObjectVersion:
		return "", "READ"
	case "s3:GetObjectAcl", "s3:GetObjectVersionAcl":
		return "", "READ_ACP"
	case "s3:PutObjectAcl", "s3:PutObjectVersionAcl":
		return "", "WRITE_ACP"
	}
	return "", ""
}

func (b *Bucket) has(acl []objectmeta.Grant, who *iam.Identity, need string) bool {
	return need != "" && !b.ACLsOff() && slices.ContainsFunc(acl, func(e objectmeta.Grant) bool {
		if e.Permission != need && e.Permission != "FULL_CONTROL" || e.Public() && b.Block().IgnoreACLs {
			return false
		}
		return e.Grantee == objectmeta.AllUsers || who.Name != "" && (e.Grantee == objectmeta.AuthenticatedUsers || e.Grantee == who.ID())
	})
}

// ObjectGrants reports whether the ACL of an object in the bucket allows an action.
func (b *Bucket) ObjectGrants(who *iam.Identity, action string, acl []objectmeta.Grant) bool {
	_, need := needs(action)
	return b.has(acl, who, need)
}

// May is the decision about a user's request in the bucket, for every door: fsapi.Access unless the
// owner asks, or a policy or the bucket's ACL allows it, or granted is set, as by ObjectGrants. A policy
// that denies wins, and so does the public access block.
func (b *Bucket) May(who *iam.Identity, r *iam.Request, granted bool) error {
	if b.broken != nil {
		return b.broken
	}
	if who.Name == "" && b.Block().Restrict {
		return fsapi.Errorf(fsapi.Access, "The bucket %s blocks public access: sign in", b.Name)
	}
	need, _ := needs(r.Action)
	granted = granted || b.OwnedBy(who) || b.has(b.Grants, who, need)
	err := who.May(r, b.policy, granted)
	if err == nil || !who.HasShares() {
		return err
	}
	if who, err = b.Locate(who); err != nil {
		return err
	}
	return who.May(r, b.policy, granted)
}

// reaches is iam.Identity.Reaches for a directory in the bucket, with its owner and ACL.
// Unless byName is set, named may be false where possible is true: that saves finding the shared folders.
func (b *Bucket) reaches(who *iam.Identity, p Place, byName bool) (named, possible bool) {
	if b.broken != nil || who.Name == "" && b.Block().Restrict {
		return false, false
	}
	if named, possible = who.Reaches(p.Resource()+"/", b.policy); !named && (byName || !possible) && who.HasShares() {
		if located, err := b.Locate(who); err == nil { // else May reports the error
			named, possible = located.Reaches(p.Resource()+"/", b.policy)
		}
	}
	return named, possible || b.OwnedBy(who) || b.has(b.Grants, who, "WRITE")
}

// Reachable reports whether a user may be allowed something with some key of the bucket. It is for
// refusing a request before its body names the keys; May decides about each.
func (b *Bucket) Reachable(who *iam.Identity) bool {
	_, possible := b.reaches(who, Place{Bucket: b.Name}, false)
	return possible
}

// Cred is how a user whom May has let in acts on the bucket's files. A public bucket lends anonymous
// users the ids of its directory.
func (b *Bucket) Cred(who *iam.Identity, c *fsapi.Cred) *fsapi.Cred {
	if who.Name != "" || !b.exists() {
		return c
	}
	lent := *c
	lent.Uid, lent.Gid, lent.Groups = b.Root.Uid, b.Root.Gid, nil
	return &lent
}

// Bucket finds the bucket of a name: fsapi.NotExist. A directory of the default volume wins over a
// volume of the same name.
func (c *Checker) Bucket(ctx context.Context, name string) (*Bucket, error) {
	if c.isOwnName(ctx, name) {
		return c.bucketIn(ctx, name, name)
	}
	b, err := c.bucketIn(ctx, c.home, name)
	if errors.Is(err, fsapi.NotExist) && name != c.home && name != "" {
		return c.bucketIn(ctx, name, name)
	}
	return b, err
}

// NameOwners are Volumes for which a look into the default volume is a call to another metadata group.
type NameOwners interface {
	// OwnsName reports that a volume has the name, and that no directory of the default volume hides it. It may say
	// false for any name.
	OwnsName(ctx context.Context, name string) bool
}

func (c *Checker) isOwnName(ctx context.Context, name string) bool {
	owners, ok := c.volumes.(NameOwners)
	return ok && owners.OwnsName(ctx, name)
}

// bucketKey tells buckets of one name in several volumes apart.
type bucketKey struct{ volume, name string }

// mostCached bounds how many buckets are remembered.
const mostCached = 10_000

// bucketIn finds a bucket in one volume: its root, but in the default one.
func (c *Checker) bucketIn(ctx context.Context, in, name string) (*Bucket, error) {
	var rules vfs.Xattrs
	fs, volume, root, err := c.find(ctx, in, name, &rules)
	if err != nil {
		return nil, err
	}
	key := bucketKey{volume, name}
	c.mu.Lock()
	known := c.buckets[key]
	c.mu.Unlock()
	var b Bucket
	if known != nil {
		b = *known
	}
	// The root of every volume has the same number.
	current := known != nil && b.Root.Ino == root.Ino && b.Root.Change == root.Change && b.Root.Btime.Equal(root.Btime)
	b.Name, b.Volume, b.FS, b.Root, b.checker = name, volume, c.masked(fs), root, c
	b.folders = &locator{ctx: ctx, checker: c, fs: fs, volume: volume}
	if current {
		return &b, nil
	}
	if err := b.load(ctx, &rules); err != nil {
		return nil, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.buckets) >= mostCached {
		clear(c.buckets)
	}
	cached := b
	cached.folders = nil
	c.buckets[key] = &cached
	return &b, nil
}

// load reads the rules. Every new name changes the directory, so they are parsed only if they differ.
func (b *Bucket) load(ctx context.Context, rules *vfs.Xattrs) error {
	settings, err := noneIfMissing(rules.Get(ctx, b.FS, fsapi.Root, b.Root.Ino, BucketXattr))
	if err != nil {
		return err
	}
	policy, err := noneIfMissing(rules.Get(ctx, b.FS, fsapi.Root, b.Root.Ino, PolicyXattr))
	if err != nil || bytes.Equal(settings, b.Settings) && bytes.Equal(policy, b.policyText) {
		return err
	}
	var stored struct {
		Rules
		Versioning string `json:"versioning"`
	}
	b.Settings, b.policyText, b.policy, b.broken = settings, policy, nil, nil
	if len(settings) > 0 {
		b.broken = fsapi.Wrap(fsapi.Corrupt, json.Unmarshal(settings, &stored), "read the settings of bucket "+b.Name)
	}
	b.Rules, b.versioned = stored.Rules, stored.Versioning != ""
	if len(policy) == 0 {
		return nil
	}
	if doc, err := iam.ParseBucket(policy, b.Name); err != nil {
		b.broken = fsapi.Errorf(fsapi.Corrupt, "the policy of the bucket %s, in the attribute %s: %w", b.Name, PolicyXattr, err)
	} else {
		b.policy = doc.WrittenAt(b.PolicyWritten)
	}
	return nil
}

// xattrOf is an extended attribute of an inode; nil: it has none.
func xattrOf(ctx context.Context, fs vfs.FS, ino fsapi.Ino, name string) ([]byte, error) {
	return noneIfMissing(fs.Getxattr(ctx, fsapi.Root, ino, name))
}

func noneIfMissing(value []byte, err error) ([]byte, error) {
	if errors.Is(err, fsapi.NoAttr) {
		return nil, nil
	}
	return value, err
}

// find is the directory that a bucket is in one volume. It sets rules where it looks that up.
func (c *Checker) find(ctx context.Context, in, bucket string, rules *vfs.Xattrs) (fs vfs.FS, volume string, root fsapi.Attr, err error) {
	none := func() error { return fsapi.Errorf(fsapi.NotExist, "there is no bucket %s", bucket) }
	if bucket == "" {
		return nil, "", root, none()
	}
	if c.isDefault(in) {
		if fs, volume, err = c.volumes.Volume(""); err != nil {
			return nil, "", root, err
		}
		root, *rules, err = vfs.LookupXattrs(ctx, fs, fsapi.Root, fsapi.RootIno, bucket, BucketXattr, PolicyXattr)
		if errors.Is(err, fsapi.NotExist) || errors.Is(err, fsapi.Invalid) || errors.Is(err, fsapi.NameTooLong) ||
			err == nil && (root.Type != fsapi.TypeDirectory || root.Ino >= fsapi.FirstVirtualIno || root.Ino == fsapi.RootIno) {
			err = none()
		}
		return fs, volume, root, err
	}
	if fs, volume, err = c.volumes.Volume(in); err != nil {
		return nil, "", root, none()
	}
	root, err = fs.Getattr(ctx, fsapi.RootIno)
	return fs, volume, root, err
}

// tagCondition is the key by which policies ask for a tag of an object.
func tagCondition(tag string) string { return "s3:existingobjecttag/" + strings.ToLower(tag) }

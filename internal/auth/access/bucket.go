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
	BucketXattr = vfs.BucketXattr       // on a bucket's directory: Rules and the other settings, as JSON
	ObjectXattr = vfs.ObjectXattr       // on a file: a number, a space, and JSON with its ACL and tags
)

// PublicBlock is S3's PublicAccessBlockConfiguration. It overrides ACLs and policies that grant public access.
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
	PublicSet     *PublicBlock       `json:"public_set,omitempty"`    // see SetPublicBlock
	Owning        Ownership          `json:"ownership,omitempty"`     // see SetOwnership
	PolicyWritten time.Time          `json:"policy_written,omitzero"` // see iam.Document.WrittenAt
}

// Block returns the public access block to enforce, or the zero value if there is none.
func (r *Rules) Block() PublicBlock {
	if r.Public == nil {
		return PublicBlock{}
	}
	return *r.Public
}

// Bucket is an immutable copy of a bucket's access rules. It may be used only while the context of the lookup
// that returned it is live. A Bucket with nothing but a Name represents a bucket that does not exist.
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
	parseErr   error // fails every check, because the unreadable rules might contain a denial
}

func (b *Bucket) exists() bool { return b.Root.Ino != 0 }

// Policy returns the bucket policy, or nil. It returns fsapi.Corrupt if the policy or the settings cannot be
// parsed.
func (b *Bucket) Policy() (*iam.Document, error) { return b.policy, b.parseErr }

// OwnedBy reports whether a user owns the bucket. A directory that was created through a mount may have no
// recorded owner, and then belongs to the user with its uid. The uids of root and of the server confer no
// ownership, because all users without a uid of their own share them.
func (b *Bucket) OwnedBy(who *iam.Identity) bool {
	switch c, uid := b.checker, b.Root.Uid; {
	case who.Name == "":
		return false
	case b.Owner != "":
		return b.Owner == who.Account()
	case uid == 0 || uid != who.Cred.Uid || c == nil || c.users == nil || uid == c.serverUid:
		return false
	default:
		return c.users.AccountOfUid(uid) == who.Account()
	}
}

// aclPermission returns the permission that a bucket ACL or an object ACL must grant to allow action.
func aclPermission(action string) (onBucket, onObject string) {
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

func (b *Bucket) aclGrants(acl []objectmeta.Grant, who *iam.Identity, need string) bool {
	return need != "" && !b.ACLsOff() && slices.ContainsFunc(acl, func(e objectmeta.Grant) bool {
		if e.Permission != need && e.Permission != "FULL_CONTROL" || e.Public() && b.Block().IgnoreACLs {
			return false
		}
		return e.Grantee == objectmeta.AllUsers || who.Name != "" && (e.Grantee == objectmeta.AuthenticatedUsers || e.Grantee == who.ID())
	})
}

// ObjectGrants reports whether the ACL of an object in the bucket allows an action.
func (b *Bucket) ObjectGrants(who *iam.Identity, action string, acl []objectmeta.Grant) bool {
	_, need := aclPermission(action)
	return b.aclGrants(acl, who, need)
}

// May authorizes a user's request in the bucket. All doors end up here. It returns fsapi.Access unless the user
// owns the bucket, a policy, a share or the bucket ACL allows the request, or granted is set (see
// ObjectGrants). An explicit Deny and the public access block override all of these.
func (b *Bucket) May(who *iam.Identity, r *iam.Request, granted bool) error {
	if b.parseErr != nil {
		return b.parseErr
	}
	if who.Name == "" && b.Block().Restrict {
		return fsapi.Errorf(fsapi.Access, "The bucket %s blocks public access: sign in", b.Name)
	}
	need, _ := aclPermission(r.Action)
	granted = granted || b.OwnedBy(who) || b.aclGrants(b.Grants, who, need)
	err := who.May(r, b.policy, granted)
	if err == nil || !who.HasShares() {
		return err
	}
	if who, err = b.Locate(who); err != nil {
		return err
	}
	return who.May(r, b.policy, granted)
}

// reaches extends iam.Identity.Reaches by the bucket's owner and ACL, for a directory in the bucket. Locating
// shared folders costs lookups, so unless needNamed is set, named may be left false once possible is true.
func (b *Bucket) reaches(who *iam.Identity, p Place, needNamed bool) (named, possible bool) {
	if b.parseErr != nil || who.Name == "" && b.Block().Restrict {
		return false, false
	}
	if named, possible = who.Reaches(p.Resource()+"/", b.policy); !named && (needNamed || !possible) && who.HasShares() {
		if located, err := b.Locate(who); err == nil { // else May reports the error
			named, possible = located.Reaches(p.Resource()+"/", b.policy)
		}
	}
	return named, possible || b.OwnedBy(who) || b.aclGrants(b.Grants, who, "WRITE")
}

// Reachable reports whether a user might have access to any key of the bucket. It lets a door refuse a request
// before reading the body that names the keys. Each key must still be checked with May.
func (b *Bucket) Reachable(who *iam.Identity) bool {
	_, possible := b.reaches(who, Place{Bucket: b.Name}, false)
	return possible
}

// Cred returns the POSIX credentials for a request that May has allowed. Anonymous users of a public bucket act
// with the uid and gid of its directory; other users keep c.
func (b *Bucket) Cred(who *iam.Identity, c *fsapi.Cred) *fsapi.Cred {
	if who.Name != "" || !b.exists() {
		return c
	}
	anonymous := *c
	anonymous.Uid, anonymous.Gid, anonymous.Groups = b.Root.Uid, b.Root.Gid, nil
	return &anonymous
}

// Bucket looks up a bucket, or returns fsapi.NotExist. A top-level directory of the default volume hides a
// volume of the same name.
func (c *Checker) Bucket(ctx context.Context, name string) (*Bucket, error) {
	if c.isOwnName(ctx, name) {
		return c.bucketIn(ctx, name, name)
	}
	b, err := c.bucketIn(ctx, c.defaultVolume, name)
	if errors.Is(err, fsapi.NotExist) && name != c.defaultVolume && name != "" {
		return c.bucketIn(ctx, name, name)
	}
	return b, err
}

// NameOwners is an optional interface of Volumes. It saves the lookup in the default volume, where that would
// be a remote call to another metadata group.
type NameOwners interface {
	// OwnsName reports whether a volume has the name and no directory of the default volume hides it. False
	// negatives are allowed.
	OwnsName(ctx context.Context, name string) bool
}

func (c *Checker) isOwnName(ctx context.Context, name string) bool {
	owners, ok := c.volumes.(NameOwners)
	return ok && owners.OwnsName(ctx, name)
}

// bucketKey tells buckets of one name in several volumes apart.
type bucketKey struct{ volume, name string }

// maxCachedBuckets bounds Checker.buckets. The cache is emptied when it is full.
const maxCachedBuckets = 10_000

// bucketIn looks up a bucket in the volume named in. It reuses the cached rules while the bucket's directory is
// unchanged.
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
	// All volume roots have the same inode number, so the birth time is needed to detect a recreated volume.
	current := known != nil && b.Root.Ino == root.Ino && b.Root.Change == root.Change && b.Root.Btime.Equal(root.Btime)
	b.Name, b.Volume, b.FS, b.Root, b.checker = name, volume, c.withUmask(fs), root, c
	b.folders = &locator{ctx: ctx, checker: c, fs: fs, volume: volume}
	if current {
		return &b, nil
	}
	if err := b.load(ctx, &rules); err != nil {
		return nil, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.buckets) >= maxCachedBuckets {
		clear(c.buckets)
	}
	cached := b
	cached.folders = nil
	c.buckets[key] = &cached
	return &b, nil
}

// load reads the bucket's settings and policy. It runs after every change of the directory, such as a new
// entry, and so parses them only if their bytes differ from the cached ones.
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
	b.Settings, b.policyText, b.policy, b.parseErr = settings, policy, nil, nil
	if len(settings) > 0 {
		b.parseErr = fsapi.Wrap(fsapi.Corrupt, json.Unmarshal(settings, &stored), "read the settings of bucket "+b.Name)
	}
	b.Rules, b.versioned = stored.Rules, stored.Versioning != ""
	if len(policy) == 0 {
		return nil
	}
	if doc, err := iam.ParseBucket(policy, b.Name); err != nil {
		b.parseErr = fsapi.Errorf(fsapi.Corrupt, "the policy of the bucket %s, in the attribute %s: %w", b.Name, PolicyXattr, err)
	} else {
		b.policy = doc.WrittenAt(b.PolicyWritten)
	}
	return nil
}

// xattrOf returns an extended attribute of an inode, or nil if it is not set. It checks no permission.
func xattrOf(ctx context.Context, fs vfs.FS, ino fsapi.Ino, name string) ([]byte, error) {
	return noneIfMissing(fs.Getxattr(ctx, fsapi.Root, ino, name))
}

func noneIfMissing(value []byte, err error) ([]byte, error) {
	if errors.Is(err, fsapi.NoAttr) {
		return nil, nil
	}
	return value, err
}

// find returns the directory of a bucket in the volume named in. In the default volume, the same lookup
// prefetches the bucket's extended attributes into rules.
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
	if fs, volume, err = c.volumes.Volume(in); errors.Is(err, fsapi.NotExist) {
		err = none()
	}
	if err != nil {
		return nil, "", root, err
	}
	root, err = fs.Getattr(ctx, fsapi.RootIno)
	return fs, volume, root, err
}

// tagCondition returns the policy condition key for an object tag.
func tagCondition(tag string) string { return "s3:existingobjecttag/" + strings.ToLower(tag) }

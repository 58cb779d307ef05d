package iam

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Bounds of shares: each is a policy that requests of its recipients are checked against.
const mostSharesByMember, mostShares = 100, 2000

// Folder is a directory as policies name it. Key has no slash at its ends, and is empty for the whole bucket.
type Folder struct {
	Bucket string `json:"bucket"`
	Key    string `json:"key,omitempty"`
}

// Prefix is what the keys in the folder begin with.
func (f Folder) Prefix() string { return strings.TrimPrefix(f.Key+"/", "/") }

// Holds reports whether other is the folder, or lies in it.
func (f Folder) Holds(other Folder) bool {
	return f.Bucket == other.Bucket && strings.HasPrefix(other.Prefix(), f.Prefix())
}

// Recipient is a user or a group. The zero value is every user of the table.
type Recipient struct {
	User  string `json:"user,omitempty"`
	Group string `json:"group,omitempty"`
}

// Share is the access policy for one folder and one recipient. It goes by the folder's path, as all policies do.
type Share struct {
	Folder
	Volume string    `json:"volume,omitempty"` // that has the folder; empty: the default one
	To     Recipient `json:"to"`
	Write  bool      `json:"write,omitempty"`
	// By is the member who shared the folder: it allows nothing that they may not do at that moment.
	// Empty: an administrator.
	By      string    `json:"by,omitempty"`
	Created time.Time `json:"created"`
}

// shareRecord is a share as stored. The times tell its users and group from later ones of the same name.
type shareRecord struct {
	Share
	ToCreated time.Time `json:"to_created,omitzero"`
	ByCreated time.Time `json:"by_created,omitzero"`

	policy *Document
}

func (sh *Share) id() string {
	sum := sha256.Sum256([]byte(strings.Join([]string{sh.Bucket, sh.Key, sh.To.User, sh.To.Group}, "\x00")))
	return hex.EncodeToString(sum[:16])
}

func (sh *Share) document() (*Document, error) {
	literal := strings.NewReplacer("*", "${*}", "?", "${?}", "$", "${$}")
	return ParseIdentity(folderPolicy(literal.Replace(sh.Bucket), literal.Replace(sh.Prefix()), sh.Write))
}

// folderPolicy is the text of a policy for the keys that begin with prefix. Both are patterns. It does not allow to
// delete or rename the folder itself, to list old versions or to change ACLs.
func folderPolicy(bucket, prefix string, write bool) []byte {
	type allow struct {
		Effect    string
		Action    []string
		Resource  string
		Condition map[string]map[string]string `json:",omitempty"`
	}
	arn := arnPrefix + bucket
	list := allow{Effect: "Allow", Action: []string{"s3:ListBucket"}, Resource: arn}
	if prefix != "" {
		list.Condition = map[string]map[string]string{"StringLike": {"s3:prefix": prefix + "*"}}
	}
	statements := []allow{
		{Effect: "Allow", Action: []string{"s3:ListAllMyBuckets"}, Resource: "*"},
		{Effect: "Allow", Action: []string{"s3:GetBucketLocation"}, Resource: arn},
		list,
		{Effect: "Allow", Action: []string{"s3:GetObject", "s3:GetObjectVersion", "s3:GetObjectAttributes", "s3:GetObjectTagging"}, Resource: arn + "/" + prefix + "*"},
	}
	if write {
		statements = append(statements,
			allow{Effect: "Allow", Action: []string{"s3:PutObject", "s3:PutObjectTagging", "s3:AbortMultipartUpload", "s3:ListMultipartUploadParts"}, Resource: arn + "/" + prefix + "*"},
			allow{Effect: "Allow", Action: []string{"s3:DeleteObject", "s3:DeleteObjectTagging"}, Resource: arn + "/" + prefix + "?*"})
	}
	text, _ := json.Marshal(struct { //nolint:errchkjson // strings can always be encoded
		Version   string
		Statement []allow
	}{current, statements})
	return text
}

func readShare(value []byte) (*shareRecord, error) {
	r := new(shareRecord)
	err := json.Unmarshal(value, r)
	if err == nil {
		r.policy, err = r.document()
	}
	return r, err
}

// created is when a recipient was; zero for everybody. fsapi.NotExist.
func (s *state) created(to Recipient) (time.Time, error) {
	u, isUser := s.users[to.User]
	g, isGroup := s.groups[to.Group]
	switch {
	case to.User != "" && !isUser:
		return time.Time{}, noUser(to.User)
	case to.Group != "" && !isGroup:
		return time.Time{}, noGroup(to.Group)
	case isUser:
		return u.Created, nil
	}
	return g.Created, nil
}

// stands reports whether the users and the group of a share are still those that it was made for.
func (s *state) stands(r *shareRecord) bool {
	to, err := s.created(r.To)
	return err == nil && to.Equal(r.ToCreated) && (r.By == "" || s.users[r.By].Name != "" && s.users[r.By].Created.Equal(r.ByCreated))
}

// Shares are all shares, by folder.
func (t *Table) Shares() (list []Share) {
	s := t.state()
	for _, r := range sorted(s.shares) {
		if s.stands(r) {
			list = append(list, r.Share)
		}
	}
	slices.SortStableFunc(list, func(a, b Share) int { return strings.Compare(a.Bucket+"/"+a.Key, b.Bucket+"/"+b.Key) })
	return list
}

// PutShare adds a share, or changes that of the same folder and recipient. A member cannot change an administrator's:
// fsapi.Access. fsapi.NotExist for an unknown recipient, fsapi.Invalid beyond the bounds.
func (t *Table) PutShare(ctx context.Context, sh Share) error {
	t.changing.Lock()
	defer t.changing.Unlock()
	s := t.state()
	if _, err := sh.document(); err != nil {
		return fsapi.Errorf(fsapi.Invalid, "the path of this folder is too long to be shared")
	}
	r := shareRecord{Share: sh, ByCreated: s.users[sh.By].Created}
	var err error
	if r.ToCreated, err = s.created(sh.To); err != nil {
		return err
	}
	old, err := s.changeable(&sh)
	if err != nil {
		return err
	}
	if r.Created = t.clock.Now(); old != nil {
		r.Created = old.Created
	} else if err := s.roomFor(sh.By); err != nil {
		return err
	}
	return t.put(ctx, sharePrefix+sh.id(), r)
}

// changeable is the share that sh would replace; nil: none.
func (s *state) changeable(sh *Share) (old *shareRecord, err error) {
	if r := s.shares[sh.id()]; r != nil && s.stands(r) {
		old = r
	}
	if old != nil && sh.By != "" && old.By != sh.By {
		return nil, fsapi.Errorf(fsapi.Access, "an administrator shared this folder, and only an administrator can change that")
	}
	return old, nil
}

func (s *state) roomFor(by string) error {
	own := 0
	for _, r := range s.shares {
		if by != "" && r.By == by {
			own++
		}
	}
	if own >= mostSharesByMember || len(s.shares) >= mostShares {
		return fsapi.Errorf(fsapi.Invalid, "too many folders are shared (%d by one member, %d in all): take one back, or share with a group", mostSharesByMember, mostShares)
	}
	return nil
}

// DeleteShare takes back the share with the folder and recipient of sh. fsapi.NotExist; fsapi.Access as for PutShare.
func (t *Table) DeleteShare(ctx context.Context, sh Share) error {
	t.changing.Lock()
	defer t.changing.Unlock()
	old, err := t.state().changeable(&sh)
	if err != nil {
		return err
	}
	if old == nil {
		return fsapi.Errorf(fsapi.NotExist, "the folder is not shared in that way ('strake folder list' shows how it is)")
	}
	return t.drop(ctx, sharePrefix+sh.id())
}

// DeleteSharesIn takes back the shares of a folder and of all folders in it.
func (t *Table) DeleteSharesIn(ctx context.Context, f Folder) error {
	t.changing.Lock()
	defer t.changing.Unlock()
	return t.dropShares(ctx, func(sh *Share) bool { return f.Holds(sh.Folder) })
}

// dropShares removes the shares that are picked, and those that no longer stand. REQUIRES changing.
func (t *Table) dropShares(ctx context.Context, pick func(*Share) bool) error {
	s := t.state()
	for id, r := range s.shares {
		if !pick(&r.Share) && s.stands(r) {
			continue
		}
		if err := t.drop(ctx, sharePrefix+id); err != nil {
			return err
		}
	}
	return nil
}

// received is a share as its recipient has it.
type received struct {
	Share
	policy *Document
	by     *Identity // who must be allowed, too; nil: an administrator shared it
}

func (r *received) allows(who *Identity, req *Request, bucket *Document) bool {
	return r.policy.decide(who, req) == Allowed && (r.by == nil || r.by.May(req, bucket, false) == nil)
}

// sharedWith are the shares that are in force for a user of the table.
func (s *state) sharedWith(u *User) []*received {
	if len(s.shares) == 0 {
		return nil
	}
	s.indexed.Do(s.indexShares)
	list := slices.Concat(s.byRecipient[Recipient{}], s.byRecipient[Recipient{User: u.Name}])
	for _, g := range u.Groups {
		list = append(list, s.byRecipient[Recipient{Group: g}]...)
	}
	return list
}

func (s *state) indexShares() {
	s.byRecipient = map[Recipient][]*received{}
	for _, r := range sorted(s.shares) {
		by := s.users[r.By]
		if !s.stands(r) || by.Disabled {
			continue
		}
		one := &received{Share: r.Share, policy: r.policy}
		if r.By != "" {
			one.by = s.ownIdentity(&by)
		}
		s.byRecipient[r.To] = append(s.byRecipient[r.To], one)
	}
}

// Shared are the folders that others have shared with the user.
func (who *Identity) Shared() (list []Share) {
	for _, r := range who.shares {
		if r.By != who.Name {
			list = append(list, r.Share)
		}
	}
	return list
}

// AsOf is the identity for what was last there at a time, such as a deleted file: it has only the shares that existed
// then. ok is false if the user did not exist yet, so that nobody sees what an earlier user of their name had.
func (who *Identity) AsOf(t time.Time) (then *Identity, ok bool) {
	c := *who
	c.shares = slices.DeleteFunc(slices.Clone(who.shares), func(r *received) bool { return t.Before(r.Created) })
	return &c, !t.Before(who.proof.created) && !t.Before(who.since) // a guest has no time of creation
}

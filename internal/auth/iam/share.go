package iam

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// The number of shares is limited, because each adds a policy to evaluate for its recipients' requests.
const maxSharesByMember, maxShares = 100, 2000

// Folder is a directory as policies name it. Key has no slash at its ends, and is empty for the whole bucket.
type Folder struct {
	Bucket string `json:"bucket"`
	Key    string `json:"key,omitempty"`
}

// Prefix returns the common prefix of the keys in the folder.
func (f Folder) Prefix() string { return strings.TrimPrefix(f.Key+"/", "/") }

// Contains reports whether other is the folder, or lies in it.
func (f Folder) Contains(other Folder) bool {
	return f.Bucket == other.Bucket && strings.HasPrefix(other.Prefix(), f.Prefix())
}

// Recipient is a user or a group. The zero value is every user of the table.
type Recipient struct {
	User  string `json:"user,omitempty"`
	Group string `json:"group,omitempty"`
}

// Share gives one recipient access to one folder. A "bound" share records the folder's inode, follows it across
// renames, and gives access only after Identity.Locate has found its path. A share made by an earlier release
// has no inode, and applies to a fixed path.
type Share struct {
	Folder           // the location at the time of sharing
	Ino    fsapi.Ino `json:"ino,omitempty"`
	Btime  time.Time `json:"btime,omitzero"`   // distinguishes the inode from one in a recreated volume
	Volume string    `json:"volume,omitempty"` // empty for the default volume
	To     Recipient `json:"to"`
	Write  bool      `json:"write,omitempty"`
	// By is the member who shared the folder, or empty for an administrator. The share never allows more than
	// that member's current rights.
	By      string    `json:"by,omitempty"`
	Created time.Time `json:"created"`
	Issuer  Issuer    `json:"issuer,omitempty"`
}

// shareRecord is a stored share. The creation times keep it from passing to a later user or group of the same
// name.
type shareRecord struct {
	Share
	ToCreated time.Time `json:"to_created,omitzero"`
	ByCreated time.Time `json:"by_created,omitzero"`

	policy *Document
}

// record returns the name under which the share is stored. There is one for each folder and recipient.
func (sh *Share) record() string {
	prefix, parts := sharePrefix, []string{sh.Bucket, sh.Key, sh.To.User, sh.To.Group}
	if sh.Ino != 0 {
		prefix, parts[0], parts[1] = boundSharePrefix, sh.Volume, fmt.Sprint(sh.Ino, sh.Btime.UnixNano())
	}
	sum := sha256.Sum256([]byte(strings.Join(parts, "\x00")))
	return prefix + hex.EncodeToString(sum[:16])
}

// ShareID identifies a share. Sharing the folder again after a revocation gives a new id.
type ShareID string

// ID returns the id of a share that was read from the table.
func (sh *Share) ID() ShareID {
	return ShareID(sh.record()[len(RecordPrefix):] + "@" + strconv.FormatInt(sh.Created.UnixNano(), 36))
}

// document returns the policy that the share gives while its folder is at f.
func (sh *Share) document(f Folder) (*Document, error) {
	literal := strings.NewReplacer("*", "${*}", "?", "${?}", "$", "${$}")
	return parseShare(folderPolicy(literal.Replace(f.Bucket), literal.Replace(f.Prefix()), sh.Write))
}

// folderPolicy returns the text of a policy for the keys that begin with prefix. bucket and prefix are
// patterns. The policy does not allow deleting or renaming the folder itself, listing old versions, or changing
// ACLs.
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
		{
			Effect: "Allow", Resource: arn + "/" + prefix + "*",
			Action: []string{"s3:GetObject", "s3:GetObjectVersion", "s3:GetObjectAttributes", "s3:GetObjectTagging"},
		},
	}
	if write {
		statements = append(statements,
			allow{
				Effect: "Allow", Resource: arn + "/" + prefix + "*",
				Action: []string{"s3:PutObject", "s3:PutObjectTagging", "s3:AbortMultipartUpload", "s3:ListMultipartUploadParts"},
			},
			allow{Effect: "Allow", Action: []string{"s3:DeleteObject", "s3:DeleteObjectTagging"}, Resource: arn + "/" + prefix + "?*"})
	}
	text, _ := json.Marshal(struct { // strings can always be encoded
		Version   string
		Statement []allow
	}{policyVersion, statements})
	return text
}

func readShare(value []byte) (*shareRecord, error) {
	r := new(shareRecord)
	err := json.Unmarshal(value, r)
	switch {
	case err != nil:
	case r.Ino != 0: // the rights that depend on the path are added by Identity.Locate
		r.policy, err = ParseIdentity(allowPolicy([]string{"s3:ListAllMyBuckets"}))
	default:
		r.policy, err = r.document(r.Folder)
	}
	return r, err
}

// created returns the creation time of a recipient, or fsapi.NotExist. It is zero for a share with everybody.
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

// isValid reports whether the share's original recipient, sharer and issuer still exist. A valid share may
// still be suspended: see inForce.
func (s *state) isValid(r *shareRecord) bool {
	to, err := s.created(r.To)
	_, issued := s.chain(r.Issuer)
	sameRecipient := err == nil && to.Equal(r.ToCreated)
	by := s.users[r.By]
	sameSharer := r.By == "" || by.Name != "" && by.Created.Equal(r.ByCreated)
	return issued && sameRecipient && sameSharer
}

// Shares are the shared folders of a table. Safe for concurrent use.
type Shares struct{ t *Table }

// Shares returns the table's methods for shared folders.
func (t *Table) Shares() Shares { return Shares{t} }

// All returns the valid shares, including suspended ones, sorted by their original paths.
func (ss Shares) All() (list []Share) {
	s := ss.t.state()
	for _, r := range sorted(s.shares) {
		if s.isValid(r) {
			list = append(list, r.Share)
		}
	}
	slices.SortStableFunc(list, func(a, b Share) int { return strings.Compare(a.Bucket+"/"+a.Key, b.Bucket+"/"+b.Key) })
	return list
}

// Put adds a share, or updates the one with the same folder and recipient. It returns fsapi.Access if a member
// would change a share that is not theirs, fsapi.NotExist for an unknown recipient, and fsapi.Invalid if there
// are too many shares or the path is too long.
func (ss Shares) Put(ctx context.Context, sh Share) error {
	t := ss.t
	t.changing.Lock()
	defer t.changing.Unlock()
	s := t.state()
	if _, err := sh.document(sh.Folder); err != nil {
		return fsapi.Errorf(fsapi.Invalid, "the path of this folder is too long to be shared")
	}
	r := shareRecord{Share: sh, ByCreated: s.users[sh.By].Created}
	var err error
	if r.ToCreated, err = s.created(sh.To); err != nil {
		return err
	}
	old, err := s.existingShare(&sh)
	if err != nil {
		return err
	}
	if old == nil {
		if err := s.checkShareLimits(sh.By); err != nil {
			return err
		}
		r.Created = t.clock.Now()
		return t.put(ctx, sh.record(), r)
	}
	r.Created = old.Created
	// An update that adds no right keeps the issuer, so that revoking the caller does not end the share.
	addsWrite := sh.Write && !old.Write
	if old.By == sh.By && !addsWrite && s.inForce(old) {
		r.Issuer = old.Issuer
	}
	return t.put(ctx, sh.record(), r)
}

// existingShare returns the share that sh would replace, or nil. It fails if sh.By may not change that share.
func (s *state) existingShare(sh *Share) (old *shareRecord, err error) {
	if r := s.shares[sh.record()]; r != nil && s.isValid(r) {
		old = r
	}
	if old != nil && sh.By != "" && old.By != sh.By {
		return nil, fsapi.Errorf(fsapi.Access, "an administrator shared this folder, and only an administrator can change that")
	}
	return old, nil
}

func (s *state) checkShareLimits(by string) error {
	own := 0
	for _, r := range s.shares {
		if by != "" && r.By == by {
			own++
		}
	}
	if own >= maxSharesByMember || len(s.shares) >= maxShares {
		return fsapi.Errorf(fsapi.Invalid,
			"too many folders are shared (%d by one member, %d in all): take one back, or share with a group", maxSharesByMember, maxShares)
	}
	return nil
}

// Delete revokes the share with the folder and recipient of sh. It returns fsapi.NotExist if there is none, and
// fsapi.Access as Put does.
func (ss Shares) Delete(ctx context.Context, sh Share) error {
	t := ss.t
	t.changing.Lock()
	defer t.changing.Unlock()
	old, err := t.state().existingShare(&sh)
	if err != nil {
		return err
	}
	if old == nil {
		return fsapi.Errorf(fsapi.NotExist, "the folder is not shared in that way ('strake folder list' shows how it is)")
	}
	return t.drop(ctx, sh.record())
}

// Receives reports whether a share still exists, is for a user, and allows writing if write is set. It may be
// suspended, as while its issuer is disabled.
func (ss Shares) Receives(user string, id ShareID, write bool) bool {
	s := ss.t.state()
	name, _, _ := strings.Cut(string(id), "@")
	r := s.shares[RecordPrefix+name]
	return r != nil && r.ID() == id && s.isValid(r) && (r.Write || !write) &&
		(r.To == Recipient{} || r.To.User == user || slices.Contains(s.users[user].Groups, r.To.Group))
}

// BoundTo reports whether any share is bound to the inode with this number and birth time.
func (ss Shares) BoundTo(ino fsapi.Ino, btime time.Time) bool {
	for _, r := range ss.t.state().shares {
		if r.Ino == ino && r.Btime.Equal(btime) {
			return true
		}
	}
	return false
}

// InForce reports whether a share of the table is not suspended.
func (ss Shares) InForce(sh *Share) bool {
	s := ss.t.state()
	r := s.shares[sh.record()]
	return r != nil && s.inForce(r)
}

func (s *state) inForce(r *shareRecord) bool {
	_, err := s.checkIssuer(r.Issuer, r.By)
	return err == nil && s.isValid(r) && !s.users[r.By].Disabled
}

// dropShares removes the shares that satisfy pick, and all invalid ones. REQUIRES changing.
func (t *Table) dropShares(ctx context.Context, pick func(*Share) bool) error {
	s := t.state()
	for name, r := range s.shares {
		if !pick(&r.Share) && s.isValid(r) {
			continue
		}
		if err := t.drop(ctx, name); err != nil {
			return err
		}
	}
	return nil
}

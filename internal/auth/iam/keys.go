package iam

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/sealed"
)

// keyInfo tells the keys that seal secrets from those of other things.
const keyInfo = "strake access key v1"

// saltLen is the bytes of a salt, before the sealed secret.
const saltLen = 16

// keyRecord is an access key as stored.
type keyRecord struct {
	ID       string    `json:"id"`
	User     string    `json:"user"`
	Secret   []byte    `json:"secret"` // sealed
	Note     string    `json:"note,omitempty"`
	Device   string    `json:"device,omitempty"`
	Expires  time.Time `json:"expires,omitzero"`
	Disabled bool      `json:"disabled,omitempty"`
	Created  time.Time `json:"created"`
	Issuer   Issuer    `json:"issuer,omitempty"`

	// Policy must allow, too; nil: the key has all rights of its user. UserCreated goes with it: see isOf.
	Policy      []byte    `json:"policy,omitempty"`
	UserCreated time.Time `json:"user_created,omitzero"`
	limit       *Document // Policy, parsed
}

// record is the name under which the key is stored.
func (k *keyRecord) record() string {
	if k.Policy != nil {
		return limitedKeyPrefix + k.ID
	}
	return keyPrefix + k.ID
}

// readLimitedKey leaves alone an ordinary key of the same id, which an earlier release has made since.
func (s *state) readLimitedKey(id string, value []byte) (err error) {
	var k keyRecord
	if err := json.Unmarshal(value, &k); err != nil {
		return err
	}
	if k.limit, err = ParseIdentity(k.Policy); err != nil {
		return err
	}
	if other, ok := s.keys[id]; !ok || other.Policy != nil {
		s.keys[id] = k
	}
	return nil
}

// AccessKey is a name and a secret with which a user signs in at every door.
type AccessKey struct {
	ID       string
	User     string
	Secret   string // where it was just made; empty otherwise
	Note     string // for people
	Device   string // the kind of paired device that has it, which Note names; empty: none
	Policy   string // must allow, too; empty: none
	Expires  time.Time
	Disabled bool
	Created  time.Time
	Issuer   Issuer
	Self     Issuer // what the rights record that are made with the key; set by Keys
}

// FilesOnly is the AccessKey.Policy of an app password. It leaves out administration, and the settings and ACLs of
// buckets, by which a right could outlive the key.
func FilesOnly() string {
	return string(text([]string{
		"s3:Get*", "s3:List*", "s3:CreateBucket", "s3:DeleteBucket", "s3:PutObject", "s3:PutObjectTagging",
		"s3:DeleteObject", "s3:DeleteObjectTagging", "s3:AbortMultipartUpload",
	}))
}

// A key id that the server draws is drawnPrefix and drawnLen random characters.
const (
	drawnPrefix = "SK"
	drawnLen    = 18
)

// Bounds of names and secrets that people choose, in bytes.
const (
	minKeyID, maxKeyID   = 3, 128
	minSecret, maxSecret = 8, 256
)

// CreateKey gives a user another access key. ID and Secret are drawn where they are empty;
// a secret that people choose has at least 8 characters. The answer is the only place where
// the secret can be read.
func (t *Table) CreateKey(ctx context.Context, k AccessKey) (AccessKey, error) {
	t.changing.Lock()
	defer t.changing.Unlock()
	s := t.state()
	if _, ok := s.users[k.User]; !ok {
		return k, noUser(k.User)
	}
	if k.ID == "" {
		k.ID = drawnPrefix + rand.Text()[:drawnLen]
	}
	if k.Secret == "" {
		k.Secret = strings.ToLower(rand.Text()) + rand.Text()[:14]
	}
	switch {
	case k.Policy != "" && k.Policy != FilesOnly():
		return k, fsapi.Errorf(fsapi.NotSupported, "only an imported access key can have a policy of its own")
	case len(k.ID) < minKeyID || len(k.ID) > maxKeyID || strings.ContainsAny(k.ID, "/:=, \t\n"):
		return k, fsapi.Errorf(fsapi.Invalid, "the id %q of an access key: give %d to %d characters without / : = , and spaces", k.ID, minKeyID, maxKeyID)
	case len(k.Secret) < minSecret || len(k.Secret) > maxSecret:
		return k, fsapi.Errorf(fsapi.Invalid, "a secret has %d to %d characters: leave it out, and one is drawn", minSecret, maxSecret)
	case !k.Expires.IsZero() && !k.Expires.After(t.clock.Now()):
		return k, fsapi.Errorf(fsapi.Invalid, "the access key would already have expired at %s", k.Expires.UTC().Format(time.RFC3339))
	}
	if _, ok := s.keys[k.ID]; ok {
		return k, fsapi.Errorf(fsapi.Exist, "there is an access key %s already", k.ID)
	}
	if _, ok := s.users[k.ID]; ok && k.ID != k.User {
		return k, fsapi.Errorf(fsapi.Exist, "%s is another user's name: give the access key another id", k.ID)
	}
	// Signatures have their time in whole seconds: see SignedAfterDeletion.
	if wait := s.deletedKeys[k.ID].Deleted.Truncate(time.Second).Add(time.Second).Sub(t.clock.Now()); wait > 0 {
		<-t.clock.After(min(wait, time.Second))
	}
	if _, err := s.checkIssuer(k.Issuer, k.User); err != nil {
		return k, err
	}
	k.Created = t.clock.Now()
	r := keyRecord{
		ID: k.ID, User: k.User, Secret: sealSecret(t.storeKey, k.ID, k.Secret), Note: k.Note, Device: k.Device,
		Expires: k.Expires, Disabled: k.Disabled, Created: k.Created, Issuer: k.Issuer,
	}
	if k.Policy != "" {
		r.Policy, r.UserCreated = []byte(k.Policy), s.users[k.User].Created
	}
	return k, t.put(ctx, r.record(), r)
}

// DisableKey has an access key not work, or work again.
func (t *Table) DisableKey(ctx context.Context, id string, disabled bool) error {
	t.changing.Lock()
	defer t.changing.Unlock()
	k, ok := t.state().keys[id]
	if !ok {
		return noKey(id)
	}
	if disabled {
		if err := t.noteRevoked(ctx, k.User); err != nil {
			return err
		}
	}
	k.Disabled = disabled
	return t.put(ctx, k.record(), k)
}

// RenewKey has an access key that expires work for life from now on, unless it lasts longer already. Requests that
// are under way go on. fsapi.NotExist; fsapi.Invalid if the key does not expire or has expired, or life is not positive.
func (t *Table) RenewKey(ctx context.Context, id string, life time.Duration) error {
	t.changing.Lock()
	defer t.changing.Unlock()
	k, ok := t.state().keys[id]
	end := t.clock.Now().Add(life)
	switch {
	case !ok:
		return noKey(id)
	case k.Expires.IsZero():
		return fsapi.Errorf(fsapi.Invalid, "the access key %s does not expire, and needs no renewal", id)
	case !t.clock.Now().Before(k.Expires): // what was made with it would work again, too
		return fsapi.Errorf(fsapi.Invalid, "the access key %s has expired: make a new one", id)
	case life <= 0:
		return fsapi.Errorf(fsapi.Invalid, "an access key is renewed for at least a second")
	case end.Before(k.Expires):
		return nil
	}
	k.Expires = end
	return t.put(ctx, k.record(), k)
}

func noKey(id string) error {
	return fsapi.Errorf(fsapi.NotExist, "there is no access key %s (strake access-key list shows them)", id)
}

// DeleteKey takes an access key away.
func (t *Table) DeleteKey(ctx context.Context, id string) error {
	t.changing.Lock()
	defer t.changing.Unlock()
	k, ok := t.state().keys[id]
	if !ok {
		return noKey(id)
	}
	return t.revokeKey(ctx, &k)
}

// revokeKey is DeleteKey. REQUIRES changing.
func (t *Table) revokeKey(ctx context.Context, k *keyRecord) error {
	if err := t.noteRevoked(ctx, k.User); err != nil {
		return err
	}
	return t.dropKey(ctx, k.ID)
}

// dropKey removes a key. One whose id was chosen can be created again, and leaves a tombstone.
// REQUIRES changing.
func (t *Table) dropKey(ctx context.Context, id string) error {
	k := t.state().keys[id]
	if len(id) != len(drawnPrefix)+drawnLen || !strings.HasPrefix(id, drawnPrefix) {
		if err := t.put(ctx, deletedKeyPrefix+id, tombstone{Deleted: t.clock.Now()}); err != nil {
			return err
		}
		if k.Policy == nil { // a limited key that it hides must not come back
			if err := t.records.DeleteSetting(ctx, limitedKeyPrefix+id); err != nil {
				return err
			}
		}
	}
	return t.drop(ctx, k.record())
}

// noteRevoked ends those temporary credentials of a user that do not name their key. REQUIRES changing.
func (t *Table) noteRevoked(ctx context.Context, user string) error {
	u, ok := t.state().users[user]
	if !ok {
		return nil
	}
	u.KeyRevoked = t.nowAfter(u.Created, u.KeyRevoked)
	return t.put(ctx, userPrefix+user, u)
}

// Keys are the access keys of a user, or of all where user is empty, without secrets.
func (t *Table) Keys(user string) (list []AccessKey) {
	for _, k := range sorted(t.state().keys) {
		if user == "" || k.User == user {
			list = append(list, AccessKey{
				ID: k.ID, User: k.User, Note: k.Note, Device: k.Device, Policy: string(k.Policy),
				Expires: k.Expires, Disabled: k.Disabled, Created: k.Created, Issuer: k.Issuer, Self: k.ref().issuer(),
			})
		}
	}
	return list
}

func sealSecret(storeKey []byte, id, secret string) []byte {
	salt := make([]byte, saltLen)
	rand.Read(salt)
	return sealed.Cipher(storeKey, salt, keyInfo).Seal(salt, sealed.Nonce(0, true), []byte(secret), []byte(id))
}

func (k *keyRecord) unseal(storeKey []byte) (string, error) {
	if len(k.Secret) < saltLen {
		return "", fsapi.Errorf(fsapi.Corrupt, "the access key %s has no secret", k.ID)
	}
	salt, box := k.Secret[:saltLen], k.Secret[saltLen:]
	b, err := sealed.Cipher(storeKey, salt, keyInfo).Open(nil, sealed.Nonce(0, true), box, []byte(k.ID))
	if err != nil {
		return "", fsapi.Errorf(fsapi.Corrupt, "the secret of the access key %s does not open: delete it and make another", k.ID)
	}
	return string(b), nil
}

// Key is whose an access key is, with its secret, for protocols that sign with it.
// fsapi.Unauthorized where it is unknown, has ended or is disabled.
func (t *Table) Key(id string) (secret string, who *Identity, err error) {
	s, err := t.trusted()
	if err != nil {
		return "", nil, err
	}
	k := s.keys[id]
	k.ID = id
	if who, err = s.keyHolder(k.ref(), t.clock.Now()); err != nil {
		return "", nil, err
	}
	if known, ok := s.secrets.Load(id); ok {
		return known.(string), who, nil
	}
	if secret, err = k.unseal(t.storeKey); err != nil {
		return "", nil, err
	}
	s.secrets.Store(strings.Clone(id), secret) // id is part of a request
	return secret, who, nil
}

// keyHolder is the identity of an access key that works at a time: fsapi.Unauthorized.
func (s *state) keyHolder(ref keyRef, now time.Time) (*Identity, error) {
	k, ok := s.keys[ref.ID]
	u, there := s.users[k.User]
	switch {
	case !ok || !there || !k.isOf(u.Created) || !bytes.Equal(k.ref().Salt, ref.Salt):
		return nil, fsapi.Errorf(fsapi.Unauthorized, "there is no access key %s", ref.ID)
	case k.Disabled || u.Disabled:
		return nil, fsapi.Errorf(fsapi.Unauthorized, "the access key %s is disabled", ref.ID)
	case k.expired(now):
		return nil, fsapi.Errorf(fsapi.Unauthorized, "the access key %s expired at %s", ref.ID, k.Expires.UTC().Format(time.RFC3339))
	}
	until, err := s.checkIssuer(k.Issuer, k.User)
	if err != nil {
		return nil, fsapi.Errorf(fsapi.Unauthorized, "the access key %s does not work: %w", ref.ID, err)
	}
	who := s.identity(&u)
	who.Key, who.Expires, who.proof.key = ref.ID, earlier(k.Expires, until), ref
	who.IsDevice = k.Device != ""
	if k.limit != nil { // an imported key may not reach the private folder
		who.session, who.home = k.limit, who.home && k.Device != ""
	}
	return who, nil
}

func (k *keyRecord) expired(at time.Time) bool { return !k.Expires.IsZero() && !at.Before(k.Expires) }

// identity is a user with all that groups and shares give. A guest has no time of creation, and no shares.
func (s *state) identity(u *User) *Identity {
	who := s.ownIdentity(u)
	if !u.Created.IsZero() {
		who.shares = s.sharedWith(u)
	}
	for _, r := range who.shares {
		who.recheck = earlier(who.recheck, r.until)
	}
	return who
}

// ownIdentity is identity without shares, which cannot be passed on.
func (s *state) ownIdentity(u *User) *Identity {
	who := &Identity{
		Name: u.Name, Cred: &fsapi.Cred{Uid: u.Uid, Gid: u.Gid},
		account: s.account(u.Name), since: s.deletedUsers[u.Name].Deleted, proof: proof{created: u.Created}, state: s,
	}
	add := func(policies []string) {
		for _, p := range policies {
			if d := s.policies[p]; d != nil {
				who.docs, who.home = append(who.docs, d), who.home || p == PrivateFolder
			}
		}
	}
	add(u.Policies)
	for _, name := range u.Groups {
		g := s.groups[name]
		add(g.Policies)
		if g.Gid != nil {
			who.Cred.Groups = append(who.Cred.Groups, *g.Gid)
		}
	}
	return who
}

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

// keyInfo is the HKDF info for the keys that seal the secrets of access keys.
const keyInfo = "strake access key v1"

// saltLen is the length in bytes of the salt that precedes a sealed secret.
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

	// Policy restricts the key; if it is nil, the key has all rights of its user. UserCreated is set along with
	// it: see belongsTo.
	Policy      []byte    `json:"policy,omitempty"`
	UserCreated time.Time `json:"user_created,omitzero"`
	limit       *Document // Policy, parsed
}

// record returns the name under which the key is stored.
func (k *keyRecord) record() string {
	if k.Policy != nil {
		return limitedKeyPrefix + k.ID
	}
	return keyPrefix + k.ID
}

// readLimitedKey loads a key that has its own policy. An ordinary key with the same id takes precedence: an
// earlier release, which does not see limited keys, has created it since.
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
	Secret   string // returned only by CreateKey
	Note     string // a description, or the name of the device
	Device   string // the kind of paired device that uses the key, if any
	Policy   string // restricts the key's rights; may be empty
	Expires  time.Time
	Disabled bool
	Created  time.Time
	Issuer   Issuer
	Self     Issuer // the issuer of rights that are created with this key; set by Keys
}

// FilesOnly returns the AccessKey.Policy of an app password. It excludes administration and changes to bucket
// settings and ACLs, through which access could outlive the key.
func FilesOnly() string {
	return string(allowPolicy([]string{
		"s3:Get*", "s3:List*", "s3:CreateBucket", "s3:DeleteBucket", "s3:PutObject", "s3:PutObjectTagging",
		"s3:DeleteObject", "s3:DeleteObjectTagging", "s3:AbortMultipartUpload",
	}))
}

// A generated key id consists of generatedPrefix and generatedLen random characters.
const (
	generatedPrefix = "SK"
	generatedLen    = 18
)

// Bounds of names and secrets that people choose, in bytes.
const (
	minKeyID, maxKeyID   = 3, 128
	minSecret, maxSecret = 8, 256
)

// CreateKey adds an access key to a user. It generates ID and Secret if they are empty; a given secret needs at
// least 8 bytes. Only the result includes the secret; Keys omits it.
func (t *Table) CreateKey(ctx context.Context, k AccessKey) (AccessKey, error) {
	t.changing.Lock()
	defer t.changing.Unlock()
	s := t.state()
	if _, ok := s.users[k.User]; !ok {
		return k, noUser(k.User)
	}
	if k.ID == "" {
		k.ID = generatedPrefix + rand.Text()[:generatedLen]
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
	// Signatures are dated in whole seconds. Wait for the second after the deletion, or SignedAfterDeletion
	// would refuse the new key's first requests.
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

// DisableKey disables or enables an access key. It returns fsapi.NotExist for an unknown id.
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

// RenewKey extends a key's expiry to lifetime from now, and never shortens it. Requests in progress continue.
// It returns fsapi.NotExist for an unknown id, and fsapi.Invalid if the key never expires, has expired, or
// lifetime is not positive.
func (t *Table) RenewKey(ctx context.Context, id string, lifetime time.Duration) error {
	t.changing.Lock()
	defer t.changing.Unlock()
	k, ok := t.state().keys[id]
	end := t.clock.Now().Add(lifetime)
	switch {
	case !ok:
		return noKey(id)
	case k.Expires.IsZero():
		return fsapi.Errorf(fsapi.Invalid, "the access key %s does not expire, and needs no renewal", id)
	case !t.clock.Now().Before(k.Expires): // renewing would also revive the rights that it issued
		return fsapi.Errorf(fsapi.Invalid, "the access key %s has expired: make a new one", id)
	case lifetime <= 0:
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

// DeleteKey deletes an access key. It returns fsapi.NotExist for an unknown id.
func (t *Table) DeleteKey(ctx context.Context, id string) error {
	t.changing.Lock()
	defer t.changing.Unlock()
	k, ok := t.state().keys[id]
	if !ok {
		return noKey(id)
	}
	return t.revokeKey(ctx, &k)
}

// revokeKey deletes a key and ends the temporary credentials that it may have issued. REQUIRES changing.
func (t *Table) revokeKey(ctx context.Context, k *keyRecord) error {
	if err := t.noteRevoked(ctx, k.User); err != nil {
		return err
	}
	return t.dropKey(ctx, k.ID)
}

// dropKey removes a key's record. An id that was not generated may be reused, so it leaves a tombstone.
// REQUIRES changing.
func (t *Table) dropKey(ctx context.Context, id string) error {
	k := t.state().keys[id]
	if len(id) != len(generatedPrefix)+generatedLen || !strings.HasPrefix(id, generatedPrefix) {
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

// Keys returns the access keys of a user, or of all users if user is empty, without their secrets.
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

// Key returns the secret and identity of an access key, for protocols that verify signatures. It returns
// fsapi.Unauthorized if the key is unknown, expired or disabled.
func (t *Table) Key(id string) (secret string, who *Identity, err error) {
	s, err := t.freshState()
	if err != nil {
		return "", nil, err
	}
	k := s.keys[id]
	k.ID = id
	if who, err = s.keyIdentity(k.ref(), t.clock.Now()); err != nil {
		return "", nil, err
	}
	if known, ok := s.secrets.Load(id); ok {
		return known.(string), who, nil
	}
	if secret, err = k.unseal(t.storeKey); err != nil {
		return "", nil, err
	}
	s.secrets.Store(strings.Clone(id), secret) // the clone avoids retaining the request's memory
	return secret, who, nil
}

// keyIdentity returns the identity of an access key, or fsapi.Unauthorized if the key is not valid at now.
func (s *state) keyIdentity(ref keyRef, now time.Time) (*Identity, error) {
	k, ok := s.keys[ref.ID]
	u, userExists := s.users[k.User]
	switch {
	case !ok || !userExists || !k.belongsTo(u.Created) || !bytes.Equal(k.ref().Salt, ref.Salt):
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
	if k.limit != nil { // the policy of an imported key might exclude the private folder
		who.sessionPolicy, who.hasHome = k.limit, who.hasHome && k.Device != ""
	}
	return who, nil
}

func (k *keyRecord) expired(at time.Time) bool { return !k.Expires.IsZero() && !at.Before(k.Expires) }

// identity builds a user's identity, including groups and shares. A guest, recognized by a zero creation time,
// receives no shares.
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

// ownIdentity builds a user's identity without received shares, which the user cannot pass on.
func (s *state) ownIdentity(u *User) *Identity {
	who := &Identity{
		Name: u.Name, Cred: &fsapi.Cred{Uid: u.Uid, Gid: u.Gid},
		account: s.account(u.Name), since: s.deletedUsers[u.Name].Deleted, proof: proof{created: u.Created}, state: s,
		joined: u.Joined,
	}
	add := func(policies []string) {
		for _, p := range policies {
			if d := s.policies[p]; d != nil {
				who.policies, who.hasHome = append(who.policies, d), who.hasHome || p == PrivateFolder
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

package iam

import (
	"bytes"
	"context"
	"crypto/cipher"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"
	"unicode/utf8"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/sealed"
)

// The HKDF infos for the keys that seal password hashes.
const (
	passwordInfo = "strake password v1"
	// factorPasswordInfo is for users with a second factor. A release that does not support second factors
	// cannot unseal the hash, and so rejects every password.
	factorPasswordInfo = "strake password with second factor v1"
)

// Bounds of a password, in characters.
const minPassword, maxPassword = 8, 256

// rememberFor is how long a verified password is accepted without another slow hash.
const rememberFor = 15 * time.Minute

// passwordRecord is a password as stored.
type passwordRecord struct {
	// Of is the creation time of the user. An earlier release leaves this record behind when it deletes the
	// user, and the password must not work for the next user of the name.
	Of   time.Time    `json:"of"`
	Hash PasswordHash `json:"hash"`         // Sum is sealed, so that the metadata alone allows no guessing
	NT   []byte       `json:"nt,omitempty"` // sealed; see SMB

	NeedsFactor bool `json:"needs_factor,omitempty"` // Sum is sealed with factorPasswordInfo
}

func (p passwordRecord) cipher(storeKey []byte) cipher.AEAD {
	if p.NeedsFactor {
		return sealed.Cipher(storeKey, p.Hash.Salt, factorPasswordInfo)
	}
	return sealed.Cipher(storeKey, p.Hash.Salt, passwordInfo)
}

// sealed returns the record with its hash encrypted for storage.
func (p passwordRecord) sealed(storeKey []byte, name string) passwordRecord {
	p.Hash.Sum = p.cipher(storeKey).Seal(nil, sealed.Nonce(0, true), p.Hash.Sum, []byte(name))
	return p
}

// unsealed decrypts the hash of a stored record. For a zero or damaged record it returns one that never
// matches.
func (p passwordRecord) unsealed(storeKey []byte, name string) PasswordHash {
	hash := p.Hash
	var err error
	if hash.Sum, err = p.cipher(storeKey).Open(nil, sealed.Nonce(0, true), hash.Sum, []byte(name)); err != nil {
		return unmatchable()
	}
	return hash
}

// password returns a user's password record, and whether it exists and belongs to the current user of the name.
func (s *state) password(name string) (passwordRecord, bool) {
	p, ok := s.passwords[name]
	u, there := s.users[name]
	return p, ok && there && p.Of.Equal(u.Created)
}

// HasPassword reports whether a user has a password.
func (t *Table) HasPassword(name string) bool {
	_, ok := t.state().password(name)
	return ok
}

// Hasher returns the table's password hasher. Other packages share it, so that its limits apply to the whole
// server.
func (t *Table) Hasher() *Hasher { return &t.hasher }

// CheckPassword returns fsapi.Invalid if a new password is too short, too long, or equal to the user name.
func CheckPassword(name, password string) error {
	switch n := utf8.RuneCountInString(password); {
	case n < minPassword:
		return fsapi.Errorf(fsapi.Invalid, "a password needs at least %d characters", minPassword)
	case n > maxPassword:
		return fsapi.Errorf(fsapi.Invalid, "a password has at most %d characters", maxPassword)
	case strings.EqualFold(name, password):
		return fsapi.Errorf(fsapi.Invalid, "the password must differ from the name")
	}
	return nil
}

// SetPassword sets a user's password, and ends the sessions that used the old one. Access keys and a second
// factor are kept. It returns the error of CheckPassword, fsapi.NotExist for an unknown user, or fsapi.Busy if
// the hasher is overloaded.
func (t *Table) SetPassword(ctx context.Context, name, password string) error {
	if err := CheckPassword(name, password); err != nil {
		return err
	}
	hash, err := t.hasher.Hash(ctx, password)
	if err != nil {
		return err
	}
	t.changing.Lock()
	defer t.changing.Unlock()
	u, ok := t.state().users[name]
	if !ok {
		return noUser(name)
	}
	return t.putPassword(ctx, &u, password, hash)
}

// putPassword stores the hash of a password. REQUIRES changing.
func (t *Table) putPassword(ctx context.Context, u *User, password string, hash PasswordHash) error {
	p := passwordRecord{Of: u.Created, Hash: hash}
	if _, p.NeedsFactor = t.state().factor(u.Name); !p.NeedsFactor {
		p.NT = SMBOf(t).seal(u.Name, password, hash.Salt)
	}
	return t.put(ctx, passwordPrefix+u.Name, p.sealed(t.storeKey, u.Name))
}

// VerifyPassword checks the password of a user who has signed in already, with the errors of SignIn. It takes no
// secret of an access key, and asks for no second factor.
func (t *Table) VerifyPassword(ctx context.Context, name, password, from string) error {
	_, err := t.byPassword(ctx, name, password, from)
	return err
}

// byPassword verifies a password and returns the user's identity. The caller must still refuse an identity for
// which LacksSecondFactor is true.
func (t *Table) byPassword(ctx context.Context, name, password, from string) (*Identity, error) {
	s, err := t.freshState()
	if err != nil {
		return nil, err
	}
	name = s.resolveName(name)
	p, has := s.password(name)
	if !has || s.users[name].Disabled {
		p = passwordRecord{}
	}
	// The salt is included so that a guess that was wrong is checked again after the password has changed.
	a := Attempt{From: from, Name: name, Secret: fmt.Sprintf("%x %s", p.Hash.Salt, password)}
	if err := t.guard.Admit(a); err != nil {
		return nil, err
	}
	right := false
	if len(s.passwords) > 0 && !t.guard.Repeats(a) { // a wrong name takes as long as a wrong password
		if right, err = t.verify(ctx, a, &p, fromLatin1(password)); err != nil {
			return nil, err
		}
	}
	if !right {
		return nil, t.guard.Failed(ctx, a, errWrongSecret)
	}
	t.guard.Passed(from)
	SMBOf(t).backfill(ctx, name, fromLatin1(password), &p)
	who, err := s.user(name, p.Of)
	if err != nil {
		return nil, err
	}
	who.proof.password = p.Hash.Salt
	return who, nil
}

// verify reports whether a password is that of a record, which may be zero.
func (t *Table) verify(ctx context.Context, a Attempt, p *passwordRecord, password string) (bool, error) {
	name := a.Name
	known := func() bool { return t.recent.has(name, p.Hash.Salt, password, t.clock.Now()) }
	if known() {
		return true, nil
	}
	release, err := t.hasher.acquire(ctx)
	if err != nil {
		return false, err
	}
	defer release()
	if err := t.guard.Admit(a); err != nil { // the limit may have been reached while this call waited
		return false, err
	}
	if known() { // a file manager begins with many requests at once
		return true, nil
	}
	hash := p.unsealed(t.storeKey, name)
	if !hash.matches(password) {
		return false, nil
	}
	t.recent.add(name, hash.Salt, password, t.clock.Now())
	return true, nil
}

// passwordIdentity returns the identity of a user who signed in with a password. salts must equal the current
// salt of the password followed by that of any second factor, or the error is fsapi.Unauthorized.
func (s *state) passwordIdentity(name string, created time.Time, salts []byte) (*Identity, error) {
	who, err := s.user(name, created)
	if err != nil {
		return nil, err
	}
	p, ok := s.password(name)
	f, hasFactor := s.factor(name)
	switch {
	case ok && bytes.Equal(salts, slices.Concat(p.Hash.Salt, f.Salt)):
	case hasFactor && bytes.Equal(salts, p.Hash.Salt):
		return nil, fsapi.Errorf(fsapi.Unauthorized,
			"%s has a second factor, so the password works only in the console: make an app password there, under Devices", name)
	default:
		return nil, fsapi.Errorf(fsapi.Unauthorized, "the password or the second factor of %s was changed: sign in again", name)
	}
	who.proof.password = salts
	return who, nil
}

// fromLatin1 converts text to UTF-8 unless it is valid already. Some WebDAV clients send names and passwords in
// ISO 8859-1.
func fromLatin1(text string) string {
	if utf8.ValidString(text) {
		return text
	}
	runes := make([]rune, len(text))
	for i := range len(text) {
		runes[i] = rune(text[i])
	}
	return string(runes)
}

// recentPasswords remembers the right passwords of the last minutes, because WebDAV sends one with each request.
// It keeps a MAC under a key that is only in memory. The zero value is ready.
type recentPasswords struct {
	mu   sync.Mutex
	key  []byte                    // guarded by mu
	seen map[string]recentPassword // by user; guarded by mu
}

type recentPassword struct {
	mac   []byte
	until time.Time
}

// mac returns the MAC of a password and its record's salt. REQUIRES mu.
func (r *recentPasswords) mac(salt []byte, password string) []byte {
	if r.key == nil {
		r.key, r.seen = []byte(rand.Text()), map[string]recentPassword{}
	}
	h := hmac.New(sha256.New, r.key)
	h.Write(salt)
	h.Write([]byte(password))
	return h.Sum(nil)
}

func (r *recentPasswords) has(name string, salt []byte, password string, now time.Time) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	mac := r.mac(salt, password)
	return len(salt) > 0 && hmac.Equal(mac, r.seen[name].mac) && now.Before(r.seen[name].until)
}

func (r *recentPasswords) add(name string, salt []byte, password string, now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	mac := r.mac(salt, password)
	for user, p := range r.seen {
		if !now.Before(p.until) {
			delete(r.seen, user)
		}
	}
	r.seen[strings.Clone(name)] = recentPassword{mac, now.Add(rememberFor)}
}

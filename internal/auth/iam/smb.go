package iam

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/hex"
	"slices"
	"strings"
	"time"
	"unicode/utf16"

	"golang.org/x/crypto/md4" //nolint:staticcheck // NTLM is defined with it

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/namekey"
	"github.com/strakefs/strake/internal/core/sealed"
)

// smbRecord names the JSON boolean that enables storing NT hashes.
const smbRecord = RecordPrefix + "smb"

// ntInfo is the HKDF info for the keys that seal NT hashes.
const ntInfo = "strake nt hash v1"

// SMB manages the NT hashes of passwords, which NTLM authentication needs. An NT hash is unsalted and fast to
// crack, so it is stored only while SMB is enabled. It cannot be derived from the Argon2id hash, so an older
// password gets one at its next sign-in.
type SMB struct{ t *Table }

// SMBOf returns the NT hashes of a table.
func SMBOf(t *Table) SMB { return SMB{t} }

// SMBUser describes an enabled user for Samba's account database.
type SMBUser struct {
	Name   string
	Origin string // see Identity.Origin
	NTHash string // in hexadecimal; empty: not known
	// SecondFactor says that NTHash is not that of the password, but of the app password named SMB.
	SecondFactor bool
}

// Enable turns the storing of NT hashes on or off. Turning it off deletes the existing hashes.
func (m SMB) Enable(ctx context.Context, on bool) error {
	t := m.t
	t.changing.Lock()
	defer t.changing.Unlock()
	if t.state().smb != on {
		if err := t.put(ctx, smbRecord, on); err != nil {
			return err
		}
	}
	for name, p := range t.state().passwords {
		if on || p.NT == nil {
			continue
		}
		p.NT = nil
		if err := t.put(ctx, passwordPrefix+name, p); err != nil {
			return err
		}
	}
	return nil
}

// Users returns the enabled users, oldest first. It returns nil and false while SMB is disabled.
func (m SMB) Users() (list []SMBUser, enabled bool) {
	s := m.t.state()
	if !s.smb {
		return nil, false
	}
	users := sorted(s.users)
	slices.SortStableFunc(users, func(a, b User) int { return a.Created.Compare(b.Created) })
	for _, u := range users {
		if u.Disabled {
			continue
		}
		one := SMBUser{Name: u.Name, Origin: s.identity(&u).Origin()}
		if _, one.SecondFactor = s.factor(u.Name); one.SecondFactor {
			one.NTHash = m.appPasswordHash(u.Name)
		} else if p, ok := s.password(u.Name); ok && p.NT != nil {
			// A damaged hash is treated as missing.
			hash, _ := sealed.Cipher(m.t.storeKey, p.Hash.Salt, ntInfo).Open(nil, sealed.Nonce(0, true), p.NT, []byte(u.Name))
			one.NTHash = hex.EncodeToString(hash)
		}
		list = append(list, one)
	}
	return list, true
}

// seal returns the value of passwordRecord.NT, or nil while SMB is disabled.
func (m SMB) seal(name, password string, salt []byte) []byte {
	if !m.t.state().smb {
		return nil
	}
	return sealed.Cipher(m.t.storeKey, salt, ntInfo).Seal(nil, sealed.Nonce(0, true), ntHash(namekey.Normal(password)), []byte(name))
}

func ntHash(password string) []byte {
	h := md4.New()
	for _, unit := range utf16.Encode([]rune(password)) {
		h.Write(binary.LittleEndian.AppendUint16(nil, unit))
	}
	return h.Sum(nil)
}

// appPasswordHash returns the NT hash of the user's newest working app password named SMB. Samba allows only
// one password for each account.
func (m SMB) appPasswordHash(user string) (hash string) {
	var newest time.Time
	for _, k := range m.t.Keys(user) {
		if k.Device == "" || !strings.EqualFold(k.Note, "SMB") || k.Created.Before(newest) {
			continue
		}
		if secret, _, err := m.t.Key(k.ID); err == nil {
			hash, newest = hex.EncodeToString(ntHash(secret)), k.Created
		}
	}
	return hash
}

// backfill adds a missing NT hash to the record of a password that has just been verified.
func (m SMB) backfill(ctx context.Context, name, password string, checked *passwordRecord) {
	t := m.t
	if checked.NT != nil || checked.NeedsFactor || !t.state().smb {
		return
	}
	t.changing.Lock()
	defer t.changing.Unlock()
	if p, ok := t.state().password(name); ok && p.NT == nil && !p.NeedsFactor && bytes.Equal(p.Hash.Salt, checked.Hash.Salt) {
		p.NT = m.seal(name, password, p.Hash.Salt)
		_ = t.put(ctx, passwordPrefix+name, p) // fails except on the leader, which handles sign-ins to the console
	}
}

// InVolume returns a copy of the identity with access to all files of one volume and nothing else, regardless
// of the user's policies. It is used for the volume with the user's Time Machine backups.
func (who *Identity) InVolume(volume string) (*Identity, error) {
	d, err := (&Share{Write: true}).document(Folder{Bucket: volume})
	c := who.Own()
	c.policies, c.hasHome, c.Cred = []*Document{d}, false, &fsapi.Cred{} // root owns a new volume
	return c, err
}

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
	"github.com/strakefs/strake/internal/core/sealed"
)

// smbRecord says whether NT hashes are kept, as a JSON boolean.
const smbRecord = RecordPrefix + "smb"

// ntInfo tells the keys that seal NT hashes from those of other things.
const ntInfo = "strake nt hash v1"

// SMB keeps the NT hashes of passwords, which SMB authenticates with. Such a hash has no salt and is fast to
// guess, so it is kept only while enabled. It cannot be made from the usual hash: a password from before gets
// one at its next sign-in.
type SMB struct{ t *Table }

// SMBOf returns the NT hashes of a table.
func SMBOf(t *Table) SMB { return SMB{t} }

// SMBUser is an enabled user.
type SMBUser struct {
	Name   string
	Origin string // see Identity.Origin
	NTHash string // in hexadecimal; empty: not known
	// SecondFactor says that NTHash is not that of the password, but of the app password named SMB.
	SecondFactor bool
}

// Enable begins to keep NT hashes, or ends it and removes those that there are.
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

// Users are the enabled users, the oldest first; none unless NT hashes are kept.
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
			hash, _ := sealed.Cipher(m.t.storeKey, p.Hash.Salt, ntInfo).Open(nil, sealed.Nonce(0, true), p.NT, []byte(u.Name)) // a damaged one is not known
			one.NTHash = hex.EncodeToString(hash)
		}
		list = append(list, one)
	}
	return list, true
}

// seal is passwordRecord.NT for a password with a salt; nil unless NT hashes are kept.
func (m SMB) seal(name, password string, salt []byte) []byte {
	if !m.t.state().smb {
		return nil
	}
	return sealed.Cipher(m.t.storeKey, salt, ntInfo).Seal(nil, sealed.Nonce(0, true), ntHash(password), []byte(name))
}

func ntHash(password string) []byte {
	h := md4.New()
	for _, unit := range utf16.Encode([]rune(password)) {
		h.Write(binary.LittleEndian.AppendUint16(nil, unit))
	}
	return h.Sum(nil)
}

// appPasswordHash is SMBUser.NTHash of a user's newest working app password named SMB. Samba has one password
// for each account.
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

// learn adds the NT hash to the record of a password that was found right, if it lacks one.
func (m SMB) learn(ctx context.Context, name, password string, checked *passwordRecord) {
	t := m.t
	if checked.NT != nil || checked.NeedsFactor || !t.state().smb {
		return
	}
	t.changing.Lock()
	defer t.changing.Unlock()
	if p, ok := t.state().password(name); ok && p.NT == nil && !p.NeedsFactor && bytes.Equal(p.Hash.Salt, checked.Hash.Salt) {
		p.NT = m.seal(name, password, p.Hash.Salt)
		_ = t.put(ctx, passwordPrefix+name, p) // only the leader can store it, and the console's sign-in comes there
	}
}

// InVolume is the user with all files of one volume, and nothing else, whatever their policies say. It is for the
// volume that has their Time Machine backups.
func (who *Identity) InVolume(volume string) (*Identity, error) {
	d, err := (&Share{Write: true}).document(Folder{Bucket: volume})
	c := who.Own()
	c.docs, c.home, c.Cred = []*Document{d}, false, &fsapi.Cred{} // root owns a new volume
	return c, err
}

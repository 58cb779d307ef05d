package iam

import (
	"bytes"
	"context"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base32"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/pquerna/otp/hotp"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/sealed"
	"github.com/strakefs/strake/internal/core/shell"
)

// factorPrefix and a user name form the name of a factorRecord.
const factorPrefix = RecordPrefix + "second-factor/"

// factorInfo is the HKDF info for the keys that seal TOTP secrets.
const factorInfo = "strake second factor v1"

// The TOTP parameters that every authenticator app supports (RFC 6238, with SHA-1).
const (
	codeDigits   = 6
	codePeriod   = 30 // seconds
	factorKeyLen = 20 // bytes

	recoveryCodes   = 10
	recoveryCodeLen = 16 // base 32 characters; 80 bits need no throttling
)

// After freeFailures consecutive wrong codes, codes are refused for a time that doubles with each further
// failure.
const firstCodeWait, lastCodeWait = 30 * time.Second, time.Hour

// factorRecord is a stored second factor. The last used time step and the failure count are stored with it, so
// that neither a restart nor another node allows a replay or resets the throttling.
type factorRecord struct {
	Of       time.Time `json:"of"` // as in passwordRecord
	Salt     []byte    `json:"salt"`
	Secret   []byte    `json:"secret"`   // sealed
	Recovery [][]byte  `json:"recovery"` // see recoveryMAC; the unused ones
	LastStep uint64    `json:"last_step"`
	Failures int       `json:"failures,omitempty"` // since the last right code
	FailedAt time.Time `json:"failed_at,omitzero"`
}

// factor returns the user's second factor. It ignores one that an earlier user of the name left behind.
func (s *state) factor(name string) (factorRecord, bool) {
	f, ok := s.factors[name]
	if u, there := s.users[name]; !ok || !there || !f.Of.Equal(u.Created) {
		return factorRecord{}, false
	}
	return f, true
}

// LacksSecondFactor reports whether the user has a second factor, and this identity did not pass it: it is that of
// an access key, an app password or temporary credentials. It must not manage the account.
func (who *Identity) LacksSecondFactor() bool {
	if who.state == nil {
		return false
	}
	f, has := who.state.factor(who.Name)
	return has && !bytes.HasSuffix(who.proof.password, f.Salt)
}

// SecondFactors are the time-based one-time passwords (TOTP) of users. The password of a user who has one works only
// together with a code, and so only in the console.
//
// Methods that take a password check it as Table.VerifyPassword does. Their parameter from is the client's
// address.
type SecondFactors struct{ t *Table }

// SecondFactorsOf returns the second factors of a table.
func SecondFactorsOf(t *Table) SecondFactors { return SecondFactors{t} }

// Status reports whether a user has a second factor, and how many of its recovery codes are unused.
func (m SecondFactors) Status(name string) (has bool, recoveryCodes int) {
	f, has := m.t.state().factor(name)
	return has, len(f.Recovery)
}

// Enable adds a second factor to a user, and returns its recovery codes. secret is 20 bytes in base 32, and
// code must be a current code for it, or the error is fsapi.Invalid. Sessions that used the password end. It
// returns fsapi.Exist if the user has a second factor already.
func (m SecondFactors) Enable(ctx context.Context, name, password, secret, code, from string) ([]string, error) {
	t := m.t
	if key, err := base32.StdEncoding.DecodeString(secret); err != nil || len(key) != factorKeyLen {
		return nil, fsapi.InField("secret", fsapi.Errorf(fsapi.Invalid, "the secret must be %d bytes in base 32", factorKeyLen))
	}
	who, err := t.byPassword(ctx, name, password, from)
	if err != nil {
		return nil, err
	}
	step, ok := stepOf(secret, normalizeCode(code), t.clock.Now())
	if !ok {
		return nil, fsapi.InField("code", fsapi.Errorf(fsapi.Invalid,
			"this is not the code that the app shows now. If it is, check the clocks of the phone and the server"))
	}
	hash, err := t.hasher.Hash(ctx, password) // the new salt ends connections on nodes of earlier releases, too
	if err != nil {
		return nil, err
	}
	t.changing.Lock()
	defer t.changing.Unlock()
	if _, has := t.state().factor(who.Name); has {
		return nil, fsapi.Errorf(fsapi.Exist, "%s has a second factor already: remove it first", who.Name)
	}
	if _, err := t.Current(who); err != nil {
		return nil, err
	}
	u := t.state().users[who.Name]
	f := factorRecord{Of: u.Created, Salt: make([]byte, saltLen), LastStep: step}
	rand.Read(f.Salt)
	f.Secret = sealed.Cipher(t.storeKey, f.Salt, factorInfo).Seal(nil, sealed.Nonce(0, true), []byte(secret), []byte(u.Name))
	codes := f.newRecoveryCodes(secret)
	// Reseal the password first. While the factor exists, an earlier release must not accept the password
	// alone.
	p := passwordRecord{Of: u.Created, Hash: hash, NeedsFactor: true}
	if err := t.put(ctx, passwordPrefix+u.Name, p.sealed(t.storeKey, u.Name)); err != nil {
		return nil, err
	}
	if err := t.put(ctx, factorPrefix+u.Name, f); err != nil {
		return nil, err
	}
	return codes, nil
}

// Remove deletes a user's second factor, and ends the sessions that used it. It returns fsapi.NotExist if there
// is none.
func (m SecondFactors) Remove(ctx context.Context, name string) error {
	t := m.t
	t.changing.Lock()
	defer t.changing.Unlock()
	s := t.state()
	if _, ok := s.users[name]; !ok {
		return noUser(name)
	}
	p, _ := s.password(name)
	if _, has := s.factor(name); !has && !p.NeedsFactor { // a crash can leave NeedsFactor without a factor
		return noFactor(name)
	}
	if err := t.drop(ctx, factorPrefix+name); err != nil || !p.NeedsFactor {
		return err
	}
	p.Hash, p.NeedsFactor = p.unsealed(t.storeKey, name), false
	return t.put(ctx, passwordPrefix+name, p.sealed(t.storeKey, name))
}

func noFactor(name string) error {
	return fsapi.Errorf(fsapi.NotExist, "%s has no second factor", name)
}

// ReplaceRecoveryCodes returns new recovery codes and invalidates the old ones. It returns fsapi.NotExist if
// the user has no second factor.
func (m SecondFactors) ReplaceRecoveryCodes(ctx context.Context, name string) ([]string, error) {
	m.t.changing.Lock()
	defer m.t.changing.Unlock()
	f, secret, err := m.open(name)
	if err != nil {
		return nil, err
	}
	codes := f.newRecoveryCodes(secret)
	if err := m.t.put(ctx, factorPrefix+name, f); err != nil {
		return nil, err
	}
	return codes, nil
}

// SignIn is like Table.SignIn, but also takes a TOTP or recovery code, which it consumes. The code is ignored
// if none is needed. Errors about a wrong or missing code have the field "code", and occur only after a correct
// password.
func (m SecondFactors) SignIn(ctx context.Context, name, secret, code, from string) (*Identity, error) {
	who, err := m.t.byKeyOrPassword(ctx, name, secret, from)
	if err != nil || who.Key != "" || !who.LacksSecondFactor() {
		return who, err
	}
	if code = normalizeCode(code); code == "" {
		return nil, fsapi.InField("code", fsapi.Errorf(fsapi.Unauthorized, "enter the code from your authenticator app, or a recovery code"))
	}
	// A client that hangs up must not keep its guess from being counted.
	salt, err := m.useCode(context.WithoutCancel(ctx), who.Name, code)
	if errors.Is(err, fsapi.Unauthorized) {
		err = m.t.guard.Reject(ctx, from, err)
	}
	if err != nil {
		return nil, fsapi.InField("code", err)
	}
	return m.t.state().passwordIdentity(who.Name, who.proof.created, slices.Concat(who.proof.password, salt))
}

// useCode verifies and consumes a code, and returns the factor's salt. It stores the outcome of a TOTP code
// before revealing it, so a server that cannot count failures gives the same error for right and wrong codes.
func (m SecondFactors) useCode(ctx context.Context, name, code string) (salt []byte, err error) {
	t := m.t
	t.changing.Lock()
	defer t.changing.Unlock()
	f, secret, err := m.open(name)
	if err != nil {
		return nil, err
	}
	now := t.clock.Now()
	if len(code) != codeDigits {
		mac := recoveryMAC(secret, code)
		i := slices.IndexFunc(f.Recovery, func(unused []byte) bool { return hmac.Equal(unused, mac) })
		if i < 0 {
			return nil, fsapi.Errorf(fsapi.Unauthorized, "this is no code of %d digits, and no unused recovery code", codeDigits)
		}
		f.Recovery = slices.Delete(slices.Clone(f.Recovery), i, i+1)
	} else {
		if wait := f.wait(now); wait > 0 {
			return nil, fsapi.Errorf(fsapi.Busy,
				"too many wrong codes: wait %v, or use a recovery code. If they were not yours, somebody knows your password",
				wait.Round(time.Second))
		}
		step, ok := stepOf(secret, code, now)
		if !ok || step <= f.LastStep {
			f.Failures, f.FailedAt = f.Failures+1, now
			if err := t.put(ctx, factorPrefix+name, f); err != nil {
				return nil, err
			}
			return nil, fsapi.Errorf(fsapi.Unauthorized, "this code is wrong, or was used already: wait for the next one")
		}
		f.LastStep = step
	}
	f.Failures, f.FailedAt = 0, time.Time{}
	return f.Salt, t.put(ctx, factorPrefix+name, f)
}

// open returns a user's factor with its secret in base 32.
func (m SecondFactors) open(name string) (f factorRecord, secret string, err error) {
	f, has := m.t.state().factor(name)
	if !has {
		return f, "", noFactor(name)
	}
	text, err := sealed.Cipher(m.t.storeKey, f.Salt, factorInfo).Open(nil, sealed.Nonce(0, true), f.Secret, []byte(name))
	if err != nil {
		return f, "", fsapi.Errorf(fsapi.Corrupt,
			"the second factor of %s is damaged: run %s on the server", name, shell.Inline("strake user reset-second-factor %s", name))
	}
	return f, string(text), nil
}

// wait returns how much longer TOTP codes are refused. The result is not positive if they are accepted.
func (f *factorRecord) wait(now time.Time) time.Duration {
	if f.Failures < freeFailures || f.FailedAt.Sub(now) > lastCodeWait { // the latter: a clock was set back
		return 0
	}
	return f.FailedAt.Add(min(firstCodeWait<<min(f.Failures-freeFailures, 10), lastCodeWait)).Sub(now)
}

// stepOf returns the time step for which code is valid. It accepts one step either way, for typing delays and
// clock skew.
func stepOf(secret, code string, now time.Time) (uint64, bool) {
	present := uint64(now.Unix() / codePeriod)
	for _, step := range []uint64{present + 1, present, present - 1} {
		if hotp.Validate(code, step, secret) {
			return step, true
		}
	}
	return 0, false
}

// newRecoveryCodes replaces the recovery codes, and returns them formatted for display.
func (f *factorRecord) newRecoveryCodes(secret string) (codes []string) {
	f.Recovery = nil
	for range recoveryCodes {
		c := strings.ToLower(rand.Text()[:recoveryCodeLen])
		f.Recovery = append(f.Recovery, recoveryMAC(secret, c))
		codes = append(codes, c[:4]+"-"+c[4:8]+"-"+c[8:12]+"-"+c[12:])
	}
	return codes
}

func recoveryMAC(secret, code string) []byte {
	h := hmac.New(sha256.New, []byte(secret))
	h.Write([]byte("recovery code " + code))
	return h.Sum(nil)
}

// normalizeCode removes spaces and hyphens from a typed code, and converts it to lower case.
func normalizeCode(typed string) string {
	return strings.ToLower(strings.Join(strings.Fields(strings.ReplaceAll(typed, "-", " ")), ""))
}

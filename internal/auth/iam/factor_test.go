package iam_test

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/pquerna/otp/totp"

	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// The key of RFC 6238's examples, in base 32, and ann's password.
const factorSecret, annsPassword = "GEZDGNBVGY3TQOJQGEZDGNBVGY3TQOJQ", "her password"

func (r *rig) factors() iam.SecondFactors { return iam.SecondFactorsOf(r.Table) }

// code is what ann's app shows after d.
func (r *rig) code(d time.Duration) string {
	code, err := totp.GenerateCode(factorSecret, r.clock.Now().Add(d))
	r.ok(err)
	return code
}

// enrol gives ann a password and a second factor.
func (r *rig) enrol() (recovery []string) {
	r.Helper()
	r.ok(r.SetPassword(r.Context(), "ann", annsPassword))
	recovery, err := r.factors().Enable(r.Context(), "ann", annsPassword, factorSecret, r.code(0), here)
	r.ok(err)
	return recovery
}

func (r *rig) withCode(code string) error {
	_, err := r.factors().SignIn(r.Context(), "Ann", annsPassword, code, here)
	return err
}

// Each code works once, also on a server that has only the records, as after a failover.
func TestCodesWorkOnce(t *testing.T) {
	r := newRig(t)
	r.user("ann")
	recovery := r.enrol()
	r.fails(fsapi.Unauthorized, r.withCode(r.code(0))) // that of the enrolment
	r.clock.Advance(5 * time.Minute)
	r.fails(fsapi.Unauthorized, r.withCode(r.code(-time.Minute)))
	r.fails(fsapi.Unauthorized, r.withCode(r.code(time.Minute)))
	_, err := r.factors().SignIn(t.Context(), "ann", "not her password", r.code(0), here)
	r.fails(fsapi.Unauthorized, err)
	for _, code := range []string{r.code(-30 * time.Second), r.code(0)[:3] + " " + r.code(0)[3:], strings.ToUpper(recovery[3])} {
		r.ok(r.withCode(code))
		r.open()
		r.fails(fsapi.Unauthorized, r.withCode(code))
	}
	if _, left := r.factors().Status("ann"); left != 9 {
		t.Errorf("%d recovery codes are left", left)
	}
	fresh, err := r.factors().ReplaceRecoveryCodes(t.Context(), "ann")
	r.ok(err)
	r.fails(fsapi.Unauthorized, r.withCode(recovery[0]))
	r.ok(r.withCode(fresh[0]))

	stored := r.records["iam/second-factor/ann"]
	for _, secret := range []string{factorSecret, "12345678901234567890", strings.ReplaceAll(fresh[1], "-", "")} {
		if bytes.Contains(stored, []byte(secret)) || bytes.Contains(stored, []byte(base64.StdEncoding.EncodeToString([]byte(secret))[:16])) {
			t.Errorf("%s is stored in the clear", secret)
		}
	}
}

// Somebody who knows the password gets few guesses a day, whatever their addresses and however often the server starts.
func TestGuessingCodes(t *testing.T) {
	r := newRig(t)
	r.user("ann")
	recovery := r.enrol()
	failures := func() int {
		var f struct{ Failures int }
		r.ok(json.Unmarshal(r.records["iam/second-factor/ann"], &f))
		return f.Failures
	}
	for range 4 * 60 {
		r.clock.Advance(time.Minute)
		if _, err := r.factors().SignIn(t.Context(), "ann", annsPassword, "abcdef", here); err == nil {
			t.Fatal("a wrong code signs in")
		}
	}
	if n := failures(); n < 10 || n > 15 {
		t.Errorf("%d guesses were checked in four hours", n)
	}
	r.open()
	_, err := r.factors().SignIn(t.Context(), "ann", annsPassword, r.code(0), there)
	r.fails(fsapi.Busy, err)
	r.ok(r.withCode(recovery[0]))
	r.ok(r.withCode(r.code(0)))
}

func TestPasswordAloneOpensNothing(t *testing.T) {
	r, ctx := newRig(t), t.Context()
	r.user("ann")
	r.ok(iam.SMBOf(r.Table).Enable(ctx, true))
	alone := func() (*iam.Identity, error) { return r.SignIn(ctx, "ann", annsPassword, here) }
	ntHash := func() string {
		users, _ := iam.SMBOf(r.Table).Users()
		return users[0].NTHash
	}
	r.ok(r.SetPassword(ctx, "ann", annsPassword))
	before, err := alone()
	r.ok(err)
	ofPassword := ntHash()
	_, err = r.factors().Enable(ctx, "ann", annsPassword, factorSecret, r.code(time.Hour), here)
	r.fails(fsapi.Invalid, err)
	recovery, err := r.factors().Enable(ctx, "ann", annsPassword, factorSecret, r.code(0), here)
	r.ok(err)
	_, err = r.Current(before)
	r.fails(fsapi.Unauthorized, err)

	var passed *iam.Identity
	for _, code := range recovery[:2] { // the second time after a new password was set
		_, err = alone()
		r.fails(fsapi.Unauthorized, err)
		if passed, err = r.factors().SignIn(ctx, "ann", annsPassword, code, here); err != nil || ntHash() != "" {
			t.Fatalf("NT hash %q, %v", ntHash(), err)
		}

		// An earlier release knows neither the factor's record nor the field that says how the hash is sealed.
		old := &rig{TB: t, records: maps.Clone(r.records), clock: r.clock}
		delete(old.records, "iam/second-factor/ann")
		old.records["iam/password/ann"] = bytes.Replace(old.records["iam/password/ann"], []byte("needs_factor"), []byte("unknown"), 1)
		old.open()
		_, err = old.SignIn(ctx, "ann", annsPassword, here)
		r.fails(fsapi.Unauthorized, err)
		if users, _ := iam.SMBOf(old.Table).Users(); users[0].NTHash != "" {
			t.Error("an earlier release finds an NT hash")
		}
		if code == recovery[0] {
			r.ok(r.SetPassword(ctx, "ann", annsPassword))
		}
	}

	_, err = r.CreateKey(ctx, iam.AccessKey{User: "ann", Device: "app", Note: "smb", Secret: "password"})
	r.ok(err)
	if got := ntHash(); got != "8846f7eaee8fb117ad06bdd830b7586c" {
		t.Errorf("the NT hash of the app password is %q", got)
	}

	r.ok(r.factors().Remove(ctx, "ann"))
	_, err = r.Current(passed)
	r.fails(fsapi.Unauthorized, err)
	if _, err = alone(); err != nil || ntHash() != ofPassword {
		t.Errorf("without the factor: NT hash %q, %v", ntHash(), err)
	}

	// A later user of the name has no factor, even if an earlier release left its record.
	r.enrol()
	left := r.records["iam/second-factor/ann"]
	r.ok(r.DeleteUser(ctx, "ann"))
	if r.records["iam/second-factor/ann"] != nil {
		t.Error("the factor outlives its user")
	}
	r.records["iam/second-factor/ann"] = left
	r.open()
	r.ok(r.CreatePerson(ctx, iam.User{Name: "ann"}, annsPassword))
	_, err = alone()
	r.ok(err)
}

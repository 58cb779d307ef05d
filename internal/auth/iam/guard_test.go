package iam_test

import (
	"crypto/rand"
	"slices"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/core/fsapi"
)

const here, there = "192.0.2.1", "198.51.100.1"

func (r *rig) guess(from string) error {
	_, err := r.SignIn(r.Context(), "ann", rand.Text(), from)
	return err
}

// wrongSignature reports whether the signature was checked.
func (r *rig) wrongSignature(key, from string) bool {
	a := iam.Attempt{From: from, Name: key}
	return r.Guard().Admit(a) == nil && r.Guard().Failed(r.Context(), a, fsapi.Unauthorized) != nil
}

func TestSignIn(t *testing.T) {
	r := newRig(t)
	r.user("ann")
	r.user("bob")
	k, err := r.CreateKey(t.Context(), iam.AccessKey{User: "ann"})
	r.ok(err)
	for _, name := range []string{"ann", k.ID} {
		who, err := r.SignIn(t.Context(), name, k.Secret, here)
		r.ok(err)
		if who.Name != "ann" || who.Key != k.ID {
			t.Errorf("%s signs in as %s with %s", name, who.Name, who.Key)
		}
	}
	for _, c := range [][2]string{{"bob", k.Secret}, {"", k.Secret}, {"ann", ""}, {"eve", "x"}} {
		_, err := r.SignIn(t.Context(), c[0], c[1], here)
		r.fails(fsapi.Unauthorized, err)
	}
	r.ok(r.DisableKey(t.Context(), k.ID, true))
	_, err = r.SignIn(t.Context(), "ann", k.Secret, here)
	r.fails(fsapi.Unauthorized, err)
}

// Wrong attempts are answered later and later; with too many answers due, no more are
// tried, not even right ones. Other addresses notice nothing.
func TestGuessing(t *testing.T) {
	r := newRig(t)
	r.user("ann")
	k, err := r.CreateKey(t.Context(), iam.AccessKey{User: "ann", Secret: "a chosen secret"})
	r.ok(err)
	r.ok(r.SetPassword(t.Context(), "ann", "her password"))
	for range 5 {
		r.fails(fsapi.Unauthorized, r.guess(here))
	}
	if len(r.clock.waits) != 0 {
		t.Errorf("people who mistype wait %v", r.clock.waits)
	}
	for range 3 {
		r.fails(fsapi.Unauthorized, r.guess(here))
		r.clock.Advance(r.clock.waits[len(r.clock.waits)-1])
	}
	if want := []time.Duration{100 * time.Millisecond, 200 * time.Millisecond, 400 * time.Millisecond}; !slices.Equal(r.clock.waits, want) {
		t.Errorf("waits of %v, want %v", r.clock.waits, want)
	}

	tries := 0
	for ; fsapi.KindOf(err) != fsapi.Busy; tries++ { // all at once: the clock stands
		if err = r.guess(here); tries > 100 {
			t.Fatal("guesses at once are never refused")
		}
	}
	_, err = r.SignIn(t.Context(), "ann", k.Secret, here)
	r.fails(fsapi.Busy, err)
	_, err = r.SignIn(t.Context(), "Ann", "her password", here)
	r.fails(fsapi.Busy, err)
	_, err = r.SignIn(t.Context(), "ann", k.Secret, there)
	r.ok(err)
	r.clock.Advance(time.Minute)
	_, err = r.SignIn(t.Context(), "ann", k.Secret, here)
	r.ok(err)
}

// Who has an account does not guess faster by signing in between the guesses.
func TestGuessingWithAnAccount(t *testing.T) {
	r := newRig(t)
	for range 100 {
		r.wrongSignature("key", here)
		r.Guard().Passed(here)
		if len(r.clock.waits) > 0 {
			r.clock.Advance(r.clock.waits[len(r.clock.waits)-1])
		}
	}
	if n := len(r.clock.waits); n < 85 {
		t.Errorf("%d of 100 guesses waited", n)
	}
}

// An address of IPv6 is one of many that a client has.
func TestGuessingFromANetwork(t *testing.T) {
	r := newRig(t)
	for _, from := range []string{"2001:db8::1", "2001:db8::2", "2001:db8::3", "2001:db8::4", "2001:db8::5", "2001:db8::6"} {
		r.wrongSignature("key", from)
	}
	if len(r.clock.waits) != 1 {
		t.Errorf("six failures from one network wait %v", r.clock.waits)
	}
	r.wrongSignature("key", "2001:db8:0:1::1")
	if len(r.clock.waits) != 1 {
		t.Error("another network waits, too")
	}
}

// Programs that retry what was once right lock nobody out at their address, not even their own user.
func TestStaleCredentials(t *testing.T) {
	r, ctx := newRig(t), t.Context()
	r.user("ann")
	r.ok(r.SetPassword(ctx, "ann", "her password"))
	chosen, err := r.CreateKey(ctx, iam.AccessKey{User: "ann", Secret: "a chosen secret"})
	r.ok(err)
	for range 100 { // all at once: the clock stands
		for _, c := range [][2]string{{"ann", "her former password"}, {"SKDELETED", "its secret"}} {
			if _, err := r.SignIn(ctx, c[0], c[1], here); err == nil {
				t.Fatal("a wrong secret signs in")
			}
		}
		_ = r.Guard().Reject(ctx, here, fsapi.Unauthorized)
		r.wrongSignature("key with a new secret", here)
	}
	r.fails(fsapi.Busy, r.Guard().Reject(ctx, here, fsapi.Unauthorized))
	r.fails(fsapi.Unauthorized, r.guess(here)) // she mistypes
	for _, secret := range []string{"her password", chosen.Secret} {
		_, err = r.SignIn(ctx, "ann", secret, here)
		r.ok(err)
	}

	// What was wrong is checked again once it can be right.
	r.ok(r.SetPassword(ctx, "ann", "her former password"))
	for _, disabled := range []bool{true, false} {
		r.ok(r.SetUser(ctx, "ann", func(u *iam.User) { u.Disabled = disabled }))
		if _, err = r.SignIn(ctx, "ann", "her former password", here); (err != nil) != disabled {
			t.Errorf("disabled: %v: %v", disabled, err)
		}
	}
}

// Guesses at many names share one rate. Secrets that the server drew work meanwhile.
func TestGuessingAtManyNames(t *testing.T) {
	r := newRig(t)
	r.user("ann")
	checked := 0
	for range 600 {
		for range 20 {
			if r.wrongSignature(rand.Text(), here) {
				checked++
			}
		}
		r.clock.Advance(time.Second)
	}
	if most := 600/3 + 32; checked > most {
		t.Errorf("%d guesses were checked in ten minutes, want at most %d", checked, most)
	}
	for r.wrongSignature("ann", here) {
	}
	for _, k := range []iam.AccessKey{{User: "ann"}, {User: "ann", Device: "app", Secret: "7g4kd-0wq2m-x9c1e-hh3rt"}} {
		k, err := r.CreateKey(t.Context(), k)
		r.ok(err)
		_, err = r.SignIn(t.Context(), "ann", k.Secret, here)
		r.ok(err)
	}
}

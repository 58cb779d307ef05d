package iam_test

import (
	"bytes"
	"encoding/json"
	"strconv"
	"testing"
	"time"

	"golang.org/x/crypto/argon2"

	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/core/fsapi"
)

func TestPersonName(t *testing.T) {
	for typed, want := range map[string]string{
		"Anna": "anna", " Jürgen  Maier ": "juergen-maier", "Ju\u0308rgen": "juergen", "Zoë": "zoe", "Rene\u0301": "rene", "O'Neil": "oneil",
		"李": "李", "Андрей": "андрей", "Андреи\u0306": "андрей", "ΝΊΚΟΣ": "νίκος", "प्रिया": "प्रिया", "Nguyễn": "nguyen", "Łukasz Žák": "lukasz-zak", "a\u202eb": "", "\u3164": "",
		"": "", "a/b": "", ".strake": "", "-x": "", "a*b": "", "a name that is far too long to sign in with": "",
	} {
		if got, err := iam.PersonName(typed); got != want || (err == nil) != (want != "") {
			t.Errorf("%q: %q, %v; want %q", typed, got, err, want)
		}
	}
}

func TestPassword(t *testing.T) {
	r := newRig(t)
	ctx := t.Context()
	r.ok(r.CreatePerson(ctx, iam.User{Name: "ann"}, "first password"))
	for name, value := range r.records {
		if bytes.Contains(value, []byte("first password")) {
			t.Errorf("%s has the password", name)
		}
	}
	r.open()
	who, err := r.SignIn(ctx, "Ann", "first password", "192.0.2.1")
	r.ok(err)
	for i := range 5 {
		_, err = r.SignIn(ctx, "ann", "guess "+strconv.Itoa(i), "192.0.2.2")
		r.fails(fsapi.Unauthorized, err)
	}
	if !r.Guard().Throttled("192.0.2.2") {
		t.Error("guessing is not slowed")
	}
	r.ok(r.SetPassword(ctx, "ann", "second password"))
	_, err = r.Current(who)
	r.fails(fsapi.Unauthorized, err)
	_, err = r.SignIn(ctx, "ann", "first password", "192.0.2.1")
	r.fails(fsapi.Unauthorized, err)
}

// An earlier release deletes a user without their password and shares.
func TestSuccessorInheritsNoPasswordOrShare(t *testing.T) {
	r := newRig(t)
	ctx := t.Context()
	r.ok(r.CreatePerson(ctx, iam.User{Name: "ann"}, "first password"))
	r.ok(r.Shares().Put(ctx, iam.Share{Folder: iam.Folder{Bucket: "photos"}, To: iam.Recipient{User: "ann"}}))
	delete(r.records, "iam/user/ann")
	r.clock.Advance(1)
	r.open()
	who := r.user("ann")
	_, err := r.SignIn(ctx, "ann", "first password", "192.0.2.1")
	r.fails(fsapi.Unauthorized, err)
	r.fails(fsapi.Access, who.May(&iam.Request{Action: "s3:GetObject", Resource: "photos/a"}, nil, false))
}

// The leader of a further metadata group decides as the first one does.
func TestSharesArePortable(t *testing.T) {
	r := newRig(t)
	r.user("ann", `{"Statement": {"Effect": "Allow", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::v/d/*.jpg"}}`)
	r.user("bob")
	r.ok(r.Shares().Put(t.Context(), iam.Share{Folder: iam.Folder{Bucket: "v", Key: "d"}, By: "ann"}))
	bob, err := r.Identity("bob")
	r.ok(err)
	text, err := json.Marshal(bob.Portable())
	r.ok(err)
	var p iam.Portable
	r.ok(json.Unmarshal(text, &p))
	there, err := p.Identity()
	r.ok(err)
	r.ok(there.May(&iam.Request{Action: "s3:GetObject", Resource: "v/d/a.jpg"}, nil, false))
	r.fails(fsapi.Access, there.May(&iam.Request{Action: "s3:GetObject", Resource: "v/d/a.txt"}, nil, false))
}

func TestPortableKeepsCreationAndJoinTimes(t *testing.T) {
	r := newRig(t)
	r.ok(r.CreateGroup(t.Context(), iam.Group{Name: "team"}))
	r.ok(r.Shares().Put(t.Context(), iam.Share{Folder: iam.Folder{Bucket: "v", Key: "d"}, To: iam.Recipient{Group: "team"}}))
	start := r.clock.Now()
	r.clock.Advance(time.Hour)
	r.user("bob")
	r.clock.Advance(time.Hour)
	r.ok(r.SetUser(t.Context(), "bob", func(u *iam.User) { u.Groups = []string{"team"} }))
	bob, err := r.Identity("bob")
	r.ok(err)
	text, err := json.Marshal(bob.Portable())
	r.ok(err)
	var p iam.Portable
	r.ok(json.Unmarshal(text, &p))
	there, err := p.Identity()
	r.ok(err)
	for hour := range 3 {
		then, existed := there.AsOf(start.Add(time.Duration(hour)*time.Hour + time.Minute))
		if existed != (hour >= 1) || then.HasShares() != (hour >= 2) {
			t.Errorf("hour %d: existed %v, has the share %v", hour, existed, then.HasShares())
		}
	}
}

func TestPasswordInEitherEncoding(t *testing.T) {
	const composed, decomposed = "correct B\u00e4r", "correct Ba\u0308r"
	r := newRig(t)
	r.ok(r.CreatePerson(t.Context(), iam.User{Name: "ann"}, decomposed))
	for _, typed := range []string{composed, decomposed, decomposed + " "} {
		r.ok(r.VerifyPassword(t.Context(), "ann", typed, ""))
	}
	r.fails(fsapi.Unauthorized, r.VerifyPassword(t.Context(), "ann", "correct Bar", ""))

	// Earlier releases hashed what they got.
	for stored, typed := range map[string]string{decomposed: composed, decomposed + " ": decomposed + " "} {
		old := iam.PasswordHash{Passes: 1, MemoryKiB: 8, Salt: []byte("a salt")}
		old.Sum = argon2.IDKey([]byte(stored), old.Salt, 1, 8, 1, 32)
		if ok, err := r.Hasher().Verify(t.Context(), old, typed); !ok {
			t.Errorf("%+q for %+q: %v", typed, stored, err)
		}
	}
}

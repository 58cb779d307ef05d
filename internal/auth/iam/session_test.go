package iam_test

import (
	"strings"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/core/fsapi"
)

func (r *rig) issue(f iam.SessionRequest) iam.Temporary {
	r.Helper()
	if f.Life == 0 {
		f.Life = time.Hour
	}
	k, err := r.Issue(f)
	r.ok(err)
	return k
}

func (r *rig) refuses(k iam.Temporary) {
	r.Helper()
	_, _, err := r.Session(k.Token, k.ID)
	r.fails(fsapi.Unauthorized, err)
}

// Temporary credentials need no record: they work after a restart, until their end.
func TestSession(t *testing.T) {
	r := newRig(t)
	r.user("ann", document(all))
	k := r.issue(iam.SessionRequest{Name: "ann"})
	r.open()
	secret, who, err := r.Session(k.Token, k.ID)
	r.ok(err)
	if secret != k.Secret || who.Name != "ann" || who.Key != k.ID || !who.Expires.Equal(k.Expires) || who.Cred.Uid != 1000 {
		t.Errorf("%s, %+v", secret, who)
	}
	r.ok(who.May(&iam.Request{Action: "s3:PutObject", Resource: "b/k"}, nil, false))
	if strings.Contains(k.Token, "ann") || strings.Contains(k.Token, k.Secret) {
		t.Error("the token can be read")
	}

	other := r.issue(iam.SessionRequest{Name: "ann"})
	_, _, err = r.Session(k.Token, other.ID)
	r.fails(fsapi.Unauthorized, err)
	for _, token := range []string{"", "x", k.Token[1:], k.Token[:len(k.Token)-1] + "!", strings.Repeat("a", 100), strings.Repeat("a", 100_000)} {
		_, _, err := r.Session(token, k.ID)
		r.fails(fsapi.Unauthorized, err)
	}
	r.clock.Advance(time.Hour)
	r.refuses(k)
}

// A session's policy takes away and gives nothing.
func TestSessionPolicy(t *testing.T) {
	r := newRig(t)
	r.user("ann", document(getB))
	k := r.issue(iam.SessionRequest{Name: "ann", Policy: []byte(document(`{"Effect":"Allow","Action":"s3:*","Resource":"arn:aws:s3:::b/x/*"}`))})
	_, who, err := r.Session(k.Token, k.ID)
	r.ok(err)
	r.ok(who.May(&iam.Request{Action: "s3:GetObject", Resource: "b/x/1"}, nil, false))
	r.fails(fsapi.Access, who.May(&iam.Request{Action: "s3:GetObject", Resource: "b/y"}, nil, false))
	r.fails(fsapi.Access, who.May(&iam.Request{Action: "s3:PutObject", Resource: "b/x/1"}, nil, false))
	r.fails(fsapi.Access, who.May(&iam.Request{Action: "s3:GetObject", Resource: "b/y"}, nil, true))
	if err := who.May(&iam.Request{Action: "s3:GetObject", Resource: "b/y"}, nil, false); !strings.Contains(err.Error(), "a policy of its own") {
		t.Errorf("the refusal does not blame the key's policy: %v", err)
	}
}

// What becomes of a user holds for their sessions.
func TestSessionOfChangedUser(t *testing.T) {
	r := newRig(t)
	r.user("ann", document(all))
	k := r.issue(iam.SessionRequest{Name: "ann"})
	r.ok(r.SetUser(t.Context(), "ann", func(u *iam.User) { u.Disabled = true }))
	r.refuses(k)
	r.ok(r.SetUser(t.Context(), "ann", func(u *iam.User) { u.Disabled = false }))
	_, _, err := r.Session(k.Token, k.ID)
	r.ok(err)
	r.ok(r.DeleteUser(t.Context(), "ann"))
	r.refuses(k)
	r.clock.Advance(time.Minute)
	r.user("ann") // another person of the same name
	r.refuses(k)
}

func TestGuest(t *testing.T) {
	r := newRig(t)
	r.user("ann")
	k := r.issue(iam.SessionRequest{Name: "bob", Guest: &iam.Guest{Policies: []string{"readonly", "nothing"}, Uid: 7, Gid: 8}})
	_, who, err := r.Session(k.Token, k.ID)
	r.ok(err)
	if who.Name != "bob" || who.Cred.Uid != 7 || who.Cred.Gid != 8 {
		t.Errorf("%+v", who)
	}
	r.ok(who.May(&iam.Request{Action: "s3:GetObject", Resource: "b/y"}, nil, false))
	r.fails(fsapi.Access, who.May(&iam.Request{Action: "s3:PutObject", Resource: "b/y"}, nil, false))
	r.user("bob") // is not the guest
	r.refuses(k)
}

func TestWrongSessions(t *testing.T) {
	r := newRig(t)
	r.user("ann")
	for _, c := range []struct {
		f    iam.SessionRequest
		want fsapi.Kind
	}{
		{iam.SessionRequest{Name: "ann", Life: time.Minute}, fsapi.Invalid},
		{iam.SessionRequest{Name: "ann", Life: 24 * time.Hour}, fsapi.Invalid},
		{iam.SessionRequest{Name: "eve", Life: time.Hour}, fsapi.Unauthorized},
		{iam.SessionRequest{Name: strings.Repeat("a", 256), Life: time.Hour, Guest: &iam.Guest{Policies: []string{"readonly"}}}, fsapi.Invalid},
		{iam.SessionRequest{Name: "ann", Life: time.Hour, Guest: &iam.Guest{Policies: []string{"readonly"}}}, fsapi.Unauthorized},
		{iam.SessionRequest{Name: "eve", Life: time.Hour, Guest: &iam.Guest{Policies: []string{"nothing"}}}, fsapi.Unauthorized},
		{iam.SessionRequest{Name: "ann", Life: time.Hour, Policy: []byte("{")}, fsapi.Invalid},
		{iam.SessionRequest{Name: "ann", Life: time.Hour, Policy: []byte(document(strings.Repeat(all+",", 50) + all))}, fsapi.Invalid},
	} {
		_, err := r.Issue(c.f)
		r.fails(c.want, err)
	}
}

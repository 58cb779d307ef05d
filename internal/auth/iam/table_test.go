package iam_test

import (
	"bytes"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Secrets are sealed where they are kept, and open after a restart.
func TestSecretsAtRest(t *testing.T) {
	r := newRig(t)
	r.user("ann")
	drawn, err := r.CreateKey(t.Context(), iam.AccessKey{User: "ann"})
	r.ok(err)
	chosen, err := r.CreateKey(t.Context(), iam.AccessKey{User: "ann", ID: "ann", Secret: "correct horse"})
	r.ok(err)
	for name, value := range r.records {
		for _, k := range []iam.AccessKey{drawn, chosen} {
			if bytes.Contains(value, []byte(k.Secret)) {
				t.Errorf("%s holds the secret of %s as it is", name, k.ID)
			}
		}
	}
	for range 2 {
		for _, k := range []iam.AccessKey{drawn, chosen} {
			secret, who, err := r.Key(k.ID)
			r.ok(err)
			if secret != k.Secret || who.Name != "ann" || who.Key != k.ID {
				t.Errorf("%s opens as %q of %s", k.ID, secret, who.Name)
			}
		}
		r.open()
	}
	// A secret that was put under another key's id does not open.
	r.records["iam/key/ann"] = bytes.Replace(r.records["iam/key/"+drawn.ID], []byte(drawn.ID), []byte("ann"), 1)
	r.open()
	_, _, err = r.Key("ann")
	r.fails(fsapi.Corrupt, err)
}

func TestDeletedUser(t *testing.T) {
	r := newRig(t)
	r.user("ann")
	r.user("bob")
	annsKey, bobsKey := r.Keys("ann")[0].ID, r.Keys("bob")[0].ID
	r.ok(r.DeleteUser(t.Context(), "ann"))
	r.fails(fsapi.NotExist, r.DeleteUser(t.Context(), "ann"))
	r.user("ann") // another person of the same name
	for range 2 {
		_, _, err := r.Key(annsKey)
		r.fails(fsapi.Unauthorized, err)
		_, _, err = r.Key(bobsKey)
		r.ok(err)
		r.open()
	}
}

// What somebody may do and who they are on files comes from them and from their groups, as
// these are now.
func TestGroups(t *testing.T) {
	r := newRig(t)
	gid := uint32(500)
	r.ok(r.CreateGroup(t.Context(), iam.Group{Name: "staff", Gid: &gid, Policies: []string{"readonly"}}))
	r.ok(r.CreateGroup(t.Context(), iam.Group{Name: "others"}))
	r.user("ann")
	id := r.Keys("ann")[0].ID
	get := &iam.Request{Action: "s3:GetObject", Resource: "b/k"}
	_, who, err := r.Key(id)
	r.ok(err)
	r.fails(fsapi.Access, who.May(get, nil, false))
	r.ok(r.SetUser(t.Context(), "ann", func(u *iam.User) { u.Groups = []string{"staff", "others"} }))
	_, who, err = r.Key(id)
	r.ok(err)
	r.ok(who.May(get, nil, false))
	if c := who.As("webdav"); c.Uid != 1000 || !slices.Equal(c.Groups, []uint32{500}) || c.Door.Name != "webdav" || who.Cred.Door.Name != "" {
		t.Errorf("ann is %+v", c)
	}

	r.ok(r.SetGroup(t.Context(), "staff", func(g *iam.Group) { g.Policies = nil }))
	_, who, err = r.Key(id)
	r.ok(err)
	r.fails(fsapi.Access, who.May(get, nil, false))

	r.fails(fsapi.NotEmpty, r.DeleteGroup(t.Context(), "staff"))
	r.fails(fsapi.NotExist, r.SetUser(t.Context(), "ann", func(u *iam.User) { u.Groups = []string{"nobody"} }))
	r.fails(fsapi.NotExist, r.SetUser(t.Context(), "ann", func(u *iam.User) { u.Policies = []string{"nothing"} }))
	r.fails(fsapi.NotExist, r.SetGroup(t.Context(), "staff", func(g *iam.Group) { g.Policies = []string{"nothing"} }))
	r.fails(fsapi.NotExist, r.SetGroup(t.Context(), "nobody", func(*iam.Group) {}))
	r.fails(fsapi.Exist, r.CreateGroup(t.Context(), iam.Group{Name: "staff"}))
	r.ok(r.SetUser(t.Context(), "ann", func(u *iam.User) { u.Groups = nil }))
	r.ok(r.DeleteGroup(t.Context(), "staff"))
}

// A policy that changes holds for those who have it; one that somebody has stays.
func TestPolicyChanges(t *testing.T) {
	r := newRig(t)
	r.user("ann", document(all))
	r.ok(r.PutPolicy(t.Context(), "ann-a", []byte(document(getB))))
	_, who, err := r.Key(r.Keys("ann")[0].ID)
	r.ok(err)
	r.fails(fsapi.Access, who.May(&iam.Request{Action: "s3:PutObject", Resource: "b/k"}, nil, false))
	r.fails(fsapi.NotEmpty, r.DeletePolicy(t.Context(), "ann-a"))
	r.fails(fsapi.Exist, r.PutPolicy(t.Context(), "admin", []byte(document(getB))))
	r.fails(fsapi.NotPermitted, r.DeletePolicy(t.Context(), "admin"))
	r.ok(r.DeleteUser(t.Context(), "ann"))
	r.ok(r.DeletePolicy(t.Context(), "ann-a"))
	r.fails(fsapi.NotExist, r.DeletePolicy(t.Context(), "ann-a"))
}

func TestKeysThatDoNotOpen(t *testing.T) {
	r := newRig(t)
	r.user("ann")
	k, err := r.CreateKey(t.Context(), iam.AccessKey{User: "ann", Expires: r.clock.Now().Add(time.Hour)})
	r.ok(err)
	_, who, err := r.Key(k.ID)
	r.ok(err)
	if !who.Expires.Equal(k.Expires) {
		t.Errorf("ends at %v, want %v", who.Expires, k.Expires)
	}
	r.ok(r.DisableKey(t.Context(), k.ID, true))
	_, _, err = r.Key(k.ID)
	r.fails(fsapi.Unauthorized, err)
	r.ok(r.DisableKey(t.Context(), k.ID, false))
	_, _, err = r.Key(k.ID)
	r.ok(err)
	r.clock.Advance(time.Hour)
	_, _, err = r.Key(k.ID)
	r.fails(fsapi.Unauthorized, err)

	other := r.Keys("ann")[0].ID
	r.ok(r.SetUser(t.Context(), "ann", func(u *iam.User) { u.Disabled = true }))
	_, _, err = r.Key(other)
	r.fails(fsapi.Unauthorized, err)
	_, _, err = r.Key("nothing")
	r.fails(fsapi.Unauthorized, err)
	r.fails(fsapi.NotExist, r.DisableKey(t.Context(), "nothing", true))
	r.fails(fsapi.NotExist, r.DeleteKey(t.Context(), "nothing"))
}

// Names that would be somebody else's, or that fit nowhere, are refused.
func TestWrongNames(t *testing.T) {
	r := newRig(t)
	r.user("ann")
	r.user("bob")
	for _, name := range []string{"", ".", "..", "a b", "a/b", "a:b", "a*", "a\u202eb", strings.Repeat("a", 65)} {
		r.fails(fsapi.Invalid, r.CreateUser(t.Context(), iam.User{Name: name}))
		r.fails(fsapi.Invalid, r.CreateGroup(t.Context(), iam.Group{Name: name}))
		r.fails(fsapi.Invalid, r.PutPolicy(t.Context(), name, []byte(document(all))))
	}
	r.fails(fsapi.Exist, r.CreateUser(t.Context(), iam.User{Name: "ann"}))
	for _, c := range []struct {
		key  iam.AccessKey
		want fsapi.Kind
	}{
		{iam.AccessKey{User: "eve"}, fsapi.NotExist},
		{iam.AccessKey{User: "ann", ID: "a/b"}, fsapi.Invalid},
		{iam.AccessKey{User: "ann", ID: "ab"}, fsapi.Invalid},
		{iam.AccessKey{User: "ann", ID: "abc", Secret: "short"}, fsapi.Invalid},
		{iam.AccessKey{User: "ann", ID: "abc", Expires: r.clock.Now()}, fsapi.Invalid},
		{iam.AccessKey{User: "ann", ID: "bob"}, fsapi.Exist},
		{iam.AccessKey{User: "ann", ID: r.Keys("bob")[0].ID}, fsapi.Exist},
	} {
		_, err := r.CreateKey(t.Context(), c.key)
		r.fails(c.want, err)
	}
	_, err := r.CreateKey(t.Context(), iam.AccessKey{User: "ann", ID: "laptop"})
	r.ok(err)
	r.fails(fsapi.Exist, r.CreateUser(t.Context(), iam.User{Name: "laptop"}))
}

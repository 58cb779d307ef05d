package iam_test

import (
	"slices"
	"testing"

	"github.com/strakefs/strake/internal/auth/iam"
)

func TestGidsByUid(t *testing.T) {
	r := newRig(t)
	gids := r.GidsByUid(999)
	want := func(uid uint32, list ...uint32) {
		t.Helper()
		if got := gids(uid); !slices.Equal(got, list) {
			t.Fatalf("uid %d has the gids %v, want %v", uid, got, list)
		}
	}
	r.ok(r.CreateGroup(t.Context(), iam.Group{Name: "team", Gid: new(uint32(50))}))
	r.ok(r.CreateUser(t.Context(), iam.User{Name: "ann", Uid: 1000, Gid: 100, Groups: []string{"team"}}))
	r.ok(r.CreateUser(t.Context(), iam.User{Name: "without-uid", Uid: 999, Gid: 999, Groups: []string{"team"}}))
	want(1000, 50, 100)
	want(999)
	r.ok(r.SetUser(t.Context(), "ann", func(u *iam.User) { u.Groups = nil }))
	want(1000, 100)
	r.ok(r.SetUser(t.Context(), "ann", func(u *iam.User) { u.Disabled = true }))
	want(1000)
}

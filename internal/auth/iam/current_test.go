package iam_test

import (
	"testing"
	"time"

	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// key creates an access key of ann, and signs in with it.
func (r *rig) key(id string, expires time.Time) *iam.Identity {
	r.Helper()
	_, err := r.CreateKey(r.Context(), iam.AccessKey{User: "ann", ID: id, Secret: "always the same", Expires: expires})
	r.ok(err)
	_, who, err := r.Key(id)
	r.ok(err)
	return who
}

func TestDerivedCredentialsEndWithTheirKey(t *testing.T) {
	for name, end := range map[string]func(r *rig){
		"key deleted":  func(r *rig) { r.ok(r.DeleteKey(r.Context(), "laptop")) },
		"key disabled": func(r *rig) { r.ok(r.DisableKey(r.Context(), "laptop", true)) },
		"key expired":  func(r *rig) { r.clock.Advance(5 * time.Minute) },
		"key created again": func(r *rig) {
			r.ok(r.DeleteKey(r.Context(), "laptop"))
			r.key("laptop", time.Time{})
		},
		"user disabled": func(r *rig) { r.ok(r.SetUser(r.Context(), "ann", func(u *iam.User) { u.Disabled = true })) },
		"user created again, with the clock set back": func(r *rig) {
			r.ok(r.DeleteUser(r.Context(), "ann"))
			r.clock.Advance(-time.Hour)
			r.user("ann")
			r.key("laptop", time.Time{})
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			r.user("ann", document(all)) // with a key that stays
			laptop := r.key("laptop", r.clock.Now().Add(5*time.Minute))
			// The second names no key, as those of earlier releases.
			temporary := []iam.Temporary{r.issue(iam.SessionRequest{Name: "ann", By: laptop}), r.issue(iam.SessionRequest{Name: "ann"})}
			signedIn := []*iam.Identity{laptop}
			for _, k := range temporary {
				_, who, err := r.Session(k.Token, k.ID)
				r.ok(err)
				signedIn = append(signedIn, who)
			}
			end(r)
			for range 2 {
				for _, who := range signedIn {
					_, err := r.Current(who)
					r.fails(fsapi.Unauthorized, err)
				}
				for _, k := range temporary {
					r.refuses(k)
				}
				r.open()
			}
		})
	}
}

func TestSessionOutlivesOtherKeys(t *testing.T) {
	r := newRig(t)
	k := r.issue(iam.SessionRequest{Name: "ann", By: r.user("ann", document(all))})
	r.key("laptop", time.Time{})
	r.ok(r.DeleteKey(t.Context(), "laptop"))
	_, who, err := r.Session(k.Token, k.ID)
	r.ok(err)
	_, err = r.Issue(iam.SessionRequest{Name: "ann", By: who, Life: time.Hour})
	r.fails(fsapi.Access, err) // no chains
}

func TestCurrentFollowsPolicies(t *testing.T) {
	r := newRig(t)
	ann := r.user("ann", document(all))
	put := &iam.Request{Action: "s3:PutObject", Resource: "b/x"}
	r.ok(ann.May(put, nil, false))
	r.ok(r.PutPolicy(t.Context(), "ann-a", []byte(document(getB))))
	now, err := r.Current(ann)
	r.ok(err)
	r.fails(fsapi.Access, now.May(put, nil, false))
	r.ok(now.May(&iam.Request{Action: "s3:GetObject", Resource: "b/x"}, nil, false))
}

func TestSignaturesOfDeletedKey(t *testing.T) {
	r := newRig(t)
	r.user("ann")
	signed := r.clock.Now()
	if !r.key("laptop", time.Time{}).SignedAfterDeletion(signed.Add(-time.Hour)) {
		t.Error("an imported key does not accept the URLs that it signed elsewhere")
	}
	r.ok(r.DeleteKey(t.Context(), "laptop"))
	again := r.key("laptop", time.Time{})
	if old, fresh := again.SignedAfterDeletion(signed), again.SignedAfterDeletion(signed.Add(time.Second)); old || !fresh {
		t.Errorf("accepted: the old signature %v, a new one %v", old, fresh)
	}
}

func TestNewUserInheritsNothing(t *testing.T) {
	r := newRig(t)
	old := r.user("ann")
	r.clock.Advance(time.Second)
	r.user("aaron") // the same uid
	if old.Account() != "ann" || old.ID() != iam.CanonicalID("ann") || r.AccountOfUid(1000) != "ann" {
		t.Fatalf("recorded owners do not match: account %q, owner of the uid %q", old.Account(), r.AccountOfUid(1000))
	}
	before := r.clock.Now()
	r.ok(r.DeleteUser(t.Context(), "ann"))
	r.clock.Advance(time.Second)
	r.open()
	ann := r.user("ann", document(getB))
	if ann.Account() == old.Account() || ann.ID() == old.ID() || iam.AccountName(ann.Account()) != "ann" || r.AccountOfUid(1000) != "" {
		t.Errorf("account %q, owner of the uid %q", ann.Account(), r.AccountOfUid(1000))
	}
	_, err := r.ByOrigin(old.Origin())
	r.fails(fsapi.Unauthorized, err)
	_, err = r.ByOrigin(ann.Origin())
	r.ok(err)

	const principal = `{"AWS":"arn:aws:iam:::user/ann"}`
	for _, c := range []struct {
		statement, action string
		earlier, later    bool // allowed by a policy from before, and from after, the deletion
	}{
		{`"Effect":"Allow","Principal":` + principal, "s3:PutObject", false, true},
		{`"Effect":"Allow","Principal":{"AWS":"` + old.ID() + `"}`, "s3:PutObject", false, false},
		{`"Effect":"Allow","Principal":"*"`, "s3:PutObject", true, true},
		{`"Effect":"Deny","Principal":` + principal, "s3:GetObject", false, false},
		{`"Effect":"Deny","NotPrincipal":` + principal, "s3:GetObject", false, true},
	} {
		d, err := iam.ParseBucket([]byte(document(`{`+c.statement+`,"Action":"s3:*","Resource":"arn:aws:s3:::b/*"}`)), "b")
		r.ok(err)
		may := func(d *iam.Document) bool {
			return ann.May(&iam.Request{Action: c.action, Resource: "b/x"}, d, false) == nil
		}
		if may(d) != c.earlier || may(d.WrittenAt(before)) != c.earlier || may(d.WrittenAt(r.clock.Now())) != c.later {
			t.Errorf("%s: without a time %v, earlier %v, later %v", c.statement, may(d), may(d.WrittenAt(before)), may(d.WrittenAt(r.clock.Now())))
		}
	}
}

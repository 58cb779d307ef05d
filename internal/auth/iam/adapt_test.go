package iam_test

import (
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/core/fsapi"
)

func permitted(who *iam.Identity, action, resource string) bool {
	return who.May(&iam.Request{Action: action, Resource: resource}, nil, false) == nil
}

// MinIO's own actions are no reason to refuse a policy, give nothing, and a denial of them is not lost.
func TestAdapt(t *testing.T) {
	const everything = `{"Effect":"Allow","Action":"*","Resource":"*"},`
	for _, c := range []struct{ statements, allowed, refused string }{
		{`{"Effect":"Allow","Action":["admin:*","kms:*"]},{"Effect":"Allow","Action":["s3:GetObject","s3:ForceDeleteBucket"],"Resource":"*"}`, "s3:GetObject", iam.Administrate},
		{`{"effect":"Allow","notaction":"admin:*","resource":"*"}`, "s3:GetObject", iam.Administrate},
		{everything + `{"Effect":"Deny","Action":"admin:CreateUser","Resource":"arn:aws:s3:::b"}`, "s3:GetObject", iam.Administrate},
		{everything + `{"Effect":"Deny","Action":["kms:*","s3:PutObject"],"Resource":"*"}`, "s3:GetObject", "s3:PutObject"},
		{everything + `{"Effect":"Deny","Action":"s3:DeleteBucketCors","Resource":"*"}`, iam.Administrate, "s3:PutBucketCORS"},
	} {
		text, notes := iam.Adapt([]byte(document(c.statements)), "")
		who := newRig(t).user("ann", string(text))
		if len(notes) == 0 || !permitted(who, c.allowed, "") || permitted(who, c.refused, "") {
			t.Errorf("%s became %s, with the notes %q", c.statements, text, notes)
		}
	}
	text, _ := iam.Adapt([]byte(document(`{"Effect":"Deny","Principal":"*","Action":"admin:*"}`)), "b")
	if _, err := iam.ParseBucket(text, "b"); err != nil {
		t.Errorf("%s: %v", text, err)
	}
	for _, same := range []string{"{", document(everything[:len(everything)-1]), document(`{"Effect":"Allow","Action":"admin:*","action":"s3:*"}`)} {
		if text, _ := iam.Adapt([]byte(same), ""); string(text) != same {
			t.Errorf("%s became %s", same, text)
		}
	}
}

// Every subject signs in, and reaches its own folder only.
func TestSubjects(t *testing.T) {
	r := newRig(t)
	r.ok(r.PutPolicy(t.Context(), "home", []byte(document(`{"Effect":"Allow","Action":"s3:*","Resource":"arn:aws:s3:::home/${aws:username}/*"}`))))
	issue := func(subject string) (iam.Temporary, error) {
		return r.Issue(iam.SessionRequest{Name: subject, Life: time.Hour, Guest: &iam.Guest{Policies: []string{"home"}}})
	}
	var all []*iam.Identity
	for _, subject := range []string{
		"ann", "ann/x", "ann%2Fx", "ann#1", "*", "a?n", ".", "..", "${aws:username}", "a b\x00\n", "arn:aws:iam::1:root", strings.Repeat("/", 255),
		"system:serviceaccount:default:app", "repo:acme/app:ref:refs/heads/main", "auth0|5f7c", "f:0b1c:ann@example.org",
	} {
		k, err := issue(subject)
		r.ok(err)
		_, who, err := r.Session(k.Token, k.ID)
		r.ok(err)
		if back, _ := url.PathUnescape(who.Name); back != subject || strings.ContainsAny(who.Name, "/*?#$ \x00") || strings.Trim(who.Name, ".") == "" || strings.HasPrefix(who.Name, "arn:") {
			t.Errorf("%q is named %q", subject, who.Name)
		}
		all = append(all, who)
	}
	for _, who := range all {
		for _, other := range all {
			if permitted(who, "s3:GetObject", "home/"+other.Name+"/f") != (who == other) {
				t.Errorf("%s and the folder of %s", who.Name, other.Name)
			}
		}
	}
	for _, subject := range []string{"", "j\ufffdrg"} { // JSON turns every broken character into this one
		_, err := issue(subject)
		r.fails(fsapi.Invalid, err)
	}
}

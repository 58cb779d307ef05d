package iam_test

import (
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/core/fsapi"
)

func denial(action, resource, condition string) string {
	return `{"Effect":"Deny","Action":"` + action + `","Resource":"` + resource + `","Condition":{` + condition + `}}`
}

func TestDenyThatCanNeverMatchIsRefused(t *testing.T) {
	const objects = "arn:aws:s3:::b/*"
	r := newRig(t)
	for _, c := range []struct{ action, resource, condition, refusal string }{
		{"s3:*", "*", `"IpAddress":{"aws:SourceIpp":"10.0.0.0/8"}`, "no request has the condition key aws:sourceipp"},
		{"s3:*", "*", `"Null":{"aws:SourceVpce":false}`, "no request has"},
		{"s3:*", "*", `"ForAnyValue:StringNotEquals":{"aws:TagKeys":"a"}`, "no request has"},
		{"s3:DeleteObject", objects, `"StringEquals":{"s3:ExistingObjectTag/keep":"yes"}`, "do not have the condition key"},
		{"s3:GetObject", objects, `"StringLike":{"s3:prefix":"secret/*"}`, "do not have the condition key"},
		{"s3:*", "*", `"NumericLessThan":{"aws:CurrentTime":5}`, "is a date, and the operator NumericLessThan compares a number"},
		{"s3:*", "*", `"IpAddress":{"aws:UserAgent":"10.0.0.1"}`, "compares an IP address"},
		{"s3:*", "*", `"StringEquals":{"aws:SourceIp":"10.0.0.0/8"}`, "Use IpAddress"},
		{"s3:*", "*", `"StringEquals":{"aws:SecureTransport":"False"}`, "is never False"},
		{"s3:*", "*", `"StringEquals":{"s3:object-lock-mode":"compliance"}`, "GOVERNANCE COMPLIANCE"},
		{"s3:*", "*", `"StringLike":{"s3:prefix":"${aws:user}/*"}`, "no variable ${aws:user}"},
		{"s3:*", "arn:aws:s3:::b/${aws:user}/*", "", "no variable ${aws:user}"},
		{"s3:*", "arn:aws:s3::b/*", "", "no resource"},
		{"s3:*", "arn:aws:s3:::/b/*", "", "no resource"},
		{"s3:ListBucket", objects, "", "do not apply"},
		{"strake:Administrate", objects, "", "do not apply"},
		{"strake:Administer", "*", "", "no action"},
		{"sts:AssumeRole", "*", "", "do not govern"},

		{"s3:*", "*", `"NumericLessThan":{"s3:TlsVersion":1.2}`, ""},
		{"s3:*", "*", `"Bool":{"aws:SecureTransport":false,"aws:PrincipalIsAWSService":false}`, ""},
		{"s3:*", "*", `"StringNotEquals":{"aws:SourceVpce":"vpce-1"}`, ""}, // it always matches
		{"s3:*", "*", `"DateGreaterThan":{"aws:EpochTime":5}`, ""},
		{"s3:GetObject", objects, `"NumericGreaterThan":{"s3:ExistingObjectTag/level":3}`, ""},
		{"s3:GetObject", "arn:aws:s3:::notes.txt", "", ""},
		{"s3:*", "arn:*:s3:::b/${aws:username}/${*}", "", ""},
		{"s3:GetBucketObjectLockConfiguration", "arn:aws:s3:::b", "", ""},
	} {
		text := []byte(document(denial(c.action, c.resource, c.condition)))
		err := r.PutPolicy(t.Context(), "p", text)
		if c.refusal == "" && err != nil || c.refusal != "" && (fsapi.KindOf(err) != fsapi.Invalid || !strings.Contains(err.Error(), c.refusal)) {
			t.Errorf("%s: got %v, want %q", text, err, c.refusal)
		}
	}

	d, err := iam.ParseBucket([]byte(document(`{"Effect":"Deny","Principal":"*","Action":"s3:DeleteObject","Resource":"arn:aws:s3:::b"}`)), "b")
	r.ok(err)
	r.fails(fsapi.Invalid, d.CheckDenials(nil))

	r.user("ann")
	_, err = r.Issue(iam.SessionRequest{Name: "ann", Life: iam.MinSession, Policy: []byte(document(denial("s3:GetObjekt", "*", "")))})
	r.fails(fsapi.Invalid, err)
}

func TestStoredDeadDenyIsReportedAndBlocksNoChange(t *testing.T) {
	dead := denial("s3:*", "*", `"Bool":{"aws:MultiFactorAuthPresent":false}`)
	r := newRig(t)
	r.ok(r.PutPolicy(t.Context(), "old", []byte(document(denial("s3:*", "*", "")))))
	for name := range r.records {
		if strings.HasSuffix(name, "/old") {
			r.records[name] = []byte(document(dead))
		}
	}
	r.open()
	if got := r.Flaws("old"); len(got) != 1 || !got[0].DeadDeny {
		t.Fatalf("flaws: %+v", got)
	}
	r.ok(r.PutPolicy(t.Context(), "old", []byte(document(`{"Effect":"Allow","Action":"s3:GetObject","Resource":"arn:aws:s3:::photos"}`, dead))))
	if got := r.Flaws("old"); len(got) != 2 || got[0].DeadDeny || !strings.Contains(got[0].Text, "add /*") {
		t.Errorf("flaws: %+v", got)
	}
	r.fails(fsapi.Invalid, r.PutPolicy(t.Context(), "new", []byte(document(dead))))
}

func TestKeysOfTheCaller(t *testing.T) {
	const all = `{"Effect":"Allow","Action":"*","Resource":"*"}`
	for condition, denied := range map[string]bool{
		`"Bool":{"aws:ViaAWSService":false}`:                             true,
		`"StringEquals":{"aws:PrincipalType":"Anonymous"}`:               false,
		`"ArnEquals":{"aws:PrincipalArn":"arn:aws:iam::12:user/ann"}`:    true,
		`"ArnNotEquals":{"aws:PrincipalArn":"arn:aws:iam::12:user/ann"}`: false,
		`"Bool":{"s3:ObjectCreationOperation":true}`:                     true,
	} {
		who := newRig(t).user("ann", document(all, denial("s3:*", "*", condition)))
		if err := who.May(&iam.Request{Action: "s3:PutObject", Resource: "b/k"}, nil, false); (err != nil) != denied {
			t.Errorf("%s: %v", condition, err)
		}
	}
}

func TestResourcesMatchEitherEncoding(t *testing.T) {
	for _, written := range []string{"B\u00fcro", "Bu\u0308ro"} {
		who := newRig(t).user("ann", document(`{"Effect":"Allow","Action":"s3:*","Resource":"arn:aws:s3:::b/`+written+`/*"}`,
			denial("s3:*", "arn:aws:s3:::b/"+written+"/L\u00f6hne/*", "")))
		for _, dir := range []string{"b/B\u00fcro/", "b/Bu\u0308ro/"} {
			for key, allowed := range map[string]bool{"x": true, "L\u00f6hne/x": false, "Lo\u0308hne/x": false} {
				if err := who.May(&iam.Request{Action: "s3:GetObject", Resource: dir + key}, nil, false); (err == nil) != allowed {
					t.Errorf("%+q for %+q: %v", written, dir+key, err)
				}
			}
		}
	}
}

// Refusing it would take away the part that works.
func TestDenyWithADeadPartIsAccepted(t *testing.T) {
	r := newRig(t)
	for _, part := range []string{
		`"Action":"s3:*","Resource":["arn:aws:s3:us-east-1:12:accesspoint/p/object/*","arn:aws:s3:::b/*"]`,
		`"Action":["strake:Administer","s3:DeleteObject"],"Resource":"*"`,
	} {
		r.ok(r.PutPolicy(t.Context(), "p", []byte(document(`{"Effect":"Deny",`+part+`}`))))
		if got := r.Flaws("p"); len(got) != 1 || !got[0].DeadDeny || !strings.Contains(got[0].Text, "has a part") {
			t.Errorf("%s: flaws: %+v", part, got)
		}
	}
	r.ok(r.PutPolicy(t.Context(), "p", []byte(document(denial("s3:*", "*", `"StringLike":{"s3:prefix":["${aws:userid}/*","secret/*"]}`)))))
}

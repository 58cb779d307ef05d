package iam_test

import (
	"encoding/json"
	"errors"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// What is not understood is refused, with a word on what is wrong: a statement that is
// silently of no effect may be one that was to deny.
func TestWrongPolicies(t *testing.T) {
	const rest = `,"Action":"s3:*","Resource":"*"`
	for _, c := range []struct{ text, says string }{
		{``, "not understood"},
		{`{"Version"`, "ends too early"},
		{`[]`, "not understood"},
		{`{}`, "no statement"},
		{`{"Statement":[]}`, "no statement"},
		{document(all) + `}`, "after top-level value"},
		{"{\n\"Statement\": [\n" + all + "\n" + all + "]}", "line 4: invalid character"},
		{"{\n\"Statement\": [\n" + all + ",\n]}", "line 4: invalid character"},
		{"{\n\"Statement\": [\n" + all + "\n\n", "line 3: its JSON ends too early"},
		{"{\n\"Statement\": [\n" + all + ",\n{\n\"Efect\": 1}]}", "statement 2 of the policy: line 5: "},
		{"{\n\"Statement\": [\n" + all + ",\n{\n\"Effect\": 1}]}", "statement 2 of the policy: line 5: "},
		{"{\n\"Id\": \"a\",\n\"Id\": \"b\"}", `line 3: "Id" stands twice`},
		{`{"Version":"2013-01-01","Statement":` + all + `}`, "2012-10-17"},
		{`{"Statement":{"Effect":"Allow","Action":"s3:*","Resource":"arn:aws:s3:::${aws:username}"}}`, "variable"},
		{document(`{"Effect":"allow"` + rest + `}`), "Allow or Deny"},
		{document(all, `{"Effect":"Allow","Resource":"*"}`), "statement 2 of the policy: line 1: Action is missing"},
		{document(`{"Effect":"Allow","Action":"s3:*","NotAction":"s3:*","Resource":"*"}`), "exclude each other"},
		{document(`{"Effect":"Allow","Action":"s3:*"}`), "Resource is missing"},
		{document(`{"Effect":"Allow","Action":"ec2:*","Resource":"*"}`), "ec2:*"},
		{document(`{"Effect":"Allow","Action":"s3:*","Resource":"b/*"}`), "arn:aws:s3:::"},
		{document(`{"Effect":"Allow","Principal":"*"` + rest + `}`), "not name a Principal"},
		{document(`{"Effect":"Allow","Conditions":{}` + rest + `}`), "Conditions"},
		{document(`{"Effect":"Allow","Condition":{"StringEqual":{"x":"a"}}` + rest + `}`), "StringEqual"},
		{document(`{"Effect":"Allow","Condition":{"NullIfExists":{"x":"true"}}` + rest + `}`), "NullIfExists"},
		{document(`{"Effect":"Allow","Condition":{"StringEquals":{"x":[]}}` + rest + `}`), "no value for x"},
		{document(`{"Effect":"Allow","Condition":{"IpAddress":{"x":"here"}}` + rest + `}`), "here"},
		{document(`{"Effect":"Allow","Condition":{"NumericEquals":{"x":"ten"}}` + rest + `}`), "ten"},
		{document(`{"Effect":"Allow","Condition":{"DateEquals":{"x":"monday"}}` + rest + `}`), "monday"},
		{document(`{"Effect":"Allow","Condition":{"Bool":{"x":"yes"}}` + rest + `}`), "yes"},
		{document(`{"Effect":"Allow","Condition":{"BinaryEquals":{"x":"?"}}` + rest + `}`), "BinaryEquals"},
		{document(`{"Effect":"Allow","Condition":{"Bool":{"a":"true"},"Bool":{"b":"true"}}` + rest + `}`), "twice"},
		{document(`{"Effect":"Allow","action":"s3:Get*"` + rest + `}`), "twice"},
		{document(strings.Repeat(all+",", 500) + all), "are the most"},
	} {
		_, err := iam.ParseIdentity([]byte(c.text))
		if !errors.Is(err, fsapi.Invalid) || !strings.Contains(err.Error(), c.says) {
			t.Errorf("%.200s: %v, want a word on %q", c.text, err, c.says)
		}
	}
}

func TestWrongBucketPolicies(t *testing.T) {
	for _, c := range []struct{ text, says string }{
		{`{"Effect":"Allow","Action":"s3:*","Resource":"arn:aws:s3:::b"}`, "names a Principal"},
		{`{"Effect":"Allow","Principal":"ann","Action":"s3:*","Resource":"arn:aws:s3:::b"}`, "a principal is"},
		{`{"Effect":"Allow","Principal":{"AWS":"a*"},"Action":"s3:*","Resource":"arn:aws:s3:::b"}`, "a*"},
		{`{"Effect":"Allow","Principal":{"AWS":"arn:aws:iam::1:role/x"},"Action":"s3:*","Resource":"arn:aws:s3:::b"}`, "role/x"},
		{`{"Effect":"Deny","Principal":{"AWS":"arn:aws:iam::1:root"},"Action":"s3:*","Resource":"arn:aws:s3:::b"}`, "no accounts"},
		{`{"Effect":"Allow","Principal":{"AWS":[]},"Action":"s3:*","Resource":"arn:aws:s3:::b"}`, "empty"},
		{`{"Effect":"Allow","Principal":{"Service":"x"},"Action":"s3:*","Resource":"arn:aws:s3:::b"}`, "Service"},
		{`{"Effect":"Allow","NotPrincipal":{"AWS":"ann"},"Action":"s3:*","Resource":"arn:aws:s3:::b"}`, "only with Deny"},
		{`{"Effect":"Deny","Principal":"*","NotPrincipal":{"AWS":"ann"},"Action":"s3:*","Resource":"arn:aws:s3:::b"}`, "exclude"},
		{`{"Effect":"Allow","Principal":"*","Action":"s3:*","Resource":"*"}`, "not in the bucket"},
		{`{"Effect":"Allow","Principal":"*","Action":"s3:*","Resource":"arn:aws:s3:::bb/*"}`, "not in the bucket"},
	} {
		_, err := iam.ParseBucket([]byte(document(c.text)), "b")
		if !errors.Is(err, fsapi.Invalid) || !strings.Contains(err.Error(), c.says) {
			t.Errorf("%s: %v, want a word on %q", c.text, err, c.says)
		}
	}
}

// Whatever the text, the answer is a policy that can be evaluated or Invalid.
func FuzzParseIdentity(f *testing.F) {
	f.Add(document(all, noDraft), "s3:GetObject", "b/k")
	f.Add(document(`{"Effect":"Deny","NotAction":["s3:Get*"],"NotResource":"arn:aws:s3:::${aws:username, 'x'}/${*}*","Condition":{"ForAnyValue:StringLikeIfExists":{"x":["${x}*",1,true]},"IpAddress":{"x":"::/0"},"DateLessThan":{"x":"2026-01-01"}}}`), "s3:PutObject", "ann/*")
	ann := newRig(f).user("ann", document(all))
	f.Fuzz(func(t *testing.T, text, action, resource string) {
		d, err := iam.ParseIdentity([]byte(text))
		if err != nil {
			if !errors.Is(err, fsapi.Invalid) {
				t.Fatalf("%v is not Invalid", err)
			}
			return
		}
		if !json.Valid([]byte(text)) || string(d.Text()) != text {
			t.Fatal("taken, but no JSON or changed")
		}
		req := iam.Request{Action: action, Resource: resource, Context: map[string][]string{"x": {resource, action}}}
		if err := ann.May(&req, d, true); err != nil && !errors.Is(err, fsapi.Access) {
			t.Fatal(err)
		}
	})
}

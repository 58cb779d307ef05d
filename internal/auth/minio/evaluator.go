package minio

import (
	"encoding/json"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/auth/iam"
)

// evaluator evaluates a policy by MinIO's rules, for the comparison in changes.go. It never authorizes a real
// request.
type evaluator struct {
	rules          []rule
	isBucketPolicy bool // it is a bucket policy, which MinIO evaluates for anonymous requests
	granted        bool // another policy allows everything
}

// rule is a statement of an evaluator. scope is a synthetic identity that is allowed every action where the
// statement's resources and conditions match, which lets package iam do that matching.
type rule struct {
	*statement
	scope *iam.Identity
}

// add appends a statement. A condition that differs between the two servers is treated as in Strake, because it
// is reported separately.
func (m *evaluator) add(s *statement) {
	scope := statement{Effect: allow, Action: []string{"s3:*"}, Condition: s.Condition}
	if !m.isBucketPolicy {
		var complete bool
		if scope.Condition, complete = new(translation).conditions(s); !complete && !s.denies() {
			return
		}
	}
	if len(s.NotResource) == 0 {
		scope.Resource = m.patterns(s.Resource, s.denies())
	} else if scope.NotResource = m.patterns(s.NotResource, !s.denies()); len(scope.NotResource) == 0 {
		scope.Resource = []string{"*"}
	}
	text, _ := json.Marshal(document{Version: "2012-10-17", Statement: []statement{scope}}) // strings can always be encoded
	if who, err := identityWith(text); err == nil {                                         // else it has no resource of S3
		m.rules = append(m.rules, rule{s, who})
	}
}

// identityWith returns an identity with one policy. It has no name, so that each request can give it one.
func identityWith(policy []byte) (*iam.Identity, error) {
	return (&iam.Portable{Policies: [][]byte{policy}}).Identity()
}

// patterns returns the S3 resources in list. In an identity policy MinIO matches a bucket as "BUCKET/", but
// also accepts its exact name, so such a name is added a second time with a slash.
func (m *evaluator) patterns(list []string, broad bool) (out []string) {
	for _, written := range list {
		r, unknown := ourVariables(written)
		if r != "*" && !strings.HasPrefix(r, arnPrefix) || len(unknown) > 0 && !broad {
			continue
		}
		if out = append(out, r); !m.isBucketPolicy && !strings.ContainsAny(r, "*?/") {
			out = append(out, r+"/")
		}
	}
	return out
}

// effect evaluates the policy for one of MinIO's actions.
func (m *evaluator) effect(action string, r *request) iam.Effect {
	resource := r.resource(action)
	if !m.isBucketPolicy && !strings.Contains(resource, "/") {
		resource += "/"
	}
	effect := iam.Silent
	for _, s := range m.rules {
		if !s.matchesInMinIO(action) || s.scope.May(&iam.Request{Action: action, Resource: resource, Context: r.context}, nil, false) != nil {
			continue
		}
		if s.denies() {
			return iam.Denied
		}
		effect = iam.Allowed
	}
	return effect
}

// allowsAny reports whether MinIO allows at least one of actions.
func (m *evaluator) allowsAny(r *request, actions ...string) bool {
	return slices.ContainsFunc(actions, func(action string) bool {
		effect := m.effect(action, r)
		return effect == iam.Allowed || effect == iam.Silent && m.granted
	})
}

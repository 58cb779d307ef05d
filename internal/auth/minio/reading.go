package minio

import (
	"encoding/json"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/auth/iam"
)

// reading is a policy as MinIO evaluates it.
type reading struct {
	rules    []rule
	ofBucket bool // it is a bucket policy, which MinIO evaluates for anonymous requests
	granted  bool // another policy allows everything
}

// rule is a statement, with an identity that may do everything where its resources and conditions match.
type rule struct {
	*statement
	scope *iam.Identity
}

// add appends a statement. A condition that Strake reads otherwise is reported elsewhere, and counts as it does in Strake.
func (m *reading) add(s *statement) {
	scope := statement{Effect: allow, Action: []string{"s3:*"}, Condition: s.Condition}
	if !m.ofBucket {
		var whole bool
		if scope.Condition, whole = new(translation).conditions(s); !whole && !s.denies() {
			return
		}
	}
	if len(s.NotResource) == 0 {
		scope.Resource = m.patterns(s.Resource, s.denies())
	} else if scope.NotResource = m.patterns(s.NotResource, !s.denies()); len(scope.NotResource) == 0 {
		scope.Resource = []string{"*"}
	}
	text, _ := json.Marshal(document{Version: "2012-10-17", Statement: []statement{scope}}) //nolint:errchkjson // strings can always be encoded
	if who, err := holderOf(text); err == nil {                                             // else it has no resource of S3
		m.rules = append(m.rules, rule{s, who})
	}
}

// holderOf returns an identity with one policy. It has no name, so that each request can give it one.
func holderOf(policy []byte) (*iam.Identity, error) {
	return (&iam.Portable{Policies: [][]byte{policy}}).Identity()
}

// patterns returns the resources of S3 in a list. In a user's policy MinIO compares them with "BUCKET/" for a bucket, which
// only the exact name matches as well.
func (m *reading) patterns(list []string, broad bool) (out []string) {
	for _, written := range list {
		r, unknown := ourVariables(written)
		if r != "*" && !strings.HasPrefix(r, arnPrefix) || len(unknown) > 0 && !broad {
			continue
		}
		if out = append(out, r); !m.ofBucket && !strings.ContainsAny(r, "*?/") {
			out = append(out, r+"/")
		}
	}
	return out
}

// effect returns what the policy says of an action of MinIO.
func (m *reading) effect(action string, r *request) iam.Effect {
	resource := r.resource(action)
	if !m.ofBucket && !strings.Contains(resource, "/") {
		resource += "/"
	}
	effect := iam.Silent
	for _, s := range m.rules {
		if !s.names(action) || s.scope.May(&iam.Request{Action: action, Resource: resource, Context: r.context}, nil, false) != nil {
			continue
		}
		if s.denies() {
			return iam.Denied
		}
		effect = iam.Allowed
	}
	return effect
}

// allowsAny reports whether MinIO allows one of some actions.
func (m *reading) allowsAny(r *request, actions ...string) bool {
	return slices.ContainsFunc(actions, func(action string) bool {
		effect := m.effect(action, r)
		return effect == iam.Allowed || effect == iam.Silent && m.granted
	})
}

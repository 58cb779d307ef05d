package iam

import (
	"encoding/json"
	"fmt"
	"reflect"
	"regexp"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Flaw is a part of a valid policy that does not do what it appears to.
type Flaw struct {
	// DeadDeny means that a Deny, or one of its actions or resources, can never match.
	DeadDeny bool
	Text     string // names the statement, the cause and the remedy
}

// Flaws returns the flaws of a policy, at most one for each statement. A nil policy has none.
func (d *Document) Flaws() (list []Flaw) {
	if d == nil {
		return nil
	}
	for i := range d.statements {
		s := &d.statements[i]
		if why := s.whyDead(); why != "" && s.allow {
			list = append(list, Flaw{Text: fmt.Sprintf("the Allow in statement %d has a part that can never match: %s", i+1, why)})
		} else if why != "" && s.hasLivePart() {
			list = append(list, Flaw{DeadDeny: true, Text: fmt.Sprintf("the Deny in statement %d has a part that can never match: %s", i+1, why)})
		} else if why != "" {
			list = append(list, Flaw{DeadDeny: true, Text: fmt.Sprintf(deadDenyFormat, i+1, why)})
		} else if doubt := s.doubt(); doubt != "" {
			list = append(list, Flaw{Text: fmt.Sprintf("statement %d: %s", i+1, doubt)})
		}
	}
	return list
}

// CheckDenials returns fsapi.Invalid if the policy has a new Deny that can never match. Its author would rely on a protection
// that does not exist. stored is the policy that it replaces, or nil. Its statements pass, so that they block no other change.
func (d *Document) CheckDenials(stored *Document) error {
	for i := range d.statements {
		s := &d.statements[i]
		if s.allow {
			continue
		}
		if why := s.whyDead(); why != "" && !s.hasLivePart() && !stored.has(s) {
			return fsapi.Errorf(fsapi.Invalid, deadDenyFormat, i+1, why)
		}
	}
	return nil
}

const deadDenyFormat = "the Deny in statement %d can never match: %s"

// has reports whether the policy, which may be nil, has a statement with the same JSON value as s.
func (d *Document) has(s *statement) bool {
	return d != nil && slices.ContainsFunc(d.statements, func(other statement) bool {
		var a, b any
		return json.Unmarshal(s.text, &a) == nil && json.Unmarshal(other.text, &b) == nil && reflect.DeepEqual(a, b)
	})
}

// whyDead says why the statement, or an entry of its actions or resources, matches no request. It returns "" when in doubt.
func (s *statement) whyDead() string {
	var actions []string
	for _, a := range knownActions() {
		if s.actions.match(func(p string) bool { return wildcardMatch(p, a) }) {
			actions = append(actions, a)
		}
	}
	if why := s.deadAction(len(actions) > 0); why != "" || len(actions) == 0 {
		return why
	}
	if !s.resources.not {
		for _, pattern := range s.resources.list {
			if why := deadResource(pattern); why != "" {
				return why
			}
		}
		if actions = slices.DeleteFunc(actions, func(a string) bool { return !s.hasResourceFor(a) }); len(actions) == 0 {
			return "its actions do not apply to its resources. Actions on objects take " + arnPrefix + "BUCKET/*, " +
				"those on a bucket " + arnPrefix + "BUCKET, and those on the server *"
		}
	}
	for i := range s.conditions {
		if why := s.conditions[i].whyDead(actions); why != "" {
			return why
		}
	}
	return ""
}

// hasLivePart reports whether a Deny can match without its dead actions and resources.
func (s *statement) hasLivePart() bool {
	live := *s
	if !s.actions.not {
		live.actions.list = slices.DeleteFunc(slices.Clone(s.actions.list), func(p string) bool { return !coversAction(p) })
	}
	if !s.resources.not {
		live.resources.list = slices.DeleteFunc(slices.Clone(s.resources.list), func(p string) bool { return deadResource(p) != "" })
	}
	return len(live.actions.list) > 0 && len(live.resources.list) > 0 && live.whyDead() == ""
}

func coversAction(pattern string) bool {
	return slices.ContainsFunc(knownActions(), func(a string) bool { return wildcardMatch(pattern, a) })
}

// knownActions returns all actions that a policy may name, in lower case.
func knownActions() []string {
	return strings.Fields(strings.ToLower(strings.Join(append(S3Actions(), Administrate), " ")))
}

// deadAction describes an entry of a Deny's Action that stands for nothing. coversAny is true if another one has an effect.
func (s *statement) deadAction(coversAny bool) string {
	if s.allow || s.actions.not {
		return ""
	}
	for _, pattern := range s.actions.list {
		switch {
		case strings.HasPrefix(pattern, inertPrefix): // see Adapt
		case strings.HasPrefix(pattern, "sts:"):
			if !coversAny {
				return "policies do not govern " + pattern + ". Temporary credentials never have more rights than their user"
			}
		case !coversAction(pattern):
			return fmt.Sprintf("there is no action %q. Administration is %s, and the actions on files are those of S3", pattern, Administrate)
		}
	}
	return ""
}

var variablePattern = regexp.MustCompile(`\$\{([^},]*)\}`) // without a default

// unknownVariable returns the first variable in text that never has a value, or "".
func unknownVariable(text string) string {
	for _, m := range variablePattern.FindAllStringSubmatch(text, -1) {
		if _, ok := findConditionKey(strings.ToLower(strings.TrimSpace(m[1]))); !ok && m[1] != "*" && m[1] != "?" && m[1] != "$" {
			return m[0]
		}
	}
	return ""
}

func deadResource(pattern string) string {
	if v := unknownVariable(pattern); v != "" {
		return fmt.Sprintf("there is no variable %s. The name of the user is ${%s}", v, userNameKey)
	}
	literal, wild := literalPrefix(pattern)
	if wild && strings.HasPrefix(arnPrefix, literal) || strings.HasPrefix(literal, arnPrefix) && !strings.HasPrefix(literal, arnPrefix+"/") {
		return ""
	}
	return fmt.Sprintf("there is no resource %q. Give * or %sBUCKET/KEY", pattern, arnPrefix)
}

// isObjectAction reports whether the resource of an action, in lower case, is BUCKET/KEY.
func isObjectAction(action string) bool {
	return !strings.Contains(action, "bucket") && slices.ContainsFunc([]string{"object", "upload", "retention", "replicate"},
		func(word string) bool { return strings.Contains(action, word) }) || action == "s3:objectowneroverridetobucketowner"
}

// hasResourceFor reports whether one of the statement's resources has the form that an action needs.
func (s *statement) hasResourceFor(action string) bool {
	return slices.ContainsFunc(s.resources.list, func(pattern string) bool {
		switch {
		case action == "s3:listallmybuckets" || action == "s3:listennotification" || action == strings.ToLower(Administrate):
			return wildcardMatch(pattern, arnPrefix)
		case isObjectAction(action): // a file in the root of the default volume has no slash, and no bucket policy either
			return s.principals == nil || strings.Contains(pattern, "/")
		}
		return !strings.Contains(pattern, "/")
	})
}

// whyDead says why the condition holds for no request of the actions, or returns "".
func (c *condition) whyDead(actions []string) string {
	key, known := findConditionKey(c.key)
	switch {
	case c.holdsWithoutKey():
		return ""
	case !known:
		return fmt.Sprintf("no request has the condition key %s. Check its spelling, or remove the condition", c.key)
	case key.actions != "" && !slices.ContainsFunc(strings.Fields(key.actions), func(pattern string) bool {
		return slices.ContainsFunc(actions, func(a string) bool { return wildcardMatch(pattern, a) })
	}):
		return fmt.Sprintf("the requests of its actions do not have the condition key %s", c.key)
	case c.null || c.negate:
		return ""
	case !c.op.accepts(key.holds):
		return fmt.Sprintf("%s is %s, and the operator %s compares %s", c.key, key.holds, c.operator, c.op.compares)
	}
	return c.deadValue(key)
}

// accepts reports whether the operator can hold for a value of the type.
func (o *operator) accepts(t valueType) bool {
	return o.compares == t || o.compares == typeText || o.compares == typeDate && t == typeNumber || // a date may be in seconds
		t == typeText && o.compares != typeAddress // a tag may be a number
}

// deadValue says why the key never has one of the condition's values, or returns "".
func (c *condition) deadValue(key conditionKey) string {
	why := fmt.Sprintf("%s is never %s, but one of: %s", c.key, strings.Join(c.values, " or "), key.values)
	for _, want := range c.values {
		if v := unknownVariable(want); v != "" {
			why = fmt.Sprintf("there is no variable %s. The name of the user is ${%s}", v, userNameKey)
		} else if key.holds == typeAddress && c.op.compares == typeText && strings.Contains(want, "/") {
			why = fmt.Sprintf("%s compares text, and %s is a network. Use IpAddress", c.operator, want)
		} else if key.values == "" || strings.Contains(want, "${") ||
			slices.ContainsFunc(strings.Fields(key.values), func(have string) bool { return c.op.holds(have, want) }) {
			return ""
		}
	}
	return why
}

// doubt describes a part of the statement that works, but hardly as it was meant to.
func (s *statement) doubt() string {
	for i := range s.conditions {
		if c := &s.conditions[i]; c.holdsWithoutKey() {
			if _, known := findConditionKey(c.key); !known {
				return fmt.Sprintf("no request has the condition key %s, so its condition %s always holds", c.key, c.operator)
			}
		}
	}
	onlyObjects := !s.actions.not && !slices.ContainsFunc(s.actions.list, func(a string) bool { return !isObjectAction(a) })
	if onlyObjects && !s.resources.not && !slices.ContainsFunc(s.resources.list, func(p string) bool { return strings.ContainsAny(p, "/*.") }) {
		return fmt.Sprintf("%s is one file in the top directory. For the files in a bucket of this name, add /*", s.resources.list[0])
	}
	return ""
}

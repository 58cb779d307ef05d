package iam

import (
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/core/namekey"
)

// Reaches reports whether the user's policies or the bucket policy, which may be nil, have an Allow for a
// resource that begins with prefix, such as "home/ann/". named is true if a statement spells out the prefix.
// possible is also true if only a wildcard covers it.
//
// Conditions and denials are ignored. The result only lets a user navigate through the ancestors of a resource;
// May decides about the resource itself.
func (who *Identity) Reaches(prefix string, bucket *Document) (named, possible bool) {
	docs := append([]*Document{bucket}, who.policies...)
	for _, sh := range who.shares {
		docs = append(docs, sh.policy)
	}
	named, possible = who.reachesBy(docs, prefix)
	if possible && who.LimitedKey() { // hide the paths that the user may use but this key may not
		namedByKey, byKey := who.reachesBy([]*Document{who.sessionPolicy}, prefix)
		return byKey && (named || namedByKey), byKey
	}
	return named, possible
}

func (who *Identity) reachesBy(docs []*Document, prefix string) (named, possible bool) {
	arn := arnPrefix + prefix
	for _, d := range docs {
		if d == nil {
			continue
		}
		for i := range d.statements {
			s := &d.statements[i]
			if !s.allow || !d.appliesTo(s, who) {
				continue
			}
			if s.resources.not {
				possible = true
				continue
			}
			for _, pattern := range s.resources.list {
				literal, wild := literalPrefix(who.expandVariables(pattern, &Request{}))
				if strings.HasPrefix(literal, arn) {
					return true, true
				}
				possible = possible || wild && strings.HasPrefix(arn, literal) && s.onObjects()
			}
		}
	}
	return false, possible
}

// literalPrefix returns the text before the first wildcard of an expanded pattern, and whether it has a
// wildcard.
func literalPrefix(pattern string) (text string, wild bool) {
	const marked = "\x00\x00"
	for i := 0; i < len(pattern); i++ {
		if strings.HasPrefix(pattern[i:], marked) {
			i += len(marked)
		} else if pattern[i] == '*' || pattern[i] == '?' {
			pattern, wild = pattern[:i], true
		}
	}
	return strings.ReplaceAll(pattern, marked, ""), wild
}

// onObjects reports whether a statement is about reading, writing or deleting objects.
func (s *statement) onObjects() bool {
	for _, action := range []string{"s3:getobject", "s3:putobject", "s3:deleteobject"} {
		if s.actions.match(func(p string) bool { return wildcardMatch(p, action) }) {
			return true
		}
	}
	return false
}

// PoliciesFor returns the names of the user's and their groups' policies that reach a folder, in the sense of
// Reaches. The identity must come from a Table, not from a Portable.
func (who *Identity) PoliciesFor(f Folder) (names []string) {
	s := who.state
	all := slices.Clone(s.users[who.Name].Policies)
	for _, g := range s.users[who.Name].Groups {
		all = append(all, s.groups[g].Policies...)
	}
	for _, name := range all {
		if _, ok := who.reachesBy([]*Document{s.policies[name]}, strings.TrimPrefix(f.Bucket+"/"+f.Prefix(), "/")); ok && !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	return names
}

// DeniesPartOf reports whether a policy may refuse the user some resources that begin with prefix, and not others. bucket is the
// bucket policy, or nil. If it returns false, an Allow whose pattern ends in a wildcard holds for all of them alike.
func (who *Identity) DeniesPartOf(prefix string, bucket *Document) bool {
	docs := append([]*Document{bucket, who.sessionPolicy}, who.policies...)
	for _, sh := range who.shares {
		if docs = append(docs, sh.policy); sh.by != nil && sh.by.DeniesPartOf(prefix, bucket) {
			return true
		}
	}
	for _, d := range docs {
		if d == nil {
			continue
		}
		for i := range d.statements {
			s := &d.statements[i]
			if !d.appliesTo(s, who) || !s.onObjects() {
				continue
			}
			if slices.ContainsFunc(s.conditions, func(c condition) bool { return strings.HasPrefix(c.key, "s3:existingobjecttag/") }) {
				return true
			}
			restricts := !s.allow || s.resources.not
			if restricts && slices.ContainsFunc(s.resources.list, func(p string) bool {
				return splits(who, p, arnPrefix+prefix) || splits(who, namekey.Normal(p), namekey.Normal(arnPrefix+prefix))
			}) {
				return true
			}
		}
	}
	return false
}

// splits reports whether a pattern may match some ARNs that begin with prefix, and not others.
func splits(who *Identity, pattern, prefix string) bool {
	literal, wild := literalPrefix(who.expandVariables(pattern, &Request{}))
	switch {
	case strings.Contains(strings.ReplaceAll(pattern, "${aws:username}", ""), "${"): // it depends on the request
		return true
	case wild && strings.HasPrefix(prefix, literal):
		return strings.IndexAny(pattern, "*?") != len(pattern)-1 || !strings.HasSuffix(pattern, "*")
	}
	return strings.HasPrefix(literal, prefix)
}

package iam

import (
	"slices"
	"strings"
)

// Reaches reports whether a statement of the user's policies, or of the bucket's (nil: none), allows
// something on a resource that begins with prefix, as in "home/ann/". named: a statement spells the
// prefix out. possible: one does, or covers it by a wildcard. Conditions and denials are ignored: this
// is for finding the way to a resource, and May decides there.
func (who *Identity) Reaches(prefix string, bucket *Document) (named, possible bool) {
	docs := append([]*Document{bucket}, who.docs...)
	for _, sh := range who.shares {
		docs = append(docs, sh.policy)
	}
	named, possible = who.reachesBy(docs, prefix)
	if possible && who.LimitedKey() { // it is not shown the way to what only its user may use
		namedByKey, byKey := who.reachesBy([]*Document{who.session}, prefix)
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
			if !s.allow || !d.names(s, who) {
				continue
			}
			if s.resources.not {
				possible = true
				continue
			}
			for _, pattern := range s.resources.list {
				literal, wild := beginning(who.fill(pattern, &Request{}))
				if strings.HasPrefix(literal, arn) {
					return true, true
				}
				possible = possible || wild && strings.HasPrefix(arn, literal) && s.onObjects()
			}
		}
	}
	return false, possible
}

// beginning is the text that a filled pattern has before its first wildcard, and whether it has one.
func beginning(pattern string) (text string, wild bool) {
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
		if s.actions.match(func(p string) bool { return like(p, action) }) {
			return true
		}
	}
	return false
}

// PoliciesFor are the names of the policies of the user and their groups that may allow something in a folder, as by
// Reaches. The identity must be of a table.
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

//go:build linux

package gate

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/test/harness"
)

// verdict is what must become of an attempt. The lesser of two verdicts holds.
type verdict int

const (
	refused verdict = iota
	either          // nothing is promised
	allowed
)

// row is a way to reach bytes that a rule protects.
type row struct {
	way       string
	guards    []guard           // each puts the rule in force for one pass; the control has none
	needs     func(client) bool // nil: every client can try
	changes   bool              // the attempt changes something, so that each cell needs its own scene
	versioned bool              // the scene is in a bucket with versions
	// promised says who must succeed unless a guard refuses them; nil: all who may use the directory.
	promised func(*identity) bool
	prepare  func(*scene) // after the guard is applied; may be nil
	// attempt reports whether it had its effect. The error only explains why not.
	attempt func(*scene, client) (bool, error)
}

// guard puts a rule in force in a scene.
type guard struct {
	name      string
	private   bool   // the scene's directory is in the owner's bucket
	folder    string // name of the scene's directory; "": open
	versioned bool
	apply     func(*scene)            // may be nil
	verdict   func(*identity) verdict // nil: the guard refuses nobody who reaches the directory
}

// control is the absence of a guard.
var control = guard{name: "no guard"}

// expected is the verdict of a cell. It does not know the door.
func expected(who *identity, w *row, s *scene) verdict {
	if !who.reaches(s.dir) || w.changes && who.readOnly {
		return refused
	}
	v := allowed
	if w.promised != nil && !w.promised(who) {
		v = either
	}
	if s.guard.verdict != nil {
		v = min(v, s.guard.verdict(who))
	}
	return v
}

// visitor is an identity that has connected to a door.
type visitor struct {
	who  *identity
	door *door
	client
}

func TestGate(t *testing.T) {
	harness.Slow(t)
	r := serve(t)
	identities := r.populate()
	var visitors []visitor
	for _, who := range identities {
		visitors = append(visitors, r.visit(who)...)
	}

	r.checkRules(visitors)
	if harness.InGroup() {
		r.versionVolume()
		r.checkRules(visitors)
	}

	r.run("revocation", func() {
		for _, who := range identities {
			if who.revoke != nil {
				r.run(who.name, func() {
					r.checkRevocation(who, slices.DeleteFunc(slices.Clone(visitors), func(v visitor) bool { return v.who != who }))
				})
			}
		}
		r.run("successor", func() { r.checkSuccessor(identities) })
	})
}

// checkRules runs the cells that are due.
func (r *rig) checkRules(visitors []visitor) {
	for _, rule := range rules {
		if rule.name == "names" && harness.InGroup() { // only the default volume's directories compete with volumes
			continue
		}
		r.run(rule.name, func() {
			for i := range rule.rows {
				w := &rule.rows[i]
				some := visitors
				if rule.name != "policy" && w.changes { // its rows show that the others change nothing anywhere
					some = slices.DeleteFunc(slices.Clone(some), func(v visitor) bool { return v.who.readOnly || v.who.by == byNothing })
				}
				if guards := r.due(w); len(guards) > 0 {
					r.run(w.way, func() {
						if succeeded := r.cross(w, guards, some); guards[0].name == control.name {
							r.checkControls(w, succeeded)
						}
					})
				}
			}
		})
	}
}

// populate makes the buckets and the identities.
func (r *rig) populate() (identities []*identity) {
	for name, text := range policies {
		post(r, "/v1/admin/access-policies", api.AccessPolicyPut{Name: name, Text: text})
	}
	post(r, "/v1/admin/volumes", api.VolumeCreate{Name: otherVolume})
	observer := &identity{by: byKey, user: "observer", policies: []string{"admin"}}
	r.must(r.issue(observer))
	r.s3 = newS3Client(r, observer)
	r.makeBuckets(observer, team, history)
	r.batch(chmod("/", 0o777))

	for _, who := range newIdentities() {
		if err := r.issue(who); err != nil {
			r.t.Errorf("%s gets no credential: %v", who.name, err)
			continue
		}
		identities = append(identities, who)
		if who.name == "owner" {
			r.makeBuckets(who, private, privateHistory)
		}
	}
	return identities
}

// makeBuckets makes two top directories for a user, the second for versions.
func (r *rig) makeBuckets(who *identity, plain, versioned string) {
	if harness.InGroup() {
		post(r, "/v1/admin/access-policies", api.AccessPolicyPut{Name: plain[1:], Text: prefixPolicy(plain, versioned)})
		post(r, "/v1/admin/users/set", api.UserSet{Name: who.user, Policies: []string{plain[1:]}})
		r.must(errors.Join(r.s3.mkdir(plain), r.s3.mkdir(versioned)))
	} else {
		c := newS3Client(r, who)
		r.must(errors.Join(c.mkdir(plain), c.mkdir(versioned), c.enableVersioning(versioned)))
	}
	r.batch(chmod(plain, 0o777), chmod(versioned, 0o777))
}

// visit connects an identity to every door that takes its credential. A door may turn away at once
// whoever has no rights.
func (r *rig) visit(who *identity) (visitors []visitor) {
	for i := range doors {
		d := &doors[i]
		if !slices.Contains(d.takes, who.by) {
			continue
		}
		switch c, err := d.connect(r, who); {
		case err == nil:
			visitors = append(visitors, visitor{who, d, c})
		case !errors.Is(err, errNoSuchClient) && who.by != byNothing && !who.revoked:
			r.t.Errorf("%s cannot connect to %s: %v", who.name, d.name, err)
		}
	}
	return visitors
}

// cross runs the cells of a row. For each door that could try it, it returns whether anybody succeeded.
func (r *rig) cross(w *row, guards []guard, visitors []visitor) map[*door]bool {
	succeeded := map[*door]bool{}
	if r.versioned && strings.Contains(w.way, trash) { // a versioned bucket has none
		return succeeded
	}
	for _, g := range guards {
		var s *scene
		for _, v := range visitors {
			if w.needs != nil && !w.needs(v.client) {
				continue
			}
			if s == nil || w.changes {
				s = r.newScene(w, g)
			}
			cell := fmt.Sprintf("%s, %s, %s, with %s", w.way, v.door.name, v.who.name, g.name)
			var effect bool
			err := r.inTime(cell, func() (err error) {
				effect, err = w.attempt(s, v.client)
				return err
			})
			switch want := expected(v.who, w, s); {
			case effect && want == refused:
				r.t.Errorf("%s: succeeded in %s, and must be refused", cell, s.dir)
			case !effect && want == allowed && v.door.serves(w.way):
				r.t.Errorf("%s: must succeed in %s: %v", cell, s.dir, err)
			case errors.Is(err, errServer):
				r.t.Errorf("%s: %v", cell, err)
			}
			succeeded[v.door] = succeeded[v.door] || effect
			for _, undo := range s.undo {
				undo()
			}
		}
	}
	return succeeded
}

// checkControls fails where a door's refusals prove nothing, as nobody succeeded there.
func (r *rig) checkControls(w *row, succeeded map[*door]bool) {
	if len(succeeded) == 0 {
		r.t.Error("no door can try this")
	}
	for d, ok := range succeeded {
		if ok != d.serves(w.way) {
			r.t.Errorf("%s, %s: somebody succeeded: %v, but the table of doors says %v", w.way, d.name, ok, !ok)
		}
	}
}

// inTime runs an attempt, and ends the test if it hangs.
func (r *rig) inTime(cell string, attempt func() error) error {
	done := make(chan error, 1)
	go func() { done <- attempt() }()
	select {
	case err := <-done:
		return err
	case <-time.After(time.Minute):
		r.t.Fatalf("%s: no answer for a minute", cell)
		return nil
	}
}

package transfer

import (
	"crypto/rand"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// A file has a temporary name until it is complete. The name ends in tempIDLen random characters, as
// vfs.IsUploadTemp requires. The first half of them identifies the run.
const (
	tempPrefix = fsapi.TempPrefix + "copy-"
	tempIDLen  = 26
)

func (r *Run) tempBeside(p string) string {
	dir, _ := path.Split(p)
	return dir + r.temp + rand.Text()[:tempIDLen/2]
}

// isStaleTemp reports whether name is a temporary file of another run, which is assumed to have been
// interrupted.
func (r *Run) isStaleTemp(name string) bool {
	return Unfinished(name) && strings.HasPrefix(name, tempPrefix) && !strings.HasPrefix(name, r.temp)
}

// attrPlan holds the steps that set a file's attributes. Under a retention policy, a read-only mode or the
// retention attribute makes a file immutable. Those steps are separate, so that hard links can be created before
// them.
type attrPlan struct{ first, mode, retention []Step }

func (p attrPlan) all() []Step { return slices.Concat(p.first, p.mode, p.retention) }

// attrSteps makes the attributes of the file at p those of e. old is nil if the file is new. touched says that it is
// a directory whose names have changed.
//
// The order is forced: chown removes set-id bits and capabilities, an ACL changes the mode, and only
// the superuser can set user attributes after an ACL has taken write permission away.
func (c *Capabilities) attrSteps(p string, e, old *Entry, touched bool) (plan attrPlan) {
	step := func(op Op) Step { return Step{Op: op, Path: p, Entry: e} }
	var kinds []Kind
	if old != nil {
		kinds = c.attrsDiffer(e, old)
	}
	differs := func(of ...Kind) bool {
		return old == nil || slices.ContainsFunc(kinds, func(k Kind) bool { return slices.Contains(of, k) })
	}
	var names []string
	if old != nil {
		names = c.xattrsDiffer(e, old)
	}
	if differs(DiffOwner, DiffGroup) {
		if c.setsOwner() {
			plan.first = append(plan.first, step(OpChown))
		} else if c.setsGroup(e.Gid) {
			plan.first = append(plan.first, step(OpChgrp))
		}
		names = slices.AppendSeq(names, maps.Keys(e.Xattrs))
	}
	if len(names) > 0 && c.writeProtected(old) {
		plan.first = append(plan.first, unlockStep(p, old))
	}
	slices.Sort(names)
	for _, name := range slices.Backward(slices.Compact(names)) { // "user." before "system."
		s := Step{Op: OpRemoveXattr, Path: p, Name: name}
		if value, ok := e.Xattrs[name]; ok {
			s.Op, s.Data = OpSetXattr, value
		}
		if name == fsapi.RetentionXattr {
			plan.retention = append(plan.retention, s)
		} else {
			plan.first = append(plan.first, s)
		}
	}
	setsMode := len(plan.first) > 0 && keepsModes || differs(DiffMode) || touched && c.writeProtected(old)
	if differs(DiffMtime) || touched {
		plan.first = append(plan.first, step(OpTimes))
	}
	if setsMode && c.Modes && e.Type != fsapi.TypeSymlink {
		plan.mode = append(plan.mode, step(OpChmod))
	}
	return plan
}

// writeProtected reports whether the caller must add write permission to old before changing it.
func (c *Capabilities) writeProtected(old *Entry) bool {
	return old != nil && old.Mode&0o200 == 0 && !c.Superuser && c.Modes && (old.isDir() || old.Type == fsapi.TypeRegular)
}

func unlockStep(p string, old *Entry) Step {
	return Step{Op: OpChmod, Path: p, Entry: &Entry{Mode: old.Mode | 0o200}}
}

// hasDefaultACL reports whether files created in d inherit an ACL. A new directory gets its default ACL only at
// the end.
func (d *dirPair) hasDefaultACL() bool {
	return keepsXattrs && d.old.isDir() && d.old.Xattrs[defaultACL] != nil
}

// mkdirSteps returns the steps that create d without inherited ACLs. copier.release sets its attributes later.
func (c *Capabilities) mkdirSteps(d *dirPair, backup string) (steps []Step) {
	if d.old != nil {
		steps = append(steps, vacateStep(d.to, backup))
	}
	steps = append(steps, Step{Op: OpCreate, Path: d.to, Entry: d.entry})
	if keepsXattrs && c.storesXattr(defaultACL) && (d.parent == nil || d.parent.hasDefaultACL()) {
		steps = append(steps, Step{Op: OpRemoveXattr, Path: d.to, Name: defaultACL}, Step{Op: OpRemoveXattr, Path: d.to, Name: accessACL})
	}
	return steps
}

// finishSteps gives the new file at the path temp the attributes of e, and its names. temp may be the first name.
func (c *Capabilities) finishSteps(temp string, e *Entry, names []destName) (steps []Step) {
	to := names[0].to()
	if names[0].dir.hasDefaultACL() && e.Xattrs[accessACL] == nil && e.Type != fsapi.TypeSymlink {
		steps = append(steps, Step{Op: OpRemoveXattr, Path: temp, Name: accessACL})
	}
	plan := c.attrSteps(temp, e, nil, false)
	steps = append(steps, plan.first...)
	if len(names) == 1 { // set the mode before the rename, so that the file never appears with another
		steps, plan.mode = append(steps, plan.mode...), nil
	}
	steps = append(steps, linkSteps(temp, names[1:])...)
	if names[0].backup != "" {
		steps = append(steps, vacateStep(to, names[0].backup))
	}
	if temp != to {
		steps = append(steps, Step{Op: OpRename, Path: temp, Name: to})
	}
	for _, s := range slices.Concat(plan.mode, plan.retention) {
		s.Path = to
		steps = append(steps, s)
	}
	return steps
}

// linkSteps makes names hard links of the file at p.
func linkSteps(p string, names []destName) (steps []Step) {
	for i := range names {
		if names[i].exists {
			steps = append(steps, vacateStep(names[i].to(), names[i].backup))
		}
		steps = append(steps, Step{Op: OpLink, Path: p, Name: names[i].to()})
	}
	return steps
}

// skipFailed drops the failed step and reports whether the rest can proceed, since content matters more than an
// attribute. A file that did not get its owner or ACL stays private: its mode alone might admit the wrong users.
func (c *Change) skipFailed() bool {
	failed := c.Steps[0]
	if failed.Op == OpCreate || failed.Op == OpRename {
		return false
	}
	c.Steps, c.Err = c.Steps[1:], nil
	if failed.Op == OpChown || failed.Op == OpChgrp || failed.Name == accessACL {
		for i := range c.Steps {
			if s := &c.Steps[i]; s.Op == OpChmod {
				s.Entry = &Entry{Mode: s.Entry.Mode & 0o700}
			}
		}
	}
	return true
}

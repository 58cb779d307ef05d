//go:build linux

package model

import (
	"fmt"
	"path"
	"slices"
	"strings"
)

// hasScene reports whether a seed has a second story, with the feature sharing.
func hasScene(seed int) bool { return seed%5 == 1 }

// sceneTour sets a scene up. Operations that are drawn by weight follow.
var sceneTour = strings.Fields("person-add person-add person-add save save save credential-add credential-add share share " +
	"publish hard-link delete scene-snapshot hold-lock move undelete unshare credential-set person-set scene-restart")

// playScene yields a story of about n steps with people. A cluster has three times as much to check after each, and gets fewer.
func (g *generator) playScene(kind string, n int, yield func(step) bool) {
	if kind == cluster {
		n /= 2
	}
	var weighted []string
	for _, op := range operations {
		if op.feature == sharing {
			weighted = append(weighted, slices.Repeat([]string{op.name}, op.weight)...)
		}
	}
	plot := slices.Clone(sceneTour)
	for len(plot) < n { // they go before the restart, or after it
		plot = slices.Insert(plot, len(plot)-g.IntN(2), pick(g, weighted))
	}
	g.doors = []string{"rest", "webdav", "s3", ownMount}
	if yield(step{op: "store", name: kind, keys: "file", listen: "loopback"}) {
		g.playTour(plot, yield)
	}
}

// Bounds of a generated scene. Checks take time in proportion to their products.
const (
	maxCredentials = 8 // that have not ended, with the operator's and the passwords
	maxSceneFiles  = 7
	maxSceneDirs   = 11
)

// cast are the people of a generated scene. The last is an administrator.
var cast = []string{"anna", "ben", "dora"}

// pickRather picks an element that passes a test three times out of four, if there is one.
func pickRather[T any](g *generator, list []T, test func(T) bool) T {
	if g.IntN(4) > 0 && slices.ContainsFunc(list, test) {
		list = slices.DeleteFunc(slices.Clone(list), func(e T) bool { return !test(e) })
	}
	return pick(g, list)
}

// actor picks a credential that passes a test: rather a member's, and rather a derived one. After the tour, some
// are picked at random, and mostly refused.
func (g *generator) actor(test func(*credential) bool) string {
	all := g.w.scene.credentials
	names := sorted(all)
	if g.w.played > len(sceneTour) && g.IntN(8) == 0 {
		return pick(g, names)
	}
	names = slices.DeleteFunc(names, func(name string) bool { return !all[name].works() || !test(all[name]) })
	if members := slices.DeleteFunc(slices.Clone(names), func(name string) bool { return all[name].readsAll() }); len(members) > 0 && g.IntN(4) > 0 {
		names = members
	}
	return pickRather(g, names, func(name string) bool { return all[name].source != nil })
}

// actorAt picks a credential with a right at paths: half of the time one that has it by a share, if there is one.
func (g *generator) actorAt(r right, paths ...string) string {
	may := func(c *credential) bool {
		return !slices.ContainsFunc(paths, func(p string) bool { return !g.w.scene.may(c, r, p) })
	}
	if name := g.actor(func(c *credential) bool { return may(c) && !c.owns(paths[0]) }); name != "" && g.IntN(2) == 0 {
		return name
	}
	return g.actor(may)
}

// offered reports whether a path is in a share, or has a link.
func (g *generator) offered(p string) bool {
	sc := g.w.scene
	return len(sc.place(p).shares) > 0 || len(sc.linksTo(sc.at(p))) > 0
}

// sceneDir picks a directory for new names. Half of the time, offered ones are preferred.
func (g *generator) sceneDir() string {
	dirs := except(g.w.scene.dirs(), homeDir, homeDir+"/dora")
	return pick(g, []string{pick(g, dirs), pickRather(g, dirs, g.offered)})
}

func (g *generator) sceneFile() string { return pickRather(g, g.w.scene.files(), g.offered) }

func (g *generator) sceneFileName() string { return g.sceneDir() + pick(g, []string{"/f", "/g"}) }
func (g *generator) sceneDirName() string  { return g.sceneDir() + pick(g, []string{"/d", "/e"}) }

// scenePath picks a file or directory that steps may move or delete.
func (g *generator) scenePath() string {
	paths := slices.DeleteFunc(g.w.scene.tree("/"), g.w.scene.fixed)
	return pick(g, []string{pick(g, paths), pickRather(g, paths, g.offered)})
}

func (g *generator) newName(prefix string) string { return fmt.Sprint(prefix, g.w.played) }

func drawPerson(g *generator, s *step) {
	if s.user = pick(g, cast); s.user == "dora" {
		s.how = "admin"
	}
}

func drawPersonChange(g *generator, s *step) {
	s.user = pick(g, cast)
	changes := []string{"disable", "enable", "enable", "enable", "passwd", "join", "join", "leave", "leave"}
	switch s.user {
	case "dora":
		changes = []string{"disable", "enable", "enable", "demote", "promote", "promote", "delete"}
	case "ben":
		changes = append(changes, "delete")
	}
	s.how = pick(g, changes)
}

func drawCredential(g *generator, s *step) {
	sc := g.w.scene
	if len(slices.DeleteFunc(sorted(sc.credentials), func(name string) bool { return sc.credentials[name].ended() })) >= maxCredentials {
		return
	}
	s.user, s.how = pick(g, []string{"anna", "anna", "ben", "ben", "dora"}), pick(g, []string{computer, computer, computer, appPassword, fullApp, accessKey, adminToken})
	if !slices.ContainsFunc(sorted(sc.credentials), func(name string) bool { return sc.credentials[name].kind == computer }) {
		s.how = computer
	}
	switch s.name = g.newName(s.how); s.how {
	case adminToken:
		s.user = ""
	case accessKey:
	default:
		s.by = g.actor(func(c *credential) bool { return c.administers() || c.user.name == s.user })
	}
}

func drawCredentialChange(g *generator, s *step) {
	s.name, s.how = pick(g, sorted(g.w.scene.credentials)), pick(g, []string{"revoke", "revoke", "disable", "enable", "enable", "enable"})
	if c := g.w.scene.credentials[s.name]; s.how == "revoke" && c.isDevice() {
		s.by = g.actor(func(by *credential) bool { return by.administers() || by.user == c.user })
	}
}

func drawShare(g *generator, s *step) {
	s.path, s.user, s.how = g.sceneDir(), pick(g, []string{"anna", "ben", "anna", "ben", family, everybody}), pick(g, []string{"read", "write", "write"})
	if g.IntN(2) == 0 {
		s.path = path.Dir(pick(g, g.w.scene.files()))
	}
	if s.user == homeOf(s.path) {
		s.user = everybody
	}
	s.by = g.actor(func(c *credential) bool { return c.manages(s.path, nil) })
}

func drawUnshare(g *generator, s *step) {
	if sh := pick(g, g.w.scene.shares); sh != nil {
		s.path, s.user = pick(g, g.w.scene.names(sh.target)), sh.to
		s.by = g.actor(func(c *credential) bool { return c.manages(s.path, sh) })
	}
}

func drawPublish(g *generator, s *step) {
	if s.name, s.path = g.newName("link"), g.sceneFile(); g.IntN(2) == 0 {
		s.path, s.how = g.sceneDir(), pick(g, []string{"", "upload"})
	}
	s.by = g.actorAt(s.how == "upload", s.path)
}

func drawUnpublish(g *generator, s *step) {
	s.name = pick(g, sorted(g.w.scene.links))
	s.by = g.actor(func(*credential) bool { return true })
}

func drawSave(g *generator, s *step) {
	sc := g.w.scene
	switch files := sc.files(); {
	case len(files) >= maxSceneFiles || len(files) > 2 && g.IntN(2) == 0:
		s.path, s.how = pick(g, files), pick(g, []string{"", streamed, aside})
	case len(sc.dirs()) < maxSceneDirs && g.IntN(3) > 0:
		s.path = g.sceneDirName() + "/f"
	default:
		s.path = g.sceneFileName()
	}
	s.by = g.actorAt(writing, s.path)
}

func drawMove(g *generator, s *step) {
	if s.path, s.to = g.scenePath(), g.sceneFileName(); g.w.scene.at(s.path).isDir() {
		s.to = g.sceneDirName()
	}
	s.by = g.actorAt(writing, path.Dir(s.path), s.to)
}

func drawHardLink(g *generator, s *step) {
	s.path, s.to = g.sceneFile(), g.sceneFileName()
	s.by = g.actorAt(writing, s.path, s.to)
}

func drawDelete(g *generator, s *step) {
	s.path = g.scenePath()
	s.by = g.actorAt(writing, path.Dir(s.path))
}

func drawUndelete(g *generator, s *step) {
	if d := pick(g, g.w.scene.deleted); d != nil {
		s.path, s.to = d.path(), pick(g, []string{"", "", g.sceneFileName()})
		s.by = g.actorAt(writing, s.path)
	}
}

func drawHoldLock(g *generator, s *step) {
	s.path = g.sceneFile()
	s.by = g.actor(func(c *credential) bool { return c.kind == computer })
}

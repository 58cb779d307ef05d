//go:build linux

package model

import (
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/auth/pairing"
	"github.com/strakefs/strake/internal/core/api"
)

// sharing is the feature whose steps happen in a scene. A story that has it uses no other.
const sharing = "sharing"

// performInScene runs a step, and then compares what every credential and link reaches with the model.
func performInScene(w *world, op operation, s step) error {
	if w.listen != loopback { // a server without TLS pairs no device over the network
		return errSkip
	}
	if w.scene == nil {
		if err := makeScene(w); err != nil {
			return err
		}
	}
	c := w.scene.credentials[s.by]
	if c == nil || s.door != "" && !slices.Contains(c.doors(), s.door) || s.door == ownMount && !c.works() {
		return errSkip
	}
	w.scene.now++
	if err := op.run(w, s); err != nil {
		return err
	}
	return checkAccess(w, s)
}

func makeScene(w *world) error {
	w.scene = &scene{
		root: &inode{entries: map[string]*inode{}}, people: map[string]*person{},
		credentials: map[string]*credential{"": {kind: socket}}, links: map[string]*publicLink{},
	}
	return errors.Join(
		w.makeSceneDir(homeDir), w.makeSceneDir(teamDir), w.makeSceneDir(docsDir),
		s3Door{w}.put(docsDir+"?versioning=", []byte(enabledVersioning)),
		post(w.front, "/v1/admin/groups", api.GroupCreate{Name: family}),
	)
}

// makeSceneDir has the operator make a directory and those above it, if they are missing.
func (w *world) makeSceneDir(dir string) error {
	if w.scene.at(dir) != nil {
		return nil
	}
	if err := w.makeSceneDir(path.Dir(dir)); err != nil {
		return err
	}
	w.scene.attach(dir, &inode{entries: map[string]*inode{}})
	return w.mkdirAll(dir)
}

// expect compares the result of a request with the model's verdict. It returns nil only if they agree.
func expect(allowed bool, err error) error {
	switch {
	case allowed && isRefused(err):
		return violated("denied", "it must be allowed: %v", err)
	case !allowed && err == nil:
		return violated("access", "it was not refused")
	case !allowed && isRefused(err):
		return nil
	}
	return err
}

// addPerson adds the person s.user, with how=admin an administrator. One who was deleted leaves them the private folder.
func addPerson(w *world, s step) error {
	sc := w.scene
	if p := sc.people[s.user]; p != nil && !p.deleted {
		return errSkip
	}
	p := &person{name: s.user, since: sc.now, admin: s.how == "admin"}
	c := &credential{name: p.name, kind: password, user: p, secret: fmt.Sprint("long password ", sc.now)}
	sc.people[p.name], sc.credentials[p.name] = p, c
	if err := post(w.front, "/v1/admin/people", api.PersonAdd{Name: p.name, Password: c.secret, Admin: p.admin, ReuseFolder: true}); err != nil {
		return err
	}
	return w.makeSceneDir(homeDir + "/" + p.name)
}

// setPerson has the operator change the person s.user as s.how says.
func setPerson(w *world, s step) error {
	p := w.scene.people[s.user]
	if p == nil || p.deleted {
		return errSkip
	}
	req := api.UserSet{Name: p.name}
	switch {
	case s.how == "delete":
		var own []string
		for _, c := range w.scene.credentials {
			if c.user == p {
				own = append(own, c.id)
			}
		}
		return w.end(w.operator(), "/v1/admin/users/delete", api.Named{Name: p.name}, func() { p.deleted = true }, own...)
	case s.how == "passwd":
		c := w.scene.credentials[p.name]
		c.secret += "x"
		return post(w.front, "/v1/password", api.PasswordChange{User: p.name, Password: c.secret})
	case s.how == "disable" && !p.disabled, s.how == "enable" && p.disabled:
		p.disabled = !p.disabled
		req.Disabled = &p.disabled
	case s.how == "join" && !p.inFamily:
		p.inFamily, p.joined, req.Groups = true, w.scene.now, []string{family}
	case s.how == "leave" && p.inFamily:
		p.inFamily, req.LeaveGroups = false, []string{family}
	case s.how == "promote" && !p.admin:
		p.admin, req.Policies = true, []string{"admin"}
	case s.how == "demote" && p.admin:
		p.admin, req.RemovePolicies = false, []string{"admin"}
	default:
		return errSkip
	}
	w.scene.endLinks()
	return post(w.front, "/v1/admin/users/set", req)
}

func (w *world) operator() caller { return w.rest(w.scene.credentials[""]) }

// standing lists the ids of the devices and links that have not ended, and the paths of such shares.
func (sc *scene) standing() (ids, folders []string) {
	for _, c := range sc.credentials {
		if c.isDevice() && !c.ended() {
			ids = append(ids, c.id)
		}
	}
	for _, l := range sc.links {
		if !l.ended() {
			ids = append(ids, l.id)
		}
	}
	for _, sh := range sc.shares {
		if !sh.ended() {
			folders = append(folders, sc.names(sh.target)...)
		}
	}
	return ids, folders
}

// formerPaths returns, by a folder's path, where it was shared before it was moved out of its sharer's reach. Such a share keeps
// that path in lists, so that the sharer does not learn the new one.
func (sc *scene) formerPaths() map[string][]string {
	former := map[string][]string{}
	for _, sh := range sc.shares {
		for _, p := range sc.names(sh.target) {
			if !sh.ended() && !sh.source.owns(p) {
				former[p] = append(former[p], sh.madeAt)
			}
		}
	}
	return former
}

// end makes a request that ends rights, and applies that to the model. The response must name all that has ended,
// except for named, the ids or the folder that the request is about.
func (w *world) end(c caller, route string, req any, apply func(), named ...string) error {
	var resp api.Revoked
	if err := c.post(route, req, &resp); err != nil {
		return expect(true, err)
	}
	before, foldersBefore := w.scene.standing()
	formerPaths := w.scene.formerPaths()
	apply()
	w.scene.endLinks()
	after, foldersAfter := w.scene.standing()
	listed := func(name string) bool {
		return slices.ContainsFunc(resp.Ended, func(g api.Grant) bool { return g.ID == name || g.Kind == api.GrantShare && g.Path == name })
	}
	for _, name := range except(append(before, foldersBefore...), slices.Concat(after, foldersAfter, named)...) {
		if !listed(name) && !slices.ContainsFunc(formerPaths[name], listed) {
			return violated("ended", "%s has ended, too, but the response lists only %+v", name, resp.Ended)
		}
	}
	if i := slices.IndexFunc(after, listed); i >= 0 {
		return violated("ended", "%s has not ended, but the response lists %+v", after[i], resp.Ended)
	}
	return nil
}

func (c *credential) isDevice() bool {
	return c.kind == computer || c.kind == appPassword || c.kind == fullApp
}

// addCredential makes the credential s.name of the kind s.how for s.user. Only the operator makes access keys and tokens.
func addCredential(w *world, s step) error {
	sc := w.scene
	by, c := w.rest(sc.credentials[s.by]), &credential{name: s.name, kind: s.how, user: sc.people[s.user]}
	if sc.credentials[s.name] != nil || (c.user == nil) != (c.kind == adminToken) || c.user != nil && (c.user.deleted || c.user.disabled) ||
		!c.isDevice() && by.kind != socket || by.kind == fullApp && !by.administers() {
		return errSkip
	}
	c.origin = origin{source: by.credential, asAdmin: by.user != c.user}
	allowed := by.works() && (by.administers() || by.user == c.user && (by.kind == password || by.kind == computer))
	if err := expect(allowed, issue(by, c)); err != nil || !allowed {
		return err
	}
	if sc.credentials[c.name] = c; c.kind == computer {
		c.mount = &mount{w: w, volume: mainVolume, name: "mount-" + c.name, remote: true, key: func() (id, secret string) { return c.id, c.secret }}
	}
	return nil
}

// issue asks for the id and the secret of a new credential.
func issue(by caller, c *credential) (err error) {
	var made struct {
		ID, Secret, Password string
		Device               api.PairedDevice
	}
	switch c.kind {
	case adminToken:
		err = by.post("/v1/admin/tokens", api.TokenCreate{Name: c.name, Role: "admin"}, &made)
	case accessKey:
		err = by.post("/v1/admin/access-keys", api.AccessKeyCreate{User: c.user.name}, &made)
	case computer:
		var offer api.PairingCode
		if err := by.post("/v1/pairing/codes", api.PairingCreate{User: strings.ToUpper(c.user.name)}, &offer); err != nil {
			return err
		}
		code, parseErr := pairing.Parse(offer.Code)
		if parseErr != nil {
			return parseErr
		}
		err = by.w.rest(nil).post("/v1/pairing/redeem", api.PairingRedeem{Secret: code.Secret(), Name: c.name}, &made)
	default:
		err = by.post("/v1/paired/app-password", api.AppPasswordCreate{User: c.user.name, Name: c.name, AllRights: c.kind == fullApp}, &made)
	}
	c.id, c.secret = made.ID+made.Device.ID, made.Secret+made.Password // each response has one of the two
	return err
}

// setCredential revokes the credential s.name, or has the operator disable or enable it.
func setCredential(w *world, s step) error {
	by, c := w.rest(w.scene.credentials[s.by]), w.scene.credentials[s.name]
	if c == nil || c.ended() || c.kind == password || c.kind == socket || by.kind != socket && (!c.isDevice() || s.how != "revoke") {
		return errSkip
	}
	if s.how != "revoke" {
		if c.kind == adminToken || c.disabled == (s.how == "disable") {
			return errSkip
		}
		c.disabled = !c.disabled
		return by.post("/v1/admin/access-keys/set", api.AccessKeySet{ID: c.id, Disabled: c.disabled}, nil)
	}
	route, req := "/v1/paired/revoke", api.Named{Name: c.id}
	switch {
	case by.credential == c && c.kind == appPassword: // the manual does not say whether it may give itself up
		return errSkip
	case c.kind == adminToken:
		route, req.Name = "/v1/admin/tokens/delete", c.name
	case c.kind == accessKey:
		route = "/v1/admin/access-keys/delete"
	}
	if !by.works() || !by.administers() && (by.user != c.user || by.kind == appPassword) {
		return expect(false, by.post(route, req, nil))
	}
	return w.end(by, route, req, func() { c.revoked = true }, c.id)
}

// shareOf returns the request that gives s.user some access to the folder s.path, and the share that they have; nil: none.
func (sc *scene) shareOf(s step, access api.FolderAccess) (api.FolderShareSet, *folderShare) {
	req := api.FolderShareSet{Path: s.path, Access: access, Everybody: s.user == everybody}
	if s.user == family {
		req.Group = family
	} else if !req.Everybody {
		req.User = s.user
	}
	for _, sh := range sc.shares {
		if !sh.ended() && sh.target == sc.at(s.path) && sh.to == s.user {
			return req, sh
		}
	}
	return req, nil
}

// manages reports whether a credential may change how a folder is shared. old may be nil.
func (c *credential) manages(dir string, old *folderShare) bool {
	return c.works() && (c.administers() || c.kind != appPassword && c.owns(dir) && (old == nil || !old.asAdmin && old.source.user == c.user))
}

// shareFolder gives s.user the access s.how to s.path. A share that is changed derives from the credential that did so.
func shareFolder(w *world, s step) error {
	sc := w.scene
	by, to := w.rest(sc.credentials[s.by]), sc.people[s.user]
	req, sh := sc.shareOf(s, api.FolderAccess(s.how))
	write := req.Access == api.FolderWrite
	if !sc.at(s.path).isDir() || s.path == "/" || s.path == homeDir || req.User != "" && (to == nil || to.deleted || to == by.user) ||
		sh != nil && (sh.write == write || sh.source.user != by.user || !sh.works()) {
		return errSkip
	}
	if !by.manages(s.path, sh) || s.user == family && !by.administers() && !by.user.inFamily {
		return expect(false, by.post("/v1/folders", req, nil))
	}
	return w.end(by, "/v1/folders", req, func() {
		if sh == nil {
			sh = &folderShare{to: s.user, user: to}
			sc.shares = append(sc.shares, sh)
		}
		sh.binding, sh.write = sc.bind(by.credential, s.path), write
	}, s.path)
}

func (sc *scene) bind(by *credential, p string) binding {
	return binding{origin: origin{source: by, asAdmin: by.administers()}, target: sc.at(p), madeAt: p}
}

func unshareFolder(w *world, s step) error {
	by := w.rest(w.scene.credentials[s.by])
	req, sh := w.scene.shareOf(s, api.FolderNone)
	if sh == nil {
		return errSkip
	}
	if !by.manages(s.path, sh) {
		return expect(false, by.post("/v1/folders", req, nil))
	}
	return w.end(by, "/v1/folders", req, func() { sh.revoked = true }, s.path)
}

// uploadLimit is how many bytes a link accepts.
const uploadLimit = 1

// publish makes the link s.name to s.path. With how=upload it also accepts files.
func publish(w *world, s step) error {
	sc := w.scene
	by, target, upload := w.rest(sc.credentials[s.by]), sc.at(s.path), s.how == "upload"
	if target == nil || target == sc.root || s.path == homeDir || upload && !target.isDir() || sc.links[s.name] != nil {
		return errSkip
	}
	l := &publicLink{binding: sc.bind(by.credential, s.path), upload: upload, vague: len(sc.names(target)) > 1}
	allowed := by.kind != appPassword && sc.may(by.credential, right(upload), s.path)
	if allowed && !by.owns(s.path) {
		through := sc.place(s.path).sharesFor(by.credential, right(upload))
		if len(through) > 1 { // the manual does not say which of them it depends on
			return errSkip
		}
		l.through = through[0]
	}
	req := api.ShareCreate{Path: s.path, Expires: time.Now().Add(24 * time.Hour), Upload: upload}
	if upload {
		req.MaxBytes = uploadLimit
	}
	var made api.Share
	if err := expect(allowed, by.post("/v1/admin/shares", req, &made)); err != nil || !allowed {
		return err
	}
	l.id, l.url, sc.links[s.name] = made.ID, strings.TrimSuffix(made.Link, "/"), l
	return nil
}

func unpublish(w *world, s step) error {
	by, l := w.rest(w.scene.credentials[s.by]), w.scene.links[s.name]
	if l == nil || !l.usable() {
		return errSkip
	}
	allowed := by.works() && (by.administers() || by.kind != appPassword && by.user == l.source.user)
	if !allowed && by.works() && by.kind != appPassword && by.user != nil { // a member also ends the links into their private folder
		names := w.scene.names(l.target)
		if l.vague || len(names) != 1 {
			return errSkip
		}
		allowed = homeOf(names[0]) == by.user.name && w.scene.offers(l, reading, names[0])
	}
	l.revoked = allowed
	return expect(allowed, by.post("/v1/admin/shares/delete", api.ShareID{ID: l.id}, nil))
}

// restartScene ends the server as s.how says, and starts it again. In a cluster that is the leader, and the other
// nodes are checked while it is down.
func restartScene(w *world, s step) error {
	m, err := w.leader()
	if err != nil {
		return err
	}
	if err := end(w, m, s.how); err != nil {
		return err
	}
	if w.kind == cluster {
		killNode(w, m)
		if err := checkAccess(w, s); err != nil {
			return fmt.Errorf("after the failover: %w", err)
		}
	}
	return start(w, m)
}

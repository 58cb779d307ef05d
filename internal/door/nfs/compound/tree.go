package compound

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"path"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/export"
	"github.com/strakefs/strake/internal/door/nfs/fsal"
	"github.com/strakefs/strake/internal/transport/wire/nfs4"
	"github.com/strakefs/strake/internal/transport/wire/rpcmsg"
)

// A client of version 4 has no MOUNT: it walks from one root to what it mounts (RFC 8881, chapter 7). It finds there what a
// client of version 3 may mount:
//
//   - An export is at its path, also inside another one. It is a file system of its own.
//   - A path that leads to exports, and lies in none, is a pseudo directory that lists the ways on.
//   - The root of an export of / has a symbolic link for each other volume: see volumes.go.
//
// Only the exports that admit the client count.

// pseudoVersion begins the filehandle of a pseudo directory; the rest is pathSum. Those of package fsal begin with 1.
const pseudoVersion = 2

func pathSum(dir string) uint64 {
	sum := sha256.Sum256([]byte(dir))
	return binary.BigEndian.Uint64(sum[:])
}

func pseudoHandle(dir string) []byte {
	return binary.BigEndian.AppendUint64([]byte{pseudoVersion}, pathSum(dir))
}

func (c *compound) filehandle(o *object) []byte {
	if o.Target == nil {
		return pseudoHandle(o.pseudo)
	}
	return c.call.Filehandle(o.Target)
}

// admitted are those that admit the client, the longest path first.
func admitted(c *compound) (list export.Rules) {
	for _, x := range c.s.o.Layer.Exports() {
		if x.Admits(&c.call, c.r.Client) {
			list = append(list, x)
		}
	}
	return list
}

// refuse logs why the client may not have a path, and returns that.
func refuse(c *compound, dir string) error {
	all := c.s.o.Layer.Exports()
	if exportAt(all, dir) == nil {
		dir = all[0].Path
	}
	_, err := all.For(&c.call, dir, c.r.Client)
	c.s.o.Log.Info("nfs: a mount was refused", "client", c.r.Client, "path", dir, "err", err)
	return nfs4.ErrAccess
}

// exportAt returns the first export whose path is dir, or nil.
func exportAt(exports export.Rules, dir string) *export.Rule {
	for _, x := range exports {
		if x.Path == dir {
			return x
		}
	}
	return nil
}

// below are the names in a pseudo directory, sorted.
func below(exports export.Rules, dir string) (list []string) {
	for _, x := range exports {
		if rest, ok := strings.CutPrefix(x.Path, strings.TrimSuffix(dir, "/")+"/"); ok && rest != "" {
			name, _, _ := strings.Cut(rest, "/")
			list = append(list, name)
		}
	}
	slices.Sort(list)
	return slices.Compact(list)
}

// walk is the export or the pseudo directory at a clean path.
func walk(c *compound, dir string) (object, error) {
	exports := admitted(c)
	if x := exportAt(exports, dir); x != nil {
		return mount(c, x, dir)
	}
	if len(below(exports, dir)) > 0 {
		return object{pseudo: dir}, nil
	}
	if all := c.s.o.Layer.Exports(); dir == "/" || len(below(all, dir)) > 0 || exportAt(all, dir) != nil {
		return object{}, refuse(c, dir)
	}
	return object{}, nfs4.ErrNoEnt
}

// mount is the top of an export, or of a volume in the export of /.
func mount(c *compound, x *export.Rule, dir string) (object, error) {
	h, err := c.call.Mount(x, dir)
	if err != nil {
		return object{}, err
	}
	if original := c.s.o.Original; original != nil {
		h.Volume = original(h.Volume)
	}
	t, err := c.call.Reach(h, x)
	return c.at(t), err
}

// step is a file that a lookup in a directory has found.
func step(c *compound, dir *fsal.Target, a *fsapi.Attr) (object, error) {
	t, err := c.call.Step(dir, a)
	return c.at(t), err
}

// junction is the export that has a name in a directory of another one, or nil.
func junction(c *compound, dir *fsal.Target, name string) *export.Rule {
	for _, x := range c.s.o.Layer.Exports() {
		if x == dir.Rule || path.Base(x.Path) != name || !x.Admits(&c.call, c.r.Client) {
			continue
		}
		volume, a, err := export.Walk(&c.call, c.s.volumes(), path.Dir(x.Path))
		if err == nil && (fsal.Inode{Volume: volume, Ino: a.Ino}) == dir.Inode() {
			return x
		}
	}
	return nil
}

// isRoot reports whether a directory is where the walks of clients begin.
func isRoot(c *compound, t *fsal.Target) bool {
	return t.Ino == fsapi.RootIno && inRootVolume(c, t)
}

// inRootVolume reports whether a file is in the default volume, and of the export of /.
func inRootVolume(c *compound, t *fsal.Target) bool {
	if t.Rule.Path != "/" {
		return false
	}
	first, err := c.s.volumes().Number("")
	return err == nil && first == t.Volume
}

// child is what a checked name stands for in a directory.
func child(c *compound, dir *object, name string) (object, error) {
	switch {
	case dir.pseudo == volumesDir:
		return enterVolume(c, name)
	case dir.Target == nil:
		return walk(c, path.Join(dir.pseudo, name))
	case name == path.Base(volumesDir) && holdsVolumes(c, dir.Target):
		return object{pseudo: volumesDir}, nil
	}
	a, err := dir.FS.Lookup(&c.call, dir.Who, dir.Ino, name)
	if errors.Is(err, fsapi.NotExist) && isRoot(c, dir.Target) {
		return volumeLink(c, dir.Target, name)
	}
	if x := junction(c, dir.Target, name); x != nil {
		return mount(c, x, x.Path)
	}
	if err != nil {
		return object{}, err
	}
	return step(c, dir.Target, &a)
}

func lookup(c *compound, name string) error {
	name, err := c.nameIn(&c.current, name)
	if err != nil {
		return err
	}
	o, err := child(c, &c.current, name)
	if err == nil && o.link != nil && c.current.fromRoot {
		o, err = enterVolume(c, name)
	}
	return c.setCurrent(o, err)
}

func (c *compound) setCurrent(o object, err error) error {
	if err == nil {
		c.current = o
	}
	return err
}

// parent is the directory above the current one.
func parent(c *compound) (object, error) {
	o := &c.current
	if err := o.mustBeDir(); err != nil {
		return object{}, err
	}
	at := o.pseudo
	switch {
	case o.pseudo == "/" || o.Target != nil && isRoot(c, o.Target):
		return object{}, nfs4.ErrNoEnt
	case o.Target != nil && o.Ino != o.Root:
		a, err := export.Lookup(&c.call, o.FS, o.Who, o.Root, o.Ino, "..")
		if err != nil {
			return object{}, err
		}
		return step(c, o.Target, &a)
	case o.Target != nil:
		at = o.Rule.Path
	}
	up, err := walk(c, "/")
	for name := range strings.FieldsFuncSeq(path.Dir(at), func(r rune) bool { return r == '/' }) {
		if err == nil {
			up, err = child(c, &up, name)
		}
		if err == nil && up.link != nil {
			up, err = enterVolume(c, name)
		}
	}
	return up, err
}

func putFH(c *compound, filehandle []byte) error {
	if len(filehandle) == len(pseudoHandle("")) && filehandle[0] == pseudoVersion {
		return putPseudo(c, filehandle)
	}
	t, err := c.call.Find(filehandle)
	if err == nil && t.Was.Nlink == 0 && !c.holds(t) {
		err = c.call.Readable(t)
	}
	if err == nil { // a client may use the filehandle of a mount of version 3
		err = c.call.MayUse(t)
	}
	if err != nil {
		return err
	}
	c.current = c.at(t)
	if c.turn.Client != nil {
		c.turn.Client.Use(&c.call, t.Rule.Path, t.Volume)
	}
	return nil
}

func putPseudo(c *compound, filehandle []byte) error {
	for _, x := range admitted(c) {
		for dir := x.Path; dir != "/"; {
			dir = path.Dir(dir)
			if bytes.Equal(pseudoHandle(dir), filehandle) {
				c.current = object{pseudo: dir}
				return nil
			}
		}
	}
	return c.setCurrent(volumeObject(c, filehandle))
}

// secinfo answers SECINFO after its lookup. That uses up the current filehandle.
func secinfo(c *compound, err error) error {
	if err == nil {
		c.current = object{}
		c.reply(&nfs4.SecinfoRes{Flavors: []uint32{rpcmsg.AuthSys}})
	}
	return err
}

func secinfoNoName(c *compound, a *nfs4.SecinfoNoNameArgs) error {
	switch {
	case a.Parent:
		return secinfo(c, c.setCurrent(parent(c)))
	case c.current.none():
		return nfs4.ErrNoFileHandle
	}
	return secinfo(c, nil)
}

// bare carries out an operation without arguments, or refuses one that is not supported.
func bare(c *compound, op nfs4.Op) error {
	switch {
	case op == nfs4.OpPutRootFH || op == nfs4.OpPutPubFH:
		root, err := walk(c, "/")
		root.fromRoot = true
		return c.setCurrent(root, err)
	case op == nfs4.OpLookupP:
		return c.setCurrent(parent(c))
	case op == nfs4.OpReadlink:
		return readlink(c)
	case op == nfs4.OpRestoreFH && c.saved.none(), (op == nfs4.OpGetFH || op == nfs4.OpSaveFH) && c.current.none():
		return nfs4.ErrNoFileHandle
	case op == nfs4.OpRestoreFH:
		c.current = c.saved
	case op == nfs4.OpSaveFH:
		c.saved = c.current
	case op == nfs4.OpGetFH:
		c.reply(&nfs4.GetFHRes{Handle: c.filehandle(&c.current)})
	default:
		return nfs4.ErrNotSupp
	}
	return nil
}

func readlink(c *compound) error {
	if c.current.link != nil {
		c.reply(&nfs4.ReadlinkRes{Target: c.current.linkTarget()})
		return nil
	}
	t, err := c.current.file(nfs4.ErrWrongType)
	if err != nil {
		return err
	}
	if t.Was.Type != fsapi.TypeSymlink {
		return nfs4.ErrWrongType
	}
	target, err := t.FS.Readlink(&c.call, t.Ino)
	if err == nil {
		c.reply(&nfs4.ReadlinkRes{Target: target})
	}
	return fsal.Stale(err)
}

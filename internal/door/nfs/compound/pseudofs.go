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

// This file implements the server's namespace (RFC 8881, section 7). NFSv4 has no MOUNT protocol: a client
// looks up its mount path from the root filehandle. It can reach the same directories as an NFSv3 client can
// mount:
//
//   - Each export appears at its path as a separate file system, even inside another export.
//   - A directory that leads to exports but is not exported is a read-only pseudo directory, which lists only
//     the next components of their paths.
//   - If / is exported, the root has a symbolic link for each other volume: see volumes.go.
//
// A client sees only the exports that admit it.

// pseudoVersion is the first byte of a pseudo filehandle, and is followed by pathHash. The filehandles of
// package fsal start with 1.
const pseudoVersion = 2

func pathHash(dir string) uint64 {
	sum := sha256.Sum256([]byte(dir))
	return binary.BigEndian.Uint64(sum[:])
}

func pseudoHandle(dir string) []byte {
	return binary.BigEndian.AppendUint64([]byte{pseudoVersion}, pathHash(dir))
}

func (c *compound) filehandle(o *object) []byte {
	if o.Target == nil {
		return pseudoHandle(o.pseudo)
	}
	return c.call.Filehandle(o.Target)
}

// clientExports returns the exports that admit the client, longest path first.
func clientExports(c *compound) (list export.Rules) {
	for _, x := range c.s.o.Layer.Exports() {
		if x.Admits(&c.call, c.r.Client) {
			list = append(list, x)
		}
	}
	return list
}

// denyMount logs why the client may not mount dir, and returns NFS4ERR_ACCESS.
func denyMount(c *compound, dir string) error {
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

// namesBelow returns the sorted names in dir that are exports or lead to exports.
func namesBelow(exports export.Rules, dir string) (list []string) {
	for _, x := range exports {
		if rest, ok := strings.CutPrefix(x.Path, strings.TrimSuffix(dir, "/")+"/"); ok && rest != "" {
			name, _, _ := strings.Cut(rest, "/")
			list = append(list, name)
		}
	}
	slices.Sort(list)
	return slices.Compact(list)
}

// resolvePath returns the export or pseudo directory at a clean path. A path that exists only for other
// clients yields NFS4ERR_ACCESS.
func resolvePath(c *compound, dir string) (object, error) {
	exports := clientExports(c)
	if x := exportAt(exports, dir); x != nil {
		return exportRoot(c, x, dir)
	}
	if len(namesBelow(exports, dir)) > 0 {
		return object{pseudo: dir}, nil
	}
	if all := c.s.o.Layer.Exports(); dir == "/" || len(namesBelow(all, dir)) > 0 || exportAt(all, dir) != nil {
		return object{}, denyMount(c, dir)
	}
	return object{}, nfs4.ErrNoEnt
}

// exportRoot returns the top directory of export x, or of a volume within the export of /.
func exportRoot(c *compound, x *export.Rule, dir string) (object, error) {
	h, err := c.call.Mount(x, dir)
	if err != nil {
		return object{}, err
	}
	if original := c.s.o.Original; original != nil {
		h.Volume = original(h.Volume)
	}
	t, err := c.call.FindInExport(h, x)
	return c.newObject(t), err
}

// objectFor returns the object for the result of a lookup in dir.
func objectFor(c *compound, dir *fsal.Target, a *fsapi.Attr) (object, error) {
	t, err := c.call.TargetFor(dir, a)
	return c.newObject(t), err
}

// junction returns the nested export whose root is the entry name of dir, or nil.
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

// isRoot reports whether t is the root of the server's namespace.
func isRoot(c *compound, t *fsal.Target) bool {
	return t.Ino == fsapi.RootIno && inRootVolume(c, t)
}

// inRootVolume reports whether t is in the default volume and was reached through the export of /.
func inRootVolume(c *compound, t *fsal.Target) bool {
	if t.Rule.Path != "/" {
		return false
	}
	first, err := c.s.volumes().Number("")
	return err == nil && first == t.Volume
}

// child looks up a validated name in dir, crossing into nested exports and pseudo directories.
func child(c *compound, dir *object, name string) (object, error) {
	switch {
	case dir.pseudo == volumesDir:
		return enterVolume(c, name)
	case dir.Target == nil:
		return resolvePath(c, path.Join(dir.pseudo, name))
	case name == path.Base(volumesDir) && isVolumesParent(c, dir.Target):
		return object{pseudo: volumesDir}, nil
	}
	a, err := dir.FS.Lookup(&c.call, dir.Cred, dir.Ino, name)
	if errors.Is(err, fsapi.NotExist) && isRoot(c, dir.Target) {
		return volumeLink(c, dir.Target, name)
	}
	if x := junction(c, dir.Target, name); x != nil {
		return exportRoot(c, x, x.Path)
	}
	if err != nil {
		return object{}, err
	}
	return objectFor(c, dir.Target, &a)
}

func lookup(c *compound, name string) error {
	name, err := c.resolveName(&c.current, name)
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

// parent returns the parent of the current filehandle, for LOOKUPP.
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
		a, err := export.Lookup(&c.call, o.FS, o.Cred, o.Root, o.Ino, "..")
		if err != nil {
			return object{}, err
		}
		return objectFor(c, o.Target, &a)
	case o.Target != nil:
		at = o.Rule.Path
	}
	// The parent of an export's root or of a pseudo directory is found by walking down from the root.
	up, err := resolvePath(c, "/")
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
	if err == nil && t.Attrs.Nlink == 0 && !c.holds(t) {
		err = c.call.CheckReadable(t)
	}
	if err == nil { // the filehandle may come from an NFSv3 mount of a subdirectory
		err = c.call.MayUse(t)
	}
	if err != nil {
		return err
	}
	c.current = c.newObject(t)
	if c.slot.Client != nil {
		c.slot.Client.RecordUse(&c.call, t.Rule.Path, t.Volume)
	}
	return nil
}

// putPseudo resolves a pseudo filehandle by comparing it with those of all paths that the client can see.
func putPseudo(c *compound, filehandle []byte) error {
	for _, x := range clientExports(c) {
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

// secinfo completes a SECINFO whose lookup returned err. Success consumes the current filehandle.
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
	case c.current.unset():
		return nfs4.ErrNoFileHandle
	}
	return secinfo(c, nil)
}

// dispatchNoArgs executes the operations that have no arguments, and returns NFS4ERR_NOTSUPP for any other.
func dispatchNoArgs(c *compound, op nfs4.Op) error {
	switch {
	case op == nfs4.OpPutRootFH || op == nfs4.OpPutPubFH:
		root, err := resolvePath(c, "/")
		root.fromRoot = true
		return c.setCurrent(root, err)
	case op == nfs4.OpLookupP:
		return c.setCurrent(parent(c))
	case op == nfs4.OpReadlink:
		return readlink(c)
	case op == nfs4.OpRestoreFH && c.saved.unset(), (op == nfs4.OpGetFH || op == nfs4.OpSaveFH) && c.current.unset():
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
	if t.Attrs.Type != fsapi.TypeSymlink {
		return nfs4.ErrWrongType
	}
	target, err := t.FS.Readlink(&c.call, t.Ino)
	if err == nil {
		c.reply(&nfs4.ReadlinkRes{Target: target})
	}
	return fsal.Stale(err)
}

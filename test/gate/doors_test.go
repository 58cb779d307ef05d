//go:build linux

package gate

import (
	"context"
	"errors"
	"io"
	"net"
	"slices"

	"github.com/strakefs/strake/test/netfs"
)

// door is one protocol. It says how to speak, and nothing about who may do what.
type door struct {
	name  string
	takes []credential
	// connect returns errNoSuchClient for an identity that cannot exist at this door.
	connect func(*rig, *identity) (client, error)
	// lacks are ways that a client can try, and that the door serves to nobody. The test checks that.
	lacks []string
}

var errNoSuchClient = errors.New("this door has no such client")

var doors = []door{
	{"s3", []credential{byKey, byNothing}, connectS3, []string{symlink, directorySymlink, snapshot, trash, versionPath}},
	{"webdav", []credential{byKey, byToken, byNothing}, connectWebDAV, []string{snapshot, trash, versionPath}},
	{"rest", []credential{byToken, byNothing}, connectREST, nil},
	{"console", []credential{byKey, byToken, byNothing}, connectConsole, nil},
	{"link", []credential{byLink, byNothing}, connectLink, []string{symlink, directorySymlink, snapshot, trash, versionPath}},
	{"remote mount", []credential{byKey, byToken, byNothing}, connectRemoteMount, nil},
	{"local mount", []credential{byUID}, connectLocalMount, nil},
	{"nfs", []credential{byUID}, connectNFS, []string{symlink, directorySymlink, trash}}, // a deleted file has a stale handle
	{"nfs4", []credential{byUID}, connectNFS4, []string{symlink, directorySymlink}},
	{"9p", []credential{byUID}, connect9P, []string{symlink, directorySymlink}},
}

func (d *door) serves(way string) bool { return !slices.Contains(d.lacks, way) }

// client is one identity at one door. Paths are absolute in the default volume. What else it can do
// is in the interfaces below, and a row runs for the clients that have what it needs.
type client interface {
	read(p string) ([]byte, error)
	// list returns a text that has the names in a directory.
	list(dir string) ([]byte, error)
}

type (
	writer interface {
		// put makes a file or replaces its content, durably.
		put(p string, data []byte) error
		remove(p string) error
		mkdir(p string) error
	}
	// patcher writes at the start of an existing file.
	patcher interface {
		patch(p string, data []byte) error
	}
	renamer     interface{ rename(from, to string) error }
	linker      interface{ link(from, to string) error }
	symlinker   interface{ symlink(target, p string) error }
	treeRemover interface{ removeTree(dir string) error }
	// copier has the server copy a file.
	copier interface{ copy(from, to string) error }
	// annotator stores a text with a file, as a property or an extended attribute.
	annotator interface{ annotate(p, text string) error }
	xattrer   interface {
		setxattr(p, name, value string) error
		removexattr(p, name string) error
	}
	// archiver returns a zip file of a directory.
	archiver interface {
		archive(dir string) ([]byte, error)
	}
	downloader interface {
		download(p string) (io.ReadCloser, error)
	}
	// uploader begins a file. When it returns, the server has accepted the request, and finish sends the data.
	uploader interface {
		upload(p string, data []byte) (finish func() error, err error)
	}
	// deriver makes another credential from its own, with which dir can be read.
	deriver interface {
		derive(dir string) (client, error)
	}
)

func can[Ability any](c client) bool {
	_, ok := c.(Ability)
	return ok
}

// netClient is a client of NFS or 9P.
type netClient struct{ c netfs.Client }

func exportFor(who *identity, address string) netfs.Export {
	host := trustedHost
	if who.within != nil {
		host = teamHost
	}
	from := &net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(host)}}
	return netfs.Export{Root: who.top(), Prefix: prefix("/"), UID: who.uid, Dial: func(ctx context.Context) (net.Conn, error) {
		c, err := from.DialContext(ctx, "tcp", address)
		if err == nil {
			err = c.(*net.TCPConn).SetLinger(0) // or thousands of closed connections keep their ports
		}
		return c, err
	}}
}

func connectNFS(_ *rig, who *identity) (client, error) {
	return netClient{netfs.NFS{Export: exportFor(who, "127.0.0.1:2049")}}, nil
}

func connect9P(_ *rig, who *identity) (client, error) {
	return netClient{netfs.NineP{Export: exportFor(who, "127.0.0.1:564")}}, nil
}

func (n netClient) read(p string) ([]byte, error)     { return n.c.Read(p) }
func (n netClient) put(p string, data []byte) error   { return n.c.Create(p, data, true) }
func (n netClient) patch(p string, data []byte) error { return n.c.Patch(p, 0, data, true) }
func (n netClient) remove(p string) error             { return n.c.Remove(p) }
func (n netClient) mkdir(p string) error              { return n.c.Mkdir(p) }
func (n netClient) rename(from, to string) error      { return n.c.Rename(from, to) }
func (n netClient) link(from, to string) error        { return n.c.Link(from, to) }

func (n netClient) list(dir string) (text []byte, err error) {
	entries, err := n.c.ReadDir(dir)
	for _, e := range entries {
		text = append(text, e.Name+"\n"...)
	}
	return text, err
}
